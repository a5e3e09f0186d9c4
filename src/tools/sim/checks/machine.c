/*
 * Checks the state machine of one process. Every call of the host passes through here, so that the
 * checks see each applied entry, its reply and the state after it.
 *
 * Timers are checked here too. None may fire early or after a later command (`timer_on_time`), and
 * no query may run between the timers of one entry (`timers_whole`).
 */
#include "tools/sim/internal.h"

#include "base/hash.h"
#include "replicated/fsm/fsm.h"
#include "replicated/state/readers.h"

static uint64_t checked_hash(void *context)
{
    struct sim_machine *machine = context;
    return machine->inner.hash(machine->inner.context);
}

static enum error_code checked_load(void *context, const struct machine_entry *entry,
                                    struct slice bundle, struct slice config, struct error *error)
{
    struct sim_machine *machine = context;
    enum error_code code =
        machine->inner.load(machine->inner.context, entry, bundle, config, error);
    if (code == ERROR_INTERNAL || code == ERROR_TIMEOUT) return code;
    machine->loaded = code == ERROR_OK;
    history_check_load(machine->node, entry->index, code,
                       machine->loaded ? checked_hash(machine) : 0);
    return code;
}

/* The app's invariants must hold right after its migrate, and its next version must not be
 * rejected. */
static enum error_code checked_upgrade(void *context, const struct machine_entry *entry,
                                       struct slice bundle, struct machine_versions *versions,
                                       struct error *error)
{
    struct sim_machine *machine = context;
    struct sim_node *node = machine->node;
    struct sim *sim = node->sim;
    enum error_code code =
        machine->inner.upgrade(machine->inner.context, entry, bundle, versions, error);
    if (code == ERROR_INTERNAL || code == ERROR_TIMEOUT) return code;

    uint64_t hash = checked_hash(machine);
    TRACE(sim, node, "index %llu deploys a version of the app: %s",
          (unsigned long long)entry->index, code == ERROR_OK ? "it runs" : error->text);
    trace_event(sim, TRACE_DEPLOY, node->number, entry->index, hash);
    history_check_load(node, entry->index, code, hash);

    /* An attempt without keep_data is repeated with it (faults/admin.c). */
    if (code != ERROR_OK && entry->keeps_data && sim->options.next.size > 0 && !sim->options.manual)
        violation_report(sim, node, "deploy_accepted",
                         "the app's next version is rejected at index %llu: %s",
                         (unsigned long long)entry->index, error->text);
    if (code != ERROR_OK) return code;

    if (history_add(sim, entry, hash)) {
        if (sim->options.deployed)
            sim->options.deployed(sim->options.context, sim->world.now_us, entry->index);
        clients_check_state(node, entry->index);
    }
    machine->applied = entry->index;
    machine->time_ms = entry->time_ms;
    return code;
}

static void checked_configure(void *context, const struct settings *settings)
{
    struct sim_machine *machine = context;
    machine->inner.configure(machine->inner.context, settings);
}

/* Returns the operation's number; 0: there is no envelope. The first bytes of a front's request,
 * which has none, are msgpack, and read as a number in the millions. */
static uint64_t take_envelope(struct sim *sim, struct slice *body)
{
    if (body->size < SIM_ENVELOPE) return 0;
    uint64_t number = get_u32(body->data);
    if (sim->options.front && !clients_find(sim, number)) return 0;
    *body = slice_from(*body, SIM_ENVELOPE);
    return number;
}

static enum error_code checked_apply(void *context, const struct machine_entry *entry,
                                     struct slice body, struct buffer *reply)
{
    struct sim_machine *machine = context;
    struct sim *sim = machine->node->sim;
    size_t before = reply->size;
    uint64_t number = take_envelope(sim, &body);
    if (machine->due_ms <= entry->time_ms)
        violation_report(sim, machine->node, "timer_on_time",
                         "a command is applied before a timer that is due");

    enum error_code code = machine->inner.apply(machine->inner.context, entry, body, reply);
    if (code == ERROR_INTERNAL || code == ERROR_TIMEOUT) return code;
    struct slice written = buffer_from(reply, before);
    machine->rejected_busy = judge_is_busy(sim, &(struct reply){code, .body = written});

    if (sim->options.front && number == 0 && entry->index > sim->history.applied) {
        const struct sim_operation operation = {
            .node = machine->node->number,
            .body = body,
            .outcome = machine->rejected_busy ? OUTCOME_DEFINITE : OUTCOME_ANSWERED,
            .code = code,
            .reply = written,
            .returned_us = sim->world.now_us,
            .index = entry->index,
            .time_ms = entry->time_ms};
        sim->options.workload->ended(sim->options.workload->context, &operation);
    }

    history_check_command(machine->node, entry, number, body, machine_reply_hash(code, written),
                          checked_hash(machine));
    machine->applied = entry->index;
    machine->time_ms = entry->time_ms;
    return code;
}

static enum error_code checked_query(void *context, struct slice body, struct buffer *reply)
{
    struct sim_machine *machine = context;
    size_t size = reply->size;
    if (machine->fired > host_applied(machine->node->host).index)
        violation_report(machine->node->sim, machine->node, "timers_whole",
                         "a query runs between the timers of an entry");

    uint64_t before = checked_hash(machine);
    /* a live query has none */
    uint64_t number = state_reading ? 0 : take_envelope(machine->node->sim, &body);
    enum error_code code = machine->inner.query(machine->inner.context, body, reply);
    if (checked_hash(machine) != before)
        violation_report(machine->node->sim, machine->node, "query_reads_only",
                         "a query changed the state");
    if (code == ERROR_TIMEOUT) return code;

    struct slice written = buffer_from(reply, size);
    if (!state_reading)
        clients_queried(machine->node, number, machine_reply_hash(code, written),
                        machine->fsm && machine->inner.saw(machine->fsm, MACHINE_TIME));
    return code;
}

/* A machine's reply and the client's have the same hash, because advice is added only once. */
uint64_t machine_reply_hash(enum error_code code, struct slice body)
{
    struct buffer advised = {0};
    body = reply_with_advice(&(struct reply){code, .body = body}, &advised);
    const uint64_t hash = hash_seeded(body.data, body.size, (uint64_t)code);
    buffer_deinit(&advised);
    return hash;
}

/* ---- timers ---- */

static uint64_t checked_advance(void *context, uint64_t time_ms, uint64_t downtime_ms,
                                uint64_t timers_from_ms)
{
    struct sim_machine *machine = context;
    machine->clock_ms = time_ms;
    return machine->due_ms =
               machine->inner.advance(machine->inner.context, time_ms, downtime_ms, timers_from_ms);
}

static enum error_code checked_fire(void *context, const struct machine_entry *entry, bool skip,
                                    struct machine_timer *timer, struct buffer *reply)
{
    struct sim_machine *machine = context;
    struct sim_node *node = machine->node;
    const struct sim_options *options = &node->sim->options;
    const size_t before = reply->size;
    enum error_code code = machine->inner.fire(machine->inner.context, entry, skip, timer, reply);
    machine->fired = entry->index;
    if (code == ERROR_TIMEOUT) return code;
    TRACE(node->sim, node, "index %llu: timer %llu (0: an expiry) fires: %s",
          (unsigned long long)entry->index, (unsigned long long)timer->id, error_name(code));
    if (timer->due_ms > entry->time_ms)
        violation_report(node->sim, node, "timer_on_time", "a timer fires early at %llu",
                         (unsigned long long)entry->index);
    if (code == ERROR_COMMAND_FAILED && options->timer_failed)
        options->timer_failed(options->context, timer->command, buffer_from(reply, before));
    return code;
}

/* A SELECT counts as a run of its query, with its tag in place of a reply (clients_selected). */
static bool checked_find_select(void *context, struct slice body, struct select_query *select)
{
    const struct sim_machine *machine = context;
    struct sim_node *node = machine->node;
    bool has_envelope = body.size >= SIM_ENVELOPE && clients_find(node->sim, get_u32(body.data));
    uint64_t number = has_envelope ? take_envelope(node->sim, &body) : 0;
    if (!machine->inner.find_select(machine->inner.context, body, select)) return false;
    select->tag = number << 32 | host_applied(node->host).index;
    if (has_envelope) clients_queried(node, number, select->tag, false);
    return true;
}

static bool checked_shape_select(void *context, struct slice name, struct slice rows,
                                 size_t bytes_max, struct select_outcome *shaped)
{
    const struct machine *inner = &((const struct sim_machine *)context)->inner;
    return inner->shape_select != NULL &&
           inner->shape_select(inner->context, name, rows, bytes_max, shaped);
}

static bool checked_is_locked_out(void *context, const struct select_query *select)
{
    const struct sim_machine *machine = context;
    return machine->inner.is_locked_out(machine->inner.context, select);
}

static bool checked_select_by_key(void *context, const struct select_query *query,
                                  struct slice select, struct select_outcome *outcome)
{
    const struct sim_machine *machine = context;
    if (!machine->inner.select_by_key(machine->inner.context, query, select, outcome)) return false;
    selects_answered(machine->node, query->tag, select, outcome);
    return true;
}

/* The checks compare the reply to a call in an envelope with its entry, so it must have one. */
static bool checked_rejects(void *context, struct slice body, struct buffer *reply)
{
    struct sim_machine *machine = context;
    return machine->fsm && take_envelope(machine->node->sim, &body) == 0 &&
           machine->inner.rejects(machine->fsm, body, reply);
}

static bool checked_saw(void *context, enum machine_seen field)
{
    struct sim_machine *machine = context;
    return machine->inner.saw(machine->inner.context, field);
}

static enum error_code checked_build(void *context, const struct machine_entry *entry,
                                     const struct machine_verdict *verdict)
{
    struct sim_machine *machine = context;
    return machine->inner.build(machine->inner.context, entry, verdict);
}

static bool checked_next_unproven(void *context, size_t *position, struct unproven_rule *rule)
{
    struct sim_machine *machine = context;
    return machine->inner.next_unproven(machine->inner.context, position, rule);
}

static struct machine_pending checked_pending(void *context)
{
    struct sim_machine *machine = context;
    return machine->inner.pending(machine->inner.context);
}

/* ---- snapshots ---- */

static uint64_t checked_snapshot_begin(void *context)
{
    struct sim_machine *machine = context;
    return machine->inner.snapshot_begin(machine->inner.context);
}

static uint64_t checked_snapshot_sum(void *context)
{
    struct sim_machine *machine = context;
    return machine->inner.snapshot_sum(machine->inner.context);
}

static bool checked_snapshot_step(void *context, size_t work_max, struct buffer *out)
{
    struct sim_machine *machine = context;
    return machine->inner.snapshot_step(machine->inner.context, work_max, out);
}

static void checked_snapshot_end(void *context)
{
    struct sim_machine *machine = context;
    machine->inner.snapshot_end(machine->inner.context);
}

static enum error_code checked_restore_begin(void *context, const struct machine_entry *entry,
                                             struct slice bundle, struct error *error)
{
    struct sim_machine *machine = context;
    machine->fired = 0;
    machine->loaded = false;
    return machine->inner.restore_begin(machine->inner.context, entry, bundle, error);
}

static enum error_code checked_restore_feed(void *context, struct slice bytes, size_t *used,
                                            struct error *error)
{
    struct sim_machine *machine = context;
    return machine->inner.restore_feed(machine->inner.context, bytes, used, error);
}

static enum error_code checked_restore_finish(void *context, const struct machine_entry *entry,
                                              uint64_t hash, struct error *error)
{
    struct sim_machine *machine = context;
    struct sim *sim = machine->node->sim;

    enum error_code code =
        machine->inner.restore_finish(machine->inner.context, entry, hash, error);
    if (code != ERROR_OK) return code;
    machine->loaded = true;
    COVER(sim, snapshots_restored);
    RECORD(machine->node->sim, machine->node, restored,
           .number = machine->node->disk.snapshots.meta.index, .values = {hash});
    trace_event(sim, TRACE_RESTORED, machine->node->number, entry->index, hash);
    TRACE(sim, machine->node, "is restored at %llu, state %016llx",
          (unsigned long long)entry->index, (unsigned long long)hash);
    machine->applied = machine->node->disk.snapshots.meta.index;
    while (machine->applied > 0 && history_at(sim, machine->applied)->term == 0)
        machine->applied--;
    machine->time_ms = entry->time_ms;
    return code;
}

static uint64_t checked_bytes(void *context)
{
    struct sim_machine *machine = context;
    return machine->inner.bytes(machine->inner.context);
}

static const struct state *checked_state(void *context)
{
    return fsm_state(((struct sim_machine *)context)->fsm);
}

static struct slice checked_changes(void *context, uint64_t index)
{
    struct sim_machine *machine = context;
    struct sim *sim = machine->node->sim;
    const struct slice changes = machine->inner.changes(machine->inner.context, index);
    if (!sim->options.changed || index <= sim->history.changed) return changes;

    sim->history.changed = index;
    const struct slice sql = fsm_sql(machine->fsm);
    if (sql.size > 0 || changes.size > 0)
        sim->options.changed(sim->options.context, index, changes,
                             checked_pending(machine).fills.running > 0 ? (struct slice){0} : sql);
    return changes;
}

static struct slice checked_replaced_schema(void *context)
{
    struct sim_machine *machine = context;
    return machine->inner.replaced_schema(machine->inner.context);
}

static struct slice checked_reads(void *context, uint64_t index)
{
    struct sim_machine *machine = context;
    return machine->inner.reads(machine->inner.context, index);
}

static size_t checked_follow_rows(void *context, const struct row_source *file)
{
    struct sim_machine *machine = context;
    return machine->inner.follow_rows(machine->inner.context, file);
}

const struct machine machine_checker = {
    .configure = checked_configure,
    .load = checked_load,
    .apply = checked_apply,
    .rejects = checked_rejects,
    .upgrade = checked_upgrade,
    .query = checked_query,
    .hash = checked_hash,
    .bytes = checked_bytes,
    .state = checked_state,
    .snapshot_begin = checked_snapshot_begin,
    .snapshot_step = checked_snapshot_step,
    .snapshot_sum = checked_snapshot_sum,
    .snapshot_end = checked_snapshot_end,
    .restore_begin = checked_restore_begin,
    .restore_feed = checked_restore_feed,
    .restore_finish = checked_restore_finish,
    .advance = checked_advance,
    .fire = checked_fire,
    .saw = checked_saw,
    .find_select = checked_find_select,
    .shape_select = checked_shape_select,
    .is_locked_out = checked_is_locked_out,
    .select_by_key = checked_select_by_key,
    .pending = checked_pending,
    .build = checked_build,
    .next_unproven = checked_next_unproven,
    .changes = checked_changes,
    .replaced_schema = checked_replaced_schema,
    .reads = checked_reads,
    .follow_rows = checked_follow_rows,
};

void machine_begin(struct sim_machine *machine, struct sim_node *node, struct machine *table)
{
    *machine = (struct sim_machine){.node = node, .due_ms = MACHINE_NEVER};
    *table = machine_checker;
    table->context = machine;
    if (node->sim->options.bundle.size == 0) return;
    machine->fsm = fsm_new(&node->sim->plan.settings, NULL, NULL);
    fsm_machine(machine->fsm, &machine->inner);
}

void machine_end(struct sim_machine *machine)
{
    if (machine->fsm) fsm_free(machine->fsm);
    *machine = (struct sim_machine){0};
}
