/*
 * Reads without the log (§8; ReadIndex and leases: Ongaro §6.4). Reads are linearizable: a read
 * sees every write that was acknowledged before the read began.
 *
 * A leader may answer from its state when it knows two things:
 * 1. Which entries are committed. A new leader has all committed entries, but does not know the
 *    commit index until it has committed an entry of its own term. So it answers no read before
 *    that, even if it is the only server.
 * 2. That it is still the leader. It begins a heartbeat round after the read arrives. Once a quorum
 *    has answered that round, no newer leader had been elected when it began, and its commit index
 *    then covers all acknowledged writes.
 *
 * Reads are batched: reads that arrive during a round wait for the next. Heartbeats carry the
 * round's number.
 *
 * The lease saves the round (§6.4.1). After hearing its leader, a follower supports no other
 * candidate for a while (election.c). So when a quorum has answered a heartbeat, no other node
 * can lead for that long after the heartbeat *was sent*. The paper uses the leader's own election
 * timeout; here each response says how long the follower's promise lasts, because settings differ
 * during a rolling restart. Clocks need only run at nearly the same rate: the lease is shortened by
 * the configured bound, clock_drift_ppm.
 *
 * A follower asks its leader for an index, and answers from its own state once it has applied that
 * index. The response to a request serves only the reads that began before the request was first
 * sent. Later reads need a later request, which does not wait long for the earlier response.
 *
 * Unlike in the paper, the request itself counts as its sender's confirmation. If the sender and
 * the leader are a quorum, as with three voters, the leader answers at once with its commit index,
 * and a read takes one round trip instead of two. No clock is involved:
 * - The follower sent the request in the leader's term, after the reads began. The leader is still
 *   in that term when the request arrives. Terms never decrease, and a vote is durable before it is
 *   sent, so neither server had voted in a later term when the reads began.
 * - The two are a quorum of the effective configuration (of both halves, if it is joint), which is
 *   all that a round would establish. So no later leader had been elected when the reads began. A
 *   learner is in no quorum, and neither is a leader that is removing itself.
 * - The leader has committed an entry of its term. So its commit index covers every write that was
 *   acknowledged before the reads began.
 * - A delayed or duplicated request proves the same, because every copy was sent after those reads
 *   began, and the commit index only grows. It proves nothing about any other read, so the leader
 *   keeps no record of it: it confirms no round, and extends no lease.
 * - A follower whose disk has lost data may also have forgotten a vote in a later term. A round
 *   detects that by the follower's last index (notice_loss in leader.c), so the request carries
 *   that index too. If it is below what the follower has acknowledged, or a loss is already known,
 *   the request does not count, and a round decides. A request that is merely old costs a round.
 */
#include "raft/core.h"

#include "base/memory.h"

#define MILLION 1000000
/* A follower's read waits for an earlier request for at most heartbeat_us divided by this. */
#define REQUEST_DELAY_FRACTION 10

static void push_read(struct raft_contexts *contexts, uint64_t number, const struct raft_id *from)
{
    contexts->contexts = memory_grow(contexts->contexts, contexts->count, &contexts->capacity,
                                     sizeof *contexts->contexts);
    struct raft_context *context = &contexts->contexts[contexts->count++];
    *context = (struct raft_context){.number = number};
    if (from) context->from = *from;
}

static void emit_read(struct raft *raft, enum raft_effect_type type, uint64_t context,
                      raft_index index)
{
    struct raft_effect *effect = raft_emit(raft, type);
    effect->read.context = context;
    effect->read.index = index;
}

static void complete_read(struct raft *raft, const struct raft_context *context, raft_index index)
{
    if (raft_id_none(&context->from)) {
        emit_read(raft, RAFT_EFFECT_READ_READY, context->number, index);
        return;
    }
    struct raft_message message = raft_message_to(raft, RAFT_READ_INDEX_RESULT, &context->from);
    message.read_index_result = (struct raft_read_index_result){
        .identity = context->number, .success = true, .index = index};
    raft_send(raft, &message); /* a leader's term is durable */
}

/* Fails the owner's reads. Other servers are not told: they notice that the leader is silent, or
 * has been replaced. */
static void fail_reads(struct raft *raft, struct raft_contexts *contexts)
{
    for (size_t i = 0; i < contexts->count; i++) {
        if (raft_id_none(&contexts->contexts[i].from))
            emit_read(raft, RAFT_EFFECT_READ_FAILED, contexts->contexts[i].number, 0);
    }
    contexts->count = 0;
}

/* ---- rounds ---- */

void raft_begin_round(struct raft *raft)
{
    struct raft_reads *reads = &raft->reads;
    reads->round++;
    reads->began_us[reads->round % RAFT_ROUNDS_KEPT] = raft->now_us;
}

static uint64_t echoed_round(void *context, const struct raft_id *id)
{
    const struct raft *raft = context;
    if (raft_is_self(raft, id)) return raft->reads.round;
    const struct raft_peer *peer = raft_peers_counted(&raft->peers, id);
    return peer ? peer->round : 0;
}

static bool confirmed(struct raft *raft)
{
    return raft_quorum_index(raft_effective(raft), echoed_round, raft) >= raft->reads.asked_round;
}

static void start_round(struct raft *raft)
{
    struct raft_reads *reads = &raft->reads;
    struct raft_contexts empty = reads->asked;
    reads->asked = reads->waiting;
    reads->waiting = empty;
    reads->index = raft->commit_index;
    raft_begin_round(raft);
    reads->asked_round = reads->round;
    raft_heartbeat_all(raft);
}

void raft_advance_reads(struct raft *raft)
{
    struct raft_reads *reads = &raft->reads;
    if (raft->role != RAFT_LEADER) return;
    if (raft->commit_index < raft->term_start) return;
    for (;;) {
        if (reads->asked.count > 0 && confirmed(raft)) {
            for (size_t i = 0; i < reads->asked.count; i++)
                complete_read(raft, &reads->asked.contexts[i], reads->index);
            reads->asked.count = 0;
        }
        if (reads->asked.count > 0 || reads->waiting.count == 0) return;
        start_round(raft);
    }
}

/* ---- the leader's lease ---- */

/* Shortens a promise for clock drift: the follower's clock may run fast, and the leader's slow. */
static uint64_t shorten_for_drift(const struct raft *raft, uint64_t promise_us)
{
    uint64_t drift = raft_min(raft->settings.clock_drift_ppm, MILLION);
    return promise_us * (MILLION - drift) / (MILLION + drift);
}

void raft_lease_answered(struct raft *raft, struct raft_peer *peer,
                         const struct raft_append_result *result)
{
    const struct raft_reads *reads = &raft->reads;
    if (result->round == 0) return;
    if (reads->round - result->round >= RAFT_ROUNDS_KEPT) return; /* too old to be of use */
    uint64_t sent_us = reads->began_us[result->round % RAFT_ROUNDS_KEPT];
    peer->lease_until_us =
        raft_max(peer->lease_until_us, sent_us + shorten_for_drift(raft, result->promise_us));
}

static uint64_t promised_until(void *context, const struct raft_id *id)
{
    const struct raft *raft = context;
    if (raft_is_self(raft, id))
        return raft->now_us + shorten_for_drift(raft, raft_lease_promised(raft));
    const struct raft_peer *peer = raft_peers_counted(&raft->peers, id);
    return peer ? peer->lease_until_us : 0;
}

/* No lease holds before this term's first commit, during a transfer of leadership, or after a
 * server was told to campaign in this term: voters accept such a candidate at once. */
uint64_t raft_lease_until(const struct raft *raft)
{
    if (!raft->settings.leases || raft->role != RAFT_LEADER) return 0;
    if (raft->commit_index < raft->term_start) return 0;
    if (raft_transferring(raft) || raft->lease_forgone) return 0;
    return raft_quorum_index(raft_effective(raft), promised_until, (void *)raft);
}

/* ---- a follower asks the leader for an index ---- */

/* Sends a request for all waiting reads. If no read has begun since the newest request, this is a
 * copy with the same identity. */
static void send_request(struct raft *raft)
{
    struct raft_asking *asking = &raft->asking;
    asking->identity = asking->reads[asking->count - 1].request;
    asking->again_us = raft->now_us + raft->settings.heartbeat_us;
    struct raft_message message = raft_message_to(raft, RAFT_READ_INDEX, &raft->leader);
    message.read_index = (struct raft_read_index){
        .identity = asking->identity, .lease = true, .last_index = raft->log.last_index};
    for (size_t i = 0; i < asking->count; i++)
        if (!asking->reads[i].lease) message.read_index.lease = false;
    raft_gate_hold(raft, &message);
}

/* Reads that begin while a request is outstanding share the next one. That is sent when all earlier
 * reads are confirmed or, if the leader is far away, after a short delay.
 *
 * Identities count upwards while reads are waiting. The first one is random, because a counter
 * could repeat after a restart. It is small enough that the count never wraps around to 0. */
static void ask_for_index(struct raft *raft, uint64_t context, enum raft_read_mode mode)
{
    struct raft_asking *asking = &raft->asking;
    const bool is_first = asking->count == 0;
    const uint64_t previous = is_first ? random_next(&raft->random) >> 1 : asking->identity;
    asking->reads =
        memory_grow(asking->reads, asking->count, &asking->capacity, sizeof *asking->reads);
    asking->reads[asking->count++] = (struct raft_asking_read){
        .context = context, .request = previous + 1, .lease = mode == RAFT_READ_LEASE};
    if (is_first) {
        asking->since_us = raft->now_us;
        send_request(raft);
    } else {
        const uint64_t delay_us = raft->settings.heartbeat_us / REQUEST_DELAY_FRACTION;
        asking->again_us = raft_min(asking->again_us, raft->now_us + delay_us);
    }
}

void raft_asking_timer(struct raft *raft)
{
    const struct raft_asking *asking = &raft->asking;
    if (raft->now_us >= asking->since_us + raft->settings.election_timeout_us) {
        raft_fail_reads(raft);
    } else if (raft->now_us >= asking->again_us) {
        send_request(raft);
    }
}

uint64_t raft_asking_deadline(const struct raft *raft)
{
    const struct raft_asking *asking = &raft->asking;
    return raft_min(asking->again_us, asking->since_us + raft->settings.election_timeout_us);
}

enum error_code raft_receive_read_index_result(struct raft *raft,
                                               const struct raft_message *message)
{
    struct raft_asking *asking = &raft->asking;
    const struct raft_read_index_result *result = &message->read_index_result;
    if (result->identity > asking->identity) return ERROR_OK;

    /* A response serves only the reads that began before its request was first sent. */
    size_t served = 0;
    while (served < asking->count && asking->reads[served].request <= result->identity)
        served++;
    if (served == 0) return ERROR_OK;
    if (!result->success) {
        raft_fail_reads(raft);
        return ERROR_OK;
    }

    for (size_t i = 0; i < served; i++)
        emit_read(raft, RAFT_EFFECT_READ_READY, asking->reads[i].context, result->index);
    asking->count -= served;
    memmove(asking->reads, asking->reads + served, asking->count * sizeof *asking->reads);

    asking->since_us = raft->now_us;
    if (asking->count == 0) {
        asking->identity = 0;
    } else if (asking->reads[0].request > asking->identity) {
        send_request(raft);
    }
    return ERROR_OK;
}

/* ---- the leader answers a follower ---- */

struct request_witnesses {
    const struct raft *raft;
    const struct raft_message *request;
};

/* Returns true if the server is known to have been in this term after the request's reads began. */
static bool is_witness(void *context, const struct raft_id *id)
{
    const struct request_witnesses *witnesses = context;
    const struct raft_message *request = witnesses->request;
    if (raft_is_self(witnesses->raft, id)) return true;
    if (!raft_id_equal(id, &request->from)) return false;
    const struct raft_peer *sender = raft_peers_counted(&witnesses->raft->peers, id);
    return sender && request->read_index.last_index >= sender->match;
}

/* Returns true if a request of this leader's term needs no round: see the head of this file. */
static bool confirms_itself(const struct raft *raft, const struct raft_message *request)
{
    struct request_witnesses witnesses = {raft, request};
    return raft->commit_index >= raft->term_start &&
           raft_quorum_has(raft_effective(raft), is_witness, &witnesses);
}

enum error_code raft_receive_read_index(struct raft *raft, const struct raft_message *message)
{
    const struct raft_read_index *request = &message->read_index;
    if (message->term != raft->hard_state.term || raft->role != RAFT_LEADER) {
        struct raft_message rejection =
            raft_message_to(raft, RAFT_READ_INDEX_RESULT, &message->from);
        rejection.read_index_result.identity = request->identity;
        raft_gate_hold(raft, &rejection);
    } else if (confirms_itself(raft, message) ||
               (request->lease && raft->now_us < raft_lease_until(raft))) {
        /* No round tells the follower that this index is committed, and its reads wait for that. */
        struct raft_peer *peer = raft_peers_find(&raft->peers, &message->from);
        if (peer && peer->progress == RAFT_REPLICATE && peer->commit_sent < raft->commit_index)
            peer->send_heartbeat = true;
        complete_read(raft, &(struct raft_context){request->identity, message->from},
                      raft->commit_index);
    } else {
        push_read(&raft->reads.waiting, request->identity, &message->from);
        raft_advance_reads(raft);
    }
    return ERROR_OK;
}

/* ---- reads begin and end ---- */

enum error_code raft_read(struct raft *raft, const struct raft_event *event)
{
    struct raft_context context = {.number = event->read.context};
    if (raft->role == RAFT_LEADER) {
        if (event->read.mode == RAFT_READ_LEASE && raft->now_us < raft_lease_until(raft)) {
            complete_read(raft, &context, raft->commit_index);
            return ERROR_OK;
        }
        push_read(&raft->reads.waiting, context.number, NULL);
        raft_advance_reads(raft);
    } else if (event->read.ask && !raft_id_none(&raft->leader)) {
        ask_for_index(raft, context.number, event->read.mode);
    } else {
        emit_read(raft, RAFT_EFFECT_READ_FAILED, context.number, 0);
    }
    return ERROR_OK;
}

/* Reads fail when the role, the leader or the term changes. */
void raft_fail_reads(struct raft *raft)
{
    struct raft_asking *asking = &raft->asking;
    fail_reads(raft, &raft->reads.asked);
    fail_reads(raft, &raft->reads.waiting);
    for (size_t i = 0; i < asking->count; i++)
        emit_read(raft, RAFT_EFFECT_READ_FAILED, asking->reads[i].context, 0);
    asking->count = 0;
    asking->identity = 0;
}

void raft_reads_deinit(struct raft *raft)
{
    memory_free(raft->reads.asked.contexts);
    memory_free(raft->reads.waiting.contexts);
    memory_free(raft->asking.reads);
}
