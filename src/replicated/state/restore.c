/*
 * Builds a tree from bytes that arrive in pieces.
 *
 * Canonical bytes have their keys in order, so each key is added after the last one, without a
 * search, and keys out of order are rejected. The tree's hash is computed meanwhile. An announced
 * count gets no memory in advance (except in hash_index.c, in proportion to the keys that have
 * arrived). An incomplete element waits for the next piece.
 */
#include "replicated/state/internal.h"

#include "base/memory.h"

/* A table that is being read. */
struct reading {
    struct state_table *table;
    uint32_t count, left; /* announced, and still to come */
    bool map;
    bool has_key; /* a map's key was read, its value was not */
    bool begun;   /* `key` is the last key */
    struct state_key key;
    struct buffer key_bytes;
};

struct state_restore {
    struct state *state; /* what has been read */
    struct reading stack[VALUE_DEPTH_MAX];
    unsigned depth, depth_max;
    bool whole;
    bool announces_system_root, has_root; /* has_root: the root has begun */
    struct buffer rest;                   /* of an incomplete element */
    struct error failure;
};

/* ---- one element ---- */

static enum error_code fail(struct state_restore *restore, const char *what)
{
    return error_set(&restore->failure, ERROR_CORRUPT, "the state's bytes: %s", what);
}

static enum error_code take_key(struct state_restore *restore, struct reading *reading,
                                const struct mp_item *item)
{
    struct state_key key;
    const char *wrong = key_of_item(item, &key);
    if (wrong) return fail(restore, wrong);
    if (reading->begun && state_key_compare(key, reading->key) <= 0)
        return fail(restore, "its keys are out of order");
    if (key.is_string && reading->table->index)
        hash_index_prefetch(reading->table->index, key.string);
    if (key.is_string) { /* the key must outlive the current piece */
        buffer_clear(&reading->key_bytes);
        buffer_append_slice(&reading->key_bytes, key.string);
        key.string = buffer_slice(&reading->key_bytes);
    }
    reading->key = key;
    reading->begun = reading->has_key = true;
    return ERROR_OK;
}

/* Consumes and returns the key of the open table's next value. In an array that is the next
 * index. */
static struct state_key key_of(struct reading *reading)
{
    assert(reading->left > 0);
    assert(reading->has_key == reading->map);
    if (!reading->map) reading->key = state_key_integer((int64_t)reading->table->length + 1);
    reading->has_key = false;
    reading->left--;
    return reading->key;
}

/* Closes the tables that are complete. Until then, a table's size is that of the complete tables in
 * it. */
static void close_tables(struct state_restore *restore)
{
    while (restore->depth > 0 && restore->stack[restore->depth - 1].left == 0) {
        struct state_table *table = restore->stack[--restore->depth].table;
        table_rehash(restore->state, table);
        table->size = size_around(table, table->size);
        if (restore->depth > 0) restore->stack[restore->depth - 1].table->size += table->size;
        pack_queue_add(table); /* a record that was split between two pieces */
        restore->whole =
            restore->depth == 0 && (!restore->announces_system_root || restore->state->system_root);
    }
}

static enum error_code open_table(struct state_restore *restore, const struct mp_item *item,
                                  struct slice head)
{
    if (restore->depth == restore->depth_max) return fail(restore, "tables within tables too deep");

    struct state_table *table;
    if (restore->depth == 0 && restore->has_root) {
        table = restore->state->system_root = state_build(item->type == MP_MAP);
        table->status = TABLE_ATTACHED;
        table->pack_queue = restore->state->pack_queue;
        table->factor = SYSTEM_ROOT_PATH;
        table->depth = 1;
    } else if (restore->depth == 0) {
        restore->has_root = true;
        table = restore->state->root; /* attached and empty */
        table->object = item->type == MP_MAP;
    } else {
        struct reading *outer = &restore->stack[restore->depth - 1];
        struct state_key key = key_of(outer);
        table = state_build(item->type == MP_MAP);
        table->status = TABLE_ATTACHED;
        table->pack_queue = outer->table->pack_queue;
        table->factor = key_factor(key, outer->table->depth);
        table->depth = (uint8_t)(outer->table->depth + 1u);
        const struct state_item *holder =
            table_append(outer->table, key, slot_of(state_of_table(table)), outer->count);
        table_set_parent(table, outer->table, holder ? item_key(holder) : key);
    }
    table->undecided = slice_equal(head, slice_of(UNDECIDED_HEAD, UNDECIDED_HEAD_SIZE));

    struct reading *reading = &restore->stack[restore->depth++];
    struct buffer key_bytes = reading->key_bytes;
    *reading = (struct reading){.table = table,
                                .count = item->count,
                                .left = item->count,
                                .map = item->type == MP_MAP,
                                .key_bytes = key_bytes};

    close_tables(restore);
    return ERROR_OK;
}

static enum error_code take_scalar(struct state_restore *restore, struct state_value value)
{
    assert(restore->depth > 0);
    struct reading *reading = &restore->stack[restore->depth - 1];
    struct state_key key = key_of(reading);
    struct state_slot slot = slot_of(value);
    struct state_table *table = reading->table;
    term_add(table, key, &slot);
    table_append(table, key, slot, reading->count);
    close_tables(restore);
    return ERROR_OK;
}

/* Reads the open table's next value if it is a record. Returns false, and reads nothing, if it is
 * not a record, is incomplete in this piece, or is malformed. */
static bool take_record(struct state_restore *restore, struct mp_reader *bytes)
{
    if (restore->depth == 0 || restore->depth == restore->depth_max) return false;
    struct reading *outer = &restore->stack[restore->depth - 1];
    if (outer->map && !outer->has_key) return false;
    struct packed *packed = packed_decode(bytes, restore->depth_max - restore->depth);
    if (!packed) return false;
    struct state_key key = key_of(outer);
    const struct state_slot slot = {.type = SLOT_PACKED, .packed = packed};
    term_add(outer->table, key, &slot);
    outer->table->size += packed->counted;
    table_append(outer->table, key, slot, outer->count);
    close_tables(restore);
    return true;
}

/* `bytes` are those that the item was read from. */
static enum error_code take(struct state_restore *restore, const struct mp_item *item,
                            struct slice bytes)
{
    if (!restore->has_root && !restore->announces_system_root && item->type == MP_BOOLEAN &&
        item->boolean) {
        restore->announces_system_root = true;
        return ERROR_OK;
    }
    if (restore->depth == 0 && item->type != MP_ARRAY && item->type != MP_MAP)
        return fail(restore, "not a tree");
    if (restore->depth > 0) {
        struct reading *reading = &restore->stack[restore->depth - 1];
        if (reading->map && !reading->has_key) return take_key(restore, reading, item);
    }
    struct state_value value;
    const char *wrong = value_of_item(item, &value);
    if (wrong) return fail(restore, wrong);
    return value.type == STATE_TABLE ? open_table(restore, item, bytes)
                                     : take_scalar(restore, value);
}

/* ---- beginning and end ---- */

struct state_restore *state_restore_begin(unsigned depth_max)
{
    assert(depth_max <= VALUE_DEPTH_MAX);
    struct state_restore *restore = memory_zero(1, sizeof *restore);
    restore->depth_max = depth_max;
    restore->state = state_new();
    restore->state->root->size = 0; /* a table is counted only when it is complete */
    return restore;
}

void state_restore_free(struct state_restore *restore)
{
    if (!restore) return;
    for (unsigned i = 0; i < VALUE_DEPTH_MAX; i++)
        buffer_deinit(&restore->stack[i].key_bytes);
    buffer_deinit(&restore->rest);
    state_free(restore->state);
    memory_free(restore);
}

bool state_restore_whole(const struct state_restore *restore)
{
    return restore->whole;
}

uint64_t state_restore_bytes(const struct state_restore *restore)
{
    uint64_t bytes = state_bytes(restore->state);
    if (restore->depth == 0) return bytes;
    uint64_t open = 0;
    for (unsigned i = restore->depth; i > 0; i--) {
        const struct state_table *table = restore->stack[i - 1].table;
        open = size_around(table, table->size + open);
    }
    return bytes - restore->stack[0].table->size + open;
}

enum error_code state_restore_feed(struct state_restore *restore, struct slice bytes, size_t *used,
                                   struct error *error)
{
    size_t given = bytes.size;
    bool waiting = restore->rest.size > 0;
    if (waiting) {
        buffer_append_slice(&restore->rest, bytes);
        bytes = buffer_slice(&restore->rest);
    }

    struct mp_reader reader = mp_reader_of(bytes);
    struct mp_item item;
    bool malformed = false;
    enum error_code code = restore->failure.code;
    while (!code && !restore->whole) {
        if (take_record(restore, &reader)) continue;
        const uint8_t *start = reader.at;
        if (!mp_read(&reader, &item) && !mp_read_some(&reader, &item, &malformed))
            break; /* mp_read_some sets `malformed` */
        code = take(restore, &item, slice_of(start, (size_t)(reader.at - start)));
    }
    if (!code && malformed) code = fail(restore, "malformed msgpack");
    if (code) return error_set(error, code, "%s", restore->failure.text);

    size_t left = mp_rest(&reader).size;
    assert(!restore->whole || left <= given);
    *used = restore->whole ? given - left : given;
    if (restore->whole) {
        buffer_clear(&restore->rest);
    } else if (waiting) {
        buffer_consume(&restore->rest, bytes.size - left);
    } else {
        buffer_append(&restore->rest, reader.at, left);
    }
    return ERROR_OK;
}

enum error_code state_restore_finish(struct state_restore *restore, uint64_t hash,
                                     struct state *state, struct error *error)
{
    assert(!state->open && !state->snapshot);
    enum error_code code = restore->failure.code;
    if (!code && !restore->whole) code = fail(restore, "it ends in the middle");
    if (!code && restore->state->hash != hash)
        code = error_set(&restore->failure, ERROR_CONFLICT,
                         "this program computes a different hash than the recorded one. Another "
                         "release of Moonclave probably wrote the data: use that release. "
                         "Otherwise, suspect faulty memory");
    if (code) return error_set(error, code, "%s", restore->failure.text);

    assert(restore->depth == 0);
    struct state *old = restore->state;
    const struct state before = *state;
    state->root = old->root;
    state->system_root = old->system_root;
    state->hash = old->hash;
    state->pack_queue = old->pack_queue;
    state->pack_queue->state = state;

    old->pack_queue = before.pack_queue;
    old->pack_queue->state = old;
    old->root = before.root;
    old->system_root = before.system_root;
    old->hash = before.hash;
    root_detach(old, old->root); /* pointers into it become invalid */
    return ERROR_OK;
}
