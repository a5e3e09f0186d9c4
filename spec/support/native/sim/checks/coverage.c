/*
 * Which states the runs have reached: the cells of small tables, each a combination of a node's
 * state and an event. A cell that is never reached is a gap in the search; the specs list the cells
 * that must be reached.
 *
 * reachable() excludes cells that are impossible or belong to a missing feature, and says why. If
 * such a cell is reached after all, reachable() is wrong.
 */
#include "native/sim/extension.h"

#include <assert.h>
#include <stdio.h>

enum { ROLE_UNINITIALIZED = RAFT_LEADER + 1, ROLES };

#define RECEIVED_TABLE(X) \
    X(PRE_VOTE_REQUEST, "a pre-vote request") \
    X(VOTE_REQUEST, "a vote request") \
    X(PRE_VOTE_GRANTED, "a pre-vote") \
    X(PRE_VOTE_REJECTED, "a rejected pre-vote") \
    X(VOTE_GRANTED, "a vote") \
    X(VOTE_REJECTED, "a rejected vote") \
    X(ENTRIES, "entries") \
    X(HEARTBEAT, "a heartbeat") \
    X(ACK, "an ack") \
    X(CONFLICT, "a conflict") \
    X(TIMEOUT_NOW, "a timeout-now") \
    X(READ_INDEX, "a read-index") \
    X(READ_INDEX_RESULT, "a read-index result") \
    X(CHUNK, "a snapshot's chunk") \
    X(CHUNK_RESULT, "a snapshot's result")

#define X(name, text) GETS_##name,
enum received { RECEIVED_TABLE(X) RECEIVED };
#undef X

enum { PROGRESS_PROBE, PROGRESS_REPLICATE, PROGRESS_SNAPSHOT, PROGRESSES };
enum { WINDOW_EMPTY, WINDOW_PARTLY, WINDOW_FULL, WINDOWS };
enum {
    CONFIGURATION_FIRST,
    CONFIGURATION_COMMITTED,
    CONFIGURATION_UNCOMMITTED,
    CONFIGURATION_JOINT,
    CONFIGURATIONS
};
enum { LOG_WHOLE, LOG_COMPACTED, LOGS };
enum { ADMIN_OUTCOMES = 3 };

/* Where each table begins. */
enum {
    CELLS_RECEIVED = 0,
    CELLS_PROGRESS = CELLS_RECEIVED + ROLES * RECEIVED,
    CELLS_SITUATION = CELLS_PROGRESS + PROGRESSES * WINDOWS,
    CELLS_FAULT = CELLS_SITUATION + (RAFT_LEADER + 1) * CONFIGURATIONS * LOGS,
    CELLS_ADMIN = CELLS_FAULT + FAULTS * 2,
    CELLS = CELLS_ADMIN + ACTIONS * ADMIN_OUTCOMES
};
static_assert(CELLS <= SIM_CELLS, "counts.h: SIM_CELLS");

static enum received received_of(const struct raft_message *message)
{
    switch (message->type) {
    case RAFT_REQUEST_VOTE:
        return message->request_vote.pre ? GETS_PRE_VOTE_REQUEST : GETS_VOTE_REQUEST;
    case RAFT_VOTE:
        if (message->vote.pre)
            return message->vote.granted ? GETS_PRE_VOTE_GRANTED : GETS_PRE_VOTE_REJECTED;
        return message->vote.granted ? GETS_VOTE_GRANTED : GETS_VOTE_REJECTED;
    case RAFT_APPEND: return message->append.entry_count > 0 ? GETS_ENTRIES : GETS_HEARTBEAT;
    case RAFT_APPEND_RESULT: return message->append_result.success ? GETS_ACK : GETS_CONFLICT;
    case RAFT_TIMEOUT_NOW: return GETS_TIMEOUT_NOW;
    case RAFT_READ_INDEX: return GETS_READ_INDEX;
    case RAFT_READ_INDEX_RESULT: return GETS_READ_INDEX_RESULT;
    case RAFT_INSTALL_SNAPSHOT: return GETS_CHUNK;
    case RAFT_SNAPSHOT_RESULT: return GETS_CHUNK_RESULT;
    case RAFT_RECEIVING: break; /* it has a counter instead */
    }
    assert(false); /* a message without a row */
    return GETS_HEARTBEAT;
}

static bool reachable(unsigned cell)
{

    if (cell >= CELLS_SITUATION) return true;
    if (cell >= CELLS_PROGRESS) { /* a probe and a snapshot's chunks do not count as under way */
        unsigned peer = cell - CELLS_PROGRESS;
        return peer / WINDOWS == PROGRESS_REPLICATE || peer % WINDOWS == WINDOW_EMPTY;
    }
    unsigned what = cell % RECEIVED;
    return cell / RECEIVED != ROLE_UNINITIALIZED || what == GETS_PRE_VOTE_REQUEST ||
           what == GETS_VOTE_REQUEST || what == GETS_ENTRIES || what == GETS_HEARTBEAT;
}

/* An uninitialized node has sent no requests. It may receive answers to those of a previous
 * incarnation, but this is too rare to require, so it is not counted. */
void cover_received(struct sim_node *node, const struct raft_message *message)
{
    if (message->type == RAFT_RECEIVING) {
        COUNT(node->sim, signs_of_life);
        return;
    }
    unsigned role = host_raft(node->host) ? (unsigned)node->role : ROLE_UNINITIALIZED;
    unsigned cell = CELLS_RECEIVED + role * RECEIVED + received_of(message);
    if (role != ROLE_UNINITIALIZED || reachable(cell)) node->sim->extra->counts.cells[cell]++;
}

static unsigned situation_of(const struct raft_status *status)
{
    unsigned configuration = CONFIGURATION_COMMITTED;
    if (status->configuration->outgoing_count > 0)
        configuration = CONFIGURATION_JOINT;
    else if (status->configuration_index == 0)
        configuration = CONFIGURATION_FIRST;
    else if (status->configuration_index > status->commit_index)
        configuration = CONFIGURATION_UNCOMMITTED;
    unsigned log = status->first_index > 1 ? LOG_COMPACTED : LOG_WHOLE;
    return ((unsigned)status->role * CONFIGURATIONS + configuration) * LOGS + log;
}

void cover_node(struct sim_node *node, const struct raft_status *status)
{
    uint64_t *cells = node->sim->extra->counts.cells;
    size_t window = host_settings(node->host)->append_window;
    cells[CELLS_SITUATION + situation_of(status)]++;
    for (size_t i = 0; i < status->peer_count; i++) {
        const struct raft_peer_status *peer = &status->peers[i];
        unsigned progress = peer->progress[0] == 'p'   ? PROGRESS_PROBE
                            : peer->progress[0] == 'r' ? PROGRESS_REPLICATE
                                                       : PROGRESS_SNAPSHOT;
        unsigned full = peer->in_flight == 0       ? WINDOW_EMPTY
                        : peer->in_flight < window ? WINDOW_PARTLY
                                                   : WINDOW_FULL;
        cells[CELLS_PROGRESS + progress * WINDOWS + full]++;
    }
}

void cover_fault(struct sim *sim, unsigned fault)
{
    sim->extra->counts.cells[CELLS_FAULT + fault * 2 + (node_leading(sim) != NULL)]++;
}

void cover_admin_request(struct sim *sim, const struct sim_admin_request *admin)
{
    unsigned outcome = (unsigned)admin->outcome - OUTCOME_ANSWERED;
    sim->extra->counts.cells[CELLS_ADMIN + admin->action * ADMIN_OUTCOMES + outcome]++;
}

static const char *role_text(unsigned role)
{
    return role == ROLE_UNINITIALIZED ? "uninitialized" : raft_role_name((enum raft_role)role);
}

bool sim_cell_name(unsigned cell, char *name, size_t size, bool *expected)
{
#define X(name, text) text,
    static const char *const received[RECEIVED] = {RECEIVED_TABLE(X)};
#undef X
    static const char *const progress[PROGRESSES] = {"probed", "replicated to", "sent a snapshot"};
    static const char *const windows[WINDOWS] = {"nothing under way", "window partly used",
                                                 "window full"};
    static const char *const configurations[CONFIGURATIONS] = {"first", "committed", "uncommitted",
                                                               "joint"};
    if (cell >= CELLS) return false;
    *expected = reachable(cell);
    if (cell >= CELLS_ADMIN) {
        static const char *const outcomes[ADMIN_OUTCOMES] = {"is done", "is rejected",
                                                             "is not known to be done"};
        unsigned admin = cell - CELLS_ADMIN;
        snprintf(name, size, "an operator's %s %s",
                 action_name((enum sim_action)(admin / ADMIN_OUTCOMES)),
                 outcomes[admin % ADMIN_OUTCOMES]);
    } else if (cell >= CELLS_FAULT) {
        unsigned fault = cell - CELLS_FAULT;
        snprintf(name, size, "fault %s, %s", extension_faults[fault / 2].name,
                 fault % 2 ? "someone leads" : "nobody leads");
    } else if (cell >= CELLS_SITUATION) {
        unsigned situation = cell - CELLS_SITUATION;
        snprintf(name, size, "%s, configuration %s, log %s",
                 role_text(situation / (CONFIGURATIONS * LOGS)),
                 configurations[situation / LOGS % CONFIGURATIONS],
                 situation % LOGS ? "compacted" : "whole");
    } else if (cell >= CELLS_PROGRESS) {
        unsigned peer = cell - CELLS_PROGRESS;
        snprintf(name, size, "peer %s, %s", progress[peer / WINDOWS], windows[peer % WINDOWS]);
    } else {
        snprintf(name, size, "%s receives %s", role_text(cell / RECEIVED),
                 received[cell % RECEIVED]);
    }
    return true;
}
