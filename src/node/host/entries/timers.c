/*
 * Proposes the entries that make the app's timers fire, and paces them. replicated/replica/timers.h
 * has the rules that all nodes follow.
 *
 * The timers of one entry may take many iterations. Meanwhile the entry remains the next one to
 * apply, Raft keeps running, no query runs, and no snapshot begins. When no other entry comes, the
 * leader proposes a clock entry: a NOOP with the time.
 *
 * A timer should cost 1 ms of the budget, plus 1 ms for each STEPS_PER_MS steps. Each node charges
 * these measured costs to a local bucket, from which the leader derives the pauses and refills of
 * the replicated bucket. It proposes one at a time.
 *
 * The time alone fills the bucket slowly enough for any machine, and refills let timers use more.
 * Before a refill, the leader rests for as long as the previous timers took. Refills and clock
 * entries also wait while a majority is behind in applying (backlog.c). So steps and the speed of
 * the nodes decide only what is in the log.
 */
#include "node/host/entries/internal.h"

#include "replicated/replica/timers.h"

#include <inttypes.h>

#define REPORTS_MAX 10 /* failures per second that are logged and become events */
#define SLEEP_MS    60000
/* the minimum sleep, as the replicated time may run slower than this node's clock */
#define NEARLY_US   200
#define MESSAGE_MAX 400

#define STEPS_PER_MS 1000
#define TIMER_CYCLE  ((struct duty_cycle){.work = 1, .rest = 1})

/* ---- on every node ---- */

static void report_failure(struct host *host, raft_index index, const struct machine_timer *timer,
                           enum error_code outcome)
{
    struct timers *timers = &host->apply->timers;
    struct slice code = slice_text(""), message = code;
    host->counters.timers_failed++;
    if (host->now_us / 1000000 != timers->reports_second) timers->reports = 0;
    timers->reports_second = host->now_us / 1000000;
    if (++timers->reports > REPORTS_MAX) return;

    struct buffer advised = {0};
    const struct slice body = reply_with_advice(
        &(struct reply){outcome, .body = buffer_slice(&host->replica.reply)}, &advised);
    mp_get_string(body, "code", &code);
    mp_get_string(body, "message", &message);
    code.size = utf8_prefix_size(code, MESSAGE_MAX);
    message.size = utf8_prefix_size(message, MESSAGE_MAX);

    /* A command that raises an error has a bug, whereas a rejection may be intended. */
    host_log_as(host, outcome == ERROR_COMMAND_FAILED ? LOG_LEVEL_ERROR : LOG_LEVEL_WARN, "timer",
                "timer %" PRIu64 " (%.*s) failed at index %" PRIu64 ": %.*s: %.*s", timer->id,
                SLICE_PRINTF(timer->command), index, SLICE_PRINTF(code), SLICE_PRINTF(message));
    if (timers->reports == REPORTS_MAX)
        host_log(host, LOG_LEVEL_WARN,
                 "more timers that fail in this second are only counted: see the metrics");

    struct mp_map data = scratch_map(host);
    mp_write_string(mp_put(&data, "code"), code);
    mp_write_string(mp_put(&data, "command"), timer->command);
    mp_put_u64(&data, "due", timer->due_ms);
    mp_put_u64(&data, "index", index);
    mp_write_string(mp_put(&data, "message"), message);
    mp_put_u64(&data, "timer", timer->id);
    event_send(host, EVENT_TIMER_FAILED);
    buffer_deinit(&advised);
}

static void measure(struct timer_costs *costs, uint64_t now_ms, uint64_t steps)
{
    if (timer_budget_is_full(costs->from_ms, now_ms)) costs->runs = costs->steps = 0;
    timer_budget_take(&costs->from_ms, now_ms, 1 + steps / STEPS_PER_MS);
    costs->runs++;
    costs->steps += steps;
}

void timers_on_fired(struct host *host, enum error_code code)
{
    const struct machine_timer *timer = &host->replica.timer;
    if (timer->id != 0)
        measure(&host->apply->timers.measured, host->replica.system.clock_ms, timer->steps);
    host->counters.timers_run += timer->id != 0;
    host->counters.keys_expired += timer->id == 0 && timer->command.size == 0;
    if (code != ERROR_OK && !timer->is_error_expected)
        report_failure(host, host->replica.entry.index, timer, code);
}

/* Sets the rest after the timers of an entry. Only a leader heeds it. */
static void begin_rest(struct host *host)
{
    struct timers *timers = &host->apply->timers;
    uint64_t rest_us = duty_cycle_rest(TIMER_CYCLE, host->now_us - timers->began_us);
    if (timers->rest_until_us < host->now_us + rest_us)
        timers->rest_until_us = host->now_us + rest_us;
}

/* The entry counts as being applied until this point. Otherwise each timer that succeeds would
 * reset the crash marker. */
void timers_on_ended(struct host *host)
{
    report_applying(host, 0);
    begin_rest(host);
}

uint64_t timers_first_ms(const struct host *host)
{
    const struct machine_pending pending = machine_figures(host).pending;
    return pending.timers > 0 ? pending.first_ms + host->replica.system.rewind_ms : MACHINE_NEVER;
}

/* ---- on the leader ---- */

/* Proposes a pause if timers have exceeded their budget unnoticed by the replicated bucket. It
 * does not wait for commands or for slow nodes, because the timers may be what delays those. */
static void pause_if_over_budget(struct host *host, uint64_t now_ms)
{
    struct timers *timers = &host->apply->timers;
    const uint64_t until_ms = timers->measured.from_ms;
    if (until_ms <= now_ms || until_ms <= host->replica.system.timers_from_ms + BUDGET_MS) return;
    if (timers->pacing > host->replica.applied || timers_first_ms(host) >= until_ms) return;
    timers->pacing = propose_noop(host, NOOP_PAUSE, until_ms);
}

/* Returns the surcharge that would have been right for the last batch. It falls by at most half,
 * so that one cheap timer among expensive ones does not lead to a large batch. */
static uint64_t next_surcharge_ms(const struct host *host)
{
    const struct timer_costs *costs = &host->apply->timers.measured;
    const uint64_t mean_ms = costs->runs > 0 ? costs->steps / costs->runs / STEPS_PER_MS : 0;
    const uint64_t min_ms = host->replica.system.timer_surcharge_ms / 2;
    return mean_ms > min_ms ? mean_ms : min_ms;
}

/* Returns the timestamp at which to refill the budget, or MACHINE_NEVER if no timer waits for
 * that. */
static uint64_t refill_due_ms(const struct host *host, uint64_t now_ms)
{
    const struct timers *timers = &host->apply->timers;
    if (host->replica.system.timers_from_ms <= host->replica.system.clock_ms ||
        host->replica.timers_firing || timers->pacing > host->replica.applied)
        return MACHINE_NEVER;
    uint64_t first_ms = timers_first_ms(host), rested_ms = now_ms;
    if (first_ms >= host->replica.system.timers_from_ms) return MACHINE_NEVER;
    if (timers->rest_until_us > host->now_us)
        rested_ms += (timers->rest_until_us - host->now_us) / 1000;
    return first_ms > rested_ms ? first_ms : rested_ms;
}

raft_index propose_time(struct host *host, uint64_t min_ms)
{
    const struct batch *batch = host->batch;
    bool comes = batch->term == host->term && batch->last > host->replica.applied &&
                 batch->time_ms >= min_ms;
    if (host->role != RAFT_LEADER || !host_runs(host)) return 0;
    if (comes) return batch->last;
    if (propose_is_stuck(host)) return 0;
    if (propose_one(host, RAFT_NOOP, slice_text("")) != ERROR_OK) return 0;
    host->counters.clock_entries++;
    return batch->last;
}

/* Returns the timestamp at which a timer, the idempotency keys, the count of outages, an idle
 * day or an abandoned restore need an entry, or MACHINE_NEVER. */
static uint64_t entry_due_ms(const struct host *host, uint64_t now_ms)
{
    const struct sessions *sessions = &host->replica.system.sessions;
    uint64_t passed_ms = now_ms > sessions->clock_ms ? now_ms - sessions->clock_ms : 0;
    uint64_t gap_ms = idempotency_entry_due_ms(&sessions->keys, &host->settings, passed_ms);
    if (gap_ms == 0) return 0;
    uint64_t keys_ms = gap_ms == KEYS_NEVER ? MACHINE_NEVER : sessions->clock_ms + gap_ms;
    uint64_t due_ms = keys_ms < host->replica.timers_due_ms ? keys_ms : host->replica.timers_due_ms;
    if (outages_entry_due_ms(host) < due_ms) due_ms = outages_entry_due_ms(host);
    if (backlog_awaits_file(host)) due_ms = keys_ms; /* Timers wait like commands (outages.c). */
    if (time_hold_entry_due_ms(host) < due_ms) due_ms = time_hold_entry_due_ms(host);
    const uint64_t restore_ms = replica_restore_expires_ms(&host->replica);
    return restore_ms < due_ms ? restore_ms : due_ms;
}

/* Proposes a refill or a clock entry, and returns false if that must wait. Commands that are held
 * back go first, because their entries advance the time too. */
static bool propose_due(struct host *host, uint64_t due_ms, bool refills)
{
    if (propose_is_throttled(host) || backlog_allows(host, 1) == 0) return false;
    const raft_index last = host->batch->last;
    const raft_index index = refills ? propose_noop(host, NOOP_REFILL, next_surcharge_ms(host))
                                     : propose_time(host, due_ms);
    if (refills) host->apply->timers.pacing = index;
    if (host->batch->last != last) backlog_charge(host, 1);
    return index != 0;
}

/* A leader that cannot propose now tries again after a heartbeat. */
uint64_t timers_poll(struct host *host)
{
    if (host->role != RAFT_LEADER) return 0;
    uint64_t now_ms = clock_ms(host), due_ms = entry_due_ms(host, now_ms);
    if (host->stop.stage != STOP_NONE || !state_trusted(host)) return 0;
    pause_if_over_budget(host, now_ms);
    uint64_t refill_ms = refill_due_ms(host, now_ms);
    if (refill_ms < due_ms) due_ms = refill_ms;
    if (due_ms == MACHINE_NEVER) return 0;
    const struct clock *clock = host->clock;
    if (due_ms <= now_ms)
        return propose_due(host, due_ms, refill_ms <= now_ms) ? 0 : retry_at(host);
    if (due_ms - now_ms > SLEEP_MS) due_ms = now_ms - now_ms % SLEEP_MS + SLEEP_MS;
    uint64_t at_us = clock->since_us + (due_ms - clock->time_ms) * 1000 - clock->part_us;
    return at_us > host->now_us ? at_us : host->now_us + NEARLY_US;
}
