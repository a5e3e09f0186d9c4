/*
 * A command that kills each node that applies it. With the option `crash_loop`, once a run, this is
 * the first plain command that is about to be applied after a drawn moment, or in some runs with
 * deploys the first DEPLOY whose code is tried. From then on it kills every node (the machine
 * returns INTERNAL), until the hosts halt before it and an operator has it skipped. What must hold:
 *
 * - No node gets past it without a skip. Then all do, with the same result (state_agrees and the
 *   chains show that).
 * - It is never applied, and its client is told only that it was skipped (command_failed).
 * - A node dies of it at most twice in a row, unless a power cut has damaged its crash marker.
 * - A skip of any other entry is rejected.
 */
#include "native/sim/extension.h"

#include "base/msgpack/mp.h"

#include <inttypes.h>
#include <string.h>

#define CRASHES_MAX 2

static void schedule_check(struct sim *sim, uint64_t delay_us)
{
    world_push(&sim->world, delay_us, EVENT_EXTENSION, 0)->number = EXTENSION_CRASH_LOOP;
}

void crash_loop_begin(struct sim *sim)
{
    if (!sim->extra->options.crash_loop) return;
    if (sim->extra->drawn.deploys_us > 0)
        sim->extra->crash_loop.of_deploys = world_chance(sim, STREAM_DEPLOYS, 500);
    schedule_check(sim, world_draw(sim, STREAM_CRASH_LOOP, sim->plan.safety_us / 2 + 1));
}

static void submit(struct sim_node *node, uint64_t request_id, const char *action, raft_index index)
{
    struct buffer body = {0};
    mp_write_array(&body, 2);
    mp_write_text(&body, action);
    struct mp_map map = mp_map_begin(&body);
    mp_put_u64(&map, "index", index);
    /* A power cut or a repair may have erased the node's last hash. */
    if (strcmp(action, "halt") == 0) mp_put_boolean(&map, "force", true);

    const struct request request = {.kind = REQUEST_ADMIN, .body = buffer_slice(&body)};
    node_enter(node);
    host_submit(node->host, request_id, &request);
    node_leave(node);
    buffer_deinit(&body);
}

/* A skip of an applied entry is rejected, unless it is the one that was skipped. */
static void ask(struct sim *sim, struct sim_node *node, raft_index index, bool bogus)
{
    struct sim_crash_loop *crash_loop = &sim->extra->crash_loop;
    bool skipped = crash_loop->number != 0 && crash_loop->index == index;
    if (bogus && (index > sim->history.applied || skipped)) return;

    /* No node can apply this entry, so only the leader's agreement is needed. */
    if (!bogus) submit(node, SIM_SKIPS + ++crash_loop->asked, "halt", index);
    if (!node_up(node)) return;

    uint64_t request_id = SIM_SKIPS + ++crash_loop->asked;
    if (bogus) crash_loop->bogus = request_id;
    submit(node, request_id, "skip", index);
}

/* A node that was killed twice during one long call blames a harmless entry. Its log tells the
 * operator to restart it, after which it tries that entry once more. */
static void restart_halted(struct sim_node *node)
{
    node->sim->extra->crash_loop.markers[node->number].count = 1;
    node->restarts_at_once = true;
    node_crash(node);
}

/* Operators check every election timeout, and sometimes ask for a wrong skip. */
void crash_loop_on_event(struct sim *sim)
{
    sim->extra->crash_loop.armed = sim->phase == PHASE_SAFETY;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        if (!node_up(node) || node->stopping || node_paused(node)) continue;
        raft_index halted = host_halted(node->host);
        if (halted > 0 && halted != sim->extra->crash_loop.index) {
            restart_halted(node);
            continue;
        }
        if (halted > 0 && host_is_leader(node->host) && world_chance(sim, STREAM_CRASH_LOOP, 500))
            ask(sim, node, halted, false);
        if (node_up(node) && sim->phase == PHASE_SAFETY && world_chance(sim, STREAM_CRASH_LOOP, 20))
            ask(sim, node, 1 + world_draw(sim, STREAM_CRASH_LOOP, sim->history.applied + 1), true);
    }
    schedule_check(sim, sim->plan.election_us);
}

void crash_loop_reply(struct sim_node *node, uint64_t request_id, const struct reply *reply)
{
    struct sim *sim = node->sim;
    trace_event(sim, TRACE_REPLY, node->number, request_id, (uint64_t)reply->code);
    if (reply->code != ERROR_OK || !mp_get_u64(reply->body, "skipped", &(uint64_t){0})) return;
    if (request_id == sim->extra->crash_loop.bogus)
        violation_report(sim, node, "skip_rejected",
                         "an entry that is applied is reported to be skipped");
    if (sim->extra->crash_loop.number == 0)
        violation_report(sim, node, "skip_rejected",
                         "a skip is done, and no entry has crashed a node");
    COUNT(sim, crash_loop_skips);
}

/* ---- crash markers ---- */

static struct sim_crash_marker *marker_of(const struct sim_node *node)
{
    return &node->sim->extra->crash_loop.markers[node->number];
}

struct host_crash_marker crash_loop_marker(struct sim_node *node)
{
    struct sim_crash_marker *marker = marker_of(node);
    if (!node->sim->extra->options.crash_loop) return (struct host_crash_marker){0};
    if (marker->applying != 0) {
        marker->count = marker->suspect == marker->applying ? marker->count + 1 : 1;
        marker->suspect = marker->applying;
        marker->applying = 0;
    }
    return (struct host_crash_marker){
        .index = marker->suspect, .count = marker->count, .halt_index = marker->halt_index};
}

void crash_loop_applying(void *context, raft_index index)
{
    const struct sim_node *node = context;
    struct sim_crash_marker *marker = marker_of(node);
    if (node->dying) return;
    if (index == 0 && marker->applying >= marker->suspect) marker->suspect = marker->count = 0;
    marker->applying = index;
}

bool crash_loop_store_halt(void *context, raft_index index)
{
    const struct sim_node *node = context;
    if (!node->dying) marker_of(node)->halt_index = index;
    return true;
}

/* A power cut may lose the last change of the crash marker, except for the request to halt. */
void crash_loop_process_ended(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_crash_marker *marker = marker_of(node);
    if (!sim->extra->options.crash_loop) return;
    if (node->stopped && marker->count > 1) marker->count = 1;
    if (node->stopped) marker->halt_index = 0;
    if (world_chance(sim, STREAM_CRASH_LOOP, 100))
        *marker = (struct sim_crash_marker){.halt_index = marker->halt_index};
}

static bool die(struct sim_node *node, raft_index index)
{
    struct sim *sim = node->sim;
    const struct sim_crash_marker *marker = marker_of(node);
    if (marker->count >= CRASHES_MAX && marker->suspect == index)
        violation_report(sim, node, "crash_loop_halts",
                         "tries index %" PRIu64 " after %u crashes in a row", index, marker->count);
    COUNT(sim, crash_loop_crashes);
    node->expects_fatal = true;
    return true;
}

static void strike(struct sim_node *node, raft_index index, uint64_t number)
{
    struct sim *sim = node->sim;
    sim->extra->crash_loop.number = number;
    sim->extra->crash_loop.index = index;
    ledger_record(&sim->extra->ledger, index)->skipped =
        true; /* an operator will have it skipped */
    COUNT(sim, crash_loop_strikes);
    TRACE(sim, node, "--- index %" PRIu64 " crashes every node", index);
}

/* Commands in sessions or under keys are not chosen, because they may be answered without being
 * applied. */
bool crash_loop_kills(struct sim_node *node, const struct machine_entry *entry, uint64_t number)
{
    struct sim *sim = node->sim;
    const struct sim_crash_loop *crash_loop = &sim->extra->crash_loop;
    raft_index index = entry->index;
    const struct sim_entry *version = ledger_entry(&sim->extra->ledger, index, entry->term);
    bool first = history_at(sim, index)->term == 0,
         armed = crash_loop->armed && !crash_loop->of_deploys;
    if (armed && crash_loop->number == 0 && first && version && version->claim == 0)
        strike(node, index, number);
    if (crash_loop->number == 0 || crash_loop->number != number) return false;
    if (crash_loop->index != index)
        violation_report(sim, node, "crash_loop_once",
                         "the crashing command stands at %" PRIu64 " and at %" PRIu64,
                         crash_loop->index, index);
    return die(node, index);
}

bool crash_loop_kills_deploy(struct sim_node *node, raft_index index)
{
    struct sim *sim = node->sim;
    const struct sim_crash_loop *crash_loop = &sim->extra->crash_loop;
    if (crash_loop->armed && crash_loop->of_deploys && crash_loop->number == 0 &&
        index > sim->extra->ledger.followed) {
        strike(node, index, CRASH_LOOP_DEPLOY);
        COUNT(sim, crash_loop_deploys);
    }
    return crash_loop->number == CRASH_LOOP_DEPLOY && crash_loop->index == index &&
           die(node, index);
}

/* ---- hooks for the checks ---- */

bool crash_loop_may_kill_leader(struct sim *sim)
{
    const struct sim_crash_loop *crash_loop = &sim->extra->crash_loop;
    const struct sim_node *leader = node_leading(sim);
    if (crash_loop->number == 0) return false;
    return !leader || host_applied(leader->host).index < crash_loop->index;
}

bool crash_loop_judge_skipped(struct sim_node *node, uint64_t number, enum error_code code)
{
    const struct sim_crash_loop *crash_loop = &node->sim->extra->crash_loop;
    if (crash_loop->number == 0 || crash_loop->number != number || code != ERROR_COMMAND_FAILED)
        return false;
    if (host_applied(node->host).index + 1 < crash_loop->index)
        violation_report(node->sim, node, "crash_loop_reply_true",
                         "the crashing command is reported to be skipped before it was");
    return true;
}
