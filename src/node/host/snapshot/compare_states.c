/*
 * Members compare the hashes of their states. Each node decides only about its own state.
 *
 * A node has one open question: "my hash after entry `index` is `hash`; what is yours?". Once per
 * heartbeat it sends each member a note with that question, and with its response to the member's
 * question. A question has a number, `round`, that is never used again, so a response from before a
 * repair or a restart does not count. A member that lags answers when it reaches the index. A
 * member that is ahead has kept the hash. A node that knows its state to be wrong gives no hash.
 *
 * A node is outvoted if a majority of the voters answers one question with the same other hash.
 * That never happens during a change of membership, because the change may not be committed.
 *
 * A majority that runs another release is not more likely to be right. A node that has answered
 * clients from its own state objects to such a majority, because a repair would undo those replies.
 * All nodes that hear the objection are then disputed, until an operator chooses.
 *
 * The note is {answer?, answers?, chosen?, diverged, hash, index, objects?, round, history?}:
 *   hash, index, round  the sender's question
 *   answers, answer     the round that the sender answers, and its hash if it knows it
 *   history             with a response that differs: the hashes before that index, newest first
 *   diverged            1 if the sender knows that its state is wrong
 *   objects             1 if the sender objects to the majority
 *   chosen              the id of the node whose state an operator has chosen
 */
#include "node/host/snapshot/internal.h"

#include <assert.h>

/* A question does not wait for a member that has sent no note for so many heartbeats. */
#define SILENT_HEARTBEATS 5
/* The time from a change of the state until its hash is recorded in the log. */
#define RECORD_US 60000000

static bool is_heard(const struct host *host, const struct member *member)
{
    uint64_t heard_us = member->comparison.heard_us;
    return heard_us != 0 &&
           host->now_us - heard_us < SILENT_HEARTBEATS * host->settings.heartbeat_ms * 1000;
}

/* Returns whether the member has answered the open question with a hash. */
static bool has_hash(const struct host *host, const struct member *member)
{
    return member->comparison.answered == host->divergence->round && member->comparison.knows;
}

bool host_member_diverged(const struct host *host, const char *id)
{
    const struct member *member = member_find(host, id);
    return member != NULL && is_heard(host, member) && member->comparison.diverged;
}

/* ---- asking and answering ---- */

static void send_note(struct host *host, const struct member *member)
{
    const struct divergence *divergence = host->divergence;
    const struct state_comparison *comparison = &member->comparison;
    uint64_t hash = 0;
    bool asks = comparison->round != 0 && is_heard(host, member);
    bool knows = asks && !state_diverged(host) && hash_at(host, comparison->index, &hash);
    bool reached = !host->replica.is_loading && host->replica.applied >= comparison->index;

    struct mp_map note = scratch_map(host);
    if (knows) mp_put_u64(&note, "answer", hash);
    if (asks && reached) mp_put_u64(&note, "answers", comparison->round);
    if (host->now_us < divergence->chosen_us) mp_put_text(&note, "chosen", divergence->chosen.text);
    mp_put_u64(&note, "diverged", state_diverged(host));
    mp_put_u64(&note, "hash", divergence->hash);
    mp_put_u64(&note, "index", divergence->asked);
    if (divergence->objects) mp_put_u64(&note, "objects", 1);
    mp_put_u64(&note, "round", divergence->round);

    /* The earlier hashes let the member find the entry at which the states diverged. */
    if (knows && hash != comparison->hash) {
        uint32_t count = 0;
        while (hash_at(host, comparison->index - 1 - count, &hash))
            count++;
        mp_write_array(mp_put(&note, "history"), count);
        for (raft_index index = comparison->index - 1; hash_at(host, index, &hash); index--)
            mp_write_u64(note.out, hash);
    }

    note_send(host, &member->id);
}

/* Opens a question. Under load it is about a multiple of HASH_STRIDE, because the other members
 * keep those hashes much longer. An index at which another member differs comes first. */
static void ask(struct host *host)
{
    struct divergence *divergence = host->divergence;
    raft_index applied = host->replica.applied, stride = applied - applied % HASH_STRIDE;
    raft_index index =
        stride > divergence->asked && stride >= host->replica.hashes.first ? stride : applied;
    bool suspects = state_trusted(host) && divergence->suspect_index > divergence->report.agreed &&
                    divergence->suspect_index != divergence->asked;
    if (suspects && hash_at(host, divergence->suspect_index, &divergence->hash))
        index = divergence->suspect_index;
    assert(divergence->round == 0 && !state_diverged(host));
    divergence->suspect_index = 0;
    if (!hash_at(host, index, &divergence->hash)) return;
    divergence->asked = index;
    divergence->round = ++host->request_id;
    divergence->round_us = host->now_us;
}

/* ---- evaluating responses ---- */

struct tally {
    const struct host *host;
    uint64_t hash;
};

/* Returns whether this voter is known to have the tally's hash. */
static bool has_tallied_hash(void *context, const struct raft_id *id)
{
    const struct tally *tally = context;
    const struct member *member = member_find(tally->host, id->text);
    if (is_self(tally->host, id->text)) return tally->host->divergence->hash == tally->hash;
    return member != NULL && has_hash(tally->host, member) &&
           member->comparison.answered_hash == tally->hash;
}

static bool majority_has(const struct host *host, uint64_t hash)
{
    return raft_quorum_has(host->status.configuration, has_tallied_hash,
                           &(struct tally){host, hash});
}

/* Returns whether this voter has given its final response to the open question. */
static bool has_answered(void *context, const struct raft_id *id)
{
    const struct host *host = context;
    const struct member *member = member_find(host, id->text);
    return is_self(host, id->text) ||
           (member != NULL && (has_hash(host, member) || member->comparison.diverged));
}

static void forget_differences(struct host *host)
{
    host->divergence->dispute_restored = host->divergence->objects = false;
    for (size_t i = 0; i < host->member_count; i++)
        host->members[i].comparison.differs = 0;
}

static void accept_outvoted(struct host *host, const struct member *member)
{
    divergence_outvoted(host, member->comparison.differs, member->comparison.exact);
    forget_differences(host);
}

/* Returns whether this node objects to the majority that has given this response. */
static bool must_object(const struct host *host, const struct state_comparison *majority)
{
    const raft_index answered = host->recorded->unconfirmed;
    if (answered == 0 || (majority->exact && answered < majority->differs)) return false;
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (has_hash(host, member) && member->comparison.answered_hash == majority->answered_hash &&
            member_runs_same_release(host, member))
            return false;
    }
    return true;
}

static void object(struct host *host)
{
    if (host->divergence->objects) return;
    host->divergence->objects = true;
    host_log(host, LOG_LEVEL_ERROR,
             "a majority with another release has a different state, and a repair could undo "
             "commands that this node has acknowledged: `moonclave repair choose %s` keeps them",
             host->identity.id);
}

static bool hears_objection(const struct host *host)
{
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (member->comparison.objects && is_heard(host, member)) return true;
    }
    return false;
}

/* Draws the conclusion from the responses to the open question, and closes it. Without a majority
 * for this node's hash, the question stays open for an election timeout while a voter that is heard
 * has not answered. */
static void evaluate(struct host *host)
{
    struct divergence *divergence = host->divergence;
    assert(divergence->round != 0 && !state_diverged(host));
    raft_index disputed = 0;
    bool waits = false;

    raft_status(host->raft, &host->status);
    bool settled = !host->status.configuration_pending;
    const bool has_majority = majority_has(host, divergence->hash);
    if (has_majority) divergence->objects = false;
    const bool agreed = has_majority && !hears_objection(host);
    if (agreed) forget_differences(host);

    for (size_t i = 0; i < host->member_count; i++) {
        struct member *member = &host->members[i];
        struct state_comparison *comparison = &member->comparison;
        if (comparison->diverged ||
            !raft_configuration_is_voter(host->status.configuration, &member->id))
            continue;

        /* Nobody is outvoted during a change of membership, because the change may not be
         * committed. */
        if (settled && comparison->differs != 0 && has_hash(host, member) &&
            majority_has(host, comparison->answered_hash)) {
            if (!must_object(host, comparison)) {
                accept_outvoted(host, member);
                return;
            }
            object(host);
        }

        if (comparison->differs != 0) disputed = comparison->differs;
        if (comparison->answered != divergence->round && is_heard(host, member)) waits = true;
    }

    if (!agreed && waits && host->now_us - divergence->round_us < timeouts_us(host, 1)) return;

    /* A dispute of the previous process is with an unknown voter, so it lasts until a majority has
     * answered. */
    if (raft_quorum_has(host->status.configuration, has_answered, host))
        divergence->dispute_restored = false;
    if (divergence->dispute_restored && disputed == 0) disputed = divergence->asked;

    divergence->round = 0;
    if (agreed) divergence->report.agreed = divergence->asked;
    if (agreed && divergence->asked >= host->recorded->unconfirmed) host->recorded->unconfirmed = 0;
    if (disputed != 0)
        divergence->report.index = disputed;
    else if (divergence->asked > host->trust.undisputed)
        host->trust.undisputed = divergence->asked;
    divergence_set_consistency(host, disputed != 0 ? HOST_DISPUTED : HOST_CONSISTENT);
}

/* ---- an operator's choice ---- */

/* A disputed node whose state differs from the chosen one counts as outvoted. */
static void follow_choice(struct host *host, struct slice id)
{
    /* The chosen node also forgets its differences with nodes that are down. */
    if (slice_is(id, host->identity.id)) forget_differences(host);
    for (size_t i = 0; i < host->member_count && host->trust.consistency == HOST_DISPUTED; i++) {
        const struct member *member = &host->members[i];
        if (slice_is(id, member->id.text) && member->comparison.differs != 0)
            accept_outvoted(host, member);
    }
}

void compare_states_choose(struct host *host, struct waiter *waiter, const char *id)
{
    struct divergence *divergence = host->divergence;
    const struct member *member = member_find(host, id);
    if (member == NULL || !member->votes) {
        answer_error(host, waiter, ERROR_NOT_FOUND,
                     "there is no such voter: `moonclave member list` lists them");
    } else if (host->trust.consistency != HOST_DISPUTED) {
        answer_error(host, waiter, ERROR_CONFLICT,
                     "there is nothing to choose: the leader's state is not disputed");
    } else if (host->now_us < divergence->chosen_us &&
               !raft_id_equal(&divergence->chosen, &member->id)) {
        answer_error(host, waiter, ERROR_CONFLICT,
                     "another node has just been chosen: see `moonclave health`");
    } else if (!is_self(host, id) && (!is_heard(host, member) || member->comparison.diverged)) {
        answer_error(host, waiter, ERROR_CONFLICT,
                     "that node is silent, or its state is wrong: choose another one");
    } else {
        host_log(host, LOG_LEVEL_WARN, "an operator has chosen the state of %s", id);
        divergence->chosen = member->id;
        divergence->chosen_us = host->now_us + timeouts_us(host, 2);
        answer_text(host, waiter, "chosen", id);
        follow_choice(host, slice_text(member->id.text));
    }
}

/* ---- receiving notes ---- */

/* Goes back from the index of the question to the entry at which the two states diverged. */
static void trace_back(const struct host *host, struct state_comparison *comparison,
                       struct slice note)
{
    struct mp_reader reader;
    uint64_t ours, theirs;
    comparison->differs = host->divergence->asked;
    comparison->exact = false;
    mp_get_array(note, "history", &reader);
    while (!comparison->exact && mp_read_u64(&reader, &theirs) &&
           hash_at(host, comparison->differs - 1, &ours)) {
        comparison->exact = ours == theirs;
        if (!comparison->exact) comparison->differs--;
    }
}

void compare_states_on_note(struct host *host, struct member *member, struct slice note)
{
    if (!comparing(host)) return;
    struct divergence *divergence = host->divergence;
    struct state_comparison *comparison = &member->comparison;
    struct slice chosen;
    uint64_t hash, before = comparison->round;

    comparison->heard_us = host->now_us;
    comparison->round = note_number(note, "round");
    comparison->index = note_number(note, "index");
    comparison->hash = note_number(note, "hash");
    comparison->diverged = note_number(note, "diverged") != 0;
    comparison->objects = note_number(note, "objects") != 0;
    if (comparison->diverged) comparison->differs = comparison->answered = 0;

    if (divergence->round != 0 && note_number(note, "answers") == divergence->round) {
        comparison->answered = divergence->round;
        comparison->knows = mp_get_u64(note, "answer", &comparison->answered_hash);
        if (comparison->knows && comparison->answered_hash != divergence->hash)
            trace_back(host, comparison, note);
        else if (comparison->knows)
            comparison->differs = 0;
        if (comparison->differs != 0) evaluate(host);
    }

    if (mp_get_string(note, "chosen", &chosen)) follow_choice(host, chosen);

    bool fresh = comparison->round != 0 && comparison->round != before && !state_diverged(host);
    if (!fresh || !hash_at(host, comparison->index, &hash) || hash == comparison->hash) return;
    divergence->suspect_index = comparison->index;
    send_note(host, member); /* a difference does not wait for the heartbeat */
}

/* ---- every heartbeat ---- */

/* Records the last hash that a majority has confirmed in the log: see entries/recorded.c. */
static void record_hash(struct host *host)
{
    const raft_index agreed = host->divergence->report.agreed;
    struct recorded *recorded = host->recorded;
    uint64_t hash;
    if (!host_is_leader(host) || !state_trusted(host) || host->halted || host->space.below) return;
    if (!hash_at(host, agreed, &hash) || hash == recorded->in_log) return;
    if (recorded->record_us == 0) recorded->record_us = host->now_us + RECORD_US;
    if (host->now_us < recorded->record_us) return;
    struct buffer bytes = {0};
    noop_encode_hash(agreed, hash, &bytes);
    if (propose_one(host, RAFT_NOOP, buffer_slice(&bytes)) == ERROR_OK) recorded->record_us = 0;
    buffer_deinit(&bytes);
}

static void on_heartbeat(struct host *host)
{
    struct divergence *divergence = host->divergence;
    const struct member *self = member_find(host, host->identity.id);
    if (divergence->round != 0 && comparing(host)) evaluate(host);
    if (divergence->round == 0 && comparing(host) && !state_diverged(host)) ask(host);
    if (!comparing(host) && !state_diverged(host))
        divergence_set_consistency(host, HOST_CONSISTENT);
    for (size_t i = 0; self != NULL && comparing(host) && i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (member != self) send_note(host, member);
    }
    divergence->heartbeat_us = retry_at(host);
    if (host_runs(host)) record_hash(host);
}

bool compare_states_poll(struct host *host)
{
    struct divergence *divergence = host->divergence;
    bool due =
        host->now_us >= divergence->heartbeat_us || divergence->auditing || needs_repair(host);
    if (!due || !host_runs(host)) return false;
    if (host->now_us >= divergence->heartbeat_us) on_heartbeat(host);
    bool more = host_runs(host) && (needs_repair(host) ? repair_poll(host) : audit_poll(host));
    divergence->wake_us = comparing(host) || !state_trusted(host) ? divergence->heartbeat_us : 0;
    return more;
}
