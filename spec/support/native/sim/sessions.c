/*
 * Exactly once: a second, simpler implementation of the rules in
 * replicated/replica/sessions/sessions.h, followed along the one history of applied entries. For
 * every entry in a session or under an idempotency key, it decides whether the command must run,
 * and if not, why. The replicated machine must have done exactly that, and clients must be told the
 * same. The rules are followed only once, on the first node that applies an entry. The other nodes
 * are compared with that node by the host's chain of hashes, which covers the sessions.
 *
 * Two checks do not need these rules: an operation is applied once (clients.c), and nothing is
 * applied in a session that is closed or has expired.
 */
#include "native/sim/extension.h"

#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "native/sessions_bytes.h"
#include "replicated/replica/offsets.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

#define GAP_PARTS 16 /* of the keys' minimum: the most that a gap between entries counts */
#define KEY_COST  47 /* bytes of a key without its reply */

static void extend(struct sim_once *once, uint64_t down_since_ms, uint64_t time_ms);
static void advance(struct sim *sim, uint64_t time_ms);
static void age_keys(struct sim *sim, uint64_t passed_ms);
static void forget_keys(struct sim *sim);
static void judge_command(struct sim_node *node, raft_index index, const struct once_claim *claim,
                          size_t reply_size);
static enum once_decision by_session(struct sim *sim, const struct once_claim *claim);
static enum once_decision by_key(struct sim *sim, const struct once_claim *claim);
static enum once_decision by_kept(struct sim *sim, const struct once_kept *kept,
                                  const struct once_claim *claim);
static void keep(struct sim *sim, raft_index index, const struct once_claim *claim,
                 size_t reply_size);
static void follow_session_request(struct sim *sim, raft_index index,
                                   const struct once_claim *claim);
static void follow_purge(struct sim *sim);
static struct once_session *find(struct sim_once *once, uint64_t id);
static struct once_session *find_open(struct sim *sim, uint64_t id, uint64_t owner);
static void open_session(struct sim_once *once, uint64_t id, uint64_t owner);
static void close_session(struct sim_once *once, struct once_session *session);
static void raise_floor(struct sim_once *once, struct once_session *session, uint64_t floor);
static size_t freed_by(const struct once_session *session, uint64_t floor);
static struct once_key *key_of(struct sim *sim, const struct once_claim *claim);

static const char *const decisions[ONCE_DECISIONS] = {
#define X(name, text) [ONCE_##name] = text,
    ONCE_TABLE(X)
#undef X
};

uint32_t once_claim(struct sim *sim, const struct raft_entry *entry)
{
    struct sim_once *once = &sim->extra->once;
    bool session = entry->type == RAFT_SESSION;
    bool once_only =
        entry->type == RAFT_COMMAND && (entry->session != 0 || (entry->flags & RAFT_ENTRY_KEYED));
    struct slice body = entry->payload.bytes;
    uint64_t down_since_ms = 0;
    bool outage = entry->type == RAFT_NOOP && mp_get_u64(body, "down_since_ms", &down_since_ms);
    if (!session && !once_only && !outage && entry->type != RAFT_INIT) return 0;
    struct once_claim claim = {
        .type = (uint8_t)entry->type,
        .flags = (uint8_t)entry->flags,
        .session = entry->session,
        .sequence = entry->sequence,
        .body_hash = hash_bytes(body.data, body.size),
        .provenance = entry->provenance,
        .down_since_ms = down_since_ms,
    };
    if (session)
        session_body_read(body, &claim.action, &claim.acknowledged);
    else if (entry->type == RAFT_INIT)
        claim.number = entry->seed;
    else if (body.size >= SIM_ENVELOPE)
        claim.number = get_u32(body.data);
    once->claims =
        memory_grow(once->claims, once->claim_count, &once->claim_capacity, sizeof *once->claims);
    once->claims[once->claim_count++] = claim;
    return (uint32_t)once->claim_count;
}

/* ---- along the history ---- */

/* Settings for the entry that is being followed: a SETTINGS entry counts from the next entry on. */
static const struct settings *settings_in_force(const struct sim *sim)
{
    return settings_in_force_after(sim, sim->extra->ledger.followed - 1);
}

void once_follow(struct sim_node *node, raft_index index, const struct sim_entry *version,
                 size_t reply_size)
{
    struct sim *sim = node->sim;
    struct sim_once *once = &sim->extra->once;
    const struct once_claim *claim = version->claim ? &once->claims[version->claim - 1] : NULL;
    if (claim && claim->type == RAFT_NOOP) extend(once, claim->down_since_ms, version->time_ms);
    advance(sim, version->time_ms);
    const struct sim_index_record *record = ledger_record(&sim->extra->ledger, index);
    if (record->restored) {
        for (size_t i = 0; i < once->session_count; i++) {
            if (once->sessions[i].open) close_session(once, &once->sessions[i]);
        }
        advance(sim, record->restored_clock_ms);
    }
    if (version->type == RAFT_PURGE) follow_purge(sim);
    if (!claim || claim->type == RAFT_NOOP) return;
    if (claim->type == RAFT_INIT) {
        /* the first INIT counts */
        if (once->id_offset == 0) once->id_offset = session_offset_of(claim->number);
        return;
    }
    if (claim->type == RAFT_SESSION)
        follow_session_request(sim, index, claim);
    else
        judge_command(node, index, claim, reply_size);
}

/* Sessions do not age during an outage, which begins no earlier than the previous entry. */
static void extend(struct sim_once *once, uint64_t down_since_ms, uint64_t time_ms)
{
    uint64_t from_ms = down_since_ms > once->clock_ms ? down_since_ms : once->clock_ms;
    if (time_ms <= from_ms) return;
    for (size_t i = once->first_open; i < once->session_count; i++) {
        once->sessions[i].active_ms += time_ms - from_ms;
    }
}

/* Sessions age by the entries' time. Keys do, too, but a gap between entries counts only in part.
 * Even if no time has passed, a shorter timeout may end sessions. */
static void advance(struct sim *sim, uint64_t time_ms)
{
    struct sim_once *once = &sim->extra->once;
    const struct settings *settings = settings_in_force(sim);
    uint64_t passed = time_ms > once->clock_ms ? time_ms - once->clock_ms : 0;
    once->clock_ms += passed;
    age_keys(sim, passed);
    while (once->first_open < once->session_count && !once->sessions[once->first_open].open)
        once->first_open++;
    for (size_t i = once->first_open; i < once->session_count; i++) {
        struct once_session *session = &once->sessions[i];
        if (!session->open || once->clock_ms - session->active_ms < settings->session_timeout_ms)
            continue;
        COUNT(sim, sessions_expired);
        close_session(once, session);
    }
    forget_keys(sim);
}

/* After the setting was lowered, the minimum before it holds for a while longer. */
static void age_keys(struct sim *sim, uint64_t passed_ms)
{
    struct sim_once *once = &sim->extra->once;
    uint64_t setting_ms = settings_in_force(sim)->idempotency_min_ms;
    bool lowered = setting_ms < once->setting_ms;
    uint64_t held_ms = lowered && once->min_ms > KEYS_GRACE_MS ? KEYS_GRACE_MS : once->min_ms;
    if (held_ms < setting_ms) held_ms = setting_ms;
    once->age_ms += passed_ms < held_ms / GAP_PARTS ? passed_ms : held_ms / GAP_PARTS;
    if (lowered) once->held_until_ms = once->age_ms + held_ms;
    once->min_ms = once->age_ms < once->held_until_ms ? held_ms : setting_ms;
    once->setting_ms = setting_ms;
}

/* Returns the oldest key if it is no longer promised, and otherwise null. */
static struct once_key *forgettable(const struct sim_once *once)
{
    if (once->forgotten_keys == once->kept_key_count) return NULL;
    struct once_key *key = &once->keys[once->kept_keys[once->forgotten_keys]];
    return once->age_ms - key->age_ms >= once->min_ms ? key : NULL;
}

static void forget_keys(struct sim *sim)
{
    struct sim_once *once = &sim->extra->once;
    const struct settings *settings = settings_in_force(sim);
    struct once_key *key;
    for (size_t bytes = 0; bytes < KEYS_SLICE_BYTES && (key = forgettable(once)) != NULL;) {
        if (once->age_ms - key->age_ms >= settings->idempotency_max_ms)
            COUNT(sim, keys_forgotten);
        else if (once->key_bytes >= settings->idempotency_bytes_max)
            COUNT(sim, keys_evicted);
        else
            break;
        bytes += key->kept.cost - KEY_INDEX_COST;
        once->key_bytes -= key->kept.cost;
        key->kept = (struct once_kept){0};
        once->forgotten_keys++;
    }
}

/* Evicts the sessions that were used least recently, until fewer sessions and bytes than these are
 * kept. Returns false if the next one is not idle. */
static bool evict_sessions(struct sim *sim, uint64_t count_max, uint64_t bytes_max)
{
    struct sim_once *once = &sim->extra->once;
    while (once->open_count >= count_max || once->bytes >= bytes_max) {
        struct once_session *oldest = NULL;
        for (size_t i = once->first_open; i < once->session_count; i++) {
            struct once_session *session = &once->sessions[i];
            if (session->open && (!oldest || session->use < oldest->use)) oldest = session;
        }
        assert(oldest != NULL);
        if (once->clock_ms - oldest->active_ms < SESSION_IDLE_MS) return false;
        COUNT(sim, sessions_evicted);
        close_session(once, oldest);
    }
    return true;
}

/* Only the first use of a session in a millisecond counts. */
static void use_session(struct sim_once *once, struct once_session *session)
{
    if (session->active_ms != once->clock_ms) session->use = ++once->uses;
    session->active_ms = once->clock_ms;
}

/* A key has no session, and its age is not known, so a command under a key is never expired. It is
 * too old only after a purge. */
static void cover_once(struct sim *sim, bool keyed, enum once_decision decision)
{
    struct extension_counts *met = &sim->extra->counts;
    uint64_t *const counters[2][ONCE_DECISIONS] = {
        {&met->in_session_run, &met->in_session_again, &met->in_session_expired,
         &met->in_session_too_old, &met->in_session_conflict, &met->in_session_full},
        {&met->keyed_run, &met->keyed_again, NULL, &met->purge_keyed_retries, &met->keyed_conflict,
         &met->keyed_full},
    };
    assert(counters[keyed][decision] != NULL);
    ++*counters[keyed][decision];
}

static void judge_command(struct sim_node *node, raft_index index, const struct once_claim *claim,
                          size_t reply_size)
{
    struct sim *sim = node->sim;
    struct sim_index_record *record = ledger_record(&sim->extra->ledger, index);
    struct sim_op *op = clients_find(sim, claim->number);
    if (!op) {
        violation_report(sim, NULL, "command_asked",
                         "index %" PRIu64 " holds a command nobody asked for", index);
        return;
    }
    if (op->provenance.owner != claim->provenance.owner ||
        op->provenance.request_hash != claim->provenance.request_hash)
        violation_report(sim, NULL, "command_asked", "command %" PRIu64 " has lost its provenance",
                         claim->number);
    bool keyed = claim->flags & RAFT_ENTRY_KEYED, ran = history_at(sim, index)->term != 0;
    enum once_decision decision = keyed ? by_key(sim, claim) : by_session(sim, claim);
    cover_once(sim, keyed, decision);
    TRACE(sim, node, "index %" PRIu64 ", command %" PRIu64 " %s", index, claim->number,
          decisions[decision]);
    if (op->settled) note_of(sim, claim->number)->decisions |= 1u << decision;
    record->allowed = decision == ONCE_run;
    record->skipped = !ran;
    if (ran && decision == ONCE_expired) {
        violation_report(sim, NULL, "session_over",
                         "index %" PRIu64 " applies a command in session %" PRIu64
                         ", which is over "
                         "or has another owner",
                         index, claim->session);
    }
    if (ran != (decision == ONCE_run)) {
        breach(sim, NULL, "once_by_rule",
               "command %" PRIu64 " is %s at index %" PRIu64 "; by the rules it %s", claim->number,
               ran ? "run" : "not run", index, decisions[decision]);
    }
    if (ran && !node->machine.rejected_busy) keep(sim, index, claim, reply_size);
}

static enum once_decision by_session(struct sim *sim, const struct once_claim *claim)
{
    struct sim_once *once = &sim->extra->once;
    const struct settings *settings = settings_in_force(sim);
    struct once_session *session = find_open(sim, claim->session, claim->provenance.owner);
    if (!session) return ONCE_expired;
    use_session(once, session);
    uint64_t sequence = claim->sequence;
    const struct once_kept *kept =
        sequence < session->kept_capacity ? &session->kept[sequence] : NULL;
    if (kept && kept->index > 0) return by_kept(sim, kept, claim);
    if (sequence <= session->floor) return ONCE_forgotten;
    uint64_t highest = sequence > session->highest ? sequence : session->highest;
    uint64_t window = settings->session_window;
    size_t freed = highest > window ? freed_by(session, highest - window) : 0;
    return evict_sessions(sim, UINT64_MAX, settings->session_bytes_max + freed) ? ONCE_run
                                                                                : ONCE_overloaded;
}

static enum once_decision by_key(struct sim *sim, const struct once_claim *claim)
{
    const struct sim_once *once = &sim->extra->once;
    const struct settings *settings = settings_in_force(sim);
    const struct once_key *key = key_of(sim, claim);
    if (!key) return ONCE_run;
    if (key->kept.index > 0) {
        enum once_decision decision = by_kept(sim, &key->kept, claim);
        return decision == ONCE_again && key->kept.erased ? ONCE_forgotten : decision;
    }
    bool fits = once->key_bytes < settings->idempotency_bytes_max || forgettable(once) != NULL;
    return fits ? ONCE_run : ONCE_overloaded;
}

static enum once_decision by_kept(struct sim *sim, const struct once_kept *kept,
                                  const struct once_claim *claim)
{
    if (kept->provenance.request_hash != claim->provenance.request_hash) return ONCE_reused;
    if (kept->body_hash == claim->body_hash) return ONCE_again;
    uint64_t call_hash = claim->provenance.call_hash;
    if (call_hash == 0 || call_hash != kept->provenance.call_hash) return ONCE_reused;
    COUNT(sim, kept_replies_salted);
    return ONCE_again;
}

static void keep(struct sim *sim, raft_index index, const struct once_claim *claim,
                 size_t reply_size)
{
    struct sim_once *once = &sim->extra->once;
    struct once_kept kept = {
        .index = index, .body_hash = claim->body_hash, .provenance = claim->provenance};
    if (claim->flags & RAFT_ENTRY_KEYED) {
        struct once_key *key = key_of(sim, claim);
        if (!key || key->kept.index > 0) return;
        kept.cost = KEY_COST + (claim->provenance.call_hash != 0 ? 8u : 0) +
                    (reply_size >= 255 ? 4u : 0) + reply_size;
        key->kept = kept;
        key->age_ms = once->age_ms;
        once->key_bytes += kept.cost;
        once->kept_keys = memory_grow(once->kept_keys, once->kept_key_count,
                                      &once->kept_key_capacity, sizeof *once->kept_keys);
        once->kept_keys[once->kept_key_count++] = (unsigned)(key - once->keys);
        forget_keys(sim);
        return;
    }
    struct once_session *session = find_open(sim, claim->session, claim->provenance.owner);
    uint64_t sequence = claim->sequence;
    if (!session || sequence <= session->floor) return;
    if (sequence >= session->kept_capacity) {
        size_t before = session->kept_capacity;
        session->kept_capacity = sequence + 32;
        session->kept = memory_resize(session->kept, session->kept_capacity, sizeof *session->kept);
        memset(session->kept + before, 0,
               (session->kept_capacity - before) * sizeof *session->kept);
    }
    kept.cost = REPLY_COST + reply_size;
    session->bytes += kept.cost - session->kept[sequence].cost;
    once->bytes += kept.cost - session->kept[sequence].cost;
    session->kept[sequence] = kept;
    if (sequence > session->highest) session->highest = sequence;
    uint64_t window = settings_in_force(sim)->session_window;
    if (session->highest > window) raise_floor(once, session, session->highest - window);
}

/* The simulator's replies are so few that one entry erases them all. */
static void follow_purge(struct sim *sim)
{
    struct sim_once *once = &sim->extra->once;
    COUNT(sim, purge_entries);
    for (size_t i = once->first_open; i < once->session_count; i++) {
        struct once_session *session = &once->sessions[i];
        if (session->open) raise_floor(once, session, session->highest);
    }
    for (size_t i = once->forgotten_keys; i < once->kept_key_count; i++)
        once->keys[once->kept_keys[i]].kept.erased = true;
}

/* Follows a SESSION entry. */
static void follow_session_request(struct sim *sim, raft_index index,
                                   const struct once_claim *claim)
{
    struct sim_once *once = &sim->extra->once;
    const struct settings *settings = settings_in_force(sim);
    if (claim->action == SESSION_OPEN) {
        bool fits = evict_sessions(sim, settings->sessions_max, settings->session_bytes_max);
        if (fits) COUNT(sim, sessions_opened);
        if (fits) open_session(once, once->id_offset + index, claim->provenance.owner);
        return;
    }
    struct once_session *session = find_open(sim, claim->session, claim->provenance.owner);
    if (!session) return;
    if (claim->action == SESSION_CLOSE) {
        COUNT(sim, sessions_closed);
        close_session(once, session);
        return;
    }
    use_session(once, session);
    uint64_t acknowledged = claim->acknowledged;
    raise_floor(once, session, acknowledged < session->highest ? acknowledged : session->highest);
}

/* ---- what clients are told ---- */

void once_judge_session(struct sim_node *node, struct sim_op *op, uint64_t number,
                        const struct reply *reply)
{
    struct sim *sim = node->sim;
    uint64_t id = 0;
    ledger_follow(node);
    if (note_of(sim, number)->action == SESSION_CLOSE) {
        if (find_open(sim, op->session, op->provenance.owner)) {
            violation_report(sim, node, "session_true",
                             "session %" PRIu64 " is reported to be closed, and is open",
                             op->session);
        }
        return;
    }
    struct once_session *session =
        mp_get_u64(reply->body, "session", &id) ? find(&sim->extra->once, id) : NULL;
    bool renewed = note_of(sim, number)->action == SESSION_RENEW;
    raft_index opened_at = id - sim->extra->once.id_offset;
    bool own = session && session->owner == op->provenance.owner &&
               (renewed ? id == op->session : opened_at > op->floor && session->holder == 0);
    if (!own) {
        violation_report(sim, node, "session_true",
                         "request %" PRIu64 " is told of session %" PRIu64
                         ", which does not exist, is another's, or is too old",
                         number, id);
        return;
    }
    if (!renewed) session->holder = number;
}

void once_judge_rejection(struct sim_node *node, const struct sim_op *op, const struct reply *reply)
{
    struct sim *sim = node->sim;
    unsigned decision = reply->code == ERROR_SEQUENCE_TOO_OLD       ? ONCE_forgotten
                        : reply->code == ERROR_IDEMPOTENCY_CONFLICT ? ONCE_reused
                                                                    : ONCE_expired;
    ledger_follow(node);
    const struct once_session *session = find(&sim->extra->once, op->session);
    bool true_reply = note_of(sim, op->first)->decisions >> decision & 1;
    bool usable = session && session->open && session->owner == op->provenance.owner;
    if (op->kind == REQUEST_SESSION)
        true_reply = decision == ONCE_expired && op->session && session && !usable;
    if (true_reply) return;
    violation_report(sim, node, "session_true",
                     "a request of operation %" PRIu32 " is told %s, which is not true", op->first,
                     error_name(reply->code));
}

/* A member's sessions have the same bytes and hash after they are read back, as from a snapshot. */
void once_check_end(struct sim_node *node)
{
    const struct sessions *held = host_sessions(node->host);
    struct sessions again;
    struct buffer bytes = {0}, more = {0};
    struct error error = {.text = ""};
    sessions_init(&again);
    sessions_encode(held, &bytes);
    bool sound = sessions_decode(&again, buffer_slice(&bytes), &error) == ERROR_OK;
    sessions_encode(&again, &more);
    if (!sound || !slice_equal(buffer_slice(&bytes), buffer_slice(&more)) ||
        sessions_hash(held) != sessions_hash(&again) || held->count.total != again.count.total ||
        held->bytes.total != again.bytes.total ||
        idempotency_bytes(&held->keys) != idempotency_bytes(&again.keys)) {
        violation_report(node->sim, node, "sessions_sound",
                         "its sessions, read back from their bytes, differ: %s", error.text);
    }
    const struct sim_once *once = &node->sim->extra->once;
    if (node->sim->extra->ledger.followed == host_applied(node->host).index &&
        (held->count.total != once->open_count || held->bytes.total != once->bytes ||
         idempotency_bytes(&held->keys) != once->key_bytes)) {
        breach(node->sim, node, "once_by_rule",
               "holds %" PRIu64 " sessions of %" PRIu64 " bytes and keys of %" PRIu64
               "; by the rules %zu, %zu and %zu",
               held->count.total, held->bytes.total, idempotency_bytes(&held->keys),
               once->open_count, once->bytes, once->key_bytes);
    }
    sessions_deinit(&again);
    buffer_deinit(&bytes);
    buffer_deinit(&more);
}

/* ---- sessions and keys ---- */

static struct once_session *find(struct sim_once *once, uint64_t id)
{
    size_t low = 0, high = once->session_count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (once->sessions[middle].id < id)
            low = middle + 1;
        else
            high = middle;
    }
    return low < once->session_count && once->sessions[low].id == id ? &once->sessions[low] : NULL;
}

static struct once_session *find_open(struct sim *sim, uint64_t id, uint64_t owner)
{
    struct once_session *session = find(&sim->extra->once, id);
    if (!session || !session->open) return NULL;
    if (session->owner == owner) return session;
    COUNT(sim, sessions_foreign);
    return NULL;
}

static void open_session(struct sim_once *once, uint64_t id, uint64_t owner)
{
    once->sessions = memory_grow(once->sessions, once->session_count, &once->session_capacity,
                                 sizeof *once->sessions);
    once->sessions[once->session_count++] = (struct once_session){.id = id,
                                                                  .owner = owner,
                                                                  .open = true,
                                                                  .active_ms = once->clock_ms,
                                                                  .use = ++once->uses,
                                                                  .bytes = SESSION_COST};
    once->bytes += SESSION_COST;
    once->open_count++;
}

static void close_session(struct sim_once *once, struct once_session *session)
{
    session->open = false;
    once->bytes -= session->bytes;
    once->open_count--;
    memory_free(session->kept);
    session->kept = NULL;
    session->kept_capacity = 0;
}

static void raise_floor(struct sim_once *once, struct once_session *session, uint64_t floor)
{
    if (floor <= session->floor) return;
    size_t freed = freed_by(session, floor);
    session->bytes -= freed;
    once->bytes -= freed;
    for (uint64_t i = session->floor + 1; i <= floor && i < session->kept_capacity; i++)
        session->kept[i] = (struct once_kept){0};
    session->floor = floor;
}

static size_t freed_by(const struct once_session *session, uint64_t floor)
{
    size_t bytes = 0;
    for (uint64_t i = session->floor + 1; i <= floor && i < session->kept_capacity; i++)
        bytes += session->kept[i].cost;
    return bytes;
}

/* Every owner counts its keys from 0, so all owners use the same ones. */
unsigned once_new_key(struct sim *sim, uint64_t owner)
{
    struct sim_once *once = &sim->extra->once;
    once->keys = memory_grow(once->keys, once->key_count, &once->key_capacity, sizeof *once->keys);
    uint8_t text[8];
    struct request request = {0};
    if (once->keys_made[owner] < once->keys_made[(owner + 1) % EXTENSION_OWNERS])
        COUNT(sim, keys_alike);
    put_u64(text, once->keys_made[owner]++);
    request_key(&request, slice_of(text, sizeof text), 0, NULL);
    once->keys[once->key_count] =
        (struct once_key){.hash = {request.session, request.sequence}, .owner = owner};
    return (unsigned)once->key_count++;
}

/* Returns the key under which the operation was sent, or null if the entry has another one. */
static struct once_key *key_of(struct sim *sim, const struct once_claim *claim)
{
    const struct sim_op *op = clients_find(sim, claim->number);
    struct once_key *key = op->kind == REQUEST_KEYED
                               ? &sim->extra->once.keys[note_of(sim, claim->number)->slot]
                               : NULL;
    if (key && key->hash[0] == claim->session && key->hash[1] == claim->sequence) return key;
    violation_report(sim, NULL, "command_asked",
                     "command %" PRIu64 " comes under a key that it was not asked under",
                     claim->number);
    return NULL;
}

void once_end(struct sim *sim)
{
    struct sim_once *once = &sim->extra->once;
    for (size_t i = 0; i < once->session_count; i++)
        memory_free(once->sessions[i].kept);
    memory_free(once->sessions);
    memory_free(once->claims);
    memory_free(once->keys);
    memory_free(once->kept_keys);
}
