/*
 * The end of an event loop iteration, and helpers for clocks and addresses. The iteration ends in a
 * prepare handle, which libuv runs after the timers and right before it sleeps in poll. At that
 * moment all input has been handled, and the loop has not slept since.
 */
#include "node/net/internal.h"

#include "base/memory.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>

#define WINDOW_US UINT64_C(10000000) /* the longest iteration is reported for 1 or 2 windows */

static void woken(uv_async_t *async)
{
    struct net *net = async->data;
    if (net->hooks.woken != NULL) net->hooks.woken(net->hooks.context);
}

static void keep_awake(uv_idle_t *idle)
{
    (void)idle;
}

/* Records how long this iteration took, not counting sleep. */
static void measure(struct net *net)
{
    struct net_iteration_times *times = &net->iteration_times;
    uint64_t now_us = net_now_us(), slept_us = uv_metrics_idle_time(net->loop) / 1000;
    uint64_t whole_us = now_us - times->end_us, sleep_us = slept_us - times->slept_us;
    /* the two clocks are rounded separately */
    uint64_t busy_us = whole_us > sleep_us ? whole_us - sleep_us : 0;
    bool first = times->end_us == 0;
    times->end_us = now_us;
    times->slept_us = slept_us;
    if (first) times->window_us = now_us;
    if (now_us - times->window_us >= WINDOW_US) {
        times->before_us = times->longest_us;
        times->longest_us = 0;
        times->window_us = now_us;
    }
    if (!first && busy_us > times->longest_us) times->longest_us = busy_us;
}

static void iteration_ends(uv_prepare_t *prepare)
{
    struct net *net = prepare->data;
    net->counters.iterations++;
    turns_serve(net);

    net->again = false;
    if (net->hooks.iteration_end != NULL && net->hooks.iteration_end(net->hooks.context))
        net->again = true;
    streams_flush(net);
    if (!TAILQ_EMPTY(&net->turns.order)) net->again = true;

    /* An active idle handle keeps poll from sleeping; poll's timeout is computed after this. */
    if (net->again)
        uv_idle_start(&net->idle, keep_awake);
    else
        uv_idle_stop(&net->idle);
    if (!net->hooks.lean) measure(net);
}

struct net *net_new(uv_loop_t *loop, const struct net_hooks *hooks)
{
    struct net *net = memory_zero(1, sizeof *net);
    net->loop = loop;
    net->hooks = *hooks;
    TAILQ_INIT(&net->dirty);
    TAILQ_INIT(&net->deferred);
    TAILQ_INIT(&net->finishing);
    turns_init(&net->turns);
    net->scratch = memory_alloc(NET_SCRATCH_SIZE);
    /* Measuring the idle time costs a system call before each sleep. */
    if (!hooks->lean) uv_loop_configure(loop, UV_METRICS_IDLE_TIME);
    uv_prepare_init(loop, &net->prepare);
    uv_idle_init(loop, &net->idle);
    int status = uv_async_init(loop, &net->async, woken);
    assert(status == 0);
    net->prepare.data = net->idle.data = net->async.data = net;
    uv_prepare_start(&net->prepare, iteration_ends);
    return net;
}

void net_close(struct net *net)
{
    uv_close((uv_handle_t *)&net->prepare, NULL);
    uv_close((uv_handle_t *)&net->idle, NULL);
    uv_close((uv_handle_t *)&net->async, NULL);
}

static void finish_all_work(struct net *net)
{
    for (streams_flush(net); !TAILQ_EMPTY(&net->turns.order); streams_flush(net)) {
        net->counters.iterations++;
        turns_serve(net);
    }
}

/* Finishing streams may still have output. It is flushed here, because the prepare handle is
 * closed. */
void net_drain(struct net *net)
{
    do
        finish_all_work(net);
    while (uv_run(net->loop, UV_RUN_ONCE) != 0);
    finish_all_work(net);
}

void net_free(struct net *net)
{
    assert(TAILQ_EMPTY(&net->dirty));
    buffer_deinit(&net->plain);
    memory_free(net->scratch);
    memory_free(net);
}

void net_free_data(uv_handle_t *handle)
{
    memory_free(handle->data);
}

void net_wake(void *net)
{
    uv_async_send(&((struct net *)net)->async);
}

void net_request_iteration(struct net *net)
{
    net->again = true;
}

size_t net_descriptors(void)
{
    struct rlimit limit = {0};
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return SIZE_MAX;
    limit.rlim_cur = limit.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &limit);
    (void)getrlimit(RLIMIT_NOFILE, &limit);
    return (size_t)limit.rlim_cur;
}

uint64_t net_now_us(void)
{
    return uv_hrtime() / 1000;
}

uint64_t net_boot_us(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_nsec / 1000;
}

uint64_t net_wall_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (now.tv_sec <= 0) return 1; /* before 1970 */
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

uint64_t net_loop_ms(const struct net *net)
{
    return uv_now(net->loop);
}

struct net_counters net_counters(const struct net *net)
{
    struct net_counters counters = net->counters;
    const struct net_iteration_times *times = &net->iteration_times;
    counters.iteration_us_max =
        times->longest_us > times->before_us ? times->longest_us : times->before_us;
    return counters;
}

void net_address_name(const struct sockaddr *address, char *name, size_t size)
{
    char host[NET_NAME_MAX - 16] = "?";
    if (address->sa_family == AF_INET6) {
        const struct sockaddr_in6 *six = (const void *)address;
        uv_ip6_name(six, host, sizeof host);
        snprintf(name, size, "[%s]:%u", host, (unsigned)ntohs(six->sin6_port));
    } else if (address->sa_family == AF_UNIX) {
        snprintf(name, size, "a local socket");
    } else {
        const struct sockaddr_in *four = (const void *)address;
        uv_ip4_name(four, host, sizeof host);
        snprintf(name, size, "%s:%u", host, (unsigned)ntohs(four->sin_port));
    }
}

bool net_address_numeric(const char *host, uint16_t port, struct sockaddr_storage *address)
{
    memset(address, 0, sizeof *address);
    return uv_ip4_addr(host, port, (struct sockaddr_in *)address) == 0 ||
           uv_ip6_addr(host, port, (struct sockaddr_in6 *)address) == 0;
}
