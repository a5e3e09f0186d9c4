/*
 * Handing over leadership (Ongaro §3.10): to a server that an operator names, to a preferred one, or because a leader
 * must go.
 *
 * The paper's steps:
 * 1. The leader accepts no more proposals, so that the target can catch up.
 * 2. Once the target has the whole log, it is told to campaign at once (TimeoutNow), as if its election timeout had
 *    expired.
 * 3. If it does not lead an election timeout later, the old leader continues.
 *
 * Step 2 has a consequence: a server that was told to campaign may do so at any later time, and the voters accept it.
 * So no lease holds in the rest of that term, even if the transfer is abandoned (bugs 5, 6).
 *
 * Preference is not in the paper. A leader that has led for a while offers leadership to a voter of higher priority
 * that has caught up; preferred servers also campaign first (election.c). Neither prevents the only capable server from
 * leading. A server whose disk is much slower than the leader's gets no offer: it would hand leadership back.
 */
#include "raft/core.h"

#define STALLED_TIMEOUTS         8  /* election timeouts after a stall of its disk: a server does not take over */
#define HANDOVER_FAILED_TIMEOUTS 16 /* election timeouts until leadership is offered again */
#define OUTPACED_TIMES           4  /* times as long, so that leadership does not alternate between equals */

/* ---- to whom ---- */

static uint32_t priority_of(const struct raft *raft, const struct raft_id *id)
{
    const struct raft_server *server = raft_configuration_find(raft_effective(raft), id);
    return server ? server->priority : 0;
}

static bool reachable(const struct raft *raft, const struct raft_peer *peer)
{
    if (peer->forgot || !raft_configuration_stays_voter(raft_effective(raft), &peer->id)) return false;
    return peer->contact_us != 0 && raft->now_us - peer->contact_us < raft->settings.election_timeout_us;
}

/* Servers that keep up come first, or the transfer would take too long; then preferred ones; then longer logs. */
static bool better(const struct raft *raft, const struct raft_peer *a, const struct raft_peer *b)
{
    bool keeps_up = raft_caught_up(raft, a);
    if (keeps_up != raft_caught_up(raft, b)) return keeps_up;
    uint32_t priority = priority_of(raft, &a->id), other = priority_of(raft, &b->id);
    return priority != other ? priority > other : a->match > b->match;
}

/* The best of the voters that answer and have at least `match`; null: there is none. */
static const struct raft_peer *best_of(const struct raft *raft, raft_index match)
{
    const struct raft_peer *best = NULL;
    for (size_t i = 0; i < raft->peers.count; i++) {
        const struct raft_peer *peer = &raft->peers.peers[i];
        if (!reachable(raft, peer) || peer->match < match) continue;
        if (!best || better(raft, peer, best)) best = peer;
    }
    return best;
}

/* `wanted` may be "": the best one. */
static enum error_code choose(const struct raft *raft, const struct raft_id *wanted, struct raft_id *target)
{
    const struct raft_peer *peer;
    if (raft_id_none(wanted)) {
        peer = best_of(raft, 0);
        if (!peer) return error_set(raft->error, ERROR_UNAVAILABLE, "no other voter is there to take over");
    } else {
        peer = raft_peers_find(&raft->peers, wanted);
        if (!peer || !raft_configuration_stays_voter(raft_effective(raft), wanted))
            return error_set(raft->error, ERROR_NOT_FOUND, "%s is not another voter", wanted->text);
        if (peer->forgot) {
            return error_set(raft->error, ERROR_UNAVAILABLE, "%s has lost entries that it acknowledged: remove it",
                             wanted->text);
        }
    }
    *target = peer->id;
    return ERROR_OK;
}

/* ---- the steps ---- */

/* 1. From now on proposals are refused (leader.c). */
static void begin(struct raft *raft, const struct raft_id *target)
{
    raft->handover = (struct raft_handover){
        .target = *target,
        .deadline_us = raft->now_us + raft->settings.election_timeout_us,
    };
}

/* 2. Voters accept the target at once, so no lease holds in this term any more. */
static void tell_to_campaign(struct raft *raft, const struct raft_id *target)
{
    struct raft_message message = raft_message_to(raft, RAFT_TIMEOUT_NOW, target);
    raft->lease_forgone = true;
    raft_send(raft, &message);
}

/* 3. The target did not take over: this leader continues. */
static void abandon(struct raft *raft)
{
    raft_emit(raft, RAFT_EFFECT_TRANSFER_FAILED)->target = raft->handover.target;
    raft->handover = (struct raft_handover){0};
    raft->handover_us = raft->now_us + HANDOVER_FAILED_TIMEOUTS * raft->settings.election_timeout_us;
}

enum error_code raft_hand_over(struct raft *raft, const struct raft_event *event)
{
    struct raft_id target;
    if (raft->role != RAFT_LEADER) return error_set(raft->error, ERROR_NOT_LEADER, "this node does not lead");
    if (raft_handing_over(raft))
        return error_set(raft->error, ERROR_UNAVAILABLE, "leadership is being handed to %s",
                         raft->handover.target.text);
    enum error_code code = choose(raft, &event->target, &target);
    if (code) return code;
    begin(raft, &target);
    return ERROR_OK;
}

/* The target is told once it has the whole log, and again with every heartbeat, because the message may be lost. */
void raft_advance_handover(struct raft *raft)
{
    struct raft_handover *handover = &raft->handover;
    const struct raft_peer *peer = raft_peers_find(&raft->peers, &handover->target);
    if (!peer || peer->forgot || !raft_configuration_stays_voter(raft_effective(raft), &peer->id)) {
        abandon(raft);
        return;
    }
    bool ready = peer->match == raft->log.last_index;
    if (!ready || raft->now_us < handover->tell_again_us) return;
    handover->tell_again_us = raft->now_us + raft->settings.heartbeat_us;
    tell_to_campaign(raft, &peer->id);
}

/* A leader that must step down skips the paper's steps: it tells the best server with at least `match`, if any, so that
 * the others need not wait for an election timeout. */
void raft_abdicate(struct raft *raft, raft_index match)
{
    const struct raft_peer *peer = best_of(raft, match);
    if (peer) tell_to_campaign(raft, &peer->id);
}

/* ---- preference ---- */

bool raft_outpaced(uint64_t slow_us, uint64_t quick_us, uint64_t least_us)
{
    return least_us > 0 && slow_us >= least_us && slow_us / OUTPACED_TIMES >= quick_us;
}

/* Was it much slower than this leader in its recent writes? */
static bool slow_lately(const struct raft *raft, const struct raft_peer *peer)
{
    const struct raft_catch_up *catch_up = &peer->catch_up;
    uint64_t lately_us = HANDOVER_FAILED_TIMEOUTS * raft->settings.election_timeout_us;
    return raft->now_us - catch_up->began_us < lately_us &&
           raft_outpaced(catch_up->round_us, raft->gate.took_us, raft->settings.slow_write_us);
}

/* To a voter of higher priority than this leader's, if one has caught up. */
static void offer(struct raft *raft)
{
    raft->handover_us = raft->now_us + RAFT_HANDOVER_TIMEOUTS * raft->settings.election_timeout_us;
    if (raft_configuration_pending(raft) || raft->commit_index < raft->term_start) return;
    const struct raft_peer *best = best_of(raft, 0);
    if (!best || priority_of(raft, &best->id) <= priority_of(raft, &raft->id)) return;
    if (slow_lately(raft, best)) return;
    if (raft_caught_up(raft, best)) begin(raft, &best->id);
}

void raft_handover_timer(struct raft *raft)
{
    if (raft_handing_over(raft)) {
        if (raft->now_us >= raft->handover.deadline_us) abandon(raft);
    } else if (raft->now_us >= raft->handover_us) {
        offer(raft);
    }
}

uint64_t raft_handover_deadline(const struct raft *raft)
{
    const struct raft_handover *handover = &raft->handover;
    bool tells = handover->tell_again_us > raft->now_us; /* otherwise the target still has to catch up */
    return tells ? raft_least(handover->deadline_us, handover->tell_again_us) : handover->deadline_us;
}

/* ---- the server that is told to campaign ---- */

/* The disk does not answer, or did not until recently. */
static bool stalls(const struct raft *raft)
{
    uint64_t since_us = raft->gate.stalled_us;
    uint64_t until_us = since_us + STALLED_TIMEOUTS * raft->settings.election_timeout_us;
    return raft_gate_stalled(raft) || (since_us != 0 && raft->now_us < until_us);
}

/* An order of an older term is void. The sender may not know everything about this server: it campaigns only if it
 * still may, and if its disk answers. Otherwise the vote request would wait for the disk and later, accepted by all,
 * depose the leader of that time. Nor does the server campaign soon after such a stall: leadership would alternate
 * between a preferred server with such a disk and the others. */
enum error_code raft_receive_timeout_now(struct raft *raft, const struct raft_message *message)
{
    if (message->term != raft->hard_state.term) return ERROR_OK;
    bool stranger = !raft_id_none(&raft->leader) && !raft_id_equal(&raft->leader, &message->from);
    if (raft->role != RAFT_FOLLOWER || stranger || !raft_may_campaign(raft)) return ERROR_OK;
    if (stalls(raft)) return ERROR_OK;
    raft_campaign_at_once(raft);
    return ERROR_OK;
}
