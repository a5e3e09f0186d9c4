/*
 * Watches the replicated machine of one process: every call of the host passes through here, so
 * that the checks see each applied entry, its reply and the state after it.
 */
#include "sim/internal.h"

#include "base/hash.h"
#include "script/fsm/fsm.h"
#include "state/readers.h"

/* the fsm VM gets up to so many, so that its first attempts end at any place */
#define FOREGROUND_STEPS 1000

/* ---- the watch ---- */

/* While a call is in the background, the host asks the machine for nothing else. */
static void check_alone(const struct sim_machine *machine, const char *what)
{
    if (machine->node->run)
        violate(machine->node->sim, machine->node, "long_alone", "%s during a long call", what);
}

static void watch_pace(void *context, struct machine_pace pace)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the pace is set");
    machine->pace = pace;
    pace.us_max = 0; /* real time must not decide a run */
    if (pace.steps_max > 0)
        pace.steps_max = 1 + draw(machine->node->sim, STREAM_LONG_CALLS, FOREGROUND_STEPS);
    if (machine->inner.pace) machine->inner.pace(machine->inner.context, pace);
}

static enum error_code watch_load(void *context, const struct machine_entry *entry,
                                  struct slice bundle, struct slice config, struct error *error)
{
    struct sim_machine *machine = context;
    struct sim *sim = machine->node->sim;
    if (machine->loaded)
        violate(sim, machine->node, "init_once", "INIT a second time, at index %llu",
                (unsigned long long)entry->index);
    if (!slice_equal(bundle, buffer_slice(&sim->bundle)))
        violate(sim, machine->node, "init_bundle",
                "INIT carries other bytes than the nodes were started with");
    if (long_calls_postpone(machine->node, entry, true)) return ERROR_TIMEOUT;
    enum error_code code =
        machine->inner.load(machine->inner.context, entry, bundle, config, error);
    if (code == ERROR_INTERNAL || code == ERROR_TIMEOUT) return code;
    machine->loaded = code == ERROR_OK;
    machine->code = machine->loaded ? versions_find(sim, bundle) : 0;
    check_loaded(machine->node, entry, versions_find(sim, bundle), code,
                 &(struct machine_versions){0},
                 machine->loaded ? machine->inner.hash(machine->inner.context) : 0);
    return code;
}

/* An upgrade to another version of the app takes effect as a whole, or changes nothing. */
static enum error_code watch_upgrade(void *context, const struct machine_entry *entry,
                                     struct slice bundle, struct machine_versions *versions,
                                     struct error *error)
{
    struct sim_machine *machine = context;
    struct sim_node *node = machine->node;
    struct sim *sim = node->sim;
    check_alone(machine, "a version is deployed");
    if (!machine->loaded)
        violate(sim, node, "init_first", "a version of the app is deployed before INIT");
    if (machine->staging)
        breach(sim, node, "deploy_waits", "a version is deployed while a backup is being received");
    if (long_calls_postpone(node, entry, true)) return ERROR_TIMEOUT;
    unsigned version = versions_find(sim, bundle);
    uint64_t before = machine->inner.hash(machine->inner.context);
    enum error_code code =
        machine->inner.upgrade(machine->inner.context, entry, bundle, versions, error);
    if (code == ERROR_INTERNAL) return code; /* no result: the host must stop the node */
    uint64_t after = machine->inner.hash(machine->inner.context);
    if (code != ERROR_OK && before != after)
        violate(sim, node, "deploy_whole", "version %u is refused, and has changed the state",
                version);
    if (code == ERROR_TIMEOUT) return code;
    if (code == ERROR_OK) machine->code = version;
    if (machine->pace.interrupt) COVER(sim, long_deploys);
    if (node->disk.snapshots.taking) COVER(sim, deploys_in_snapshot);
    TRACE(sim, node, "index %llu: version %u of the app over %u: %s",
          (unsigned long long)entry->index, version, machine->code,
          code == ERROR_OK ? "runs" : error->text);
    trace_event(sim, TRACE_DEPLOY, node->number, entry->index, after);
    trace_mix(sim, (uint64_t)version << 32 | code);
    check_loaded(node, entry, version, code, versions, after);
    if (code == ERROR_OK) check_deployed(node, entry, after);
    if (code != ERROR_OK && sim->options.next.size > 0 && !sim->options.manual)
        violate(sim, node, "deploy_accepted", "the app's next version is refused at index %llu: %s",
                (unsigned long long)entry->index, error->text);
    if (code != ERROR_OK) return code;
    machine->applied = entry->index;
    machine->time_ms = entry->time_ms;
    return code;
}

static void watch_configure(void *context, const struct settings *settings)
{
    struct sim_machine *machine = context;
    check_alone(machine, "settings are changed");
    machine->settings = *settings;
    if (machine->inner.configure) machine->inner.configure(machine->inner.context, settings);
}

/* Returns the operation's number; 0: there is no envelope. The first bytes of a front's request,
 * which has none, are msgpack, and read as a number in the millions. */
static uint64_t take_envelope(struct sim *sim, struct slice *body)
{
    if (body->size < SIM_ENVELOPE) return 0;
    uint64_t number = get_u32(body->data);
    if (sim->options.front && !clients_find(sim, number)) return 0;
    *body = slice_of(body->data + SIM_ENVELOPE, body->size - SIM_ENVELOPE);
    return number;
}

static enum error_code watch_apply(void *context, const struct machine_entry *entry,
                                   struct slice body, struct buffer *reply)
{
    struct sim_machine *machine = context;
    struct sim *sim = machine->node->sim;
    size_t before = reply->size;
    check_alone(machine, "a command is applied");
    if (!machine->loaded)
        violate(sim, machine->node, "init_first", "a command is applied before INIT");
    uint64_t number = take_envelope(sim, &body);
    if (machine->due_ms <= entry->time_ms)
        violate(sim, machine->node, "timer_on_time",
                "a command is applied before a timer that is due");
    uint64_t had = machine->inner.bytes ? machine->inner.bytes(machine->inner.context) : 0;
    if (long_calls_postpone(machine->node, entry, false)) return ERROR_TIMEOUT;
    enum error_code code = machine->inner.apply(machine->inner.context, entry, body, reply);
    if (code == ERROR_INTERNAL || code == ERROR_TIMEOUT) return code;
    if (machine->pace.interrupt) COVER(sim, long_commands);
    struct slice answer = slice_of(reply->data + before, reply->size - before);
    machine->reply_size = answer.size;
    machine->refused_busy = judge_is_busy(sim, &(struct reply){code, answer});
    uint64_t has = machine->inner.bytes ? machine->inner.bytes(machine->inner.context) : 0;
    uint64_t max = machine->settings.state_bytes_max;
    if (max > 0 && has > max && has > had)
        violate(sim, machine->node, "state_bounded",
                "its state takes %llu bytes; state_bytes_max is %llu", (unsigned long long)has,
                (unsigned long long)max);
    if (sim->options.front && number == 0 && entry->index > sim->ledger.applied) {
        const struct sim_operation operation = {.node = machine->node->number,
                                                .body = body,
                                                .outcome = machine->refused_busy ? OUTCOME_DEFINITE
                                                                                 : OUTCOME_ANSWERED,
                                                .code = code,
                                                .reply = answer,
                                                .returned_us = sim->world.now_us,
                                                .index = entry->index,
                                                .time_ms = entry->time_ms};
        sim->options.workload->ended(sim->options.workload->context, &operation);
    }
    check_apply(machine->node, entry, number, body, machine_reply_hash(code, answer),
                machine->inner.hash(machine->inner.context));
    machine->applied = entry->index;
    machine->time_ms = entry->time_ms;
    return code;
}

static enum error_code watch_query(void *context, struct slice body, struct buffer *reply)
{
    struct sim_machine *machine = context;
    size_t size = reply->size;
    check_alone(machine, "a query is answered");
    if (machine->fired > host_applied(machine->node->host).index)
        violate(machine->node->sim, machine->node, "timers_whole",
                "a query runs between the timers of an entry");
    if (!machine->loaded)
        violate(machine->node->sim, machine->node, "init_first", "a query is answered before INIT");
    uint64_t before = machine->inner.hash(machine->inner.context);
    /* a live query has none */
    uint64_t number = state_reading ? 0 : take_envelope(machine->node->sim, &body);
    if (long_calls_postpone(machine->node, NULL, false)) return ERROR_TIMEOUT;
    enum error_code code = machine->inner.query(machine->inner.context, body, reply);
    if (machine->inner.hash(machine->inner.context) != before)
        violate(machine->node->sim, machine->node, "query_reads_only", "a query changed the state");
    if (code == ERROR_TIMEOUT) return code;
    if (machine->pace.interrupt) COVER(machine->node->sim, long_queries);
    struct slice answer = slice_of(reply->data + size, reply->size - size);
    struct sim_select_origin origin = {number, machine_reply_hash(code, answer), 0};
    bool selects = code == ERROR_OK && machine->fsm && machine->inner.selects(machine->fsm);
    if (selects) {
        origin.applied = host_applied(machine->node->host).index;
        origin.hash = hash_pair(origin.hash, origin.applied);
        buffer_append(reply, &origin, sizeof origin);
    }
    if (!state_reading) clients_queried(machine->node, number, origin.hash);
    return code;
}

bool machine_is_wrong(const struct sim_machine *machine)
{
    return machine->skew || machine->damaged;
}

uint64_t machine_reply_hash(enum error_code code, struct slice body)
{
    return hash_seeded(body.data, body.size, (uint64_t)code);
}

/* ---- timers ---- */

static uint64_t watch_advance(void *context, uint64_t time_ms)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the time advances");
    machine->clock_ms = time_ms;
    return machine->due_ms = machine->inner.advance(machine->inner.context, time_ms);
}

static enum error_code watch_fire(void *context, const struct machine_entry *entry, bool skip,
                                  struct machine_timer *timer, struct buffer *reply)
{
    struct sim_machine *machine = context;
    struct sim_node *node = machine->node;
    check_alone(machine, "a timer fires");
    if (long_calls_postpone(node, NULL, false)) return ERROR_TIMEOUT;
    enum error_code code = machine->inner.fire(machine->inner.context, entry, skip, timer, reply);
    machine->fired = entry->index;
    if (code == ERROR_TIMEOUT) return code;
    TRACE(node->sim, node, "index %llu: timer %llu (0: an expiry) fires: %s",
          (unsigned long long)entry->index, (unsigned long long)timer->id, error_name(code));
    if (timer->due_ms > entry->time_ms)
        violate(node->sim, node, "timer_on_time", "a timer fires early at %llu",
                (unsigned long long)entry->index);
    return code;
}

static bool watch_selects(void *context)
{
    const struct sim_machine *machine = context;
    return machine->inner.selects(machine->inner.context);
}

static bool watch_saw(void *context, enum machine_seen field)
{
    struct sim_machine *machine = context;
    return machine->inner.saw(machine->inner.context, field);
}

static struct machine_pending watch_pending(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "timers are counted");
    return machine->inner.pending(machine->inner.context);
}

/* ---- snapshots ---- */

static uint64_t watch_snapshot_begin(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "a snapshot begins");
    uint64_t hash = machine->inner.hash(machine->inner.context);
    if (machine->inner.snapshot_begin(machine->inner.context) != hash)
        violate(machine->node->sim, machine->node, "state_agrees",
                "begins a snapshot of another state than it has");
    machine->sum = hash ^ machine->skew ^ machine->damaged;
    /* the machine's own sum replaces the hash */
    machine->sum ^= machine->inner.snapshot_sum ? hash : 0;
    return hash ^ machine->skew;
}

static uint64_t watch_snapshot_sum(void *context)
{
    struct sim_machine *machine = context;
    return machine->sum ^
           (machine->inner.snapshot_sum ? machine->inner.snapshot_sum(machine->inner.context) : 0);
}

static bool watch_snapshot_step(void *context, size_t work_max, struct buffer *out)
{
    struct sim_machine *machine = context;
    check_alone(machine, "a snapshot is written");
    return machine->inner.snapshot_step(machine->inner.context, work_max, out);
}

static void watch_snapshot_end(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "a snapshot ends");
    machine->inner.snapshot_end(machine->inner.context);
}

static enum error_code watch_restore_begin(void *context, const struct machine_entry *entry,
                                           struct slice bundle, struct error *error)
{
    struct sim_machine *machine = context;
    machine->fired = 0;
    check_alone(machine, "a snapshot is restored");
    machine->loaded = false;
    machine->staging = false;
    machine->code = versions_find(machine->node->sim, bundle);
    check_snapshot_code(machine->node, entry, machine->code);
    return machine->inner.restore_begin(machine->inner.context, entry, bundle, error);
}

static enum error_code watch_restore_feed(void *context, struct slice bytes, size_t *used,
                                          struct error *error)
{
    struct sim_machine *machine = context;
    return machine->inner.restore_feed(machine->inner.context, bytes, used, error);
}

static enum error_code watch_restore_finish(void *context, const struct machine_entry *entry,
                                            uint64_t hash, struct error *error)
{
    struct sim_machine *machine = context;
    struct sim *sim = machine->node->sim;

    enum error_code code =
        machine->inner.restore_finish(machine->inner.context, entry, hash ^ machine->skew, error);
    if (code != ERROR_OK) return code;
    machine->loaded = true;
    COVER(sim, snapshots_restored);
    if (machine->node->disk.snapshots.installing == 0) COVER(sim, starts_restored);
    RECORD(machine->node->sim, machine->node, restored,
           .number = machine->node->disk.snapshots.meta.index, .values = {hash});
    trace_event(sim, TRACE_RESTORED, machine->node->number, entry->index, hash);
    TRACE(sim, machine->node, "is restored at %llu, state %016llx",
          (unsigned long long)entry->index, (unsigned long long)hash);
    machine->applied =
        check_restored(machine->node, entry, machine->inner.hash(machine->inner.context));
    machine->time_ms = entry->time_ms;
    return code;
}

static uint64_t watch_hash(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the hash is read");
    return machine->inner.hash(machine->inner.context) ^ machine->skew;
}

static uint64_t watch_bytes(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the size is read");
    return machine->inner.bytes(machine->inner.context);
}

static const struct state *watch_state(void *context)
{
    check_alone(context, "the state is read");
    return fsm_state(((struct sim_machine *)context)->fsm);
}

static struct slice watch_changes(void *context, uint64_t index)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the changes of rows are read");
    struct slice changes = machine->inner.changes(machine->inner.context, index);
    if (sim_extension) sim_extension->rows_changed(machine->node, index, changes);
    return changes;
}

void machine_begin(struct sim_machine *machine, struct sim_node *node, struct machine *table)
{
    *machine = (struct sim_machine){.node = node, .due_ms = MACHINE_NEVER};
    if (node->sim->options.bundle.size > 0) {
        machine->fsm = fsm_new(&node->sim->plan.settings, NULL, NULL);
        fsm_machine(machine->fsm, &machine->inner);
    } else {
        node->sim->extension->machine_new(node, &machine->inner);
    }
    *table = (struct machine){
        .context = machine,
        .configure = watch_configure,
        .load = watch_load,
        .apply = watch_apply,
        .upgrade = watch_upgrade,
        .pace = watch_pace,
        .query = watch_query,
        .hash = watch_hash,
        .bytes = machine->inner.bytes ? watch_bytes : NULL,
        .state = machine->fsm ? watch_state : NULL,
        .snapshot_begin = watch_snapshot_begin,
        .snapshot_step = watch_snapshot_step,
        .snapshot_sum = watch_snapshot_sum,
        .snapshot_end = watch_snapshot_end,
        .restore_begin = watch_restore_begin,
        .restore_feed = watch_restore_feed,
        .restore_finish = watch_restore_finish,
    };
    if (machine->fsm) {
        table->advance = watch_advance;
        table->fire = watch_fire;
        table->saw = watch_saw;
        table->selects = watch_selects;
        table->pending = watch_pending;
        table->changes = watch_changes;
    }
}

void machine_end(struct sim_machine *machine)
{
    if (machine->fsm)
        fsm_free(machine->fsm);
    else if (machine->inner.context)
        machine->node->sim->extension->machine_free(machine->inner.context);
    *machine = (struct sim_machine){0};
}
