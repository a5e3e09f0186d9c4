/*
 * Membership: which servers belong to the cluster, and how that changes (§6; Ongaro §4, and his
 * correction of 2015).
 *
 * The paper's rules:
 * - A server uses the newest configuration in its log, committed or not.
 * - Adding or removing one voter takes one entry, because the majorities before and after it
 *   overlap (Ongaro §4.1). Changes of several voters at once go through a joint configuration,
 *   which needs a majority of the old voters and one of the new (§6).
 * - Only one change is under way at a time, and a leader accepts none before it has committed an
 *   entry of its term. Without the latter rule, leaders of different terms could make two
 *   majorities that do not overlap (2015).
 * - A new server first catches up without a vote (Ongaro §4.2.1).
 * - A leader that is not in the new configuration keeps leading, without counting itself, until
 *   that configuration is committed. Then it steps down (§6).
 *
 * Where this differs from the paper:
 * - An entry that takes a server's vote away reaches that server only once it is committed. If the
 *   leader died earlier, the server could be the only one with the entry: no other node could win
 *   against its log, and it could not win without the dead leader, whose vote it may now need (in a
 *   cluster of two voters). A server that has the entry anyway still campaigns while the entry may
 *   be undone (Ongaro §4.2.2).
 * - Removed servers are told so, and stop campaigning. In the paper they campaign until they are
 *   shut down.
 */
#include "raft/core.h"

#include "base/memory.h"

#include <string.h>

/* election timeouts during which a removed server still gets messages */
#define DEPARTED_TIMEOUTS 4
#define STUCK_TIMEOUTS    4 /* election timeouts without an accepted entry */

const struct raft_configuration *raft_effective(const struct raft *raft)
{
    return raft_log_configuration(&raft->log, NULL);
}

bool raft_configuration_pending(const struct raft *raft)
{
    raft_index index;
    const struct raft_configuration *effective = raft_log_configuration(&raft->log, &index);
    return index > raft->commit_index || raft_configuration_joint(effective);
}

/* ---- how much of the log each server may be sent ---- */

static bool new_majority_has(const struct raft *raft, const struct raft_configuration *newest,
                             raft_index index)
{
    size_t voters = 0, have = 0;
    for (size_t i = 0; i < newest->server_count; i++) {
        const struct raft_server *server = &newest->servers[i];
        if (server->role != RAFT_VOTER) continue;
        voters++;
        have += raft_durable_at((void *)raft, &server->id) >= index;
    }
    return have > voters / 2;
}

/* Returns the last entry that the server may be sent. A server that loses its vote gets that
 * configuration entry, and later entries, only once that entry is committed. A joint configuration
 * cannot be committed without the outgoing voters: they get it once a majority of the remaining
 * voters has it. */
raft_index raft_last_for(const struct raft *raft, const struct raft_peer *peer)
{
    raft_index index;
    const struct raft_configuration *newest = raft_log_configuration(&raft->log, &index);
    if (index <= raft->commit_index || raft_configuration_stays_voter(newest, &peer->id) ||
        !raft_configuration_is_voter(raft_log_configuration_before(&raft->log), &peer->id)) {
        return raft->log.last_index;
    }
    bool needed = raft_configuration_is_voter(newest, &peer->id);
    return needed && new_majority_has(raft, newest, index) ? raft->log.last_index : index - 1;
}

bool raft_held_back(const struct raft *raft, const struct raft_peer *peer)
{
    return raft_last_for(raft, peer) < raft->log.last_index;
}

/* ---- catching up in rounds (Ongaro §4.2.1) ---- */

/* Each round sends what the log held when the round began. If the server is fast enough, each round
 * is shorter. */
void raft_catch_up_begin(struct raft *raft, struct raft_peer *peer, raft_index last)
{
    struct raft_catch_up *catch_up = &peer->catch_up;
    if (catch_up->target != 0 || peer->match >= last) return;
    catch_up->target = last;
    catch_up->began_us = catch_up->moved_us = raft->now_us;
}

void raft_catch_up_moved(struct raft *raft, struct raft_peer *peer)
{
    struct raft_catch_up *catch_up = &peer->catch_up;
    catch_up->moved_us = raft->now_us;
    if (catch_up->target == 0 || peer->match < catch_up->target) return;
    catch_up->rounds++;
    catch_up->round_us = raft->now_us - catch_up->began_us;
    catch_up->target = 0;
}

/* A server whose last round took less than an election timeout may become a voter: it would delay a
 * commit no longer than an election does. So may a server that has the whole log, because no
 * further round begins until something is proposed. */
bool raft_caught_up(const struct raft *raft, const struct raft_peer *peer)
{
    const struct raft_catch_up *catch_up = &peer->catch_up;
    uint64_t timeout_us = raft->settings.election_timeout_us;
    uint64_t limit_us = timeout_us + raft_shared_allowance_us(raft, peer);
    bool lacks_nothing = peer->match == raft->log.last_index;
    if (peer->forgot) return false;
    if (catch_up->rounds == 0 || (catch_up->round_us >= limit_us && !lacks_nothing)) return false;
    if (catch_up->target != 0 && raft->now_us - catch_up->began_us >= limit_us) return false;
    return raft->now_us - peer->contact_us < timeout_us; /* contact_us is set after any round */
}

bool raft_stuck(const struct raft *raft, const struct raft_peer *peer)
{
    const struct raft_catch_up *catch_up = &peer->catch_up;
    uint64_t limit_us =
        STUCK_TIMEOUTS * raft->settings.election_timeout_us + raft_shared_allowance_us(raft, peer);
    return catch_up->target != 0 && raft->now_us - catch_up->moved_us >= limit_us;
}

/* ---- which changes a leader accepts ---- */

static const struct {
    enum error_code code;
    const char *text;
} rejections[] = {
    [RAFT_REJECTION_NOT_LEADER] = {ERROR_NOT_LEADER, "this node does not lead"},
    [RAFT_REJECTION_DISK_FULL] = {ERROR_DISK_FULL, "the disk is full"},
    [RAFT_REJECTION_PENDING] = {ERROR_UNAVAILABLE,
                                "another change of membership is not complete yet"},
    [RAFT_REJECTION_TOO_EARLY] = {ERROR_UNAVAILABLE,
                                  "this leader has not committed an entry of its term yet"},
    [RAFT_REJECTION_TRANSFER] = {ERROR_UNAVAILABLE, "a leadership transfer is in progress"},
    [RAFT_REJECTION_STALE] = {ERROR_CONFLICT, "the membership is not the expected one any more"},
    [RAFT_REJECTION_MALFORMED] = {ERROR_BAD_REQUEST,
                                  "the servers must be sorted by id, none twice, each a voter or a "
                                  "learner with an incarnation and an address"},
    [RAFT_REJECTION_NO_VOTERS] = {ERROR_BAD_REQUEST, "no voter would be left"},
    [RAFT_REJECTION_NO_CHANGE] = {ERROR_BAD_REQUEST, "that changes nothing"},
    [RAFT_REJECTION_INCARNATION] = {ERROR_BAD_REQUEST,
                                    "a node that lost its disk is to be removed, then added"},
    [RAFT_REJECTION_NOT_CAUGHT_UP] = {ERROR_UNAVAILABLE,
                                      "a new voter must be a learner that has caught up"},
};

static enum raft_rejection check_servers(const struct raft_configuration *wanted)
{
    size_t voters = 0;
    for (size_t i = 0; i < wanted->server_count; i++) {
        const struct raft_server *server = &wanted->servers[i];
        bool sorted = i == 0 || strcmp(server[-1].id.text, server->id.text) < 0;
        bool known = server->role == RAFT_VOTER || server->role == RAFT_LEARNER;
        if (!sorted || !known || !id_valid(server->id.text) || server->incarnation == 0 ||
            server->address_count == 0)
            return RAFT_REJECTION_MALFORMED;
        if (server->role == RAFT_VOTER) voters++;
    }
    return voters > 0 ? RAFT_REJECTION_NONE : RAFT_REJECTION_NO_VOTERS;
}

static enum raft_rejection check_difference(const struct raft *raft,
                                            const struct raft_configure *change)
{
    const struct raft_configuration *now = raft_effective(raft);
    const struct raft_configuration *wanted = change->wanted;
    for (size_t i = 0; i < wanted->server_count; i++) {
        const struct raft_server *server = &wanted->servers[i];
        const struct raft_server *before = raft_configuration_find(now, &server->id);
        if (before && before->incarnation != server->incarnation) return RAFT_REJECTION_INCARNATION;
        if (change->forced || server->role != RAFT_VOTER) continue;
        if (before && before->role == RAFT_VOTER) continue;
        const struct raft_peer *peer = raft_peers_find(&raft->peers, &server->id);
        if (!before || !peer || !raft_caught_up(raft, peer)) return RAFT_REJECTION_NOT_CAUGHT_UP;
    }
    return raft_configuration_same(now, wanted) ? RAFT_REJECTION_NO_CHANGE : RAFT_REJECTION_NONE;
}

static enum raft_rejection rejection_of(const struct raft *raft,
                                        const struct raft_configure *change)
{
    raft_index index;
    raft_log_configuration(&raft->log, &index);
    if (raft->gate.rejected) return RAFT_REJECTION_DISK_FULL;
    if (raft->role != RAFT_LEADER) return RAFT_REJECTION_NOT_LEADER;
    if (raft_transferring(raft)) return RAFT_REJECTION_TRANSFER;
    if (raft->commit_index < raft->term_start) return RAFT_REJECTION_TOO_EARLY;
    if (raft_configuration_pending(raft)) return RAFT_REJECTION_PENDING;
    if (change->expected != index) return RAFT_REJECTION_STALE;
    enum raft_rejection rejection = check_servers(change->wanted);
    return rejection ? rejection : check_difference(raft, change);
}

/* The new configuration is in force at once, for as long as its entry is in the log. */
static void append_configuration(struct raft *raft, struct raft_configuration *next,
                                 struct raft_entry *entry)
{
    struct buffer bytes = {0};
    raft_configuration_encode(next, &bytes);
    entry->type = RAFT_CONFIGURATION;
    entry->flags = raft_own_flags(raft);
    /* The log makes its own copy of the payload. */
    entry->payload = (struct raft_payload){NULL, buffer_slice(&bytes)};
    raft_append_own(raft, entry);
    buffer_deinit(&bytes);
    raft_configuration_deinit(next);
}

enum error_code raft_configure(struct raft *raft, const struct raft_event *event)
{
    struct raft_configure *change = event->configure;
    change->rejection = rejection_of(raft, change);
    if (change->rejection)
        return error_set(raft->error, rejections[change->rejection].code, "%s",
                         rejections[change->rejection].text);
    raft_index previous;
    const struct raft_configuration *from = raft_log_configuration(&raft->log, &previous);
    struct raft_configuration next = {0};
    struct raft_entry entry = {.time_ms = change->time_ms};
    raft_configuration_next(from, previous, change->wanted, &next);
    append_configuration(raft, &next, &entry);
    change->index = entry.index;
    change->term = entry.term;
    return ERROR_OK;
}

/* ---- the consequences of a change ---- */

/* Once a joint configuration is committed, the leader appends the final one (§6). Once a final one
 * is committed, a leader that is no longer a voter steps down. Both need a committed entry of this
 * term. */
void raft_follow_membership(struct raft *raft)
{
    raft_index index;
    const struct raft_configuration *effective = raft_log_configuration(&raft->log, &index);
    if (index > raft->commit_index || raft->commit_index < raft->term_start) return;
    if (raft_configuration_joint(effective)) {
        struct raft_configuration next = {0};
        struct raft_entry entry = {0};
        raft_configuration_settled(effective, index, &next);
        append_configuration(raft, &next, &entry);
    } else if (!raft_configuration_stays_voter(effective, &raft->id)) {
        /* Other servers may have been removed together with this leader, and only it can tell
         * them. */
        raft_replicate(raft);
        raft_transfer_at_once(raft, raft->log.last_index);
        raft_become_follower(raft, raft->hard_state.term, NULL);
    }
}

static void add_peer(struct raft *raft, const struct raft_peers *before, const struct raft_id *id)
{
    struct raft_peers *peers = &raft->peers;
    if (raft_is_self(raft, id) || raft_peers_find(peers, id)) return;
    struct raft_peer *peer = &peers->peers[peers->count++];
    struct raft_peer *known = raft_peers_find(before, id);
    if (known && !known->departed) {
        *peer = *known;
        known->flights = NULL;
    } else {
        peer->id = *id;
        peer->send_heartbeat = true; /* its response shows where its log ends */
        raft_peer_restart(peer, RAFT_PROBE, raft->log.last_index + 1);
    }
    peer->voter = raft_configuration_is_voter(raft_effective(raft), id);
}

/* Appends the removed peers to the list, the most recently removed first, so that the peers that
 * expire first are at the end. */
static void keep_departed(struct raft_peers *peers, struct raft_peers *before, uint64_t until_us)
{
    for (size_t i = 0; i < before->count; i++) {
        struct raft_peer *gone = &before->peers[i];
        if (raft_peers_find(peers, &gone->id)) continue;
        struct raft_peer *peer = &peers->peers[peers->count++];
        *peer = *gone;
        gone->flights = NULL;
        peer->voter = false;
        if (!peer->departed) peer->departed_until_us = until_us;
        peer->departed = true;
    }
}

/* Remaining servers keep their progress; a server that returns starts over. Removed ones are kept
 * as departed until `departed_until_us` (0: they are dropped). */
static void renew_peers(struct raft *raft, uint64_t departed_until_us)
{
    const struct raft_configuration *configuration = raft_effective(raft);
    struct raft_peers *peers = &raft->peers, before = *peers;
    size_t capacity = configuration->server_count + configuration->outgoing_count + before.count;
    peers->peers = memory_zero(capacity, sizeof *peers->peers);
    peers->count = 0;
    peers->status = memory_resize(peers->status, capacity, sizeof *peers->status);
    for (size_t i = 0; i < configuration->server_count; i++)
        add_peer(raft, &before, &configuration->servers[i].id);
    for (size_t i = 0; i < configuration->outgoing_count; i++)
        add_peer(raft, &before, &configuration->outgoing[i]);
    if (departed_until_us > 0) keep_departed(peers, &before, departed_until_us);
    for (size_t i = 0; i < before.count; i++)
        memory_free(before.peers[i].flights);
    memory_free(before.peers);
}

/* A leader tells removed servers for a while that they are removed, by sending the committed entry
 * itself. New voters have an election timeout to answer before they count as out of reach. */
void raft_follow_configuration(struct raft *raft)
{
    struct raft_peers *peers = &raft->peers;
    bool leads = raft->role == RAFT_LEADER;
    uint64_t changes = raft->log.configuration_changes;
    uint64_t timeout_us = raft->settings.election_timeout_us;
    uint64_t departed_until_us = leads ? raft->now_us + DEPARTED_TIMEOUTS * timeout_us : 0;

    /* A removed server does not expire while the entry that removes it is held back from it. */
    for (size_t i = 0; leads && i < peers->count; i++) {
        struct raft_peer *peer = &peers->peers[i];
        if (peer->departed && raft_held_back(raft, peer))
            peer->departed_until_us = departed_until_us;
    }

    while (peers->count > 0 && peers->peers[peers->count - 1].departed &&
           (!leads || peers->peers[peers->count - 1].departed_until_us <= raft->now_us)) {
        memory_free(peers->peers[--peers->count].flights);
    }

    if (peers->configuration_changes == changes) return;
    uint64_t answered_us = raft->now_us + timeout_us;
    if (leads) raft->quorum_check_us = raft_max(raft->quorum_check_us, answered_us);
    renew_peers(raft, departed_until_us);
    peers->configuration_changes = changes;
}

void raft_peers_deinit(struct raft_peers *peers)
{
    for (size_t i = 0; i < peers->count; i++)
        memory_free(peers->peers[i].flights);
    memory_free(peers->peers);
    memory_free(peers->status);
}
