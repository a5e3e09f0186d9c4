/*
 * Returns freed memory to the system, every few seconds: Lua's garbage, the empty slabs of the
 * state, the empty buffers for other nodes, and the free pages of malloc. Slabs are released in
 * short steps. Malloc cannot be trimmed in steps, so it is trimmed often, before much has
 * accumulated, and less often if it takes long.
 */
#include "node/process/internal.h"

#include "base/duty_cycle.h"
#include "base/memory.h"
#include "replicated/state/state.h"
#include "replicated/vm/sandbox/budget.h"

#define STEP_PAUSE_MS 1
#define BUSY_PAUSE_MS 100
#define PAUSE_MIN_MS  2000
#define PAUSE_MAX_MS  20000
#define FLOW_BYTES    (8 << 20) /* more input than this between two checks postpones trimming */
#define NS_PER_MS     UINT64_C(1000000)

/* The pause after trimming malloc depends on the processor time that it took, in nanoseconds. */
static const struct duty_cycle TRIM_CYCLE = {
    .work = 1, .rest = 100, .extra = PAUSE_MIN_MS * NS_PER_MS, .max = PAUSE_MAX_MS * NS_PER_MS};

/* A node that receives much data needs its free pages again at once, and a page fault costs more
 * than copying the page. It still trims after PAUSE_MAX_MS. */
static bool reuses_pages(struct node *node)
{
    uint64_t before = node->trim_read_bytes;
    node->trim_read_bytes = net_counters(node->net).read_bytes;
    return node->trim_read_bytes - before > FLOW_BYTES &&
           net_loop_ms(node->net) - node->trimmed_ms < PAUSE_MAX_MS;
}

static void trim(uv_timer_t *timer)
{
    struct node *node = timer->data;
    uint64_t pause_ms = STEP_PAUSE_MS;
    if (host_machine_busy(node->host)) { /* another thread is using Lua and the slabs */
        uv_timer_start(timer, trim, BUSY_PAUSE_MS, 0);
        return;
    }

    fsm_collect(node->fsm);
    if (reuses_pages(node)) {
        pause_ms = PAUSE_MIN_MS;
    } else if (!state_release_memory()) {
        uint64_t began_ns = budget_clock_ns(CLOCK_THREAD_CPUTIME_ID);
        peers_trim(node);
        memory_trim();
        node->trimmed_ms = net_loop_ms(node->net);
        uint64_t took_ns = budget_clock_ns(CLOCK_THREAD_CPUTIME_ID) - began_ns;
        pause_ms = duty_cycle_rest(TRIM_CYCLE, took_ns) / NS_PER_MS;
    }

    uv_timer_start(timer, trim, pause_ms, 0);
}

void trim_open(struct node *node)
{
    uv_timer_init(&node->loop, &node->trim_timer);
    node->trim_timer.data = node;
    uv_timer_start(&node->trim_timer, trim, PAUSE_MIN_MS, 0);
}

void trim_close(struct node *node)
{
    uv_close((uv_handle_t *)&node->trim_timer, NULL);
}
