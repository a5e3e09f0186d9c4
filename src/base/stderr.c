/*
 * See stderr.h.
 *
 * O_NONBLOCK must not be set on the inherited stderr: the flag belongs to the open file
 * description, which a shell and the workers share, and their writes would begin to fail. So a pipe
 * or a terminal is opened a second time, and that private description becomes descriptor 2. The C
 * library then cannot wait either when it prints the message of a crash. A socket cannot be opened
 * again, but has the flag MSG_DONTWAIT for single calls.
 *
 * The system may deny opening a pipe or terminal of another user. Then only the check before each
 * write protects the node, and a write can still block if another process fills the buffer at that
 * moment, or if a terminal has space for only a part of the line.
 */
#include "base/stderr.h"

#include <fcntl.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#define PIPE_BYTES   (1 << 20) /* the most that Linux allows an ordinary user by default */
#define EXIT_WAIT_MS 1000

static bool never_waits, is_socket;
static int inherited = STDERR_FILENO;
static int backlog_max; /* ordinary lines are dropped while a pipe holds more bytes; 0: no pipe */
static atomic_bool is_exiting;
static atomic_bool is_within_line; /* the last write was cut short before its newline */

void stderr_stop_waiting(void)
{
    struct stat about = {0};
    fstat(STDERR_FILENO, &about);
    never_waits = true;
    is_socket = S_ISSOCK(about.st_mode);
    if (S_ISFIFO(about.st_mode)) {
        fcntl(STDERR_FILENO, F_SETPIPE_SZ, PIPE_BYTES);
        /* Long lines can leave half of each page unused, so a third leaves a reserve. */
        backlog_max = fcntl(STDERR_FILENO, F_GETPIPE_SZ) / 3;
    } else if (!isatty(STDERR_FILENO) || ptsname(STDERR_FILENO) != NULL) {
        return; /* opening the master side of a pseudoterminal would create a new terminal */
    }
    int private = open("/proc/self/fd/2", O_WRONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (private < 0) return;
    inherited = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 0);
    dup2(private, STDERR_FILENO);
    close(private);
}

int stderr_inherited(void)
{
    return inherited;
}

static bool is_writable(int wait_ms)
{
    return poll(&(struct pollfd){.fd = STDERR_FILENO, .events = POLLOUT}, 1, wait_ms) == 1;
}

/* A socket stops being writable for `poll` long before it is full, which leaves its reserve. */
static bool has_space(void)
{
    int backlog = 0;
    if (is_exiting) return is_socket || is_writable(0);
    if (backlog_max > 0) ioctl(STDERR_FILENO, FIONREAD, &backlog);
    return backlog <= backlog_max && is_writable(0);
}

static bool write_once(const char *bytes, size_t size)
{
    ssize_t written = is_socket ? send(STDERR_FILENO, bytes, size, MSG_DONTWAIT)
                                : write(STDERR_FILENO, bytes, size);
    if (written > 0) is_within_line = (size_t)written < size;
    return (size_t)written == size;
}

bool stderr_write(const char *line, size_t size)
{
    if (never_waits && !has_space()) return false;
    return (!is_within_line || write_once("\n", 1)) && write_once(line, size);
}

void stderr_prepare_exit(void)
{
    if (!atomic_exchange(&is_exiting, true)) is_writable(EXIT_WAIT_MS);
}
