/* The rules of sessions and idempotency keys (see sessions.h). The sessions are listed by their
 * last use, so the first one is the next to expire or to be evicted. */
#include "replicated/replica/sessions/internal.h"

#include "base/hash.h"
#include "base/level.h"
#include "base/limits.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/replica/sessions/shares.h"
#include "replicated/request/request.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#define TEXT_MAX       512
#define NAME_SHOWN_MAX 128
/* One entry erases the replies of further sessions until it has erased this many. */
#define ERASE_REPLIES 20000

static void put(struct sessions *sessions, struct state_table *table, struct state_key key,
                struct state_value value)
{
    bool fits = state_put(sessions->tree, table, key, value);
    assert(fits); /* four levels deep */
}

void sessions_put(struct sessions *sessions, struct state_table *table, struct state_key key,
                  struct state_value value)
{
    state_begin(sessions->tree);
    put(sessions, table, key, value);
    state_commit(sessions->tree);
}

/* Replies with an error whose text is the same on every node. */
__attribute__((format(printf, 4, 5))) static bool outcome_reject(enum error_code *code,
                                                                 struct buffer *reply,
                                                                 enum error_code why,
                                                                 const char *format, ...)
{
    char text[TEXT_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    *code = why;
    reply_write_error(reply, why, text);
    return false;
}

void sessions_init(struct sessions *sessions)
{
    memset(sessions, 0, sizeof *sessions);
    sessions->tree = state_new();
    state_begin(sessions->tree);
    struct state_table *root = state_root(sessions->tree);
    idempotency_init(&sessions->keys, sessions->tree,
                     state_make_table(sessions->tree, root, state_key_text("keys")));
    sessions->open = state_make_table(sessions->tree, root, state_key_text("open"));
    state_commit(sessions->tree);
}

void sessions_deinit(struct sessions *sessions)
{
    state_free(sessions->tree);
    memory_free(sessions->slots);
    memory_free(sessions->ended);
    shares_deinit(&sessions->count);
    shares_deinit(&sessions->bytes);
    idempotency_deinit(&sessions->keys);
    memset(sessions, 0, sizeof *sessions);
}

uint64_t sessions_hash(const struct sessions *sessions)
{
    uint8_t bytes[24];
    put_u64(bytes, state_hash(sessions->tree));
    put_u64(bytes + 8, sessions->clock_ms);
    put_u64(bytes + 16, idempotency_hash(&sessions->keys));
    return hash_bytes(bytes, sizeof bytes);
}

/* ---- kept replies ---- */

/* In a session, a kept reply is a string of the fields of `struct kept`, in their order. */
#define KEPT_HEAD 18

static void kept_write(const struct kept *kept, struct buffer *out)
{
    uint8_t head[KEPT_HEAD];
    put_u64(head, kept->command_hash);
    put_u64(head + 8, kept->call_hash);
    put_u16(head + 16, (uint16_t)kept->code);
    buffer_append(out, head, sizeof head);
    buffer_append_slice(out, kept->reply);
}

bool kept_read(struct slice bytes, struct kept *kept)
{
    if (bytes.size < KEPT_HEAD || !error_from_number(get_u16(bytes.data + 16), &kept->code))
        return false;
    kept->command_hash = get_u64(bytes.data);
    kept->call_hash = get_u64(bytes.data + 8);
    kept->reply = slice_from(bytes, KEPT_HEAD);
    return true;
}

/* ---- sessions ---- */

static struct session *find(const struct sessions *sessions, uint64_t id)
{
    const struct state_table *table =
        state_get_table(sessions->open, state_key_integer((int64_t)id));
    return table != NULL ? &sessions->slots[state_table_tag(table) - 1] : NULL;
}

/* Returns the session that the entry names, or null if it is not open or has another owner. */
static struct session *find_own(const struct sessions *sessions, const struct raft_entry *entry)
{
    struct session *session = find(sessions, entry->session);
    return session != NULL && session->owner == entry->provenance.owner ? session : NULL;
}

static void unlink_session(struct sessions *sessions, struct session *session)
{
    if (session->previous != 0) {
        sessions->slots[session->previous - 1].next = session->next;
    } else {
        sessions->oldest = session->next;
    }
    if (session->next != 0) {
        sessions->slots[session->next - 1].previous = session->previous;
    } else {
        sessions->newest = session->previous;
    }
}

static void link_newest(struct sessions *sessions, struct session *session)
{
    uint32_t slot = state_table_tag(session->table);
    session->previous = sessions->newest;
    session->next = 0;
    if (sessions->newest != 0) {
        sessions->slots[sessions->newest - 1].next = slot;
    } else {
        sessions->oldest = slot;
    }
    sessions->newest = slot;
}

/* Returns the rank of a session that is about to join the end of the list. */
static uint64_t next_rank(const struct sessions *sessions)
{
    const struct session *newest =
        sessions->newest != 0 ? &sessions->slots[sessions->newest - 1] : NULL;
    return newest != NULL && newest->active_ms == sessions->clock_ms ? newest->rank + 1 : 0;
}

/* Moves the session to the end of the list. Its time and rank let a restored node list the sessions
 * in this order. */
static void touch(struct sessions *sessions, struct session *session)
{
    if (session->active_ms == sessions->clock_ms) return;
    unlink_session(sessions, session);
    uint64_t rank = next_rank(sessions);
    if (rank != session->rank)
        sessions_put(sessions, session->table, state_key_text("rank"),
                     state_integer((int64_t)rank));
    session->rank = rank;
    session->active_ms = sessions->clock_ms;
    link_newest(sessions, session);
    sessions_put(sessions, session->table, state_key_text("active"),
                 state_integer((int64_t)session->active_ms));
}

/* Finds and renews the entry's session. If its owner has no such session, writes the rejection and
 * returns null. The client libraries tell it from an app's rejection by the start of its text. */
static struct session *use(struct sessions *sessions, const struct raft_entry *entry,
                           enum error_code *code, struct buffer *reply)
{
    struct session *session = find_own(sessions, entry);
    if (session != NULL)
        touch(sessions, session);
    else
        outcome_reject(code, reply, ERROR_SESSION_EXPIRED,
                       "session %" PRIu64 " is not open: it has expired, was closed, was evicted "
                       "to free memory for other sessions, was ended by a restore, or was opened "
                       "with a token of another name",
                       entry->session);
    return session;
}

/* Returns the bytes of the replies up to and including `floor`. */
static size_t bytes_below(const struct session *session, uint64_t floor)
{
    struct state_key last = state_key_integer((int64_t)floor), key;
    struct state_cursor cursor;
    struct state_value value;
    size_t bytes = 0;
    state_scan(&cursor, session->replies, &(struct state_range){.to = &last});
    while (state_scan_next(&cursor, &key, &value))
        bytes += REPLY_COST + value.string.size - KEPT_HEAD;
    return bytes;
}

void sessions_attach(struct sessions *sessions, uint64_t id, struct state_table *table)
{
    uint32_t slot = sessions->free;
    if (slot != 0) {
        sessions->free = sessions->slots[slot - 1].next;
    } else {
        sessions->slots = memory_grow(sessions->slots, sessions->slot_count,
                                      &sessions->slot_capacity, sizeof *sessions->slots);
        slot = ++sessions->slot_count;
    }

    struct session *session = &sessions->slots[slot - 1];
    *session = (struct session){.id = id, .table = table};
    session->replies = state_get_table(table, state_key_text("replies"));
    session->floor = (uint64_t)state_get(table, state_key_text("floor")).integer;
    session->owner = (uint64_t)state_get(table, state_key_text("owner")).integer;
    session->active_ms = (uint64_t)state_get(table, state_key_text("active")).integer;
    session->rank = (uint64_t)state_get(table, state_key_text("rank")).integer;
    session->is_spare = state_get(table, state_key_text("spare")).type == STATE_INTEGER;
    session->highest = session->floor;
    session->bytes = SESSION_COST + bytes_below(session, INT64_MAX);

    struct state_cursor cursor;
    struct state_key last;
    struct state_value value;
    state_scan(&cursor, session->replies, &(struct state_range){.reverse = true});
    if (state_scan_next(&cursor, &last, &value)) session->highest = (uint64_t)last.integer;

    state_table_set_tag(table, slot);
    link_newest(sessions, session);
    shares_add(&sessions->count, session->owner, 1);
    shares_add(&sessions->bytes, session->owner, session->bytes);
}

static void note_ended(struct sessions *sessions, const struct session *session)
{
    if (sessions->ended == NULL)
        sessions->ended = memory_zero(ENDED_SESSIONS_KEPT, sizeof *sessions->ended);
    sessions->ended[sessions->ended_count++ % ENDED_SESSIONS_KEPT] =
        (struct ended_session){session->id, session->highest};
}

/* After a restore, a session is listed both as it was in the backup and as it was before. */
bool sessions_ended_before(const struct sessions *sessions, uint64_t id, uint64_t sequence)
{
    bool is_listed = false;
    for (size_t i = 0; i < sessions->ended_count && i < ENDED_SESSIONS_KEPT; i++) {
        if (sessions->ended[i].id != id) continue;
        if (sessions->ended[i].highest >= sequence) return false;
        is_listed = true;
    }
    return is_listed;
}

struct sessions_use sessions_recent(const struct sessions *sessions)
{
    struct sessions_use use = {};
    for (uint32_t slot = sessions->newest; slot != 0; slot = sessions->slots[slot - 1].previous) {
        const struct session *session = &sessions->slots[slot - 1];
        if (sessions->clock_ms - session->active_ms > sessions->keys.min_ms) break;
        use.count++;
        use.bytes += session->bytes;
    }
    return use;
}

static void close_session(struct sessions *sessions, struct session *session)
{
    uint32_t slot = state_table_tag(session->table);
    note_ended(sessions, session);
    unlink_session(sessions, session);
    shares_remove(&sessions->count, session->owner, 1);
    shares_remove(&sessions->bytes, session->owner, session->bytes);
    sessions_put(sessions, sessions->open, state_key_integer((int64_t)session->id), state_nil());
    *session = (struct session){.next = sessions->free};
    sessions->free = slot;
}

static void release_bytes(struct sessions *sessions, struct session *session, size_t bytes)
{
    session->bytes -= bytes;
    shares_remove(&sessions->bytes, session->owner, bytes);
}

/* Drops the replies up to `floor`. A transaction must be open.
 *
 * The client libraries skip a window of sequences before each request. So its first command drops
 * all replies, and the others none. */
static void raise_floor(struct sessions *sessions, struct session *session, uint64_t floor)
{
    if (floor <= session->floor) return;
    session->floor = floor;
    put(sessions, session->table, state_key_text("floor"), state_integer((int64_t)floor));

    if (floor >= session->highest) {
        release_bytes(sessions, session, session->bytes - SESSION_COST);
        session->replies = state_build(true);
        put(sessions, session->table, state_key_text("replies"), state_of_table(session->replies));
        session->lowest = UINT64_MAX;
    }
    if (floor < session->lowest) return;

    struct state_key last = state_key_integer((int64_t)floor), key;
    struct state_cursor cursor;
    struct state_value value;
    state_scan(&cursor, session->replies, &(struct state_range){.to = &last});
    while (state_scan_next(&cursor, &key, &value)) {
        release_bytes(sessions, session, REPLY_COST + value.string.size - KEPT_HEAD);
        put(sessions, session->replies, key, state_nil());
    }
}

/* ---- ending sessions ---- */

/* Returns the first session from `slot` on that may be evicted, or null. */
static struct session *next_idle(const struct sessions *sessions, uint32_t slot)
{
    for (; slot != 0; slot = sessions->slots[slot - 1].next) {
        struct session *session = &sessions->slots[slot - 1];
        const uint64_t idle_ms = sessions->clock_ms - session->active_ms;
        if (idle_ms < SESSION_IDLE_MS) break;
        if (!session->is_spare || idle_ms > sessions->keys.min_ms) return session;
    }
    return NULL;
}

/* Evicts the least recently used session that is idle. Returns false if there is none. */
static bool close_idle(struct sessions *sessions)
{
    struct session *session = next_idle(sessions, sessions->oldest);
    if (session != NULL) close_session(sessions, session);
    return session != NULL;
}

/* Evicts idle sessions until they hold less than `bytes_max`. Returns false if too few sessions are
 * idle. */
static bool free_space(struct sessions *sessions, uint64_t bytes_max)
{
    while (sessions->bytes.total >= bytes_max) {
        if (!close_idle(sessions)) return false;
    }
    return true;
}

static bool fills_share(const struct shares *shares, uint64_t owner, uint64_t max)
{
    return owner_share_is_full(owner, shares_of(shares, owner),
                               (struct limit_use){shares->total, max});
}

/* Evicts idle sessions until the owner is within its share of `max`. Only tokens have shares.
 * Returns false if too few sessions are idle. */
static bool free_share(struct sessions *sessions, const struct shares *shares, uint64_t owner,
                       uint64_t max)
{
    uint32_t slot = sessions->oldest;
    while (owner & CLIENT_TOKEN && fills_share(shares, owner, max)) {
        struct session *session = next_idle(sessions, slot);
        if (session == NULL) return false;
        slot = session->next;
        if (shares_of(shares, session->owner) >= shares_of(shares, owner))
            close_session(sessions, session);
    }
    return true;
}

void sessions_advance(struct sessions *sessions, const struct settings *settings, uint64_t clock_ms)
{
    uint64_t passed_ms = clock_ms > sessions->clock_ms ? clock_ms - sessions->clock_ms : 0;
    sessions->clock_ms += passed_ms;
    while (sessions->oldest != 0) {
        struct session *oldest = &sessions->slots[sessions->oldest - 1];
        if (sessions->clock_ms - oldest->active_ms < settings->session_timeout_ms) break;
        close_session(sessions, oldest);
    }
    idempotency_advance(&sessions->keys, settings, passed_ms);
}

void sessions_extend(struct sessions *sessions, uint64_t by_ms)
{
    for (uint32_t slot = sessions->oldest; slot != 0; slot = sessions->slots[slot - 1].next) {
        struct session *session = &sessions->slots[slot - 1];
        session->active_ms += by_ms;
        sessions_put(sessions, session->table, state_key_text("active"),
                     state_integer((int64_t)session->active_ms));
    }
}

void sessions_end_all(struct sessions *sessions, const struct sessions *before)
{
    while (sessions->oldest != 0)
        close_session(sessions, &sessions->slots[sessions->oldest - 1]);
    for (uint32_t slot = before->oldest; slot != 0; slot = before->slots[slot - 1].next)
        note_ended(sessions, &before->slots[slot - 1]);
}

bool sessions_erase(struct sessions *sessions)
{
    uint64_t erased = 0;
    state_begin(sessions->tree);
    for (uint32_t slot = sessions->oldest; slot != 0 && erased < ERASE_REPLIES;) {
        struct session *session = &sessions->slots[slot - 1];
        erased += state_count(session->replies);
        raise_floor(sessions, session, session->highest);
        slot = session->next;
    }
    state_commit(sessions->tree);
    return erased < ERASE_REPLIES && idempotency_erase(&sessions->keys);
}

/* ---- commands ---- */

/* The digest of a key is cryptographic, so no client can find a key whose name equals that of
 * another key or owner. */
static void name_of(const struct raft_entry *entry, uint8_t name[KEY_NAME_SIZE])
{
    uint64_t owner = entry->provenance.owner;
    if (OWNER_IS_ADDRESS(owner)) owner = OWNER_ANONYMOUS; /* a retry may have another address */
    put_u64(name, entry->session ^ hash_pair(owner, 0));
    put_u64(name + 8, entry->sequence);
}

/* Of the command's caller only a user's id is hashed, because a retry may come with renewed
 * credentials. */
static uint64_t command_hash(const struct raft_entry *entry)
{
    struct slice caller, call = call_split(entry->payload.bytes, &caller);
    return hash_seeded(call.data, call.size,
                       entry->provenance.request_hash ^ access_user_owner(caller));
}

static bool is_retry(const struct raft_entry *entry, const struct kept *kept)
{
    bool same_call = kept->call_hash != 0 && kept->call_hash == entry->provenance.call_hash;
    return same_call || kept->command_hash == command_hash(entry);
}

static bool is_same_request(const struct raft_entry *entry, const struct kept *kept)
{
    return entry->provenance.request_hash != 0 && kept->call_hash != 0 &&
           ((kept->call_hash ^ entry->provenance.call_hash) & CALL_HASH_REQUEST) == 0;
}

/* The error must not read as if nothing had happened, or its client would use a new key. */
static bool reject_handler(const struct raft_entry *entry, const struct kept *kept,
                           enum error_code *code, struct buffer *reply)
{
    const bool is_same = is_same_request(entry, kept);
    struct slice name = slice_text("");
    char text[TEXT_MAX];
    (void)call_name(entry->payload.bytes, &name);
    name = utf8_for_message(name, NAME_SHOWN_MAX);

    if (sessions_is_key_check(entry))
        snprintf(text, sizeof text,
                 "%s has had an effect. The app does not accept the request as it is now. Check "
                 "the outcome before you use a new key",
                 is_same ? "an earlier attempt of this request"
                         : "another request with this idempotency key");
    else if (is_same)
        snprintf(text, sizeof text,
                 "an earlier attempt of this request has had an effect, but this attempt sends "
                 "'%.*s' with other arguments, or in place of another command. Check the outcome "
                 "before you use a new key. Either a deploy has changed the app between the "
                 "attempts, or an argument such as a salt or a time is missing from may_differ",
                 SLICE_PRINTF(name));
    else
        snprintf(
            text, sizeof text,
            "another request with this idempotency key has had an effect, so '%.*s' was not "
            "applied. If this was meant as a retry, check the outcome before you use a new key",
            SLICE_PRINTF(name));

    *code = ERROR_IDEMPOTENCY_CONFLICT;
    struct mp_map map = mp_map_begin(reply);
    mp_put_text(&map, "code", error_name(*code));
    mp_put_text(&map, "message", text);
    if (is_same) mp_put_boolean(&map, "same_request", true);
    return false;
}

static bool reject_reuse(const struct raft_entry *entry, const struct kept *kept,
                         enum error_code *code, struct buffer *reply)
{
    struct slice name = slice_text("");
    if (entry->provenance.request_hash != 0) return reject_handler(entry, kept, code, reply);
    (void)call_name(entry->payload.bytes, &name);
    name = utf8_for_message(name, NAME_SHOWN_MAX);
    if (entry->provenance.owner == OWNER_APP)
        return outcome_reject(
            code, reply, ERROR_IDEMPOTENCY_CONFLICT,
            "an earlier attempt with this key has had an effect, but this one sends "
            "'%.*s' with other arguments, or in place of another command. If an argument "
            "is a salt or a time, list it in may_differ",
            SLICE_PRINTF(name));
    return outcome_reject(code, reply, ERROR_IDEMPOTENCY_CONFLICT,
                          "this %s was used for another command: that one stands, and this one was "
                          "not applied",
                          entry->flags & RAFT_ENTRY_KEYED ? "idempotency key" : "sequence");
}

/* Answers a command whose sequence or key has a kept reply. A retry gets that reply, and any other
 * command is rejected. */
static bool replay(const struct raft_entry *entry, const struct kept *kept, enum error_code *code,
                   struct buffer *reply)
{
    if (!is_retry(entry, kept)) return reject_reuse(entry, kept, code, reply);
    if (kept->code == KEPT_ERASED)
        return outcome_reject(
            code, reply, KEPT_ERASED,
            "this command was executed before, and a purge has erased its reply: it was "
            "not executed again. Query the state to learn its outcome");
    *code = kept->code;
    buffer_append_slice(reply, kept->reply);
    return false;
}

/* Returns the owner against whose share a new key counts, or 0 if it counts against none. A key
 * that a handler has chosen counts against the handler's caller. */
static uint64_t sharer_of(const struct raft_entry *entry)
{
    const uint64_t owner = entry->provenance.owner;
    if (OWNER_IS_ADDRESS(owner) || owner & (CLIENT_TOKEN | CLIENT_USER)) return owner;
    struct slice caller;
    call_split(entry->payload.bytes, &caller);
    return caller_owner(caller);
}

static bool admit_keyed(struct sessions *sessions, const struct settings *settings,
                        const struct raft_entry *entry, enum error_code *code, struct buffer *reply)
{
    uint8_t name[KEY_NAME_SIZE];
    struct kept kept;
    name_of(entry, name);
    if (idempotency_find(&sessions->keys, name, &kept)) return replay(entry, &kept, code, reply);
    if (sessions_is_key_check(entry))
        return outcome_reject(code, reply, ERROR_BAD_REQUEST, "the idempotency key is not used");

    if (idempotency_share_is_full(&sessions->keys, settings, sharer_of(entry)))
        return outcome_reject(code, reply, ERROR_OVERLOADED,
                              "this client's recent idempotency keys fill its share of "
                              "idempotency_bytes_max: the command was not applied. %s",
                              limit_way_out(LIMIT_IDEMPOTENCY_KEYS));

    if (!idempotency_full(&sessions->keys, settings)) return true;
    return outcome_reject(code, reply, ERROR_OVERLOADED,
                          "the idempotency keys of the last %" PRIu64
                          " s fill idempotency_bytes_max, %" PRIu64
                          " bytes: the command was not applied. %s",
                          sessions->keys.min_ms / 1000, settings->idempotency_bytes_max,
                          limit_way_out(LIMIT_IDEMPOTENCY_KEYS));
}

static bool reject_bytes(const struct settings *settings, enum error_code *code,
                         struct buffer *reply)
{
    return outcome_reject(code, reply, ERROR_OVERLOADED,
                          "the replies kept in busy sessions fill session_bytes_max, %" PRIu64
                          " bytes: it was not applied. %s",
                          settings->session_bytes_max, limit_way_out(LIMIT_SESSION_REPLIES));
}

static bool reject_share(enum limit limit, enum error_code *code, struct buffer *reply)
{
    return outcome_reject(code, reply, ERROR_OVERLOADED,
                          "this token's busy sessions fill its share of %s: it was not applied. %s",
                          limit_setting(limit), limit_way_out(limit));
}

static bool admit_in_session(struct sessions *sessions, const struct settings *settings,
                             const struct raft_entry *entry, enum error_code *code,
                             struct buffer *reply)
{
    uint64_t sequence = entry->sequence;
    struct session *session = use(sessions, entry, code, reply);
    if (session == NULL) return false;
    if (sequence == 0 || sequence > INT64_MAX)
        return outcome_reject(code, reply, ERROR_BAD_REQUEST,
                              "a sequence in a session is from 1 to 2^63 - 1");

    struct state_value value = state_get(session->replies, state_key_integer((int64_t)sequence));
    if (value.type == STATE_STRING) {
        struct kept kept;
        bool valid = kept_read(value.string, &kept);
        assert(valid);
        return replay(entry, &kept, code, reply);
    }

    /* Nobody knows whether such an old sequence was executed. */
    if (sequence <= session->floor)
        return outcome_reject(code, reply, ERROR_SEQUENCE_TOO_OLD,
                              "session %" PRIu64 " keeps no replies up to sequence %" PRIu64
                              ": %" PRIu64 " was not applied now",
                              entry->session, session->floor, sequence);

    const uint64_t max = settings->session_bytes_max;
    if (sessions->bytes.total < max && !fills_share(&sessions->bytes, session->owner, max))
        return true;

    uint64_t highest = sequence > session->highest ? sequence : session->highest;
    uint64_t window = settings->session_window;
    size_t freed = highest > window ? bytes_below(session, highest - window) : 0;
    if (!free_share(sessions, &sessions->bytes, session->owner, max + freed))
        return reject_share(LIMIT_SESSION_REPLIES, code, reply);
    return free_space(sessions, max + freed) || reject_bytes(settings, code, reply);
}

bool sessions_admit(struct sessions *sessions, const struct settings *settings,
                    const struct raft_entry *entry, enum error_code *code, struct buffer *reply)
{
    if (entry->flags & RAFT_ENTRY_KEYED) return admit_keyed(sessions, settings, entry, code, reply);
    if (entry->session == 0) return true;
    return admit_in_session(sessions, settings, entry, code, reply);
}

/* Returns true if an earlier attempt has also sent an invalid command here, and then went on. */
static bool repeats_invalid(const struct raft_entry *entry, const struct kept *kept)
{
    const uint64_t count = kept->call_hash & CALL_HASH_INVALID;
    const bool is_earlier =
        (entry->provenance.call_hash & CALL_HASH_INVALID) < count || count == CALL_HASH_INVALID;
    return is_earlier && is_same_request(entry, kept) && !is_retry(entry, kept) &&
           !sessions_is_key_check(entry);
}

bool sessions_is_used(struct sessions *sessions, const struct raft_entry *entry)
{
    uint8_t name[KEY_NAME_SIZE];
    struct kept kept;
    name_of(entry, name);
    if (entry->flags & RAFT_ENTRY_KEYED)
        return idempotency_find(&sessions->keys, name, &kept) && !repeats_invalid(entry, &kept);
    const struct session *session = find_own(sessions, entry);
    if (session == NULL) return false;
    struct state_value value =
        state_get(session->replies, state_key_integer((int64_t)entry->sequence));
    return value.type == STATE_STRING || entry->sequence <= session->floor;
}

bool sessions_is_key_check(const struct raft_entry *entry)
{
    struct slice name;
    return entry->provenance.request_hash != 0 && call_name(entry->payload.bytes, &name) &&
           slice_is(name, KEY_CHECK_NAME);
}

static void keep_in_session(struct sessions *sessions, const struct settings *settings,
                            const struct raft_entry *entry, struct slice bytes)
{
    struct session *session = find(sessions, entry->session);
    assert(session != NULL && entry->sequence > session->floor);
    const uint64_t highest =
        entry->sequence > session->highest ? entry->sequence : session->highest;
    if (highest > settings->session_window)
        raise_floor(sessions, session, highest - settings->session_window);
    session->highest = highest;
    if (entry->sequence <= session->floor) return; /* The window has been made smaller. */

    put(sessions, session->replies, state_key_integer((int64_t)entry->sequence),
        state_string(bytes));
    size_t cost = REPLY_COST + bytes.size - KEPT_HEAD;
    session->bytes += cost;
    shares_add(&sessions->bytes, session->owner, cost);
    if (entry->sequence < session->lowest) session->lowest = entry->sequence;
}

void sessions_keep(struct sessions *sessions, const struct settings *settings,
                   const struct raft_entry *entry, enum error_code code, struct slice reply)
{
    bool keyed = entry->flags & RAFT_ENTRY_KEYED;
    if (!keyed && entry->session == 0) return;
    if (!reply_is_final(&(struct reply){code, .body = reply})) return;
    /* The handler uses this key for its next command (node/script/api/retries.c). */
    if (code == ERROR_BAD_REQUEST && entry->provenance.request_hash != 0) return;

    struct kept kept = {
        .command_hash = command_hash(entry),
        .call_hash = entry->provenance.call_hash,
        .code = code,
        .reply = reply,
    };

    if (keyed) {
        uint8_t name[KEY_NAME_SIZE];
        name_of(entry, name);
        idempotency_add(&sessions->keys, settings, name, &kept, entry->seed, sharer_of(entry));
        return;
    }

    struct buffer bytes = {0};
    kept_write(&kept, &bytes);
    state_begin(sessions->tree);
    keep_in_session(sessions, settings, entry, buffer_slice(&bytes));
    state_commit(sessions->tree);
    buffer_deinit(&bytes);
}

/* ---- SESSION entries ---- */

static void write_session(const struct sessions *sessions, const struct settings *settings,
                          uint64_t id, struct buffer *reply)
{
    struct mp_map map = mp_map_begin(reply);
    mp_put_u64(&map, "expires_ms",
               sessions->clock_ms - sessions->rewind_ms + settings->session_timeout_ms);
    mp_put_u64(&map, "session", id);
    mp_put_u64(&map, "timeout_ms", settings->session_timeout_ms);
    mp_put_u64(&map, "window", settings->session_window);
}

static bool open_session(struct sessions *sessions, const struct settings *settings, uint64_t id,
                         uint64_t owner, bool is_spare, enum error_code *code, struct buffer *reply)
{
    if (!free_share(sessions, &sessions->count, owner, settings->sessions_max))
        return reject_share(LIMIT_SESSIONS, code, reply);
    if (!free_share(sessions, &sessions->bytes, owner, settings->session_bytes_max))
        return reject_share(LIMIT_SESSION_REPLIES, code, reply);

    while (sessions->count.total >= settings->sessions_max) {
        if (close_idle(sessions)) continue;
        return outcome_reject(
            code, reply, ERROR_OVERLOADED,
            "%" PRIu64 " sessions were used within the last second, and sessions_max is %" PRIu64
            ". %s",
            sessions->count.total, settings->sessions_max, limit_way_out(LIMIT_SESSIONS));
    }
    if (!free_space(sessions, settings->session_bytes_max))
        return reject_bytes(settings, code, reply);

    /* A session from before a recovery was opened with another offset, so it may already have this
     * id. */
    while (find(sessions, id) != NULL)
        id++;

    state_begin(sessions->tree);
    struct state_table *table =
        state_make_table(sessions->tree, sessions->open, state_key_integer((int64_t)id));
    put(sessions, table, state_key_text("active"), state_integer((int64_t)sessions->clock_ms));
    put(sessions, table, state_key_text("floor"), state_integer(0));
    put(sessions, table, state_key_text("owner"), state_integer((int64_t)owner));
    put(sessions, table, state_key_text("rank"), state_integer((int64_t)next_rank(sessions)));
    if (is_spare) put(sessions, table, state_key_text("spare"), state_integer(1));
    state_make_table(sessions->tree, table, state_key_text("replies"));
    state_commit(sessions->tree);

    sessions_attach(sessions, id, table);
    write_session(sessions, settings, id, reply);
    return true;
}

/* The client will not ask again for replies up to `acknowledged`. */
static bool renew_session(struct sessions *sessions, const struct settings *settings,
                          const struct raft_entry *entry, uint64_t acknowledged,
                          enum error_code *code, struct buffer *reply)
{
    struct session *session = use(sessions, entry, code, reply);
    if (session == NULL) return false;
    if (acknowledged > session->highest) acknowledged = session->highest;
    if (acknowledged > session->floor) {
        state_begin(sessions->tree);
        raise_floor(sessions, session, acknowledged);
        state_commit(sessions->tree);
    }
    write_session(sessions, settings, session->id, reply);
    return true;
}

enum error_code sessions_apply(struct sessions *sessions, const struct settings *settings,
                               const struct raft_entry *entry, uint64_t id_offset,
                               struct buffer *reply)
{
    enum session_action action;
    enum error_code code = ERROR_OK;
    uint64_t acknowledged;
    if (!session_body_read(entry->payload.bytes, &action, &acknowledged)) return ERROR_VERSION;
    const bool is_spare = action == SESSION_OPEN_SPARE;
    if (is_spare && settings->level < LEVEL_1_3) return ERROR_VERSION;
    if (action == SESSION_OPEN || is_spare) {
        open_session(sessions, settings, id_offset + entry->index, entry->provenance.owner,
                     is_spare, &code, reply);
    } else if (action == SESSION_RENEW) {
        renew_session(sessions, settings, entry, acknowledged, &code, reply);
    } else {
        struct session *session = find_own(sessions, entry);
        struct mp_map map = mp_map_begin(reply);
        mp_put_boolean(&map, "closed", session != NULL);
        if (session != NULL) close_session(sessions, session);
    }
    return code;
}
