/* Sessions and keys in a snapshot: a canonical msgpack map {clock_ms, key_head, keys, open,
 * shares_even, shares_odd, version}. */
#include "replicated/replica/sessions/internal.h"

#include "base/format.h"
#include "base/memory.h"

#include <assert.h>
#include <stdlib.h>

/* These fields are in the tree only while a snapshot begins. */
#define PASSING 3
static const char *const passing[PASSING] = {"clock_ms", "key_head", "version"};

/* A session that was read, to be sorted by its last use. */
struct found {
    uint64_t active_ms, rank, id;
    struct state_table *table;
};

struct state_snapshot *sessions_snapshot(struct sessions *sessions)
{
    struct buffer head = {0};
    idempotency_write_head(&sessions->keys, &head);
    const struct state_value values[PASSING] = {state_integer((int64_t)sessions->clock_ms),
                                                state_string(buffer_slice(&head)),
                                                state_integer(FORMAT_VERSION)};
    struct state_table *root = state_root(sessions->tree);
    for (size_t i = 0; i < PASSING; i++)
        sessions_put(sessions, root, state_key_text(passing[i]), values[i]);
    struct state_snapshot *snapshot = state_snapshot_begin(sessions->tree);
    for (size_t i = 0; i < PASSING; i++)
        sessions_put(sessions, root, state_key_text(passing[i]), state_nil());
    buffer_deinit(&head);
    return snapshot;
}

static enum error_code corrupt(struct sessions *sessions, struct error *error)
{
    sessions_deinit(sessions);
    sessions_init(sessions);
    return error_set(error, ERROR_CORRUPT,
                     "the sessions are not readable: their bytes are damaged");
}

/* Reads the fields of the root, and removes all of them except the tables. */
static bool take_root(struct sessions *sessions)
{
    struct state_table *root = state_root(sessions->tree);
    struct state_value clock = state_get(root, state_key_text("clock_ms"));
    struct state_value head = state_get(root, state_key_text("key_head"));
    struct state_table *blocks = state_get_table(root, state_key_text("keys"));
    sessions->open = state_get_table(root, state_key_text("open"));
    size_t fields = 5;
    for (uint64_t period = 0; period < 2; period++)
        fields += state_get_table(root, KEYS_SHARES(period)) != NULL;
    if (state_count(root) != fields || clock.type != STATE_INTEGER || head.type != STATE_STRING ||
        blocks == NULL || sessions->open == NULL ||
        !idempotency_restored(&sessions->keys, head.string, blocks))
        return false;
    sessions->clock_ms = (uint64_t)clock.integer;
    for (size_t i = 0; i < PASSING; i++)
        sessions_put(sessions, root, state_key_text(passing[i]), state_nil());
    return true;
}

static bool read_session(const struct sessions *sessions, struct state_key key,
                         struct state_value value, struct found *found)
{
    if (key.is_string || key.integer < 1 || value.type != STATE_TABLE) return false;

    struct state_table *table = value.table;
    struct state_value active = state_get(table, state_key_text("active"));
    struct state_value floor = state_get(table, state_key_text("floor"));
    struct state_value owner = state_get(table, state_key_text("owner"));
    struct state_value rank = state_get(table, state_key_text("rank"));
    struct state_table *replies = state_get_table(table, state_key_text("replies"));
    const bool is_spare = state_get(table, state_key_text("spare")).type == STATE_INTEGER;
    if (state_count(table) != 5u + is_spare || active.type != STATE_INTEGER ||
        floor.type != STATE_INTEGER || floor.integer < 0 || owner.type != STATE_INTEGER ||
        rank.type != STATE_INTEGER || replies == NULL ||
        (uint64_t)active.integer > sessions->clock_ms)
        return false;

    struct state_cursor cursor;
    struct state_key sequence;
    struct state_value reply;
    struct kept kept;
    state_scan(&cursor, replies, &(struct state_range){0});
    while (state_scan_next(&cursor, &sequence, &reply)) {
        if (sequence.is_string || sequence.integer <= floor.integer || reply.type != STATE_STRING ||
            !kept_read(reply.string, &kept))
            return false;
    }

    *found = (struct found){(uint64_t)active.integer, (uint64_t)rank.integer, (uint64_t)key.integer,
                            table};
    return true;
}

static int by_use(const void *a, const void *b)
{
    const struct found *first = a, *second = b;
    if (first->active_ms != second->active_ms) return first->active_ms < second->active_ms ? -1 : 1;
    if (first->rank != second->rank) return first->rank < second->rank ? -1 : 1;
    return first->id < second->id ? -1 : 1;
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
    while (valid && state_scan_next(&cursor, &key, &value))
        valid = read_session(sessions, key, value, &list[count++]);
    if (valid) {
        qsort(list, count, sizeof *list, by_use);
        for (size_t i = 0; i < count; i++)
            sessions_attach(sessions, list[i].id, list[i].table);
    }
    memory_free(list);
    return valid;
}

enum error_code sessions_restored(struct sessions *sessions, struct error *error)
{
    struct state_value version = state_get(state_root(sessions->tree), state_key_text("version"));
    assert(sessions->count.total == 0 && idempotency_count(&sessions->keys) == 0);
    if (version.type != STATE_INTEGER) return corrupt(sessions, error);
    if (version.integer != FORMAT_VERSION) {
        corrupt(sessions, error); /* resets the sessions */
        return format_check((uint64_t)version.integer, "the sessions", error);
    }
    if (!take_root(sessions) || !take_open(sessions)) return corrupt(sessions, error);
    return ERROR_OK;
}
