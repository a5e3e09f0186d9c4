/*
 * Checks that what a client was told is true.
 *
 * The applied commands, in the order of their indexes, are the one history that a linearizable
 * service may show. history.c checks that all nodes apply the same commands with the same
 * replies and states, so no search is needed here. An answered command must be in that history with
 * that reply. A query's reply must be what the machine returned on some node for that operation.
 * Neither may lie before anything that an earlier finished request has shown (the `floor`). A
 * command that was definitely rejected must never be in the history.
 *
 * An operation that is retried is one command: every attempt gets the same reply, and the operation
 * has definitely failed once each of its attempts has.
 */
#include "tools/sim/internal.h"

#include "base/msgpack/mp.h"

#include <inttypes.h>

/* Returns whether this code comes from the state machine rather than from the host. */
static bool is_by_machine(enum error_code code)
{
    switch (code) {
    case ERROR_OK:
    case ERROR_REJECTED:
    case ERROR_COMMAND_FAILED:
    case ERROR_NO_SUCH_COMMAND:
    case ERROR_BAD_REQUEST: return true;
    default: return false;
    }
}

enum sim_outcome judge_failure(struct sim_node *node, const struct sim_op *op,
                               const struct reply *reply)
{
    struct sim *sim = node->sim;
    struct slice code;
    if (!mp_map_get(reply->body, "code", &code))
        violation_report(sim, node, "reply_true", "the body of error %s has no code",
                         error_name(reply->code));
    if (!error_is_definite(reply->code)) return OUTCOME_UNKNOWN;
    const struct sim_op *root = &sim->clients.ops[op->first - 1];
    if (root->applied && root->live_attempts == 1) { /* only this attempt is left */
        violation_report(sim, node, "definite_means_never",
                         "a command applied at %" PRIu64 " is answered %s", root->applied,
                         error_name(reply->code));
    }
    return OUTCOME_DEFINITE;
}

static void judge_time(struct sim_node *node, const struct sim_op *op, uint64_t number,
                       uint64_t stamp_ms, bool behind)
{
    struct sim_clients *clients = &node->sim->clients;
    if (behind || stamp_ms < op->floor_ms) {
        violation_report(node->sim, node, behind ? "time_fresh" : "stale_read",
                         "query %" PRIu64 " shows the state at %" PRIu64
                         " ms; it was asked after %" PRIu64 " ms",
                         number, stamp_ms, behind ? op->min_ms : op->floor_ms);
    }
    if (stamp_ms > clients->floor_ms) clients->floor_ms = stamp_ms;
}

static void judge_query(struct sim_node *node, const struct sim_op *op, uint64_t number,
                        uint64_t hash, raft_index *shown)
{
    struct sim *sim = node->sim;
    const struct sim_query_run *newest = NULL;
    bool behind = true;
    for (unsigned i = 0; i < SIM_QUERY_RUNS; i++) {
        const struct sim_query_run *run = &op->runs[i];
        if (i >= op->run_count || run->reply_hash != hash) continue;
        if (!newest || run->version > newest->version || run->stamp_ms > newest->stamp_ms)
            newest = run;
        behind = behind && run->behind;
    }
    if (!newest) {
        violation_report(sim, node, "reply_true",
                         "query %" PRIu64 " is answered with what no machine gave", number);
        return;
    }

    sim->clients.shown_at = newest->version;
    sim->clients.shown_ms = newest->time_ms;
    if (op->consistency != CONSISTENCY_STALE)
        judge_time(node, op, number, newest->stamp_ms, behind);

    *shown = op->consistency == CONSISTENCY_STALE ? 0 : newest->version;
    if (op->consistency != CONSISTENCY_STALE && newest->version < op->floor) {
        violation_report(sim, node, "stale_read",
                         "query %" PRIu64 " shows version %" PRIu64 "; %" PRIu64
                         " was shown before it was asked",
                         number, newest->version, op->floor);
    }
}

static void judge_command(struct sim_node *node, const struct sim_op *op, uint64_t number,
                          uint64_t hash, raft_index *shown)
{
    struct sim *sim = node->sim;
    if (op->applied == 0 || sim->history.records[op->applied].reply_hash != hash) {
        violation_report(sim, node, "acknowledged_applied",
                         "command %" PRIu64 " is answered; it was applied at %" PRIu64
                         " (0: nowhere), with another reply",
                         number, op->applied);
        return;
    }
    if (op->applied <= op->floor) {
        violation_report(sim, node, "real_time",
                         "command %" PRIu64 " takes effect at %" PRIu64 "; %" PRIu64
                         " was shown before it was asked",
                         number, op->applied, op->floor);
    }
    *shown = op->applied;
}

bool judge_is_from_machine(const struct sim *sim, const struct sim_op *op,
                           const struct reply *reply)
{
    bool by_select = (reply->code == ERROR_TOO_LARGE || reply->code == ERROR_CURSOR_EXPIRED) &&
                     op->run_count > 0;
    return (is_by_machine(reply->code) || by_select) && !judge_is_busy(sim, reply);
}

/* Only some errors may answer a valid request; any other means that something is broken. */
enum sim_outcome judge_reply(struct sim_node *node, struct sim_op *op, uint64_t number,
                             const struct reply *reply, raft_index *shown)
{
    struct sim *sim = node->sim;
    if (op->kind == REQUEST_QUERY && host_is_lost_query(reply))
        return judge_failure(node, op, reply);
    if (!judge_is_from_machine(sim, op, reply)) {
        if (!judge_is_passing(reply->code) && !judge_is_busy(sim, reply))
            violation_report(sim, node, "reply_sound", "a sound request is answered %s",
                             error_name(reply->code));
        return judge_failure(node, op, reply);
    }
    uint64_t hash = machine_reply_hash(reply->code, reply->body);
    if (op->kind == REQUEST_QUERY)
        judge_query(node, op, number, hash, shown);
    else
        judge_command(node, &sim->clients.ops[op->first - 1], op->first, hash, shown);
    return OUTCOME_ANSWERED;
}

bool judge_is_busy(const struct sim *sim, const struct reply *reply)
{
    if (reply->code == ERROR_REJECTED)
        return !sim->options.workload && reply_http_status(reply) == 429;
    return reply->code == ERROR_STATE_FULL;
}

bool judge_is_passing(enum error_code code)
{
    switch (code) {
    case ERROR_NOT_LEADER:
    case ERROR_TIMEOUT:
    case ERROR_UNAVAILABLE:
    case ERROR_OVERLOADED:
    case ERROR_SHUTTING_DOWN:
    case ERROR_DISK_FULL:
    case ERROR_COMMIT_UNKNOWN:
    case ERROR_STATE_FULL:
    case ERROR_WIPED:
    case ERROR_IO: return true;
    default: return false;
    }
}
