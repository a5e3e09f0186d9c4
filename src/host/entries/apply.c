/*
 * Applies committed entries in order, a slice per iteration. Entries that are not in the memory of
 * the core (after a restart) are read ahead from the disk.
 *
 * A waiting command gets the reply of its own entry, found by index and term. If an entry of
 * another term was committed at its index, the command was certainly not executed.
 */
#include "host/entries/internal.h"

#include "base/memory.h"
#include "host/sql/sql.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

#define READ_AHEAD_BYTES 1048576
/* blocks or shards of the idempotency key index per iteration: about 1 ms */
#define INDEX_STEPS 16
/* applying this many entries takes much longer than an extra iteration */
#define APPLY_BATCH_MIN 8
/* a slice of this duration counts as long too, since one entry may hold many calls */
#define APPLY_LONG_US 100

/* ---- reading entries ahead ---- */

uint64_t next_token(struct host *host)
{
    return APPLY_TOKEN | ++host->apply->tokens;
}

/* Reads the entries after those that are held. If the core loads them meanwhile, its memory is used
 * instead. */
static void ask_log(struct host *host)
{
    struct apply *apply = host->apply;
    raft_index first = host->applied + 1 + apply->held_count;
    if (first > host->committed || raft_entry_at(host->raft, first) != NULL) return;
    apply->token = next_token(host);
    apply->asked_first = first;
    host->ports.log_read(host->ports.context, apply->token, first, host->committed,
                         READ_AHEAD_BYTES);
}

/* Returns the next entry to apply, or null while it is being read. */
static const struct raft_entry *next_entry(struct host *host)
{
    struct apply *apply = host->apply;
    raft_index index = host->applied + 1;
    const struct raft_entry *entry = raft_entry_at(host->raft, index);
    if (entry != NULL) return entry;
    bool held = apply->held_count > 0;
    if (apply->token == 0 && apply->held_bytes < READ_AHEAD_BYTES / 2) ask_log(host);
    if (!held) return NULL;
    assert(apply->held[apply->held_at].index == index);
    return &apply->held[apply->held_at];
}

/* Keeps an entry that was read ahead. Its memory is valid only during the call, so this takes a
 * reference to the payload. */
static void hold(struct host *host, const struct raft_entry *entry)
{
    struct apply *apply = host->apply;
    if (apply->held_at > apply->held_capacity / 2) {
        memmove(apply->held, apply->held + apply->held_at, apply->held_count * sizeof *apply->held);
        apply->held_at = 0;
    }
    apply->held = memory_grow(apply->held, apply->held_at + apply->held_count,
                              &apply->held_capacity, sizeof *apply->held);
    struct raft_entry *kept = &apply->held[apply->held_at + apply->held_count++];
    *kept = *entry;
    apply->held_bytes += raft_entry_size(entry);
    assert(entry->payload.blob != NULL || entry->payload.bytes.size == 0);
    raft_entry_take(kept);
}

void apply_log_read(struct host *host, const struct raft_entry *entries, size_t count)
{
    struct apply *apply = host->apply;
    apply->token = 0;
    for (size_t i = 0; i < count; i++) {
        raft_index index = apply->asked_first + i;
        if (index <= host->applied) continue; /* applied from memory meanwhile */
        if (entries[i].index != index || entries[i].term != raft_log_term(host->raft, index)) {
            host_fail(host, ERROR_CORRUPT,
                      "the log on the disk holds another entry at %" PRIu64 " than was committed",
                      index);
            return;
        }
        /* An entry that does not continue the held ones was applied from memory meanwhile. */
        bool needed = index == host->applied + 1 + apply->held_count;
        if (needed) hold(host, &entries[i]);
    }
    if (count > 0) return;
    host_fail(host, ERROR_CORRUPT,
              "entry %" PRIu64 " is committed, but the log on the disk does not hold it",
              apply->asked_first);
}

void apply_release(struct apply *apply, raft_index up_to)
{
    while (apply->held_count > 0 && apply->held[apply->held_at].index <= up_to) {
        struct raft_entry *entry = &apply->held[apply->held_at++];
        apply->held_bytes -= raft_entry_size(entry);
        apply->held_count--;
        raft_entry_drop(entry);
    }
    if (apply->held_count == 0) apply->held_at = 0;
}

void apply_deinit(struct host *host)
{
    apply_release(host->apply, UINT64_MAX);
    memory_free(host->apply->held);
    buffer_deinit(&host->reply);
}

/* ---- calls of the machine ---- */

static void applied(struct host *host, const struct raft_entry *entry, enum error_code code);

static void report_applied(struct host *host)
{
    if (host->applied <= host->apply->reported || !host_runs(host)) return;
    host->apply->reported = host->applied;
    host_step(host, &(struct raft_event){.type = RAFT_EVENT_APPLIED, .applied = host->applied});
}

/* Continues after a call in the background. An entry whose call was interrupted is not applied: the
 * node stops, restores a snapshot, or skips the entry. If the call was a timer's, the entry itself
 * has yet to be applied. */
static void call_ended(struct host *host, enum error_code code)
{
    struct apply *apply = host->apply;
    struct raft_entry entry = apply->entry;
    apply->long_us = host->now_us - host->background.began_us;
    host->log_usage->apply_us += apply->long_us;
    host->background.yield_until_us = host->now_us + apply->long_us / YIELD_DIVISOR + 1;
    if (code == ERROR_TIMEOUT) {
        if (!host->dead) report_applying(host, 0); /* The interruption must not count as a crash. */
    } else {
        bool timer = apply->then == timers_fired;
        if (entry.type == RAFT_COMMAND || timer) monitor_applied(host, entry.index, apply->long_us);
        code = apply->then(host, &entry, code);
        if (!host->dead && !timer) applied(host, &entry, code);
        report_applied(host);
    }
    apply->long_us = 0;
    apply->bundle = (struct slice){0};
    raft_entry_drop(&entry);
}

enum error_code apply_call(struct host *host, const struct raft_entry *entry,
                           enum error_code (*run)(struct host *host),
                           enum error_code (*then)(struct host *host,
                                                   const struct raft_entry *entry,
                                                   enum error_code code))
{
    assert(!machine_busy(host));
    assert(!host->restoring);
    struct apply *apply = host->apply;
    uint64_t hash = host->app_loaded ? host->machine.hash(host->machine.context) : 0;
    apply->entry = *entry;
    apply->stamps = stamps_of(host, entry);
    report_applying(host, entry->index);
    enum error_code code = run(host);
    if (code != ERROR_TIMEOUT) {
        code = then(host, entry, code);
        apply->bundle = (struct slice){0};
        return code;
    }
    struct machine_figures figures = machine_figures(host);
    figures.hash = hash; /* A batch may already have committed its first commands. */
    raft_entry_take(&apply->entry);
    apply->then = then;
    apply->call = (struct machine_call){.run = run, .ended = call_ended};
    background_start(host, &apply->call, figures);
    return ERROR_OK;
}

enum error_code apply_load(struct host *host)
{
    struct apply *apply = host->apply;
    return host->machine.load(host->machine.context, &apply->stamps, apply->bundle, apply->config,
                              &apply->error);
}

/* ---- one entry ---- */

static enum error_code run_build(struct host *host)
{
    return host->machine.build(host->machine.context, &host->apply->stamps);
}

static enum error_code build_ran(struct host *host, const struct raft_entry *entry,
                                 enum error_code code)
{
    if (code == ERROR_INTERNAL) return machine_failed(host, entry->index);
    report_applying(host, 0);
    host->apply->builds.ended_us = host->now_us;
    host->apply->builds.took_us = host->apply->long_us;
    return code;
}

/* A NOOP may ask for a step for new indexes (builds.c). */
static enum error_code apply_noop(struct host *host, const struct raft_entry *entry)
{
    uint64_t app_index;
    if (!mp_get_u64(entry->payload.bytes, "build", &app_index) ||
        app_index != host->system->app_index || skip_due(host, entry->index))
        return ERROR_OK;
    return apply_call(host, entry, run_build, build_ran);
}

/* The core has used the configuration since it was appended. */
static enum error_code apply_configuration(struct host *host, const struct raft_entry *entry)
{
    struct raft_configuration configuration = {0};
    enum error_code code = raft_configuration_decode(entry->payload.bytes, &configuration, NULL);
    for (size_t i = 0; code == ERROR_OK && i < configuration.server_count; i++) {
        const struct raft_server *server = &configuration.servers[i];
        if (server->role == RAFT_LEARNER)
            system_note_learner(host->system, server->id.text, server->incarnation);
    }
    raft_configuration_deinit(&configuration);
    return apply_done(host, "index", entry->index);
}

static void warn_of_another_app(struct host *host)
{
    uint64_t local = bundle_name(buffer_slice(&host->bundle));
    if (host->bundle.size == 0 || local == host->system->app_hash) return;
    host_log(host, LOG_LEVEL_WARN,
             "the local app (%016" PRIx64 ") differs from the cluster's (%016" PRIx64
             "): this node runs the cluster's",
             local, host->system->app_hash);
}

/* An app that does not load fails in the same way on every node. The nodes keep running and report
 * the reason. */
static enum error_code app_loaded(struct host *host, const struct raft_entry *entry,
                                  enum error_code code)
{
    if (code == ERROR_INTERNAL) return machine_failed(host, entry->index);
    report_applying(host, 0);
    resume_requests(host);
    if (code == ERROR_OK) {
        app_runs(host);
        return code;
    }
    host->app_error = host->apply->error;
    host->app_error.code = code;
    system_note_app_failure(host->system);
    host_log(host, LOG_LEVEL_ERROR, "the cluster's app does not load: %s", host->app_error.text);
    return code;
}

/* Two leaders may each have proposed an INIT. Only the first one takes effect. */
static enum error_code apply_init(struct host *host, const struct raft_entry *entry)
{
    struct init_payload init;
    struct error error;
    if (init_payload_decode(entry->payload.bytes, &host->settings, &host->platform, &init,
                            &error) != ERROR_OK) {
        host_fatal(host, &error);
        return error.code;
    }
    struct machine_entry stamps = stamps_of(host, entry);
    if (!system_apply_init(host->system, &stamps, &init)) return host->app_error.code;
    settings_adopt(host, &init.settings);
    warn_of_another_app(host);
    host->apply->bundle = init.bundle;
    host->apply->config = init.config;
    return apply_call(host, entry, apply_load, app_loaded);
}

static enum error_code run_command(struct host *host)
{
    return host->machine.apply(host->machine.context, &host->apply->stamps,
                               host->apply->entry.payload.bytes, &host->reply);
}

static enum error_code command_ran(struct host *host, const struct raft_entry *entry,
                                   enum error_code code)
{
    if (code == ERROR_INTERNAL) return machine_failed(host, entry->index);
    report_applying(host, 0);
    sessions_keep(&host->system->sessions, &host->settings, entry, code,
                  buffer_slice(&host->reply));
    return code;
}

static enum error_code apply_command(struct host *host, const struct raft_entry *entry)
{
    if (!host->app_loaded) return apply_reject(host, ERROR_SCRIPT, "%s", error_help(ERROR_SCRIPT));
    struct sessions *sessions = &host->system->sessions;
    struct buffer *reply = &host->reply;
    enum error_code code;
    if (!sessions_admit(sessions, &host->settings, entry, &code, reply)) return code;
    if (skip_due(host, entry->index)) return command_ran(host, entry, reject_skipped(host));
    code = import_admit(host, entry);
    if (code != ERROR_OK) return command_ran(host, entry, code);
    host->system->entry = stamps_of(host, entry);
    return apply_call(host, entry, run_command, command_ran);
}

/* Without an app there are no replicated settings, and no sessions. */
static enum error_code apply_session(struct host *host, const struct raft_entry *entry)
{
    if (!host->app_loaded) return apply_reject(host, ERROR_SCRIPT, "%s", error_help(ERROR_SCRIPT));
    struct system *system = host->system;
    enum error_code code = sessions_apply(&system->sessions, &host->settings, entry,
                                          system->session_offset, &host->reply);
    return code == ERROR_VERSION ? apply_unknown(host, entry) : code;
}

/* An entry type without a row belongs to a newer program. Not applying it would make this node
 * diverge, so the node stops. */
static enum error_code (*const type_rows[RAFT_ENTRY_TYPES])(struct host *host,
                                                            const struct raft_entry *entry) = {
    [RAFT_NOOP] = apply_noop,         [RAFT_CONFIGURATION] = apply_configuration,
    [RAFT_INIT] = apply_init,         [RAFT_DEPLOY] = apply_deploy,
    [RAFT_COMMAND] = apply_command,   [RAFT_SESSION] = apply_session,
    [RAFT_SETTINGS] = apply_settings, [RAFT_SKIP] = apply_skip,
    [RAFT_RESTORE] = apply_restore,   [RAFT_REWIND] = apply_rewind,
    [RAFT_PURGE] = apply_purge,       [RAFT_LEVEL] = apply_level,
};

/* Returns true if the current entry is not completely applied yet. */
static bool unfinished(const struct host *host)
{
    return machine_busy(host) ||
           (host->timers_firing && host->timers_due_ms <= host->system->clock_ms);
}

static void apply_recovery(struct host *host, const struct raft_entry *entry)
{
    const uint64_t data_ms = system_now_ms(host->system);
    system_recover(host->system, entry);
    host->epoch++; /* Live queries may have read ctx.epoch, so they must run again. */
    system_advance(host->system, &host->settings, entry->time_ms);
    time_hold_begin(host, data_ms);
}

/* While timers are due, each call fires one of them. */
static enum error_code apply_new(struct host *host, const struct raft_entry *entry)
{
    if (entry->type >= RAFT_ENTRY_TYPES || type_rows[entry->type] == NULL)
        return apply_unknown(host, entry);
    if (!host->timers_firing) {
        /* This comes first, so that the entry's timers also see the new offsets. */
        if (entry->flags & RAFT_ENTRY_RECOVERY) apply_recovery(host, entry);
        if (entry->type == RAFT_NOOP) {
            outages_apply(host, entry);
            timers_apply_pacing(host, entry);
        }
        system_advance(host->system, &host->settings, entry->time_ms);
        if (restore_is_staged(host)) restore_expire(host);
        if (skip_due(host, entry->index)) system_note_skipped(host->system, entry->index);
    }
    if (host->timers_due_ms <= host->system->clock_ms && host->timers_due_ms != MACHINE_NEVER) {
        timers_fire(host, entry);
        if (host->dead || unfinished(host)) return ERROR_OK;
    }
    buffer_clear(&host->reply);
    return type_rows[entry->type](host, entry);
}

/* Answers all waiters at this index: the proposer of this entry, and those whose entry it has
 * replaced. */
static void answer_index(struct host *host, const struct raft_entry *entry, enum error_code code)
{
    if (host->waiters.lists[WAITER_PROPOSED].count == 0) return;
    struct waiter *waiter;
    while ((waiter = waiter_index_find(&host->waiters, WAITERS_BY_NUMBER, entry->index,
                                       WAITER_PROPOSED)) != NULL) {
        if (!state_trusted(host) && waiter->term == entry->term && depends_on_state(entry->type)) {
            answer_unknown(host, waiter);
        } else if (waiter->term == entry->term) {
            const struct reply reply = {code, buffer_slice(&host->reply)};
            answer(host, waiter, code, reply_with_advice(&reply, &host->scratch));
            if (depends_on_state(entry->type)) undone_note(&host->apply->answers, entry, code);
        } else {
            answer_superseded(host, waiter);
        }
    }
}

static void applied(struct host *host, const struct raft_entry *entry, enum error_code code)
{
    struct apply *apply = host->apply;
    uint64_t state_hash = host->app_loaded ? host->machine.hash(host->machine.context) : 0;
    system_chain(host->system, entry->index, code, buffer_slice(&host->reply), state_hash);
    hash_keep(host->hashes, entry->index, state_hash);
    host->applied_term = entry->term;
    host->applied = entry->index;
    if (host->timers_firing) timers_end(host);
    recorded_check(host, entry);
    if (host->dead) return;
    sql_applied(host);
    timers_update(host);
    skip_passed(host, entry->index);
    apply->log_chain = entry->chain;
    log_usage_note(host, entry);
    host->counters.applied++;
    if (host->waiters.lists[WAITER_PROPOSED].count > 0 && state_trusted(host) &&
        depends_on_state(entry->type))
        host->hashes->unconfirmed = entry->index;
    recorded_store(host);
    answer_index(host, entry, code);
    apply_release(apply, host->applied);
}

/* Logs the point after which the state machine's output is new, instead of repeated by replaying
 * the log. */
static void report_replayed(struct host *host, raft_index index)
{
    host->apply->replayed = true;
    if (host->last_at_start == 0) return;
    host_log(host, LOG_LEVEL_INFO,
             "has replayed its log: the entries from index %" PRIu64 " on are new", index);
}

/* Starts applying an entry, or continues an entry that takes many iterations. Returns the code of
 * its reply once it is complete. */
static enum error_code apply_entry(struct host *host, const struct raft_entry *entry)
{
    if (!host->apply->replayed && entry->index > host->last_at_start)
        report_replayed(host, entry->index);
    enum error_code code = apply_new(host, entry);
    if (!host->dead && !unfinished(host)) applied(host, entry, code);
    return code;
}

enum error_code apply_whole(struct host *host, const struct raft_entry *entry)
{
    struct error error;
    if (host->system->initialised &&
        level_check_own(host, host->system->level, "the log after the snapshot has", &error) !=
            ERROR_OK) {
        host_fatal(host, &error);
        return error.code;
    }
    enum error_code code = apply_entry(host, entry);
    while (!host->dead && !machine_busy(host) && unfinished(host))
        code = apply_entry(host, entry);
    if (!machine_busy(host)) return code;
    return host_fail(host, ERROR_NOT_FOUND, "entry %" PRIu64 " reads rows that are not available",
                     entry->index);
}

/* ---- an iteration ---- */

/* Does a slice of the work of filling or shrinking the index of idempotency keys. Returns true if
 * there was such work. */
static bool index_keys(struct host *host)
{
    unsigned steps = 0;
    while (steps < INDEX_STEPS && idempotency_index_slice(&host->system->sessions.keys))
        steps++;
    return steps > 0;
}

/* Applies entries until `until_us`. Returns true if more entries can be applied. */
static bool apply_slice(struct host *host, uint64_t until_us)
{
    bool over = false;
    bool timed = until_us > 0;
    bool resumed = host->timers_firing;
    /* Entries wait until index_keys has filled the index. */
    if (!idempotency_indexed(&host->system->sessions.keys)) return false;
    if (timed && host->applied < host->committed) host_now(host);
    while (host->applied < host->committed && !over && !host->dead && !host->restoring &&
           !machine_busy(host) && host->stop.stage < STOP_DRAINING &&
           host->applied < host->apply_limit && sql_let_apply(host)) {
        const struct raft_entry *entry = next_entry(host);
        if (entry == NULL || !skip_lets_apply(host, entry)) break;
        if (entry->type == RAFT_RESTORE && !sql_flush_records(host)) break;
        uint64_t began_us = host->now_us;
        assert(entry->index == host->applied + 1);
        raft_index index = entry->index;
        apply_entry(host, entry);
        /* The time is checked after the entry, so every iteration makes progress. */
        over = timed ? host_now(host) >= until_us : half_applied(host);
        /* Queries and snapshots have waited for this entry, so they run next. */
        if (resumed && !half_applied(host)) over = true;
        /* The entry has restored a backup, whose idempotency keys must be indexed first. */
        if (!idempotency_indexed(&host->system->sessions.keys)) over = true;
        if (timed) host->log_usage->apply_us += host->now_us - began_us;
        if (timed && !machine_busy(host)) monitor_applied(host, index, host->now_us - began_us);
    }
    report_applied(host);
    return over && host->applied < host->committed && !machine_busy(host);
}

/* Messages and writes are sent when an iteration ends. A long slice of entries is therefore
 * deferred by one iteration, so that it is applied while the disk and the other nodes are
 * working. */
static bool apply_or_defer(struct host *host, uint64_t until_us)
{
    struct apply *apply = host->apply;
    if (apply->reported >= host->committed || machine_busy(host) ||
        host->background.yield_until_us != 0 || !sql_let_apply(host))
        return false;
    bool many = host->committed >= host->applied + APPLY_BATCH_MIN;
    apply->deferred = until_us > 0 && (many || apply->was_long) && !apply->deferred;
    if (apply->deferred) return true;
    uint64_t began_us = host->now_us;
    bool more = apply_slice(host, until_us);
    apply->was_long = host->now_us - began_us >= APPLY_LONG_US;
    return more;
}

bool apply_poll(struct host *host, uint64_t until_us)
{
    const uint64_t began_us = host->now_us;
    recorded_poll(host);
    bool more = apply_or_defer(host, until_us);
    backlog_poll(host, began_us);
    more |= propose_is_held(host) && backlog_allows(host, 1) > 0;
    propose_give_up(host);
    purge_poll(host);
    level_poll(host);
    host->apply->timers.wake_us = timers_poll(host);
    more |= restore_sweep(host);
    return index_keys(host) || more;
}
