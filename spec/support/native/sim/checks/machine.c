/*
 * Checks how the host uses its state machine, makes some calls slow (faults/long_calls.c), and
 * shows the host the wrong hashes of a state that has diverged (divergence.c). These functions wrap
 * those of src/tools/sim/checks/machine.c.
 */
#include "native/sim/extension.h"

#include "replicated/fsm/fsm.h"

/* the fsm VM gets up to so many, so that its first attempts end at any place */
#define FOREGROUND_STEPS 1000

/* ---- the checker ---- */

/* While a call is in the background, the host asks the machine for nothing else. */
static void check_alone(const struct sim_machine *machine, const char *what)
{
    if (machine->node->extra->run)
        violation_report(machine->node->sim, machine->node, "long_alone", "%s during a long call",
                         what);
}

static void checked_run_limits(void *context, struct machine_run_limits limits)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the run limits are set");
    machine->node->extra->machine.run_limits = limits;
    limits.us_max = 0; /* real time must not decide a run */
    if (limits.steps_max > 0)
        limits.steps_max = 1 + world_draw(machine->node->sim, STREAM_LONG_CALLS, FOREGROUND_STEPS);
    if (machine->inner.set_run_limits)
        machine->inner.set_run_limits(machine->inner.context, limits);
}

static enum error_code checked_load(void *context, const struct machine_entry *entry,
                                    struct slice bundle, struct slice config, struct error *error)
{
    struct sim_machine *machine = context;
    struct sim *sim = machine->node->sim;
    if (machine->loaded)
        violation_report(sim, machine->node, "init_once", "INIT a second time, at index %llu",
                         (unsigned long long)entry->index);
    if (!slice_equal(bundle, buffer_slice(&sim->bundle)))
        violation_report(sim, machine->node, "init_bundle",
                         "INIT carries other bytes than the nodes were started with");
    if (long_calls_postpone(machine->node, entry, true)) return ERROR_TIMEOUT;
    enum error_code code = machine_checker.load(machine, entry, bundle, config, error);
    if (code == ERROR_INTERNAL || code == ERROR_TIMEOUT) return code;
    machine->node->extra->machine.code = machine->loaded ? versions_find(sim, bundle) : 0;
    check_loaded(machine->node, entry, versions_find(sim, bundle), code,
                 &(struct machine_versions){0},
                 machine->loaded ? machine->inner.hash(machine->inner.context) : 0);
    return code;
}

/* An upgrade to another version of the app takes effect as a whole, or changes nothing. */
static enum error_code checked_upgrade(void *context, const struct machine_entry *entry,
                                       struct slice bundle, struct machine_versions *versions,
                                       struct error *error)
{
    struct sim_machine *machine = context;
    struct sim_node *node = machine->node;
    struct sim *sim = node->sim;
    check_alone(machine, "a version is deployed");
    if (!machine->loaded)
        violation_report(sim, node, "init_first", "a version of the app is deployed before INIT");
    if (machine->node->extra->machine.staging)
        breach(sim, node, "deploy_waits", "a version is deployed while a backup is being received");
    if (long_calls_postpone(node, entry, true)) return ERROR_TIMEOUT;
    unsigned version = versions_find(sim, bundle);
    uint64_t before = machine->inner.hash(machine->inner.context);
    enum error_code code = machine_checker.upgrade(machine, entry, bundle, versions, error);
    if (code == ERROR_INTERNAL) return code; /* no result: the host must stop the node */
    uint64_t after = machine->inner.hash(machine->inner.context);
    if (code != ERROR_OK && before != after)
        violation_report(sim, node, "deploy_whole",
                         "version %u is rejected, and has changed the state", version);
    if (code == ERROR_TIMEOUT) return code;
    if (code == ERROR_OK) machine->node->extra->machine.code = version;
    if (machine->node->extra->machine.run_limits.interrupt) COUNT(sim, long_deploys);
    if (node->disk.extra->taking) COUNT(sim, deploys_in_snapshot);
    trace_mix(sim, (uint64_t)version << 32 | code);
    check_loaded(node, entry, version, code, versions, after);
    return code;
}

/* A new level loads the running version again, and keeps the state. */
static enum error_code checked_reload(void *context, const struct machine_entry *entry,
                                      struct slice bundle, uint64_t level, struct error *error)
{
    struct sim_machine *machine = context;
    struct sim_node *node = machine->node;
    check_alone(machine, "the app is loaded again");
    if (versions_find(node->sim, bundle) != node->extra->machine.code)
        violation_report(node->sim, node, "reload_same",
                         "a new level loads another version of the app");
    if (long_calls_postpone(node, NULL, false)) return ERROR_TIMEOUT;
    if (!machine->inner.reload) return ERROR_OK;
    const uint64_t before = machine->inner.hash(machine->inner.context);
    enum error_code code =
        machine->inner.reload(machine->inner.context, entry, bundle, level, error);
    if (code != ERROR_INTERNAL && machine->inner.hash(machine->inner.context) != before)
        violation_report(node->sim, node, "reload_same", "a new level has changed the state");
    return code;
}

static void checked_configure(void *context, const struct settings *settings)
{
    struct sim_machine *machine = context;
    check_alone(machine, "settings are changed");
    machine->node->extra->machine.settings = *settings;
    if (machine->inner.configure) machine->inner.configure(machine->inner.context, settings);
}

/* Called when the first node has applied a command. A command with an idempotency key may be
 * applied again only once its key is forgotten. `earlier` is the index where it was applied before,
 * or 0. */
static void follow_command(struct sim_node *node, raft_index index, size_t reply_size,
                           raft_index earlier)
{
    struct sim *sim = node->sim;
    uint64_t number = history_at(sim, index)->number;
    const struct sim_op *op = clients_find(sim, number);
    bool allowed = ledger_run(node, index, reply_size);
    if (!op || op->applied != index) return;
    if (earlier && !allowed)
        violation_report(sim, NULL, "command_once", "command %llu is applied at %llu and at %llu",
                         (unsigned long long)number, (unsigned long long)earlier,
                         (unsigned long long)index);
    if (!sim->options.workload) workload_applied(sim, index, number);
}

/* Returns the earliest time that the next command may have. The time goes back only when a restore
 * begins a hold. */
static uint64_t earliest_ms(const struct sim_machine *machine)
{
    const uint64_t rewind_ms = time_hold_rewind_ms(machine->node);
    if (rewind_ms == 0 ||
        !ledger_record(&machine->node->sim->extra->ledger, machine->applied)->restored)
        return machine->time_ms;
    return machine->time_ms > rewind_ms ? machine->time_ms - rewind_ms : 0;
}

static enum error_code checked_apply(void *context, const struct machine_entry *entry,
                                     struct slice body, struct buffer *reply)
{
    struct sim_machine *machine = context;
    struct sim *sim = machine->node->sim;
    check_alone(machine, "a command is applied");
    if (!machine->loaded)
        violation_report(sim, machine->node, "init_first", "a command is applied before INIT");
    if (long_calls_is_slow(machine->node) || long_calls_postpone(machine->node, entry, false))
        return ERROR_TIMEOUT;
    const struct sim_op *op =
        body.size < SIM_ENVELOPE ? NULL : clients_find(sim, get_u32(body.data));
    raft_index earlier = op ? op->applied : 0, previous = machine->applied;
    uint64_t previous_ms = earliest_ms(machine);
    bool first = history_at(sim, entry->index)->term == 0;
    size_t before = reply->size;
    uint64_t had = machine->inner.bytes ? machine->inner.bytes(machine->inner.context) : 0;
    enum error_code code = machine_checker.apply(machine, entry, body, reply);
    if (code == ERROR_INTERNAL || code == ERROR_TIMEOUT) return code;
    if (machine->node->extra->machine.run_limits.interrupt) COUNT(sim, long_commands);
    uint64_t has = machine->inner.bytes ? machine->inner.bytes(machine->inner.context) : 0;
    uint64_t max = machine->node->extra->machine.settings.state_bytes_max;
    if (max > 0 && has > max && has > had)
        violation_report(sim, machine->node, "state_bounded",
                         "its state takes %llu bytes; state_bytes_max is %llu",
                         (unsigned long long)has, (unsigned long long)max);
    check_apply(machine->node, entry, previous, previous_ms);
    if (first) follow_command(machine->node, entry->index, reply->size - before, earlier);
    return code;
}

static enum error_code checked_query(void *context, struct slice body, struct buffer *reply)
{
    struct sim_machine *machine = context;
    check_alone(machine, "a query is answered");
    if (!machine->loaded)
        violation_report(machine->node->sim, machine->node, "init_first",
                         "a query is answered before INIT");
    if (handoffs_is_slow(machine->node, body) || long_calls_postpone(machine->node, NULL, false))
        return ERROR_TIMEOUT;
    const size_t before = reply->size;
    enum error_code code = machine_checker.query(machine, body, reply);
    rows_check_reply(machine->node, buffer_from(reply, before));
    if (code != ERROR_TIMEOUT && machine->node->extra->machine.run_limits.interrupt)
        COUNT(machine->node->sim, long_queries);
    return code;
}

bool machine_is_wrong(const struct sim_node *node)
{
    return node->extra->machine.skew || node->extra->machine.damaged;
}

/* ---- timers ---- */

static uint64_t checked_advance(void *context, uint64_t time_ms, uint64_t downtime_ms,
                                uint64_t timers_from_ms)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the time advances");
    return machine_checker.advance(machine, time_ms, downtime_ms, timers_from_ms);
}

static enum error_code checked_fire(void *context, const struct machine_entry *entry, bool skip,
                                    struct machine_timer *timer, struct buffer *reply)
{
    struct sim_machine *machine = context;
    struct sim_node *node = machine->node;
    check_alone(machine, "a timer fires");
    if (long_calls_is_slow(node) || long_calls_postpone(node, NULL, false)) return ERROR_TIMEOUT;
    enum error_code code = machine_checker.fire(machine, entry, skip, timer, reply);
    if (node->sim->extra->options.uneven_steps) timer->steps += UINT64_C(1000) * node->number;
    return code;
}

static struct machine_pending checked_pending(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "timers are counted");
    return machine->inner.pending(machine->inner.context);
}

/* ---- snapshots ---- */

static uint64_t checked_snapshot_begin(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "a snapshot begins");
    uint64_t hash = machine->inner.hash(machine->inner.context);
    if (machine->inner.snapshot_begin(machine->inner.context) != hash)
        violation_report(machine->node->sim, machine->node, "state_agrees",
                         "begins a snapshot of another state than it has");
    machine->node->extra->machine.sum =
        hash ^ machine->node->extra->machine.skew ^ machine->node->extra->machine.damaged;
    /* the machine's own sum replaces the hash */
    machine->node->extra->machine.sum ^= machine->inner.snapshot_sum ? hash : 0;
    return hash ^ machine->node->extra->machine.skew;
}

static uint64_t checked_snapshot_sum(void *context)
{
    struct sim_machine *machine = context;
    return machine->node->extra->machine.sum ^
           (machine->inner.snapshot_sum ? machine->inner.snapshot_sum(machine->inner.context) : 0);
}

static bool checked_snapshot_step(void *context, size_t work_max, struct buffer *out)
{
    struct sim_machine *machine = context;
    check_alone(machine, "a snapshot is written");
    return machine->inner.snapshot_step(machine->inner.context, work_max, out);
}

static void checked_snapshot_end(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "a snapshot ends");
    machine->inner.snapshot_end(machine->inner.context);
}

static enum error_code checked_restore_begin(void *context, const struct machine_entry *entry,
                                             struct slice bundle, struct error *error)
{
    struct sim_machine *machine = context;
    check_alone(machine, "a snapshot is restored");
    machine->node->extra->machine.staging = false;
    machine->node->extra->machine.code = versions_find(machine->node->sim, bundle);
    check_snapshot_code(machine->node, entry, machine->node->extra->machine.code);
    return machine_checker.restore_begin(machine, entry, bundle, error);
}

static enum error_code checked_restore_finish(void *context, const struct machine_entry *entry,
                                              uint64_t hash, struct error *error)
{
    struct sim_machine *machine = context;
    struct sim *sim = machine->node->sim;

    enum error_code code = machine_checker.restore_finish(
        machine, entry, hash ^ machine->node->extra->machine.skew, error);
    if (code != ERROR_OK) return code;
    if (machine->node->disk.extra->installing == 0) COUNT(sim, starts_restored);
    check_restored(machine->node, entry, machine->inner.hash(machine->inner.context));
    return code;
}

static uint64_t checked_hash(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the hash is read");
    return machine->inner.hash(machine->inner.context) ^ machine->node->extra->machine.skew;
}

static uint64_t checked_bytes(void *context)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the size is read");
    return machine->inner.bytes(machine->inner.context);
}

static const struct state *checked_state(void *context)
{
    check_alone(context, "the state is read");
    return fsm_state(((struct sim_machine *)context)->fsm);
}

static struct slice checked_changes(void *context, uint64_t index)
{
    struct sim_machine *machine = context;
    check_alone(machine, "the changes of rows are read");
    struct slice changes = machine_checker.changes(machine, index);
    rows_changed(machine->node, index, changes);
    return changes;
}

static struct slice checked_reads(void *context, uint64_t index)
{
    check_alone(context, "the read record is read");
    return machine_checker.reads(context, index);
}

static size_t checked_follow_rows(void *context, const struct row_source *file)
{
    check_alone(context, "written changes are forgotten");
    return machine_checker.follow_rows(context, file);
}

/* The machine of registers.c has no size, timers or SQL tables. */
void machine_check(const struct sim_machine *machine, struct machine *table)
{
    table->configure = checked_configure;
    table->load = checked_load;
    table->apply = checked_apply;
    table->upgrade = checked_upgrade;
    table->reload = checked_reload;
    table->set_run_limits = checked_run_limits;
    table->query = checked_query;
    table->hash = checked_hash;
    table->snapshot_begin = checked_snapshot_begin;
    table->snapshot_step = checked_snapshot_step;
    table->snapshot_sum = checked_snapshot_sum;
    table->snapshot_end = checked_snapshot_end;
    table->restore_begin = checked_restore_begin;
    table->restore_finish = checked_restore_finish;
    table->bytes = machine->inner.bytes ? checked_bytes : NULL;
    table->state = machine->fsm ? checked_state : NULL;
    table->advance = machine->fsm ? checked_advance : NULL;
    table->fire = machine->fsm ? checked_fire : NULL;
    table->saw = machine->fsm ? machine_checker.saw : NULL;
    table->find_select = machine->fsm ? machine_checker.find_select : NULL;
    table->pending = machine->fsm ? checked_pending : NULL;
    table->changes = machine->fsm ? checked_changes : NULL;
    table->reads = machine->fsm ? checked_reads : NULL;
    table->follow_rows = machine->fsm ? checked_follow_rows : NULL;
}
