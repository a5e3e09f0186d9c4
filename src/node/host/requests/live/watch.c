/*
 * Decides which writes make a live SELECT dirty. By default, that is every applied entry that
 * changes one of its SQL tables.
 *
 * A SELECT whose rows are known sleeps instead, until the file's writer reports a change of them
 * (node/tables/control/watch.h): only the writer knows their old values. So a write does no work
 * for the SELECTs of other rows. A sleeping result may lag behind the applied entries, which is
 * harmless while its requests only wait for a change. Any other request makes it dirty. It then
 * waits for the writer's report, and if the writes do not concern it, goes on as if it had run and
 * given the same value.
 */
#include "node/host/requests/live/internal.h"

#include "node/host/sql/sql.h"

bool live_is_unconcerned(const struct host *host, const struct live_result *result)
{
    if (result->select == NULL || result->select->is_touched) return false;
    const struct live_watch *watch = &result->select->watch;
    return watch->has_value && watch->rows.count > 0 && sql_is_open(host, watch->generation) &&
           !watch_is_concerned(&watch->rows, watch->valid);
}

bool live_tables_have_changed(const struct live_select *select)
{
    return watch_is_concerned(&select->tables, select->applied);
}

bool live_lags(const struct live_result *result)
{
    return !result->dirty && result->select != NULL && result->select->watch.sleeps &&
           live_tables_have_changed(result->select);
}

bool live_awaits_change(const struct live_result *result, const struct waiter *waiter)
{
    return waiter->live_hash == result->hash && waiter->deadline_us == waiter->live_until_us;
}

/* Nothing sleeps while this is false, so that clients learn that this node cannot serve them. */
static bool writer_keeps_up(const struct host *host)
{
    const struct host_sql tables = host_sql(host);
    return tables.readable && !tables.lacking && sql_why_behind(host) == NULL;
}

static bool may_sleep(const struct host *host, const struct live_result *result)
{
    if (result->immediate || !live_is_unconcerned(host, result) || !writer_keeps_up(host))
        return false;
    for (const struct waiter *at = result->waiters.first; at != NULL; at = at->next) {
        if (!live_awaits_change(result, at)) return false;
    }
    return true;
}

void live_stop_waiting(struct live_select *select)
{
    watch_cancel(&select->tables);
    watch_cancel(&select->watch.rows);
    select->watch.sleeps = false;
}

void live_await_write(struct host *host, struct live_result *result)
{
    struct live_reports *reports = &host->requests->live->reports;
    struct live_select *select = result->select;
    select->watch.sleeps = may_sleep(host, result);
    result->dirty =
        !select->watch.sleeps && (select->is_touched || live_tables_have_changed(select));
    if (select->watch.sleeps) {
        watch_wait(&select->watch.rows, result);
        reports->tables |= select->outcome.tables;
        reports->generation = select->watch.generation;
        reports->is_wanted |= live_tables_have_changed(select);
    } else if (!result->dirty) {
        watch_wait(&select->tables, result);
    }
}

void live_wake_selects(struct host *host)
{
    struct live *live = host->requests->live;
    struct live_reports *reports = &live->reports;
    watch_note_tables(live->history, host->replica.applied, host->sql_changed);
    if (watch_columns(live->history) == 0) reports->tables = 0;
    reports->is_wanted |= (host->sql_changed & reports->tables) != 0;

    /* Nothing sleeps unless the writer keeps up, so that clients learn that this node cannot serve
     * them. */
    if (reports->tables != 0 &&
        !(sql_is_open(host, reports->generation) && writer_keeps_up(host))) {
        reports->tables = 0;
        watch_wake_all(live->history);
    }

    for (struct live_result *result; (result = watch_first_woken(live->history)) != NULL;) {
        struct live_watch *watch = &result->select->watch;
        if (watch->sleeps && watch->valid < reports->reached) watch->valid = reports->reached;
        live_stop_waiting(result->select);
        if (result->dirty) continue;
        live_await_write(host, result);
        live_settle(host, result);
    }

    if (reports->tables != 0) reports->reached = host_sql(host).reached;
}

void live_ask_for_report(struct host *host)
{
    struct live_reports *reports = &host->requests->live->reports;
    if (!reports->is_wanted || host->now_us < reports->next_us) return;
    sql_want(host, host->replica.applied);
    reports->is_wanted = false;
    reports->next_us = host->now_us + INTERVAL_US;
}
