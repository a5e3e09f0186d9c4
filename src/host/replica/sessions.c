/* The rules of sessions and keys: see sessions.h. All sessions have the same timeout, and so have all keys, so what
 * expires next is always first in a list. */
#include "host/replica/sessions.h"

#include "base/format.h"
#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "base/types/request.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define GAP_PARTS 16 /* a gap between entries ages keys by at most this part of idempotency_timeout_ms */
#define TEXT_MAX  256

static void put(struct sessions *sessions, struct state_table *table, struct state_key key, struct state_value value)
{
    bool fits = state_put(sessions->tree, table, key, value);
    assert(fits); /* four levels deep */
}

/* Puts a value in a transaction of its own. */
static void put_alone(struct sessions *sessions, struct state_table *table, struct state_key key,
                      struct state_value value)
{
    state_begin(sessions->tree);
    put(sessions, table, key, value);
    state_commit(sessions->tree);
}

/* Replies with an error whose text is the same on every node. */
__attribute__((format(printf, 4, 5))) static bool refuse(enum error_code *code, struct buffer *reply,
                                                         enum error_code why, const char *format, ...)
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
    sessions->keys = state_make_table(sessions->tree, root, state_key_text("keys"));
    sessions->open = state_make_table(sessions->tree, root, state_key_text("open"));
    state_commit(sessions->tree);
}

void sessions_deinit(struct sessions *sessions)
{
    state_free(sessions->tree);
    memory_free(sessions->slots);
    memory_free(sessions->key_ages);
    memset(sessions, 0, sizeof *sessions);
}

uint64_t sessions_hash(const struct sessions *sessions)
{
    uint8_t bytes[24];
    put_u64(bytes, state_hash(sessions->tree));
    put_u64(bytes + 8, sessions->clock_ms);
    put_u64(bytes + 16, sessions->age_ms);
    return hash_bytes(bytes, sizeof bytes);
}

/* ---- kept replies ---- */

/* A kept reply is a string of these fields, in their order. */
#define KEPT_HEAD 26
struct kept {
    uint64_t command_hash; /* of the command's bytes, and of the request that it came from */
    uint64_t inputs_hash;  /* from its provenance */
    uint64_t age_ms;       /* of a key; 0 in a session */
    enum error_code code;
    struct slice reply;
};

static void kept_write(const struct kept *kept, struct buffer *out)
{
    uint8_t head[KEPT_HEAD];
    put_u64(head, kept->command_hash);
    put_u64(head + 8, kept->inputs_hash);
    put_u64(head + 16, kept->age_ms);
    put_u16(head + 24, (uint16_t)kept->code);
    buffer_append(out, head, sizeof head);
    buffer_append_slice(out, kept->reply);
}

static bool kept_read(struct slice bytes, struct kept *kept)
{
    if (bytes.size < KEPT_HEAD || !error_from_number(get_u16(bytes.data + 24), &kept->code)) return false;
    kept->command_hash = get_u64(bytes.data);
    kept->inputs_hash = get_u64(bytes.data + 8);
    kept->age_ms = get_u64(bytes.data + 16);
    kept->reply = slice_of(bytes.data + KEPT_HEAD, bytes.size - KEPT_HEAD);
    return true;
}

/* ---- keys, oldest first ---- */

static void sessions_attach_key(struct sessions *sessions, const uint8_t *name, uint64_t age_ms, size_t reply_size)
{
    if (sessions->key_at > sessions->key_capacity / 2) {
        memmove(sessions->key_ages, sessions->key_ages + sessions->key_at,
                sessions->key_count * sizeof *sessions->key_ages);
        sessions->key_at = 0;
    }
    size_t at = sessions->key_at + sessions->key_count++;
    sessions->key_ages = memory_grow(sessions->key_ages, at, &sessions->key_capacity, sizeof *sessions->key_ages);
    memcpy(sessions->key_ages[at].name, name, KEY_NAME_SIZE);
    sessions->key_ages[at].age_ms = age_ms;
    sessions->key_bytes += KEY_COST + reply_size;
}

static void forget_oldest_key(struct sessions *sessions)
{
    struct state_key key = state_key_string(slice_of(sessions->key_ages[sessions->key_at].name, KEY_NAME_SIZE));
    struct state_value value = state_get(sessions->keys, key);
    assert(value.type == STATE_STRING);
    sessions->key_bytes -= KEY_COST + value.string.size - KEPT_HEAD;
    put_alone(sessions, sessions->keys, key, state_nil());
    sessions->key_at++;
    sessions->key_count--;
}

/* ---- sessions ---- */

static struct session *find(const struct sessions *sessions, uint64_t id)
{
    const struct state_table *table = state_get_table(sessions->open, state_key_integer((int64_t)id));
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

/* Moves the session to the end of the list, because it expires last now. */
static void touch(struct sessions *sessions, struct session *session)
{
    if (session->active_ms == sessions->clock_ms) return;
    unlink_session(sessions, session);
    session->active_ms = sessions->clock_ms;
    link_newest(sessions, session);
    put_alone(sessions, session->table, state_key_text("active"), state_integer((int64_t)session->active_ms));
}

/* Finds and renews the entry's session. If its owner has no such session, writes the refusal and returns null. */
static struct session *use(struct sessions *sessions, const struct raft_entry *entry, enum error_code *code,
                           struct buffer *reply)
{
    struct session *session = find_own(sessions, entry);
    if (session != NULL)
        touch(sessions, session);
    else
        refuse(code, reply, ERROR_SESSION_EXPIRED,
               "session %" PRIu64 " is not open: it has expired, was closed, or "
               "was opened with a token of another name",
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
    while (state_scan_next(&cursor, &key, &value)) bytes += REPLY_COST + value.string.size - KEPT_HEAD;
    return bytes;
}

/* Takes a slot for a session whose table is in the tree, and reads owner, floor and replies from there. The caller
 * sets active_ms, and adds sessions in that order. */
static struct session *sessions_attach(struct sessions *sessions, uint64_t id, struct state_table *table)
{
    uint32_t slot = sessions->free;
    if (slot != 0) {
        sessions->free = sessions->slots[slot - 1].next;
    } else {
        sessions->slots =
            memory_grow(sessions->slots, sessions->slot_count, &sessions->slot_capacity, sizeof *sessions->slots);
        slot = ++sessions->slot_count;
    }
    struct session *session = &sessions->slots[slot - 1];
    *session = (struct session){.id = id, .table = table};
    session->replies = state_get_table(table, state_key_text("replies"));
    session->floor = (uint64_t)state_get(table, state_key_text("floor")).integer;
    session->owner = (uint64_t)state_get(table, state_key_text("owner")).integer;
    session->highest = session->floor;
    session->bytes = SESSION_COST + bytes_below(session, INT64_MAX);
    struct state_cursor cursor;
    struct state_key last;
    struct state_value value;
    state_scan(&cursor, session->replies, &(struct state_range){.reverse = true});
    if (state_scan_next(&cursor, &last, &value)) session->highest = (uint64_t)last.integer;
    state_table_set_tag(table, slot);
    link_newest(sessions, session);
    sessions->count++;
    sessions->bytes += session->bytes;
    return session;
}

static void close_session(struct sessions *sessions, struct session *session)
{
    uint32_t slot = state_table_tag(session->table);
    unlink_session(sessions, session);
    sessions->count--;
    sessions->bytes -= session->bytes;
    put_alone(sessions, sessions->open, state_key_integer((int64_t)session->id), state_nil());
    *session = (struct session){.next = sessions->free};
    sessions->free = slot;
}

/* Drops the replies up to `floor`. A transaction must be open. */
static void raise_floor(struct sessions *sessions, struct session *session, uint64_t floor)
{
    if (floor <= session->floor) return;
    size_t freed = bytes_below(session, floor);
    session->bytes -= freed;
    sessions->bytes -= freed;
    session->floor = floor;
    put(sessions, session->table, state_key_text("floor"), state_integer((int64_t)floor));
    struct state_key last = state_key_integer((int64_t)floor), key;
    struct state_cursor cursor;
    struct state_value value;
    state_scan(&cursor, session->replies, &(struct state_range){.to = &last});
    while (state_scan_next(&cursor, &key, &value)) put(sessions, session->replies, key, state_nil());
}

/* ---- time ---- */

void sessions_advance(struct sessions *sessions, const struct settings *settings, uint64_t clock_ms)
{
    uint64_t passed = clock_ms > sessions->clock_ms ? clock_ms - sessions->clock_ms : 0;
    uint64_t max = settings->idempotency_timeout_ms / GAP_PARTS;
    sessions->clock_ms += passed;
    sessions->age_ms += passed < max ? passed : max;
    while (sessions->oldest != 0) {
        struct session *session = &sessions->slots[sessions->oldest - 1];
        uint64_t idle_ms = sessions->clock_ms - session->active_ms;
        if (idle_ms < settings->session_timeout_ms) break;
        close_session(sessions, session);
    }
    while (sessions->key_count > 0) {
        uint64_t kept_ms = sessions->key_ages[sessions->key_at].age_ms;
        if (sessions->age_ms - kept_ms < settings->idempotency_timeout_ms) break;
        forget_oldest_key(sessions);
    }
}

void sessions_end_all(struct sessions *sessions)
{
    while (sessions->oldest != 0) close_session(sessions, &sessions->slots[sessions->oldest - 1]);
}

/* ---- commands ---- */

/* The owner is not hashed with the key, because a client could then forge a key that equals one of another owner. */
static void name_of(const struct raft_entry *entry, uint8_t name[KEY_NAME_SIZE])
{
    put_u64(name, entry->session);
    put_u64(name + 8, entry->sequence);
    put_u64(name + 16, entry->provenance.owner);
}

static uint64_t command_hash(const struct raft_entry *entry)
{
    return hash_seeded(entry->payload.bytes.data, entry->payload.bytes.size, entry->provenance.request_hash);
}

static bool is_retry(const struct raft_entry *entry, const struct kept *kept)
{
    bool same_inputs = kept->inputs_hash != 0 && kept->inputs_hash == entry->provenance.inputs_hash;
    return same_inputs || kept->command_hash == command_hash(entry);
}

static bool refuse_reuse(const struct raft_entry *entry, enum error_code *code, struct buffer *reply)
{
    if (entry->provenance.inputs_hash != 0)
        return refuse(code, reply, ERROR_IDEMPOTENCY_CONFLICT,
                      "this idempotency key was used for another request, or the handler "
                      "sent another command in an earlier attempt: what was done then stands, and this command was "
                      "not done. A retry must have the same URL, headers and body");
    return refuse(code, reply, ERROR_IDEMPOTENCY_CONFLICT,
                  "this %s was used for another command: that one stands, and this one was "
                  "not done",
                  entry->flags & RAFT_ENTRY_KEYED ? "idempotency key" : "sequence");
}

/* The sequence or key has a kept reply: a retry gets it, and any other command is refused. */
static bool replay(const struct raft_entry *entry, struct slice bytes, enum error_code *code, struct buffer *reply)
{
    struct kept kept;
    bool valid = kept_read(bytes, &kept);
    assert(valid);
    if (!is_retry(entry, &kept)) return refuse_reuse(entry, code, reply);
    *code = kept.code;
    buffer_append_slice(reply, kept.reply);
    return false;
}

static bool admit_keyed(struct sessions *sessions, const struct settings *settings, const struct raft_entry *entry,
                        enum error_code *code, struct buffer *reply)
{
    uint8_t name[KEY_NAME_SIZE];
    name_of(entry, name);
    struct state_value value = state_get(sessions->keys, state_key_string(slice_of(name, sizeof name)));
    if (value.type == STATE_STRING) return replay(entry, value.string, code, reply);
    if (sessions->key_count >= settings->idempotency_keys_max)
        return refuse(code, reply, ERROR_OVERLOADED,
                      "%zu idempotency keys are kept, and idempotency_keys_max is %" PRIu64 ": it was not done",
                      sessions->key_count, settings->idempotency_keys_max);
    if (sessions->key_bytes >= settings->idempotency_bytes_max)
        return refuse(code, reply, ERROR_OVERLOADED,
                      "the replies to idempotency keys fill idempotency_bytes_max, %" PRIu64 " bytes: it was not done",
                      settings->idempotency_bytes_max);
    return true;
}

static bool admit_in_session(struct sessions *sessions, const struct settings *settings, const struct raft_entry *entry,
                             enum error_code *code, struct buffer *reply)
{
    uint64_t sequence = entry->sequence;
    struct session *session = use(sessions, entry, code, reply);
    if (session == NULL) return false;
    if (sequence == 0 || sequence > INT64_MAX)
        return refuse(code, reply, ERROR_BAD_REQUEST, "a sequence in a session is from 1 to 2^63 - 1");
    struct state_value value = state_get(session->replies, state_key_integer((int64_t)sequence));
    if (value.type == STATE_STRING) return replay(entry, value.string, code, reply);
    if (sequence <= session->floor)
        return refuse(code, reply, ERROR_SEQUENCE_TOO_OLD,
                      "session %" PRIu64 " keeps no replies up to sequence %" PRIu64 ": %" PRIu64 " was not done now",
                      entry->session, session->floor, sequence);
    if (sessions->bytes < settings->session_bytes_max) return true;
    uint64_t highest = sequence > session->highest ? sequence : session->highest;
    uint64_t window = settings->session_window;
    size_t freed = highest > window ? bytes_below(session, highest - window) : 0;
    if (sessions->bytes - freed < settings->session_bytes_max) return true;
    return refuse(code, reply, ERROR_OVERLOADED,
                  "the replies kept in sessions fill session_bytes_max, %" PRIu64 " bytes: it was not done",
                  settings->session_bytes_max);
}

bool sessions_admit(struct sessions *sessions, const struct settings *settings, const struct raft_entry *entry,
                    enum error_code *code, struct buffer *reply)
{
    if (entry->flags & RAFT_ENTRY_KEYED) return admit_keyed(sessions, settings, entry, code, reply);
    if (entry->session == 0) return true;
    return admit_in_session(sessions, settings, entry, code, reply);
}

static void keep_keyed(struct sessions *sessions, const struct raft_entry *entry, struct slice bytes)
{
    uint8_t name[KEY_NAME_SIZE];
    name_of(entry, name);
    put(sessions, sessions->keys, state_key_string(slice_of(name, sizeof name)), state_string(bytes));
    sessions_attach_key(sessions, name, sessions->age_ms, bytes.size - KEPT_HEAD);
}

static void keep_in_session(struct sessions *sessions, const struct settings *settings, const struct raft_entry *entry,
                            struct slice bytes)
{
    struct session *session = find(sessions, entry->session);
    assert(session != NULL && entry->sequence > session->floor);
    put(sessions, session->replies, state_key_integer((int64_t)entry->sequence), state_string(bytes));
    size_t cost = REPLY_COST + bytes.size - KEPT_HEAD;
    session->bytes += cost;
    sessions->bytes += cost;
    if (entry->sequence > session->highest) session->highest = entry->sequence;
    if (session->highest > settings->session_window)
        raise_floor(sessions, session, session->highest - settings->session_window);
}

void sessions_keep(struct sessions *sessions, const struct settings *settings, const struct raft_entry *entry,
                   enum error_code code, struct slice reply)
{
    bool keyed = entry->flags & RAFT_ENTRY_KEYED;
    if (!keyed && entry->session == 0) return;
    if (!reply_is_final(&(struct reply){code, reply})) return;
    struct kept kept = {
        .command_hash = command_hash(entry),
        .inputs_hash = entry->provenance.inputs_hash,
        .age_ms = keyed ? sessions->age_ms : 0,
        .code = code,
        .reply = reply,
    };
    struct buffer bytes = {0};
    kept_write(&kept, &bytes);
    state_begin(sessions->tree);
    if (keyed) {
        keep_keyed(sessions, entry, buffer_slice(&bytes));
    } else {
        keep_in_session(sessions, settings, entry, buffer_slice(&bytes));
    }
    state_commit(sessions->tree);
    buffer_deinit(&bytes);
}

/* ---- SESSION entries ---- */

static void write_session(const struct sessions *sessions, const struct settings *settings, uint64_t id,
                          struct buffer *reply)
{
    struct mp_map map = mp_map_begin(reply);
    mp_put_u64(&map, "expires_ms", sessions->clock_ms + settings->session_timeout_ms);
    mp_put_u64(&map, "session", id);
    mp_put_u64(&map, "timeout_ms", settings->session_timeout_ms);
    mp_put_u64(&map, "window", settings->session_window);
}

static bool open_session(struct sessions *sessions, const struct settings *settings, uint64_t id, uint64_t owner,
                         enum error_code *code, struct buffer *reply)
{
    if (sessions->count >= settings->sessions_max)
        return refuse(code, reply, ERROR_OVERLOADED, "%zu sessions are open, and sessions_max is %" PRIu64,
                      sessions->count, settings->sessions_max);
    if (sessions->bytes >= settings->session_bytes_max)
        return refuse(code, reply, ERROR_OVERLOADED,
                      "the replies kept in sessions fill session_bytes_max, %" PRIu64 " bytes",
                      settings->session_bytes_max);
    while (find(sessions, id) != NULL) id++; /* a session from before a recovery has another offset */
    state_begin(sessions->tree);
    struct state_table *table = state_make_table(sessions->tree, sessions->open, state_key_integer((int64_t)id));
    put(sessions, table, state_key_text("active"), state_integer((int64_t)sessions->clock_ms));
    put(sessions, table, state_key_text("floor"), state_integer(0));
    put(sessions, table, state_key_text("owner"), state_integer((int64_t)owner));
    state_make_table(sessions->tree, table, state_key_text("replies"));
    state_commit(sessions->tree);
    sessions_attach(sessions, id, table)->active_ms = sessions->clock_ms;
    write_session(sessions, settings, id, reply);
    return true;
}

/* The client will not ask again for replies up to `acknowledged`. */
static bool renew_session(struct sessions *sessions, const struct settings *settings, const struct raft_entry *entry,
                          uint64_t acknowledged, enum error_code *code, struct buffer *reply)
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
                               const struct raft_entry *entry, uint64_t id_offset, struct buffer *reply)
{
    enum session_action action;
    enum error_code code = ERROR_OK;
    uint64_t acknowledged;
    if (!session_body_read(entry->payload.bytes, &action, &acknowledged)) return ERROR_VERSION;
    if (action == SESSION_OPEN) {
        open_session(sessions, settings, id_offset + entry->index, entry->provenance.owner, &code, reply);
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

/* ---- snapshots: a canonical msgpack map {age_ms, clock_ms, keys, open, version} ---- */

/* A session or key that was read, to be sorted by age. */
struct found {
    uint64_t time_ms;
    uint64_t id;
    struct state_table *table;
    uint8_t name[KEY_NAME_SIZE];
    size_t reply_size;
};

/* The numbers are in the tree only while the snapshot begins. */
struct state_snapshot *sessions_snapshot(struct sessions *sessions)
{
    static const char *const names[] = {"age_ms", "clock_ms", "version"};
    const uint64_t values[] = {sessions->age_ms, sessions->clock_ms, FORMAT_LEVEL};
    struct state_table *root = state_root(sessions->tree);
    state_begin(sessions->tree);
    for (size_t i = 0; i < 3; i++) put(sessions, root, state_key_text(names[i]), state_integer((int64_t)values[i]));
    state_commit(sessions->tree);
    struct state_snapshot *snapshot = state_snapshot_begin(sessions->tree);
    for (size_t i = 0; i < 3; i++) put_alone(sessions, root, state_key_text(names[i]), state_nil());
    return snapshot;
}

static enum error_code corrupt(struct sessions *sessions, struct error *error)
{
    sessions_deinit(sessions);
    sessions_init(sessions);
    return error_set(error, ERROR_CORRUPT, "the sessions are not readable: their bytes are damaged");
}

static bool take_integer(struct sessions *sessions, const char *key, uint64_t *value)
{
    struct state_table *root = state_root(sessions->tree);
    struct state_value found = state_get(root, state_key_text(key));
    if (found.type != STATE_INTEGER) return false;
    *value = (uint64_t)found.integer;
    put_alone(sessions, root, state_key_text(key), state_nil());
    return true;
}

/* Moves the numbers out of the tree, which then has only the two tables. */
static bool take_root(struct sessions *sessions)
{
    struct state_table *root = state_root(sessions->tree);
    uint64_t version;
    bool map = state_is_object(root) && state_count(root) == 5;

    bool numbers = map && take_integer(sessions, "age_ms", &sessions->age_ms) &&
                   take_integer(sessions, "clock_ms", &sessions->clock_ms) &&
                   take_integer(sessions, "version", &version);

    sessions->keys = state_get_table(root, state_key_text("keys"));
    sessions->open = state_get_table(root, state_key_text("open"));
    return numbers && sessions->keys != NULL && sessions->open != NULL;
}

static bool read_session(const struct sessions *sessions, struct state_key key, struct state_value value,
                         struct found *found)
{
    if (key.is_string || key.integer < 1 || value.type != STATE_TABLE) return false;
    struct state_table *table = value.table;
    struct state_value active = state_get(table, state_key_text("active"));
    struct state_value floor = state_get(table, state_key_text("floor"));
    struct state_value owner = state_get(table, state_key_text("owner"));
    struct state_table *replies = state_get_table(table, state_key_text("replies"));
    if (state_count(table) != 4 || active.type != STATE_INTEGER || floor.type != STATE_INTEGER || floor.integer < 0 ||
        owner.type != STATE_INTEGER || replies == NULL || (uint64_t)active.integer > sessions->clock_ms)
        return false;
    struct state_cursor cursor;
    struct state_key sequence;
    struct state_value reply;
    struct kept kept;
    state_scan(&cursor, replies, &(struct state_range){0});
    while (state_scan_next(&cursor, &sequence, &reply)) {
        if (sequence.is_string || sequence.integer <= floor.integer || reply.type != STATE_STRING ||
            !kept_read(reply.string, &kept) || kept.age_ms != 0)
            return false;
    }
    *found = (struct found){.time_ms = (uint64_t)active.integer, .id = (uint64_t)key.integer, .table = table};
    return true;
}

/* Items of the same age expire with the same entry, so their order does not matter. */
static int by_time(const void *a, const void *b)
{
    const struct found *first = a, *second = b;
    if (first->time_ms != second->time_ms) return first->time_ms < second->time_ms ? -1 : 1;
    return first->id < second->id ? -1 : first->id > second->id;
}

static bool take_open(struct sessions *sessions)
{
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    struct found *list = memory_zero((size_t)state_count(sessions->open) + 1, sizeof *list);
    size_t count = 0;
    bool valid = true;
    state_scan(&cursor, sessions->open, &(struct state_range){0});
    while (valid && state_scan_next(&cursor, &key, &value)) valid = read_session(sessions, key, value, &list[count++]);
    if (valid) {
        qsort(list, count, sizeof *list, by_time);
        for (size_t i = 0; i < count; i++)
            sessions_attach(sessions, list[i].id, list[i].table)->active_ms = list[i].time_ms;
    }
    memory_free(list);
    return valid;
}

static bool take_keys(struct sessions *sessions)
{
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    struct kept kept;
    struct found *list = memory_zero((size_t)state_count(sessions->keys) + 1, sizeof *list);
    size_t count = 0;
    bool valid = true;
    state_scan(&cursor, sessions->keys, &(struct state_range){0});
    while (valid && state_scan_next(&cursor, &key, &value)) {
        valid = key.is_string && key.string.size == KEY_NAME_SIZE && value.type == STATE_STRING &&
                kept_read(value.string, &kept) && kept.age_ms <= sessions->age_ms;
        if (!valid) break;
        struct found *found = &list[count++];
        *found = (struct found){.time_ms = kept.age_ms, .id = count, .reply_size = kept.reply.size};
        memcpy(found->name, key.string.data, KEY_NAME_SIZE);
    }
    if (valid) {
        qsort(list, count, sizeof *list, by_time);
        for (size_t i = 0; i < count; i++)
            sessions_attach_key(sessions, list[i].name, list[i].time_ms, list[i].reply_size);
    }
    memory_free(list);
    return valid;
}

enum error_code sessions_restored(struct sessions *sessions, struct error *error)
{
    struct state_value version = state_get(state_root(sessions->tree), state_key_text("version"));
    assert(sessions->count == 0 && sessions->key_count == 0);
    if (version.type != STATE_INTEGER) return corrupt(sessions, error);
    if (version.integer != FORMAT_LEVEL) {
        corrupt(sessions, error); /* resets the sessions */
        return format_check((uint64_t)version.integer, "the sessions", error);
    }
    if (!take_root(sessions) || !take_open(sessions) || !take_keys(sessions)) return corrupt(sessions, error);
    return ERROR_OK;
}
