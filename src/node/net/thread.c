/* Starts threads: thread.h. */
#include "node/net/thread.h"

#include "base/stderr.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* The usual stack size of the main thread. Scripts nest as deeply on other threads. */
#define STACK_BYTES (8u << 20)

#define REMEDY \
    "raise the limit on threads (`ulimit -u`, systemd's TasksMax, a container's pids limit) or " \
    "on memory\n"

static _Noreturn void fail(const char *line)
{
    stderr_prepare_exit();
    stderr_write(line, strlen(line));
    _exit(1);
}

uv_thread_t thread_start(const char *purpose, uv_thread_cb run, void *context)
{
    const uv_thread_options_t options = {.flags = UV_THREAD_HAS_STACK_SIZE,
                                         .stack_size = STACK_BYTES};
    uv_thread_t thread;
    int status = uv_thread_create_ex(&thread, &options, run, context);
    if (status != 0) thread_fail(purpose, status);
    return thread;
}

void thread_fail(const char *purpose, int status)
{
    char line[256];
    snprintf(line, sizeof line, "moonclave: cannot start a thread for %s: %s: " REMEDY, purpose,
             uv_strerror(status));
    fail(line);
}

static void pool_aborted(int number)
{
    (void)number;
    fail("moonclave: cannot start a thread for background work: " REMEDY);
}

static void do_nothing(uv_work_t *work)
{
    (void)work;
}

/* libuv starts all threads of its pool for the first job. If that fails, it calls abort() without a
 * message. */
void thread_pool_start(uv_loop_t *loop)
{
    static uv_work_t first;
    if (first.loop != NULL) return;

    struct sigaction before;
    sigaction(SIGABRT, &(struct sigaction){.sa_handler = pool_aborted}, &before);
    uv_queue_work(loop, &first, do_nothing, NULL);
    sigaction(SIGABRT, &before, NULL);
}
