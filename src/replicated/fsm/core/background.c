/*
 * Long calls. A call begins in the foreground, on the node's event loop, where it may take only a
 * few steps. If it needs more, it is interrupted and rolled back, and the host repeats it in the
 * background (replicated/replica/machine.h).
 *
 * The first attempt must leave no trace, so its log lines are held back until it has ended. A call
 * in the background must not touch what the event loop uses, so its messages and a new VM wait
 * until the host has set the run limits again.
 */
#include "replicated/fsm/core/core.h"

#include "replicated/vm/sandbox/numbers.h"

#include <string.h>

/* ---- work in C that no tick sees ---- */

void fsm_expect_table(lua_State *L, const struct state_table *table)
{
    uint64_t max = budget_of(L)->work_max / FSM_KEY_STEPS;
    if (fsm_in_foreground(fsm_of(L)))
        budget_expect(L, FSM_KEY_STEPS * state_count_deep(table, max));
}

void fsm_expect_value(lua_State *L, const struct state_table *table, struct state_key key)
{
    uint64_t max = budget_of(L)->work_max / FSM_KEY_STEPS;
    if (fsm_in_foreground(fsm_of(L)))
        budget_expect(L, FSM_KEY_STEPS * state_count_below(table, key, max));
}

/* ---- log lines ---- */

void fsm_log(struct fsm *fsm, const char *text)
{
    if (!fsm->log) return;
    if (fsm_in_foreground(fsm))
        buffer_append(&fsm->logged, text, strlen(text) + 1);
    else
        fsm->log(fsm->log_context, text);
}

void fsm_end_log(struct fsm *fsm, bool kept)
{
    for (size_t at = 0; kept && at < fsm->logged.size;) {
        const char *text = (const char *)fsm->logged.data + at;
        fsm->log(fsm->log_context, text);
        at += strlen(text) + 1;
    }
    buffer_deinit(&fsm->logged);
}

/* ---- threads ---- */

void fsm_end_thread(void)
{
    numbers_end_thread();
}
