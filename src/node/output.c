/*
 * Keeps a reader of stderr or stdout that does not read from stopping the node or its workers.
 *
 * Such a descriptor is shared with other processes, so it must stay blocking. It is replaced by a
 * pipe of the node's own, which the workers and their programs inherit. One thread empties that
 * pipe into a queue, and a second one writes the queue to the real descriptor. A full queue loses
 * its oldest lines. A regular file is written to directly.
 *
 * When the process ends, also by a crash, it gives the reader a moment to take the rest. What is
 * left then has the last words of the node, so it goes to a file in the data folder.
 */
#include "node/output.h"

#include "base/log.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define QUEUE_BYTES    ((size_t)1 << 20)
#define READ_BYTES     ((size_t)65536)
#define FINISH_MS      1000
#define FINISH_STEP_MS 2

/* null without a sanitizer */
void __sanitizer_set_death_callback(void (*callback)(void)) __attribute__((weak));

struct relay {
    const char *name;
    int input, output; /* the reading end of the node's pipe, and the real descriptor */
    pthread_mutex_t lock;
    pthread_cond_t filled;
    size_t first, end;    /* of the queued bytes */
    char piece[PIPE_BUF]; /* bytes that have left the queue, and are not written yet */
    size_t piece_size;
    uint64_t unreported; /* lines that were dropped since the last report */
    char queue[QUEUE_BYTES];
};

static struct relay relays[2];
static size_t relay_count;
static _Atomic uint64_t dropped;
static char rest_path[PATH_MAX];

/* ---- the queue: these functions need the lock ---- */

static void note_dropped(struct relay *relay, const char *bytes, size_t size)
{
    uint64_t lines = 0;
    for (size_t i = 0; i < size; i++)
        lines += bytes[i] == '\n';
    relay->unreported += lines;
    dropped += lines;
}

/* Moves the queue to the start of its memory. At most half of that stays filled, so that this is
 * seldom needed. */
static void make_room(struct relay *relay)
{
    size_t first = relay->first;
    if (relay->end - first > QUEUE_BYTES / 2) {
        const char *line_end =
            memchr(relay->queue + relay->end - QUEUE_BYTES / 2, '\n', QUEUE_BYTES / 2);
        first = line_end != NULL ? (size_t)(line_end + 1 - relay->queue) : relay->end;
        note_dropped(relay, relay->queue + relay->first, first - relay->first);
    }
    memmove(relay->queue, relay->queue + first, relay->end - first);
    relay->end -= first;
    relay->first = 0;
}

/* Returns what `read` has returned. */
static ssize_t take_input(struct relay *relay)
{
    if (relay->first == relay->end || QUEUE_BYTES - relay->end < READ_BYTES) make_room(relay);
    ssize_t size = read(relay->input, relay->queue + relay->end, READ_BYTES);
    if (size <= 0) return size;
    relay->end += (size_t)size;
    pthread_cond_signal(&relay->filled);
    return size;
}

/* Takes whole lines, as many as a pipe writes in one piece, so that they do not mix with those of
 * other processes. */
static void take_piece(struct relay *relay)
{
    size_t size = relay->end - relay->first < PIPE_BUF ? relay->end - relay->first : PIPE_BUF,
           whole = size;
    while (whole > 0 && relay->queue[relay->first + whole - 1] != '\n')
        whole--;
    if (whole > 0) size = whole;
    memcpy(relay->piece, relay->queue + relay->first, size);
    relay->piece_size = size;
    relay->first += size;
}

/* ---- the threads ---- */

static void *run_reader(void *context)
{
    struct relay *relay = context;
    for (ssize_t size = -1; size != 0;) {
        poll(&(struct pollfd){.fd = relay->input, .events = POLLIN}, 1, -1);
        pthread_mutex_lock(&relay->lock);
        size = take_input(relay);
        pthread_mutex_unlock(&relay->lock);
    }
    return NULL;
}

/* Another process may have made the descriptor non-blocking. */
static bool write_all(int output, const char *bytes, size_t size)
{
    while (size > 0) {
        ssize_t written = write(output, bytes, size);
        if (written < 0 && errno != EAGAIN && errno != EINTR) return false;
        if (written < 0) poll(&(struct pollfd){.fd = output, .events = POLLOUT}, 1, -1);
        if (written > 0) bytes += written, size -= (size_t)written;
    }
    return true;
}

static void *run_writer(void *context)
{
    struct relay *relay = context;
    pthread_mutex_lock(&relay->lock);
    for (;;) {
        relay->piece_size = 0;
        while (relay->first == relay->end)
            pthread_cond_wait(&relay->filled, &relay->lock);
        take_piece(relay);
        pthread_mutex_unlock(&relay->lock);
        bool written = write_all(relay->output, relay->piece, relay->piece_size);
        pthread_mutex_lock(&relay->lock);
        if (!written) note_dropped(relay, relay->piece, relay->piece_size);
        if (!written || relay->unreported == 0 || relay->first < relay->end) continue;
        uint64_t lines = relay->unreported;
        relay->unreported = 0;
        pthread_mutex_unlock(&relay->lock);
        log_write(LOG_LEVEL_WARN, "node", "%" PRIu64 " lines were dropped, because %s was not read",
                  lines, relay->name);
        pthread_mutex_lock(&relay->lock);
    }
    return NULL;
}

/* The thread takes no signals. */
static bool start_thread(void *(*run)(void *), struct relay *relay)
{
    pthread_t thread;
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    bool started = pthread_create(&thread, NULL, run, relay) == 0;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (started) pthread_detach(thread);
    return started;
}

/* ---- starting and finishing ---- */

/* Without descriptors or threads the node writes directly. It will soon fail to start for the same
 * reason. */
static void relay_start(int descriptor, const char *name)
{
    struct relay *relay = &relays[relay_count];
    int ends[2];
    if (pipe(ends) != 0) return;
    relay->name = name;
    relay->input = ends[0];
    relay->output = fcntl(descriptor, F_DUPFD_CLOEXEC, 0);
    fcntl(relay->input, F_SETFD, FD_CLOEXEC);
    fcntl(relay->input, F_SETFL, O_NONBLOCK);
    pthread_mutex_init(&relay->lock, NULL);
    pthread_cond_init(&relay->filled, NULL);
    relay_count++;
    if (relay->output >= 0 && start_thread(run_writer, relay) && start_thread(run_reader, relay))
        dup2(ends[1], descriptor);
    close(ends[1]);
}

static bool can_block(int descriptor, struct stat *about)
{
    return fstat(descriptor, about) == 0 &&
           (S_ISFIFO(about->st_mode) || S_ISSOCK(about->st_mode) || isatty(descriptor));
}

/* The C library flushes its streams only after the last exit handler, which would be too late. */
static void exiting(void)
{
    fflush(stdout);
    output_finish();
}

/* The handler was reset, and the signal is blocked until this function returns. */
static void crashed(int number)
{
    output_finish();
    raise(number);
}

/* With gcc, this sanitizer has a runtime of its own, which does not know the death callback. */
__attribute__((visibility("default"))) const char *__ubsan_default_options(void);
const char *__ubsan_default_options(void)
{
    return "abort_on_error=1";
}

void output_start(const char *folder)
{
    static const int crashes[] = {SIGABRT, SIGSEGV, SIGBUS, SIGFPE, SIGILL};
    struct stat errors, output;
    if (relay_count > 0) return;
    bool relays_errors = can_block(STDERR_FILENO, &errors),
         relays_output = can_block(STDOUT_FILENO, &output);
    if (relays_errors) relay_start(STDERR_FILENO, "stderr");
    if (relays_errors && relays_output && errors.st_dev == output.st_dev &&
        errors.st_ino == output.st_ino)
        dup2(STDERR_FILENO, STDOUT_FILENO);
    else if (relays_output)
        relay_start(STDOUT_FILENO, "stdout");
    if (relay_count == 0) return;
    snprintf(rest_path, sizeof rest_path, "%s/unread.log", folder);
    atexit(exiting);
    if (__sanitizer_set_death_callback != NULL) __sanitizer_set_death_callback(output_finish);
    for (size_t i = 0; i < sizeof crashes / sizeof *crashes; i++) {
        struct sigaction before, action = {.sa_handler = crashed, .sa_flags = (int)SA_RESETHAND};
        bool unhandled = sigaction(crashes[i], NULL, &before) == 0 && before.sa_handler == SIG_DFL;
        if (unhandled) sigaction(crashes[i], &action, NULL); /* a sanitizer keeps its handler */
    }
}

static bool is_drained(struct relay *relay)
{
    pthread_mutex_lock(&relay->lock);
    bool drained = take_input(relay) <= 0 && relay->first == relay->end && relay->piece_size == 0;
    pthread_mutex_unlock(&relay->lock);
    return drained;
}

/* The threads that hold a lock otherwise take no signals, so a signal handler can wait for it. */
void output_finish(void)
{
    int file = -1, left_ms = FINISH_MS;
    for (struct relay *relay = relays; relay < relays + relay_count; relay++) {
        for (; !is_drained(relay) && left_ms > 0; left_ms -= FINISH_STEP_MS)
            poll(NULL, 0, FINISH_STEP_MS);
        pthread_mutex_lock(&relay->lock);
        bool unread = relay->piece_size > 0 || relay->first < relay->end;
        if (unread && file < 0)
            file = open(rest_path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
        if (file >= 0) write_all(file, relay->piece, relay->piece_size);
        if (file >= 0) write_all(file, relay->queue + relay->first, relay->end - relay->first);
        pthread_mutex_unlock(&relay->lock);
    }
    if (file >= 0) close(file);
}

uint64_t output_dropped_lines(void)
{
    return dropped;
}
