/*
 * Returns freed memory to the system, every few seconds: Lua's garbage, the empty slabs of the state, and the free
 * pages of malloc. Slabs are released in short steps. Malloc cannot be trimmed in steps, so that is done often, while
 * little has gathered, and less often if it takes long.
 */
#include "node/internal.h"

#include "base/memory.h"
#include "script/sandbox/budget.h"
#include "state/state.h"

#define STEP_PAUSE_MS 1
#define BUSY_PAUSE_MS 100
#define PAUSE_MIN_MS  2000
#define PAUSE_MAX_MS  20000
#define PAUSE_FACTOR  100 /* the pause after trimming malloc, as a multiple of the processor time that it took */

static void trim(uv_timer_t *timer)
{
    struct node *node = timer->data;
    uint64_t pause_ms = STEP_PAUSE_MS;
    if (host_machine_busy(node->host)) { /* another thread is using Lua and the slabs */
        uv_timer_start(timer, trim, BUSY_PAUSE_MS, 0);
        return;
    }
    fsm_collect(node->fsm);
    if (!state_release_memory()) {
        uint64_t began_ns = budget_cpu_ns();
        memory_trim();
        pause_ms = PAUSE_MIN_MS + (budget_cpu_ns() - began_ns) * PAUSE_FACTOR / 1000000;
    }
    uv_timer_start(timer, trim, pause_ms < PAUSE_MAX_MS ? pause_ms : PAUSE_MAX_MS, 0);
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
