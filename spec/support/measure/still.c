/*
 * Preloaded into a node whose instructions are counted (support/measure/callgrind.lua). SIGURG
 * stops the clocks of the process, and the next SIGURG lets them run again. While they are stopped
 * no timer fires and no time slice ends, so the work of the node does not depend on the speed of
 * the machine.
 */
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static struct timespec stopped_at[CLOCK_BOOTTIME + 1];
static atomic_bool stopped;

static void toggle(int number)
{
    (void)number;
    for (int clock = 0; clock <= CLOCK_BOOTTIME; clock++)
        syscall(SYS_clock_gettime, clock, &stopped_at[clock]);
    stopped = !stopped;
}

/* callgrind ends a profile when this function is called. It does not notice the entry into a signal
 * handler. */
__attribute__((noipa)) static void end_profile(void)
{
}

static void on_sigvtalrm(int number)
{
    (void)number;
    end_profile();
}

__attribute__((constructor)) static void begin(void)
{
    signal(SIGURG, toggle);
    signal(SIGVTALRM, on_sigvtalrm);
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    if (!stopped || clock < 0 || clock > CLOCK_BOOTTIME)
        return (int)syscall(SYS_clock_gettime, clock, now);
    *now = stopped_at[clock];
    return 0;
}

/* The kernel's clock runs on, so a deadline by a stopped clock would always have passed. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex,
                           const struct timespec *until)
{
    if (stopped) return pthread_cond_wait(condition, mutex);
    /* libuv creates its condition variables with this clock. */
    return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, until);
}
