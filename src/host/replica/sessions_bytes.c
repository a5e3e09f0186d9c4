/*
 * Sessions and keys as bytes, for a snapshot: a canonical msgpack map {age_ms, clock_ms, keys, open, version}. Reading
 * checks every type and limit.
 */
#include "host/replica/sessions.h"

#include "base/format.h"
#include "base/memory.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* A session or key that was read, to be sorted by age. */
struct found {
    uint64_t time_ms;
    uint64_t id;
    struct state_table *table;
    uint8_t name[KEY_NAME_SIZE];
    size_t reply_size;
};

static void put_integer(struct state *tree, const char *key, struct state_value value)
{
    bool fits = state_put(tree, state_root(tree), state_key_text(key), value);
    assert(fits);
    (void)fits;
}

/* The numbers are in the tree only while the snapshot begins. */
struct state_snapshot *sessions_snapshot(struct sessions *sessions)
{
    struct state *tree = sessions->tree;
    state_begin(tree);
    put_integer(tree, "age_ms", state_integer((int64_t)sessions->age_ms));
    put_integer(tree, "clock_ms", state_integer((int64_t)sessions->clock_ms));
    put_integer(tree, "version", state_integer(FORMAT_LEVEL));
    state_commit(tree);
    struct state_snapshot *snapshot = state_snapshot_begin(tree);
    state_begin(tree);
    put_integer(tree, "age_ms", state_nil());
    put_integer(tree, "clock_ms", state_nil());
    put_integer(tree, "version", state_nil());
    state_commit(tree);
    return snapshot;
}

static enum error_code corrupt(struct sessions *sessions, struct error *error)
{
    sessions_deinit(sessions);
    sessions_init(sessions);
    return error_set(error, ERROR_CORRUPT, "the sessions are not readable: their bytes are damaged");
}

static bool take_integer(struct state *tree, const char *key, uint64_t *value)
{
    struct state_value found = state_get(state_root(tree), state_key_text(key));
    if (found.type != STATE_INTEGER) return false;
    *value = (uint64_t)found.integer;
    put_integer(tree, key, state_nil());
    return true;
}

/* Moves the numbers out of the tree, which then has only the two tables. */
static bool take_root(struct sessions *sessions)
{
    struct state *tree = sessions->tree;
    struct state_table *root = state_root(tree);
    uint64_t version;
    bool map = state_is_object(root) && state_count(root) == 5;
    state_begin(tree);
    bool numbers = map && take_integer(tree, "age_ms", &sessions->age_ms) &&
                   take_integer(tree, "clock_ms", &sessions->clock_ms) && take_integer(tree, "version", &version);
    state_commit(tree);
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
        corrupt(sessions, error); /* initialises them again */
        return format_check((uint64_t)version.integer, "the sessions", error);
    }
    if (!take_root(sessions) || !take_open(sessions) || !take_keys(sessions)) return corrupt(sessions, error);
    return ERROR_OK;
}

/* ---- kept replies ---- */

void kept_write(const struct kept *kept, struct buffer *out)
{
    uint8_t head[KEPT_HEAD];
    put_u64(head, kept->command_hash);
    put_u64(head + 8, kept->inputs_hash);
    put_u64(head + 16, kept->age_ms);
    put_u16(head + 24, (uint16_t)kept->code);
    buffer_append(out, head, sizeof head);
    buffer_append_slice(out, kept->reply);
}

bool kept_read(struct slice bytes, struct kept *kept)
{
    if (bytes.size < KEPT_HEAD || !error_from_number(get_u16(bytes.data + 24), &kept->code)) return false;
    kept->command_hash = get_u64(bytes.data);
    kept->inputs_hash = get_u64(bytes.data + 8);
    kept->age_ms = get_u64(bytes.data + 16);
    kept->reply = slice_of(bytes.data + KEPT_HEAD, bytes.size - KEPT_HEAD);
    return true;
}
