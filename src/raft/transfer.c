/*
 * Leadership transfer (Ongaro §3.10): to a server that the owner names, to a fitter one, or because
 * a leader must step down.
 *
 * The paper's steps:
 * 1. The leader accepts no more proposals, so that the target can catch up.
 * 2. Once the target has the whole log, it is told to campaign at once (TimeoutNow), as if its
 *    election timeout had expired.
 * 3. If the target has not become the leader within an election timeout, the old leader continues.
 *
 * Step 2 has a consequence: a server that was told to campaign may do so at any later time, and the
 * voters accept it. So no lease holds in the rest of that term, even if the transfer is abandoned
 * (bugs 5, 6).
 *
 * If the target that the leader has chosen is not the leader after half an election timeout, the
 * next best voter gets the other half. A voter that has ignored an offer is the last choice for the
 * next one. A target with a slow disk gets more time, because it must store its vote.
 *
 * Fitness is not in the paper. A leader hands over to a fitter voter (fitness.c) that has caught
 * up. The core never moves a fit leader by itself.
 */
#include "raft/core.h"

#define TRANSFER_FAILED_TIMEOUTS 16 /* election timeouts for which an ignored offer counts */
#define GRACE_TIMEOUTS           2  /* election timeouts before a mild problem counts */

/* ---- choosing the target ---- */

static bool reachable(const struct raft *raft, const struct raft_peer *peer)
{
    if (peer->forgot || !raft_configuration_stays_voter(raft_effective(raft), &peer->id))
        return false;
    return peer->contact_us != 0 &&
           raft->now_us - peer->contact_us < raft->settings.election_timeout_us;
}

/* Returns when the peer ignored an offer, or 0 if it has not done so recently. */
static uint64_t ignored_us(const struct raft *raft, const struct raft_peer *peer)
{
    uint64_t recently_us = TRANSFER_FAILED_TIMEOUTS * raft->settings.election_timeout_us;
    return raft->now_us - peer->ignored_us < recently_us ? peer->ignored_us : 0;
}

bool raft_eligible(const struct raft *raft, const struct raft_peer *peer)
{
    return raft_compare_fitness(raft, peer) >= 0 && ignored_us(raft, peer) == 0;
}

/* One slow write is not a reason to reject a transfer that the owner has asked for. */
static bool is_acceptable(const struct raft *raft, const struct raft_peer *peer)
{
    return raft_peer_fitness(raft, peer) <=
           raft_max(raft_leader_fitness(raft, peer), RAFT_UNFIT_SLOW_DISK);
}

/* A transfer delays commands and changes of membership. So a leader that still serves begins one
 * only between such changes, and only if the transfer is likely to succeed. */
static bool is_worth_offering(const struct raft *raft, const struct raft_peer *peer)
{
    if (!raft_caught_up(raft, peer)) return false;
    if (!raft_fitness_serves(raft_leader_fitness(raft, peer))) return true;
    return !raft_configuration_pending(raft) && raft->commit_index >= raft->term_start &&
           raft_eligible(raft, peer);
}

static bool is_among(const struct raft *raft, const struct raft_peer *peer,
                     enum raft_successors successors)
{
    switch (successors) {
    case RAFT_SUCCESSORS_ALL: break;
    case RAFT_SUCCESSORS_ACCEPTABLE: return is_acceptable(raft, peer);
    case RAFT_SUCCESSORS_FITTER:
        return raft_compare_fitness(raft, peer) > 0 && is_worth_offering(raft, peer);
    }
    return true;
}

static bool is_last_choice(const struct raft *raft, const struct raft_peer *peer)
{
    const struct raft_server *server = raft_configuration_find(raft_effective(raft), &peer->id);
    return raft->is_last_choice && raft->is_last_choice(server);
}

/* Returns true if `a` is a better target than `b`. Servers that have ignored an offer come last,
 * the most recent at the very end. Before them come servers that could not serve. The others are
 * ordered by whether they have caught up (otherwise the transfer would take too long), then by
 * fitness, then by the owner's preference, then by the length of their logs. */
static bool is_better_target(const struct raft *raft, const struct raft_peer *a,
                             const struct raft_peer *b)
{
    if (ignored_us(raft, a) != ignored_us(raft, b))
        return ignored_us(raft, a) < ignored_us(raft, b);
    enum raft_fitness of_a = raft_peer_fitness(raft, a), of_b = raft_peer_fitness(raft, b);
    if (raft_fitness_serves(of_a) != raft_fitness_serves(of_b)) return of_a < of_b;
    bool keeps_up = raft_caught_up(raft, a);
    if (keeps_up != raft_caught_up(raft, b)) return keeps_up;
    if (of_a != of_b) return of_a < of_b;
    if (is_last_choice(raft, a) != is_last_choice(raft, b)) return is_last_choice(raft, b);
    return a->match > b->match;
}

/* Returns the best of the successors that answer and have at least `match`, or null. */
static const struct raft_peer *best_of(const struct raft *raft, enum raft_successors successors,
                                       raft_index match)
{
    const struct raft_peer *best = NULL;
    for (size_t i = 0; i < raft->peers.count; i++) {
        const struct raft_peer *peer = &raft->peers.peers[i];
        if (!is_among(raft, peer, successors)) continue;
        if (!reachable(raft, peer) || peer->match < match) continue;
        if (!best || is_better_target(raft, peer, best)) best = peer;
    }
    return best;
}

/* An empty `wanted` asks for the best voter. */
static enum error_code choose_target(const struct raft *raft, const struct raft_id *wanted,
                                     const struct raft_peer **target)
{
    bool any = raft_id_none(wanted);
    const struct raft_peer *peer =
        any ? best_of(raft, RAFT_SUCCESSORS_ACCEPTABLE, 0) : raft_peers_find(&raft->peers, wanted);
    if (!peer && any)
        return error_set(raft->error, ERROR_UNAVAILABLE, "no other voter is there to take over");
    if (!peer || !raft_configuration_stays_voter(raft_effective(raft), &peer->id))
        return error_set(raft->error, ERROR_NOT_FOUND, "%s is not another voter", wanted->text);
    if (peer->forgot)
        return error_set(raft->error, ERROR_UNAVAILABLE,
                         "%s has lost entries that it acknowledged: remove it", wanted->text);
    if (!is_acceptable(raft, peer))
        return error_set(raft->error, ERROR_UNAVAILABLE, "%s is not fit to lead", wanted->text);
    *target = peer;
    return ERROR_OK;
}

/* ---- the steps ---- */

/* 1. From now on proposals are rejected (leader.c). */
static void begin_transfer(struct raft *raft, const struct raft_peer *target)
{
    raft->transfer = (struct raft_transfer){
        .target = target->id,
        .deadline_us = raft->now_us + raft->settings.election_timeout_us +
                       raft_disk_allowance_us(raft, target->longest_write_us),
    };
}

/* The leader has chosen the target itself, so another of these successors may replace it. */
static void allow_fallback_target(struct raft *raft, enum raft_successors successors)
{
    raft->transfer.next_us = raft->transfer.deadline_us - raft->settings.election_timeout_us / 2;
    raft->transfer.successors = successors;
}

/* 2. Voters accept the target at once, so no lease holds in this term any more. */
static void send_timeout_now(struct raft *raft, const struct raft_id *target)
{
    struct raft_message message = raft_message_to(raft, RAFT_TIMEOUT_NOW, target);
    raft->lease_forgone = true;
    raft_send(raft, &message);
}

static void note_ignored(struct raft *raft)
{
    struct raft_peer *target = raft_peers_find(&raft->peers, &raft->transfer.target);
    if (target) target->ignored_us = raft->now_us;
}

/* Switches to the next best voter, if that one can take over in the time that is left. */
static void try_fallback_target(struct raft *raft)
{
    struct raft_transfer *transfer = &raft->transfer;
    transfer->next_us = 0;
    note_ignored(raft);
    const struct raft_peer *next = best_of(raft, transfer->successors, 0);
    if (!next || !raft_caught_up(raft, next)) return;
    transfer->target = next->id;
    transfer->resend_us = 0;
}

/* 3. The target did not take over: this leader continues. */
static void abandon_transfer(struct raft *raft)
{
    note_ignored(raft);
    raft_emit(raft, RAFT_EFFECT_TRANSFER_FAILED)->target = raft->transfer.target;
    raft->transfer = (struct raft_transfer){0};
}

enum error_code raft_request_transfer(struct raft *raft, const struct raft_event *event)
{
    const struct raft_peer *target = NULL;
    if (raft->role != RAFT_LEADER)
        return error_set(raft->error, ERROR_NOT_LEADER, "this node does not lead");
    if (raft_transferring(raft))
        return error_set(raft->error, ERROR_UNAVAILABLE, "leadership is being transferred to %s",
                         raft->transfer.target.text);
    enum error_code code = choose_target(raft, &event->target, &target);
    if (code) return code;
    begin_transfer(raft, target);
    if (raft_id_none(&event->target)) allow_fallback_target(raft, RAFT_SUCCESSORS_ACCEPTABLE);
    return ERROR_OK;
}

/* The target is told once it has the whole log, and again with every heartbeat, because the message
 * may be lost. */
void raft_advance_transfer(struct raft *raft)
{
    struct raft_transfer *transfer = &raft->transfer;
    const struct raft_peer *peer = raft_peers_find(&raft->peers, &transfer->target);
    if (!peer || peer->forgot || !raft_configuration_stays_voter(raft_effective(raft), &peer->id)) {
        abandon_transfer(raft);
        return;
    }
    bool ready = peer->match == raft->log.last_index;
    if (!ready || raft->now_us < transfer->resend_us) return;
    transfer->resend_us = raft->now_us + raft->settings.heartbeat_us;
    send_timeout_now(raft, &peer->id);
}

/* A leader that must step down skips the paper's steps: it tells the best server with at least
 * `match`, if any, so that the others need not wait for an election timeout. */
void raft_transfer_at_once(struct raft *raft, raft_index match)
{
    const struct raft_peer *peer = best_of(raft, RAFT_SUCCESSORS_ALL, match);
    if (peer) send_timeout_now(raft, &peer->id);
}

/* ---- fitness ---- */

/* A mild problem often reaches all servers, but not at the same moment, as after a deploy. A slow
 * disk has already been observed for several writes. If both disks are slow, a transfer costs more,
 * and a server may seem to be behind only because it waits for its disk. */
static uint64_t grace_us(const struct raft *raft, const struct raft_peer *peer,
                         enum raft_fitness reason)
{
    bool is_mild = reason > RAFT_UNFIT_SLOW_DISK && reason < RAFT_UNFIT_LEAVING;
    if (!is_mild) return 0;
    return GRACE_TIMEOUTS * raft->settings.election_timeout_us +
           raft_shared_allowance_us(raft, peer);
}

/* Begins a transfer to a fitter voter if that is due. */
static void hand_over(struct raft *raft)
{
    const struct raft_peer *best = best_of(raft, RAFT_SUCCESSORS_FITTER, 0);
    if (!best) {
        raft->fitter_since_us = 0;
        return;
    }
    if (raft->fitter_since_us == 0) raft->fitter_since_us = raft->now_us;
    enum raft_fitness reason = raft_leader_fitness(raft, best);
    if (raft->now_us - raft->fitter_since_us < grace_us(raft, best, reason)) return;
    begin_transfer(raft, best);
    allow_fallback_target(raft, RAFT_SUCCESSORS_FITTER);
    struct raft_effect *effect = raft_emit(raft, RAFT_EFFECT_HAND_OVER);
    effect->hand_over.target = best->id;
    effect->hand_over.reason = reason;
}

void raft_transfer_timer(struct raft *raft)
{
    if (!raft_transferring(raft))
        hand_over(raft);
    else if (raft->now_us >= raft->transfer.deadline_us)
        abandon_transfer(raft);
    else if (raft->transfer.next_us != 0 && raft->now_us >= raft->transfer.next_us)
        try_fallback_target(raft);
}

uint64_t raft_transfer_deadline(const struct raft *raft)
{
    const struct raft_transfer *transfer = &raft->transfer;
    /* If no resend is pending, the target still has to catch up. */
    bool resends = transfer->resend_us > raft->now_us;
    uint64_t deadline_us = raft_min_deadline(transfer->deadline_us, transfer->next_us);
    return resends ? raft_min(deadline_us, transfer->resend_us) : deadline_us;
}

/* ---- the server that is told to campaign ---- */

/* A TIMEOUT_NOW of an older term is ignored. The sender may not know everything about this server:
 * it campaigns only if it still may, and if its disk is not stalled. Otherwise the vote request
 * would wait for the disk and later, accepted by all, depose the leader of that time. */
enum error_code raft_receive_timeout_now(struct raft *raft, const struct raft_message *message)
{
    if (message->term != raft->hard_state.term) return ERROR_OK;
    bool stranger = !raft_id_none(&raft->leader) && !raft_id_equal(&raft->leader, &message->from);
    if (raft->role != RAFT_FOLLOWER || stranger || !raft_may_campaign(raft)) return ERROR_OK;
    if (raft_gate_stalled(raft)) return ERROR_OK;
    raft_campaign_at_once(raft);
    return ERROR_OK;
}
