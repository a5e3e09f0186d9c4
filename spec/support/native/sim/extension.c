/* Fills in the table of src/tools/sim/extension.h, with the steps that concern the whole run and
 * its clients. */
#include "native/sim/extension.h"

#include "base/memory.h"

static void begin(struct sim *sim)
{
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        node->extra = &sim->extra->nodes[n];
        node->extra->spare = node->idle = n >= sim->plan.founders;
        disk_extra_new(node);
    }
    if (sim->options.manual) return;
    if (sim->extra->drawn.long_calls > 0) COUNT(sim, with_long_calls);
    if (sim->extra->drawn.slow_nodes != 0) COUNT(sim, with_slow_nodes);
    if (sim->extra->drawn.small_disks) COUNT(sim, with_small_disks);
    sim_begin(sim);
    world_push(&sim->world, sim->plan.safety_us, EVENT_EXTENSION, 0)->number = EXTENSION_SETTLE;
    settings_schedule(sim);
    levels_begin(sim);
    if (!sim->options.workload) {
        crash_loop_begin(sim);
        retrying_begin(sim);
        restores_begin(sim);
        versions_begin(sim);
        copies_begin(sim);
    }
    divergence_begin(sim);
}

static void handle_own(struct sim *sim, struct sim_event *event)
{
    switch (event->number) {
    case EXTENSION_RESTORE:
    case EXTENSION_RESTORE_STEP: restores_on_event(sim, event); break;
    case EXTENSION_CRASH_LOOP: crash_loop_on_event(sim); break;
    case EXTENSION_COPIES: copies_on_event(sim); break;
    case EXTENSION_DIVERGENCE: divergence_on_event(sim); break;
    case EXTENSION_DEPLOY: versions_on_event(sim); break;
    case EXTENSION_SETTINGS: settings_on_event(sim); break;
    case EXTENSION_LEVELS: levels_on_event(sim); break;
    case EXTENSION_DOWNGRADE: levels_downgrade(sim); break;
    case EXTENSION_SETTLE: faults_on_settle(sim); break;
    default: faults_on_blackout(sim, event); break;
    }
}

/* The numbers 0 and 1 run the first job of that lane, during which the node may crash. */
static void handle_tables(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    if (event->number < 2)
        rows_job_begins(node, &node->disk.tables.lanes[event->number].queue->job);
    sim_handle(sim, event);
    if (event->number >= 2 || !node->host) return;
    const struct sql_work *work = node->disk.tables.lanes[event->number].queue;
    rows_written(node, &work->job, &work->report);
}

static void handle(struct sim *sim, struct sim_event *event)
{
    bool of_admin = event->number >= SIM_ADMIN_IDS;
    switch (event->kind) {
    case EVENT_EXTENSION: handle_own(sim, event); break;
    case EVENT_MEASURED: disk_on_measured(sim, event); break;
    case EVENT_POLICY: policy_on_decided(sim, event); break;
    case EVENT_LONG_CALL: long_calls_on_event(sim, event); break;
    case EVENT_PHASE: phases_check(sim); break;
    case EVENT_TABLES: handle_tables(sim, event); break;
    case EVENT_SUBMIT: (of_admin ? sim_admin_on_submit : sim_handle)(sim, event); break;
    case EVENT_OVERDUE: (of_admin ? sim_admin_on_overdue : sim_handle)(sim, event); break;
    case EVENT_DISK_REPORT:
        disk_see_report(&sim->nodes[event->node], event->data);
        sim_handle(sim, event);
        break;
    default: sim_handle(sim, event); break;
    }
}

static void end(struct sim *sim)
{
    sim_end(sim);
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        disk_extra_free(sim->nodes[n].disk.extra);
        incarnations_deinit(&sim->nodes[n]);
    }
    workload_end(sim);
    retrying_end(sim);
    once_end(sim);
    restores_end(sim);
    copies_end(sim);
    deploys_end(sim);
    rows_free(sim);
    ledger_deinit(&sim->extra->ledger);
    memory_free(sim->extra->operators.requests);
    memory_free(sim->extra->settings.seen);
    memory_free(sim->extra->settings.moments);
    memory_free(sim->extra->divergence.taints);
}

static void heal(struct sim_node *node)
{
    faults_heal_node(node);
    if (node->disk.extra->real) real_heal(node);
}

/* A node that the test kit has just added has no data of the extension yet. */
static void new_disk(struct sim_node *node)
{
    if (node->extra) {
        incarnation_begin(node, random_next(&node->sim->world.random[STREAM_NODES]) | 1);
    } else {
        node->extra = &node->sim->extra->nodes[node->number];
        disk_extra_new(node);
    }
    node->extra->spare = true;
}

/* ---- clients ---- */

/* While a healed majority must make progress, clients ask only nodes that are members. */
static bool serves(const struct sim_node *node)
{
    if (!clients_may_ask(node)) return false;
    if (node->sim->phase != PHASE_MAJORITY) return true;
    const struct sim_configuration *now = configuration_now(node->sim);
    bool member = !now || raft_configuration_find(&now->parsed, &node->id) != NULL;
    return member && (node->disk.configuration || !node->extra->spare);
}

static void client_acts(struct sim *sim, unsigned client, unsigned node)
{
    if (sim->clients.retrying[client])
        retrying_turn(sim, client, node);
    else if (!sim->options.workload && node_up(&sim->nodes[node]))
        workload_turn(sim, client, node);
    else
        clients_act(sim, client, node);
}

static enum sim_outcome judge(struct sim_node *node, struct sim_op *op, uint64_t number,
                              const struct reply *reply, raft_index *shown)
{
    struct sim *sim = node->sim;
    if (crash_loop_judge_skipped(node, number, reply->code)) return OUTCOME_DEFINITE;
    bool of_session = reply->code == ERROR_SESSION_EXPIRED ||
                      reply->code == ERROR_SEQUENCE_TOO_OLD ||
                      reply->code == ERROR_IDEMPOTENCY_CONFLICT;
    if (of_session && !sim->options.workload) {
        once_judge_rejection(node, op, reply);
        return judge_failure(node, op, reply);
    }
    if (op->kind == REQUEST_SESSION && judge_is_from_machine(sim, op, reply)) {
        once_judge_session(node, op, number, reply);
        return OUTCOME_ANSWERED;
    }
    enum sim_outcome outcome = judge_reply(node, op, number, reply, shown);
    if (outcome != OUTCOME_ANSWERED || !sim->result.ok || sim->checks_off) return outcome;
    bool by_lease = op->consistency == CONSISTENCY_LEASE && sim->plan.settings.lease_reads != 0;
    if (op->kind == REQUEST_QUERY && op->consistency != CONSISTENCY_STALE && !by_lease)
        check_read(node, op->invoked_us);
    workload_judge(node, clients_find(sim, op->first), op->first, reply, *shown);
    return outcome;
}

const struct sim_extension extension_steps = {
    .faults = extension_faults,
    .store = &extension_store,
    .plan = extension_plan,
    .begin = begin,
    .handle = handle,
    .end = end,
    .new_host = extension_new_host,
    .receive = check_delivery,
    .check = extension_check,
    .check_indexes = rows_check_indexes,
    .heal = heal,
    .free_host = extension_free_host,
    .new_disk = new_disk,
    .serves = serves,
    .client_acts = client_acts,
    .judge = judge,
    .send_admin = sim_admin_adopt,
};
