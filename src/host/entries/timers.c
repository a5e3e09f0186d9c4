/*
 * The app's timers and expiries. The machine keeps them in its state; this file decides when they
 * fire.
 *
 * Timers and expiries fire before an entry whose time has reached theirs, whatever its type. That
 * may take many iterations. Meanwhile the entry remains the next one to apply, Raft keeps running,
 * no query runs, and no snapshot begins. So the outcome depends on the log alone. When no other
 * entry comes, the leader proposes a clock entry: a NOOP with the time.
 *
 * Expiries always fire on time. Each one was paid for by the command that set it, and cannot cause
 * another. Timers can cause any amount of work, so they share a budget, which is a token bucket
 * counted in milliseconds of the replicated time. The bucket holds BUDGET_MS. While it is empty,
 * due timers wait, and commands and queries overtake them. The bucket is replicated, as
 * system->timers_from_ms.
 *
 * A timer should cost 1 ms, plus 1 ms for each STEPS_PER_MS steps. But releases may count steps
 * differently, so the replicated bucket charges every timer the same: 1 ms plus a surcharge that
 * the log sets. Each node charges the measured costs to a local bucket, from which the leader
 * derives two kinds of NOOP. It proposes one at a time.
 *
 *   {pause: timestamp}   empties the bucket until then, as timers cost more than they were charged.
 *   {refill: surcharge}  fills the bucket at once. The surcharge decides how many timers run, and
 *                        holds until the timers have caught up and the bucket is full again.
 *
 * The time alone fills the bucket slowly enough for any machine, and refills let timers use more.
 * Before a refill, the leader rests for as long as the previous timers took. Refills and clock
 * entries also wait while a majority is behind in applying (backlog.c). So steps and the speed of
 * the nodes decide only what is in the log.
 *
 * The leader learns a cost only after timers have run. ENTRY_STEPS_MAX therefore ends a batch that
 * is a hundred times as expensive as expected. Only at that limit do steps change an outcome.
 */
#include "host/entries/internal.h"

#include <assert.h>
#include <inttypes.h>

#define REPORTS_MAX 10 /* failures per second that are logged and become events */
#define SLEEP_MS    60000
/* the minimum sleep, as the replicated time may run slower than this node's clock */
#define NEARLY_US   200
#define MESSAGE_MAX 400

#define STEPS_PER_MS 1000

/* Changing one of these changes the outcome of entries. */
#define BUDGET_MS       500
#define ENTRY_STEPS_MAX 50000000
#define LIMIT_PAUSE_MS  50000 /* after ENTRY_STEPS_MAX, unless a refill comes first */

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
    const struct slice body =
        reply_with_advice(&(struct reply){outcome, buffer_slice(&host->reply)}, &advised);
    mp_get_string(body, "code", &code);
    mp_get_string(body, "message", &message);
    code.size = utf8_prefix_size(code, MESSAGE_MAX);
    message.size = utf8_prefix_size(message, MESSAGE_MAX);
    host_log(host, LOG_LEVEL_WARN,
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

static enum error_code run_timer(struct host *host)
{
    struct apply *apply = host->apply;
    return host->machine.fire(host->machine.context, &apply->stamps, apply->timers.skips,
                              &apply->timers.fired, &host->reply);
}

static bool is_full(uint64_t from_ms, uint64_t now_ms)
{
    return from_ms + BUDGET_MS < now_ms;
}

/* Takes `cost_ms` from a bucket that is empty until *from_ms. */
static void take(uint64_t *from_ms, uint64_t now_ms, uint64_t cost_ms)
{
    if (is_full(*from_ms, now_ms)) *from_ms = now_ms - BUDGET_MS;
    *from_ms += cost_ms;
}

static void measure(struct timer_costs *costs, uint64_t now_ms, uint64_t steps)
{
    if (is_full(costs->from_ms, now_ms)) costs->runs = costs->steps = 0;
    take(&costs->from_ms, now_ms, 1 + steps / STEPS_PER_MS);
    costs->runs++;
    costs->steps += steps;
}

static void charge(struct host *host, const struct machine_timer *timer)
{
    struct system *system = host->system;
    struct timers *timers = &host->apply->timers;
    const uint64_t from_ms = system->timers_from_ms; /* 0 after a refill */
    const bool has_waited = from_ms == 0 || timer->due_ms < system_time_ms(system, from_ms);
    if (!has_waited && is_full(from_ms, system->clock_ms)) system->timer_surcharge_ms = 0;
    take(&system->timers_from_ms, system->clock_ms, 1 + system->timer_surcharge_ms);
    measure(&timers->measured, system->clock_ms, timer->steps);
    timers->entry_steps += timer->steps;
    if (timers->entry_steps >= ENTRY_STEPS_MAX)
        system->timers_from_ms = system->clock_ms + LIMIT_PAUSE_MS;
}

void timers_apply_pacing(struct host *host, const struct raft_entry *entry)
{
    struct system *system = host->system;
    uint64_t ms;
    if (mp_get_u64(entry->payload.bytes, "refill", &ms)) {
        system->timers_from_ms = 0;
        system->timer_surcharge_ms = ms;
        host->apply->timers.measured = (struct timer_costs){0};
        timers_update(host);
    } else if (mp_get_u64(entry->payload.bytes, "pause", &ms) && ms > system->timers_from_ms) {
        system->timers_from_ms = ms;
        timers_update(host);
    }
}

enum error_code timers_fired(struct host *host, const struct raft_entry *entry,
                             enum error_code code)
{
    const struct machine_timer *timer = &host->apply->timers.fired;
    if (code == ERROR_INTERNAL) return machine_failed(host, entry->index);
    if (timer->id != 0) charge(host, timer);
    host->counters.timers_run += timer->id != 0;
    host->counters.keys_expired += timer->id == 0 && timer->command.size == 0;
    if (code != ERROR_OK) report_failure(host, entry->index, timer, code);
    if (timer->id != 0 && host->ports.fired != NULL)
        host->ports.fired(host->ports.context, timer,
                          &(struct reply){code, buffer_slice(&host->reply)});
    timers_update(host);
    return code;
}

void timers_fire(struct host *host, const struct raft_entry *entry)
{
    assert(host->timers_due_ms <= host->system->clock_ms);
    host->hashes->before_timers = applied_hash(host);
    if (!host->timers_firing) {
        host->apply->timers.began_us = host->now_us;
        host->apply->timers.entry_steps = 0;
    }
    host->timers_firing = true;
    host->apply->timers.skips = skip_due(host, entry->index);
    buffer_clear(&host->reply);
    apply_call(host, entry, run_timer, timers_fired);
}

/* Sets the rest after the timers of an entry. Only a leader heeds it. */
static void begin_rest(struct host *host)
{
    struct timers *timers = &host->apply->timers;
    uint64_t rest_us = host->now_us - timers->began_us;
    if (timers->rest_until_us < host->now_us + rest_us)
        timers->rest_until_us = host->now_us + rest_us;
}

/* The entry counts as being applied until this point. Otherwise each timer that succeeds would
 * reset the crash marker. */
void timers_end(struct host *host)
{
    if (!host->timers_firing) return;
    report_applying(host, 0);
    begin_rest(host);
    host->timers_firing = false;
}

void timers_update(struct host *host)
{
    if (host->machine.advance == NULL || !host->app_loaded) return;
    const struct system *system = host->system;
    uint64_t due_ms =
        host->machine.advance(host->machine.context, system_now_ms(system), system->downtime_ms,
                              system_time_ms(system, system->timers_from_ms));
    host->timers_due_ms = due_ms == MACHINE_NEVER ? due_ms : due_ms + host->system->rewind_ms;
}

uint64_t timers_first_ms(const struct host *host)
{
    const struct machine_pending pending = machine_figures(host).pending;
    return pending.timers > 0 ? pending.first_ms + host->system->rewind_ms : MACHINE_NEVER;
}

/* ---- on the leader ---- */

/* Proposes a pause if timers have overdrawn their budget unnoticed by the replicated bucket. It
 * does not wait for commands or for slow nodes, because the timers may be what delays those. */
static void pause_if_overdrawn(struct host *host, uint64_t now_ms)
{
    struct timers *timers = &host->apply->timers;
    const uint64_t until_ms = timers->measured.from_ms;
    if (until_ms <= now_ms || until_ms <= host->system->timers_from_ms + BUDGET_MS) return;
    if (timers->pacing > host->applied || timers_first_ms(host) >= until_ms) return;
    timers->pacing = propose_noop(host, "pause", until_ms);
}

/* Returns the surcharge that would have been right for the last batch. It falls by at most half,
 * so that one cheap timer among expensive ones does not lead to a large batch. */
static uint64_t next_surcharge_ms(const struct host *host)
{
    const struct timer_costs *costs = &host->apply->timers.measured;
    const uint64_t mean_ms = costs->runs > 0 ? costs->steps / costs->runs / STEPS_PER_MS : 0;
    const uint64_t min_ms = host->system->timer_surcharge_ms / 2;
    return mean_ms > min_ms ? mean_ms : min_ms;
}

/* Returns the timestamp at which to refill the budget, or MACHINE_NEVER if no timer waits for
 * that. */
static uint64_t refill_due_ms(const struct host *host, uint64_t now_ms)
{
    const struct timers *timers = &host->apply->timers;
    if (host->system->timers_from_ms <= host->system->clock_ms || host->timers_firing ||
        timers->pacing > host->applied)
        return MACHINE_NEVER;
    uint64_t first_ms = timers_first_ms(host), rested_ms = now_ms;
    if (first_ms >= host->system->timers_from_ms) return MACHINE_NEVER;
    if (timers->rest_until_us > host->now_us)
        rested_ms += (timers->rest_until_us - host->now_us) / 1000;
    return first_ms > rested_ms ? first_ms : rested_ms;
}

raft_index propose_time(struct host *host, uint64_t min_ms)
{
    const struct batch *batch = host->batch;
    bool comes =
        batch->term == host->term && batch->last > host->applied && batch->time_ms >= min_ms;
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
    const struct sessions *sessions = &host->system->sessions;
    uint64_t passed_ms = now_ms > sessions->clock_ms ? now_ms - sessions->clock_ms : 0;
    uint64_t gap_ms = idempotency_entry_due_ms(&sessions->keys, &host->settings, passed_ms);
    if (gap_ms == 0) return 0;
    uint64_t keys_ms = gap_ms == KEYS_NEVER ? MACHINE_NEVER : sessions->clock_ms + gap_ms;
    uint64_t due_ms = keys_ms < host->timers_due_ms ? keys_ms : host->timers_due_ms;
    if (outages_entry_due_ms(host) < due_ms) due_ms = outages_entry_due_ms(host);
    if (backlog_awaits_file(host)) due_ms = keys_ms; /* Timers wait like commands (outages.c). */
    if (time_hold_entry_due_ms(host) < due_ms) due_ms = time_hold_entry_due_ms(host);
    return restore_expires_ms(host) < due_ms ? restore_expires_ms(host) : due_ms;
}

/* Proposes a refill or a clock entry, and returns false if that must wait. Commands that are held
 * back go first, because their entries advance the time too. */
static bool propose_due(struct host *host, uint64_t due_ms, bool refills)
{
    if (propose_is_held(host) || backlog_allows(host, 1) == 0) return false;
    const raft_index last = host->batch->last;
    const raft_index index = refills ? propose_noop(host, "refill", next_surcharge_ms(host))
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
    pause_if_overdrawn(host, now_ms);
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
