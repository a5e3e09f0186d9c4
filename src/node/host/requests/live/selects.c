/*
 * Starts the SELECT of a live result (../selects.c), and publishes its outcome. If one of its SQL
 * tables changes while the SELECT runs, its value is recent enough only for the requests that came
 * before the SELECT began. The read set of the live result is that of the SELECT's check.
 */
#include "node/host/requests/live/internal.h"

#include "base/memory.h"
#include "node/host/sql/sql.h"

#define RESTARTS_MAX 10 /* see live_restart */

/* Marks the requests for which the applied state is recent enough. */
static void mark_requests(const struct host *host, struct live_result *result, bool timed)
{
    for (struct waiter *waiter = result->waiters.first; waiter != NULL; waiter = waiter->next)
        waiter->in_select = host->replica.timers_due_ms > waiter->live_min_ms &&
                            (!timed || host->replica.system.clock_ms >= waiter->live_min_ms);
}

void live_begin_select(struct host *host, struct live_result *result,
                       const struct select_query *select, bool reads_user)
{
    struct live *live = host->requests->live;
    if (live->history == NULL) {
        live->history = watch_history_new(host->boot_id);
        sql_report_to(host, live->history);
    }

    if (result->select == NULL) result->select = memory_zero(1, sizeof *result->select);
    struct live_watch *watch = &result->select->watch;
    watch_clear(live->history, &result->select->tables);
    watch_clear(live->history, &watch->rows);

    const bool timed = select->has_check && machine_saw(host, MACHINE_TIME);
    *result->select = (struct live_select){.index = live_shown_index(host),
                                           .applied = host->replica.applied,
                                           .reads_user = reads_user,
                                           .timed = timed};
    result->select->token = selects_start(host, select, result->client, result);

    *watch = (struct live_watch){.generation = host_sql(host).generation,
                                 .valid = host->replica.applied};
    watch_set_rows(live->history, &watch->rows, select->watch, buffer_slice(&host->scratch));

    mark_requests(host, result, timed);
    live_move(host, result, STAGE_SELECTING);
}

bool live_check_is_current(const struct host *host, const struct live_result *result)
{
    return host->requests->live->applied == host->replica.applied && !result->select->is_touched;
}

struct slice live_begin_recheck(struct live_result *result)
{
    result->select->is_touched = true;
    return result->query;
}

bool live_select_is_personal(const struct live_result *result)
{
    return result->select->reads_user;
}

/* After many restarts the requests fail, so that they are not told that nothing has changed. */
void live_restart(struct host *host, struct live_result *result)
{
    result->restarts = (uint8_t)((result->restarts + 1) % RESTARTS_MAX);
    while (result->restarts == 0 && result->waiters.first != NULL)
        answer_error(host, result->waiters.first, ERROR_UNAVAILABLE,
                     "the check of this SELECT cannot keep up with the writes to its tables: try "
                     "again, or let the check read less");
    live_move(host, result, STAGE_DUE);
    live_settle(host, result);
}

void live_selected(struct host *host, struct live_result *result,
                   const struct select_outcome *outcome)
{
    result->select->outcome = *outcome;
    result->select->outcome.body = (struct buffer){0};
    buffer_append_slice(&result->select->outcome.body, buffer_slice(&outcome->body));
    live_move(host, result, STAGE_SELECTED);
}

/* Gives the value, which is valid at select->index, to the requests for which that is enough. */
static void publish_select(struct host *host, struct live_result *result)
{
    const struct live_select *select = result->select;
    result->dirty = live_tables_have_changed(select) || select->is_touched;
    result->index = select->index;
    for (struct waiter *waiter = result->waiters.first, *next; waiter != NULL; waiter = next) {
        next = waiter->next;
        if (!result->dirty)
            live_offer(host, result, waiter);
        else if (waiter->in_select)
            live_deliver(host, result, waiter);
    }
    live_await_write(host, result);
}

void live_end_select(struct host *host, struct live_result *result)
{
    struct select_outcome *outcome = &result->select->outcome;
    if (outcome->code == ERROR_TIMEOUT || outcome->code == ERROR_UNAVAILABLE) {
        while (result->waiters.first != NULL)
            answer_body(host, result->waiters.first, outcome->code, buffer_slice(&outcome->body));
    } else if (live_keep_value(host, result, outcome->code, &outcome->body,
                               result->select->reads_user)) {
        result->timed = result->select->timed;
        result->select->watch.has_value = outcome->code == ERROR_OK && !outcome->reads_clock;
        result->select->ended_us = host->now_us;
        watch_set_tables(host->requests->live->history, &result->select->tables, outcome->tables);
        publish_select(host, result);
    }
    buffer_deinit(&outcome->body);
    live_begin_interval(host, result, host->now_us - outcome->took_us);
}

void live_begin_watching(struct host *host, struct live_result *result, struct slice sql)
{
    struct live_select *select = result->select;
    select->index = live_shown_index(host);
    select->applied = host->replica.applied;
    select->watch.needed = sql_needed_index(host, sql);
    sql_want(host, select->watch.needed);
    mark_requests(host, result, select->timed);
    live_move(host, result, STAGE_WATCHING);
}

void live_poll_watching(struct host *host)
{
    struct live_result *result = host->requests->live->queues[STAGE_WATCHING].first;
    if (result == NULL || !reads_may_run(host)) return;
    const struct host_sql tables = host_sql(host);
    const bool is_usable = tables.readable && !tables.lacking;
    for (struct live_result *next; result != NULL; result = next) {
        struct live_watch *watch = &result->select->watch;
        next = result->next;
        if (is_usable && tables.reached < watch->needed && !result->select->is_touched) continue;
        live_move(host, result, STAGE_DUE);
        watch->has_value = is_usable && live_is_unconcerned(host, result);
        if (!watch->has_value) continue;
        const uint64_t began_us = host_now(host);
        watch->valid = result->select->applied;
        publish_select(host, result);
        live_begin_interval(host, result, began_us);
    }
}
