/*
 * Checks the existing rows of a large table against a new rule, which is a unique index or a
 * reference (replicated/fsm/sql/builds.c). The leader runs one SELECT for each rule, and proposes
 * its verdict. The other nodes trust it, since all nodes compare their rows.
 *
 * The SELECT sees some version of the rows in which the rule was already enforced. If that version
 * has no offending row, no later one has. Only a deploy or a restore can end the enforcement, so a
 * verdict names the app's index, and has no effect after either. A new leader begins again.
 *
 * A round visits each rule that is not ready. It skips a failed rule whose tables have not changed,
 * and proposes nothing if the offending rows are the same as before. The rest between rounds limits
 * failed rules to 5% of one thread.
 */
#include "node/host/requests/internal.h"

#include "base/duty_cycle.h"
#include "node/host/core/consistency.h"
#include "node/host/entries/entries.h"
#include "node/host/sql/sql.h"
#include "node/tables/control/offenders.h"

#include <assert.h>

#define ROUND_CYCLE ((struct duty_cycle){.work = 1, .rest = 19, .extra = 2000000})

void validation_stop(struct host *host)
{
    struct validation *validation = &host->requests->validation;
    if (validation->stage == VALIDATION_OFF) return;
    if (validation->stage == VALIDATION_SELECTING) selects_cancel(host, validation->token);
    buffer_deinit(&validation->offenders);
    *validation = (struct validation){0};
    host->validation_error.code = ERROR_OK;
}

static bool may_validate(const struct host *host)
{
    return !host->dead && host->role == RAFT_LEADER && host->replica.has_sql &&
           !host->replica.is_loading && host->replica.applied_term == host->term &&
           host->stop.stage == STOP_NONE && state_trusted(host);
}

static bool is_current(const struct host *host)
{
    const struct validation *validation = &host->requests->validation;
    return may_validate(host) && validation->term == host->term &&
           validation->app_index == host->replica.system.app_index;
}

/* ---- one rule ---- */

static void note_error(struct host *host, const struct select_outcome *outcome)
{
    struct validation *validation = &host->requests->validation;
    const bool is_first = host->validation_error.code == ERROR_OK;
    struct slice why = slice_text("");
    (void)mp_get_string(buffer_slice(&outcome->body), "message", &why);
    error_set(&host->validation_error, outcome->code, "cannot validate %s, and keeps trying: %.*s",
              validation->rule, SLICE_PRINTF(why));
    if (is_first) host_log(host, LOG_LEVEL_WARN, "%s", host->validation_error.text);
    validation->round.has_error = true;
    host->sql_unchecked |= validation->round.tables;
}

static void on_selected(struct host *host, const struct select_outcome *outcome)
{
    struct validation *validation = &host->requests->validation;
    assert(validation->stage == VALIDATION_SELECTING);
    validation->stage = VALIDATION_CHOOSING;
    validation->round.took_us += outcome->took_us;

    if (!is_current(host)) {
        validation_stop(host);
    } else if (outcome->code != ERROR_OK) {
        note_error(host, outcome);
    } else {
        struct buffer found = {0};
        offenders_describe(&found, buffer_slice(&outcome->body));
        if (found.size == 0 ||
            !slice_equal(buffer_slice(&found), buffer_slice(&validation->offenders)))
            validation->stage = VALIDATION_PROPOSING;
        buffer_deinit(&validation->offenders);
        validation->offenders = found;
    }
}

static void start_select(struct host *host, const struct unproven_rule *rule)
{
    struct validation *validation = &host->requests->validation;
    struct buffer sql = {0};
    memcpy(validation->rule, rule->name, sizeof validation->rule);
    buffer_clear(&validation->offenders);
    buffer_append_slice(&validation->offenders, rule->offenders);
    offenders_write_select(&sql, rule);
    validation->token = selects_start_internal(host, buffer_slice(&sql), on_selected);
    validation->stage = VALIDATION_SELECTING;
    buffer_deinit(&sql);
}

static void propose_verdict(struct host *host)
{
    struct validation *validation = &host->requests->validation;
    const struct machine_verdict verdict = {slice_text(validation->rule),
                                            buffer_slice(&validation->offenders)};
    validation->proposed = builds_propose_verdict(host, validation->app_index, verdict);
    if (validation->proposed != 0)
        validation->stage = VALIDATION_CHOOSING;
    else
        validation->wake_us = retry_at(host);
}

/* ---- rounds ---- */

static bool is_due(const struct unproven_rule *rule, uint64_t changed)
{
    return rule->offenders.size == 0 || (changed & sql_bit(rule->table->name)) != 0 ||
           (rule->parent != NULL && (changed & sql_bit(rule->parent->name)) != 0);
}

void validation_choose(struct host *host)
{
    struct validation *validation = &host->requests->validation;
    struct validation_round *round = &validation->round;
    if (validation->stage != VALIDATION_CHOOSING || !is_current(host) || machine_busy(host) ||
        host->replica.applied < validation->proposed)
        return;
    struct unproven_rule rule;
    while (host->machine.next_unproven(host->machine.context, &round->position, &rule)) {
        if (!is_due(&rule, round->tables)) continue;
        start_select(host, &rule);
        return;
    }
    if (!round->has_error) host->validation_error.code = ERROR_OK;
    validation->due_us = host->now_us + duty_cycle_rest(ROUND_CYCLE, round->took_us);
    validation->stage = VALIDATION_RESTING;
}

static void begin_round(struct host *host, uint64_t tables)
{
    struct validation *validation = &host->requests->validation;
    validation->stage = VALIDATION_CHOOSING;
    validation->term = host->term;
    validation->app_index = host->replica.system.app_index;
    validation->round = (struct validation_round){.tables = tables};
    host->sql_unchecked = 0;
}

/* The first round waits until all indexes are built, so that it has all the rules of the app. */
void validation_poll(struct host *host)
{
    struct validation *validation = &host->requests->validation;
    if (!is_current(host)) validation_stop(host);
    if (!may_validate(host)) return;
    const struct machine_builds left = machine_figures(host).pending.builds;
    if (left.building > 0 || left.validating + left.failed == 0) {
        validation_stop(host);
        return;
    }
    validation->wake_us = 0;
    if (validation->stage == VALIDATION_OFF) begin_round(host, UINT64_MAX);
    if (validation->stage == VALIDATION_RESTING && host->now_us >= validation->due_us)
        begin_round(host, host->sql_unchecked);
    if (validation->stage == VALIDATION_PROPOSING) propose_verdict(host);
    validation_choose(host);
    if (validation->stage == VALIDATION_RESTING) validation->wake_us = validation->due_us;
}
