/*
 * The clients. Each client has one request at a time in flight, at some node. Requests come from
 * the workload, an app's or the extension's. Replies are checked at once (checks/replies.c).
 *
 * A request travels in an envelope with the operation's number, which the checked machine removes.
 * So every applied command and every query belongs to one known operation, for any app, even if two
 * requests have equal bodies.
 *
 * The extension's clients may have several requests in flight, and retry them. Then an operation is
 * several attempts, each a request with its own request id; what is known of the operation is kept
 * with the first one.
 */
#include "tools/sim/internal.h"

#include "base/hash.h"
#include "base/memory.h"
#include "replicated/fsm/fsm.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

void clients_schedule(struct sim *sim, unsigned client, uint64_t pause_us)
{
    if (pause_us == 0 && (sim->options.manual || sim->clients.scheduled[client])) return;
    if (pause_us == 0) pause_us = world_draw(sim, STREAM_CLIENTS, sim->plan.think_max_us + 1);
    sim->clients.scheduled[client] = true;
    world_push(&sim->world, pause_us, EVENT_CLIENT, 0)->number = client;
}

void clients_begin(struct sim *sim)
{
    for (unsigned client = 0; client < sim->plan.clients; client++) {
        sim->clients.target[client] = (unsigned)world_draw(sim, STREAM_CLIENTS, sim->plan.founders);
        clients_schedule(sim, client, 0);
    }
}

void clients_prefer(struct sim *sim, unsigned node)
{
    for (unsigned client = 0; client < sim->plan.clients; client++) {
        if (world_chance(sim, STREAM_CLIENTS, 500)) sim->clients.target[client] = node;
    }
}

/* Returns the first attempt, which keeps what is known of the operation. */
static struct sim_op *root_of(struct sim *sim, const struct sim_op *op)
{
    return &sim->clients.ops[op->first - 1];
}

/* Returns the body without its envelope. */
static struct slice bare_body(const struct sim_op *op)
{
    size_t envelope = op->kind == REQUEST_SESSION ? 0 : SIM_ENVELOPE;
    return slice_of(op->body + envelope, op->body_size - envelope);
}

static struct sim_moment_request moment_of(const struct sim_op *op)
{
    return (struct sim_moment_request){op->client, op->kind, op->consistency, op->outcome,
                                       op->invoked_us};
}

static void count_outcome(struct sim *sim, const struct sim_op *op)
{
    struct sim_coverage *coverage = &sim->result.coverage;
    bool answered = op->outcome == OUTCOME_ANSWERED;
    if (op->kind == REQUEST_QUERY) {
        (*(answered ? &coverage->queries_ok : &coverage->queries_failed))++;
        if (answered && op->consistency == CONSISTENCY_LEASE) coverage->lease_reads++;
    } else if (op->kind == REQUEST_SESSION) {
        coverage->session_requests_ok += answered;
    } else {
        coverage->commands_ok += answered;
        coverage->commands_failed += op->outcome == OUTCOME_DEFINITE;
        coverage->commands_unknown += op->outcome == OUTCOME_UNKNOWN;
    }

    /* Progress is an answered command; for an app that may have none, a linearizable query counts,
     * too. */
    bool counts = op->kind == REQUEST_COMMAND ||
                  (sim->options.workload && op->consistency != CONSISTENCY_STALE);
    if (answered && counts && op->invoked_us >= sim->clients.phase_us)
        sim->clients.ok_since_phase++;
}

static void report_to_workload(struct sim *sim, const struct sim_op *op, const struct reply *reply,
                               raft_index shown)
{
    const struct sim_operation operation = {
        .number = get_u32(op->body),
        .client = op->client,
        .node = op->node,
        .kind = op->kind,
        .consistency = op->consistency,
        .body = bare_body(op),
        .outcome = op->outcome,
        .code = reply ? reply->code : ERROR_OK,
        .reply = reply ? reply->body : slice_of(NULL, 0),
        .invoked_us = op->invoked_us,
        .returned_us = sim->world.now_us,
        .time_ms = sim->clients.shown_ms,
        .index = shown,
    };
    sim->options.workload->ended(sim->options.workload->context, &operation);
}

static void settle(struct sim *sim, uint64_t number, enum sim_outcome outcome,
                   const struct reply *reply, raft_index shown)
{
    struct sim_clients *clients = &sim->clients;
    struct sim_op *op = &clients->ops[number - 1];
    assert(op->outcome == OUTCOME_PENDING && outcome != OUTCOME_PENDING);
    op->outcome = outcome;
    if (outcome == OUTCOME_DEFINITE) root_of(sim, op)->live_attempts--;
    clients->pending--;
    RECORD(sim, &sim->nodes[op->node], settle, .number = number, .request = moment_of(op));
    if (!sim->options.manual && clients->waits_for[op->client] == number) {
        clients->waits_for[op->client] = 0;
        if (!clients->quiet) clients_schedule(sim, op->client, 0);
    }
    count_outcome(sim, op);
    if (sim->options.workload) report_to_workload(sim, op, reply, shown);
    memory_free(op->body);
    op->body = NULL;
    if (op->settled) op->settled(sim, number, outcome, reply);
}

void clients_end(struct sim *sim)
{
    sim->clients.quiet = true;
    for (uint64_t number = 1; number <= sim->clients.count; number++) {
        if (sim->clients.ops[number - 1].outcome == OUTCOME_PENDING)
            settle(sim, number, OUTCOME_UNKNOWN, NULL, 0);
    }
    assert(sim->clients.pending == 0);
}

void clients_deinit(struct sim *sim)
{
    memory_free(sim->clients.ops);
    buffer_deinit(&sim->clients.state);
    buffer_deinit(&sim->clients.live.reply);
}

/* ---- asking ---- */

uint64_t clients_send(struct sim *sim, const struct sim_ask *ask, unsigned client, unsigned node,
                      uint64_t first)
{
    struct sim_clients *clients = &sim->clients;
    clients->ops =
        memory_grow(clients->ops, clients->count, &clients->capacity, sizeof *clients->ops);
    uint64_t election_ms = sim->plan.election_us / 1000;
    uint64_t timeout_ms = world_draw_between(sim, STREAM_CLIENTS, election_ms, election_ms * 8);

    struct sim_op *op = &clients->ops[clients->count++];
    /* the host reads session requests itself */
    size_t envelope = ask->kind == REQUEST_SESSION ? 0 : SIM_ENVELOPE;
    if (first == 0) first = clients->count;
    *op = (struct sim_op){
        .first = (uint32_t)first,
        .kind = ask->kind,
        .consistency = ask->kind == REQUEST_QUERY ? ask->consistency : CONSISTENCY_LINEARIZABLE,
        .node = node,
        .client = client,
        .boot_id = sim->nodes[node].boot_id,
        .timeout_ms = ask->timeout_ms ? ask->timeout_ms : (uint32_t)timeout_ms,
        .invoked_us = sim->world.now_us,
        .body = memory_alloc(envelope + ask->body.size),
        .body_size = envelope + ask->body.size,
        .body_hash = hash_bytes(ask->body.data, ask->body.size),
        .floor = clients->floor,
        .floor_ms = clients->floor_ms,
        .min_ms = clocks_min_ms(sim),
        .min_term = sim->clocks.term,
    };

    if (envelope > 0) put_u64(op->body, first);
    memcpy(op->body + envelope, ask->body.data, ask->body.size);
    clients->ops[first - 1].live_attempts++;
    clients->pending++;
    return clients->count;
}

bool clients_may_ask(const struct sim_node *node)
{
    if (node->sim->phase != PHASE_MAJORITY) return !node->idle;
    return node->sim->healthy >> node->number & 1;
}

static void choose_node(struct sim *sim, unsigned client)
{
    unsigned node = (unsigned)world_draw(sim, STREAM_CLIENTS, sim->plan.nodes);
    for (unsigned tries = 0; tries < sim->plan.nodes; tries++) {
        if (sim->extension->serves(&sim->nodes[node])) break;
        node = (node + 1) % sim->plan.nodes;
    }
    sim->clients.target[client] = node;
}

void clients_ask(struct sim *sim, const struct sim_ask *ask, unsigned client, unsigned node)
{
    sim->clients.waits_for[client] = clients_send(sim, ask, client, node, 0);
    clients_dispatch(sim, sim->clients.waits_for[client]);
}

void clients_act(struct sim *sim, unsigned client, unsigned node)
{
    const struct sim_workload *workload = sim->options.workload;
    struct random *random = &sim->world.random[STREAM_CLIENTS];
    struct sim_ask ask = {0};
    if (node_up(&sim->nodes[node]) &&
        workload->next(workload->context, client, random_next(random), &ask))
        clients_ask(sim, &ask, client, node);
    else
        clients_schedule(sim, client, 0);
}

void clients_on_client(struct sim *sim, struct sim_event *event)
{
    struct sim_clients *clients = &sim->clients;
    unsigned client = (unsigned)event->number;
    clients->scheduled[client] = false;
    if (clients->quiet || (clients->waits_for[client] && !clients->retrying[client])) return;
    /* two clients are enough to show progress */
    if (sim->phase != PHASE_SAFETY && client >= 2) return;
    bool elsewhere = world_chance(sim, STREAM_CLIENTS, 300) ||
                     !sim->extension->serves(&sim->nodes[clients->target[client]]);
    if (elsewhere || !node_up(&sim->nodes[clients->target[client]])) choose_node(sim, client);
    sim->extension->client_acts(sim, client, clients->target[client]);
}

static void leave_out(struct sim *sim, uint64_t number)
{
    struct sim_op *op = &sim->clients.ops[number - 1];
    op->outcome = OUTCOME_DEFINITE;
    root_of(sim, op)->live_attempts--;
    memory_free(op->body);
    op->body = NULL;
    sim->clients.pending--;
    if (op->settled) {
        op->settled(sim, number, OUTCOME_DEFINITE, NULL);
        return;
    }
    sim->clients.waits_for[op->client] = 0;
    clients_schedule(sim, op->client, 0);
}

void clients_dispatch(struct sim *sim, uint64_t number)
{
    const struct sim_trim *trim = &sim->options.trim;
    if (sim->phase == PHASE_SAFETY &&
        trim_leaves_out(trim->asks, trim->ask_count, trim->only_asks, number))
        leave_out(sim, number);
    else
        world_push_to(&sim->nodes[clients_find(sim, number)->node],
                      world_draw_between(sim, STREAM_CLIENTS, 10, 500), EVENT_SUBMIT, number);
}

static const char *kind_text(const struct sim_op *op)
{
    return op->kind == REQUEST_QUERY     ? "query"
           : op->kind == REQUEST_SESSION ? "session request"
           : op->kind == REQUEST_KEYED   ? "command under a key"
                                         : "command";
}

void clients_submit(struct sim_node *node, uint64_t request_id, const struct request *request,
                    uint64_t *due_us)
{
    struct sim *sim = node->sim;
    uint64_t patience = (uint64_t)request->timeout_ms * 1100 + sim->plan.election_us + 100000;
    *due_us = node_clock_us(node) + patience;
    world_push_to(node, patience, EVENT_OVERDUE, request_id);
    node_enter(node);
    sim->clients.submitting = request_id;
    host_submit(node->host, request_id, request);
    sim->clients.submitting = 0;
}

void clients_on_submit(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct sim_op *op = &sim->clients.ops[event->number - 1];
    if (op->outcome != OUTCOME_PENDING) return;
    struct request request = {
        .kind = op->kind,
        .consistency = op->consistency,
        .session = op->session,
        .sequence = op->sequence,
        .timeout_ms = op->timeout_ms,
        .body = slice_of(op->body, op->body_size),
        .provenance = op->provenance,
    };
    trace_event(sim, TRACE_SUBMIT, node->number, event->number, op->body_hash);
    TRACE(sim, node, "client %u asks %" PRIu64 ": %s%s, floor %" PRIu64, op->client + 1,
          event->number, kind_text(op),
          op->consistency == CONSISTENCY_STALE   ? ", stale"
          : op->consistency == CONSISTENCY_LEASE ? ", lease"
                                                 : "",
          op->floor);

    op->submitted = root_of(sim, op)->submitted = true;
    RECORD(sim, node, ask, .number = event->number, .request = moment_of(op),
           .body = bare_body(op));
    clients_submit(node, event->number, &request, &op->due_us);
    bool cancel = world_chance(sim, STREAM_CLIENTS, sim->plan.cancels);
    if (cancel && !node->dying) {
        COVER(sim, cancelled);
        host_cancel(node->host, event->number);
        settle(sim, event->number, OUTCOME_UNKNOWN, NULL, 0);
    }
    node_leave(node);
}

void clients_on_overdue(struct sim *sim, struct sim_event *event)
{
    const struct sim_op *op = clients_find(sim, event->number);
    if (op->outcome == OUTCOME_PENDING)
        clients_check_overdue(sim, event, op->due_us, kind_text(op));
}

/* A timeout passes by the node's own clock, which may be slow. A node that was paused gets a little
 * more time. */
void clients_check_overdue(struct sim *sim, const struct sim_event *event, uint64_t due_us,
                           const char *what)
{
    struct sim_node *node = &sim->nodes[event->node];
    uint64_t grace_us = sim->plan.election_us, clock_us = node_clock_us(node);
    if (clock_us < due_us)
        world_push_to(node, due_us - clock_us, EVENT_OVERDUE, event->number);
    else if (node->paused_until_us > 0 && node->paused_until_us + grace_us > sim->world.now_us)
        world_push_to(node, grace_us, EVENT_OVERDUE, event->number);
    else
        violation_report(sim, node, "answered",
                         "request %" PRIu64 " (%s) has no answer after its timeout",
                         event->number % SIM_ADMIN_IDS, what);
}

/* ---- outcomes ---- */

void clients_reply(struct sim_node *node, uint64_t request_id, const struct reply *reply)
{
    struct sim *sim = node->sim;
    if (request_id == SIM_LIVE + sim->clients.live.count) {
        sim->clients.live.code = reply->code;
        buffer_append_slice(&sim->clients.live.reply, reply->body);
    }
    if (request_id >= SIM_LIVE) return;

    struct sim_op *op = clients_find(sim, request_id);
    trace_event(sim, TRACE_REPLY, node->number, request_id, (uint64_t)reply->code);
    trace_mix(sim, hash_bytes(reply->body.data, reply->body.size));
    TRACE(sim, node, "answers %" PRIu64 ": %s", request_id, error_name(reply->code));
    RECORD(node->sim, node, reply, .number = request_id, .text = error_name(reply->code),
           .body = reply->body);

    if (!op || op->outcome != OUTCOME_PENDING || op->node != node->number ||
        op->boot_id != node->boot_id || !op->submitted || request_id == sim->clients.submitting) {
        violation_report(sim, node, "answered_once",
                         "an answer to %" PRIu64
                         " that is not awaited here, or comes during its submission",
                         request_id);
        return;
    }

    raft_index shown = 0;
    enum sim_outcome outcome = sim->extension->judge(node, op, request_id, reply, &shown);
    if (shown > sim->clients.floor) sim->clients.floor = shown;
    settle(sim, request_id, outcome, reply, shown);
}

void clients_lose(struct sim_node *node, uint64_t number)
{
    const struct sim_op *op = clients_find(node->sim, number);
    if (op && op->node == node->number && op->outcome == OUTCOME_PENDING)
        settle(node->sim, number, OUTCOME_UNKNOWN, NULL, 0);
}

/* A request that waits for this process is never answered. */
void clients_node_died(struct sim_node *node)
{
    struct sim *sim = node->sim;
    size_t waiting = sim->options.manual ? sim->clients.count : sim->plan.clients;
    for (size_t i = 0; i < waiting; i++)
        clients_lose(node, sim->options.manual ? i + 1 : sim->clients.waits_for[i]);
}

void clients_check_state(struct sim_node *node, raft_index index)
{
    struct sim *sim = node->sim;
    const struct sim_workload *workload = sim->options.workload;
    struct buffer *state = &sim->clients.state;
    if (!workload || !workload->state) return;
    buffer_clear(state);
    node->machine.inner.encode(node->machine.inner.context, state);
    struct buffer health = {0};
    fsm_health(node->machine.fsm, node->machine.clock_ms, &health);
    workload->state(workload->context, index, buffer_slice(state), buffer_slice(&health));
    buffer_deinit(&health);
}

void clients_applied(struct sim_node *node, raft_index index, uint64_t number, struct slice body)
{
    struct sim *sim = node->sim;
    struct sim_op *op = clients_find(sim, number);
    if (!op && node->front) return; /* the front has asked */

    bool command =
        op && (op->kind == REQUEST_COMMAND || op->kind == REQUEST_KEYED) && op->first == number;
    if (!command || !op->submitted || op->body_hash != hash_bytes(body.data, body.size)) {
        violation_report(sim, NULL, "command_asked",
                         "index %" PRIu64 " applies a command nobody asked for", index);
        return;
    }

    if (node->machine.rejected_busy) return; /* it was not applied */
    if (op->applied &&
        op->kind != REQUEST_KEYED) { /* which may run again once its key is forgotten */
        violation_report(sim, NULL, "command_once",
                         "command %" PRIu64 " is applied at %" PRIu64 " and at %" PRIu64, number,
                         op->applied, index);
    }
    if (op->live_attempts == 0) {
        violation_report(sim, NULL, "definite_means_never",
                         "command %" PRIu64 " is applied at %" PRIu64
                         "; its client was told it was not applied",
                         number, index);
    }

    op->applied = index;
    sim->clients.applied++;
    const struct sim_workload *workload = sim->options.workload;
    if (workload && workload->applied)
        workload->applied(workload->context, number, index, sim->history.records[index].time_ms);
    if (workload && workload->state_every > 0 && sim->clients.applied % workload->state_every == 0)
        clients_check_state(node, index);
}

#define SLACK_MS 10 /* the time that a query sees may lag by this much */

void clients_queried(struct sim_node *node, uint64_t number, uint64_t reply_hash, bool saw_time)
{
    struct sim_op *op = clients_find(node->sim, number);
    if (!op && node->sim->options.front) return; /* a front has asked */
    if (!op || op->kind != REQUEST_QUERY || !op->submitted) {
        violation_report(node->sim, node, "query_asked", "runs a query that nobody asked for");
        return;
    }
    const struct sim_machine *machine = &node->machine;
    const uint64_t rewind_ms = time_hold_rewind_ms(node), stamp_ms = machine->clock_ms + rewind_ms;
    bool old = machine->fsm && node->term == op->min_term && stamp_ms + SLACK_MS < op->min_ms;
    bool behind = old && (machine->due_ms < op->min_ms - SLACK_MS - rewind_ms || saw_time);
    op->runs[op->run_count++ % SIM_QUERY_RUNS] =
        (struct sim_query_run){machine->applied, reply_hash, machine->clock_ms, stamp_ms, behind};
}

/* The result replaces the SELECT in the query's run. The file may have later commands than the
 * machine had. */
void clients_selected(struct sim_node *node, uint64_t tag, uint64_t reply_hash)
{
    struct sim_op *op = clients_find(node->sim, tag >> 32);

    unsigned at = 0;
    while (op && at < SIM_QUERY_RUNS && op->runs[at].reply_hash != tag)
        at++;
    if (!op || at == SIM_QUERY_RUNS) return;
    struct sim_query_run run = op->runs[at];
    run.reply_hash = reply_hash;
    for (raft_index index = (uint32_t)tag + 1; index <= node->disk.tables.index; index++) {
        const struct sim_record *record = history_at(node->sim, index);
        if (record->number == 0) continue;
        run.version = index;
        run.time_ms = record->time_ms;
    }
    op->runs[op->run_count++ % SIM_QUERY_RUNS] = run;
}

/* Every acknowledged command must be in the state, and the final state must keep the app's
 * invariants. */
void clients_check_end(struct sim *sim)
{
    for (size_t i = 0; i < sim->clients.count; i++) {
        const struct sim_op *op = &sim->clients.ops[i];
        if ((op->kind != REQUEST_COMMAND && op->kind != REQUEST_KEYED) ||
            op->outcome != OUTCOME_ANSWERED)
            continue;
        raft_index applied = root_of(sim, op)->applied;
        if (applied == 0 || sim->history.records[applied].number != op->first)
            violation_report(sim, NULL, "nothing_lost",
                             "command %zu was acknowledged and is not in the state", i + 1);
    }
    struct sim_node *newest = NULL;
    FOR_EACH_NODE (node, sim) {
        if (node->host && (!newest || node->machine.applied > newest->machine.applied))
            newest = node;
    }
    if (newest && newest->machine.loaded) clients_check_state(newest, newest->machine.applied);
}

struct sim_op *clients_find(struct sim *sim, uint64_t number)
{
    return number > 0 && number <= sim->clients.count ? &sim->clients.ops[number - 1] : NULL;
}
