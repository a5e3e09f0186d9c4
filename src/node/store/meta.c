/* Encodes and decodes the rows of `meta`: meta.h. Most share one layout: a name and up to three
 * numbers. */
#include "node/store/meta.h"

#include "base/hash.h"
#include "raft/types/snapshot_meta.h"

#include <string.h>

#define CHECKSUM_SIZE 8

const char *store_meta_name(enum store_meta_key key)
{
    static const char *const names[] = {"",     "identity",           "hard state", "snapshot meta",
                                        "base", "first configuration"};
    return names[key];
}

/* ---- writing ---- */

static void append_u64(struct buffer *out, uint64_t value)
{
    uint8_t bytes[8];
    put_u64(bytes, value);
    buffer_append(out, bytes, sizeof bytes);
}

static void append_named(struct buffer *out, const char *name, const uint64_t *numbers,
                         size_t count)
{
    buffer_append_byte(out, FORMAT_VERSION);
    buffer_append_byte(out, (uint8_t)strlen(name));
    buffer_append_text(out, name);
    for (size_t i = 0; i < count; i++)
        append_u64(out, numbers[i]);
}

void store_meta_encode(const struct store_meta *meta, enum store_meta_key key, struct buffer *out)
{
    const struct identity *identity = &meta->identity;
    const struct raft_hard_state *hard_state = &meta->hard_state;
    const struct raft_log_base *base = &meta->base;
    size_t from = out->size;

    switch (key) {
    case STORE_META_IDENTITY:
        append_named(out, identity->id,
                     (const uint64_t[]){identity->incarnation, identity->cluster}, 2);
        break;
    case STORE_META_HARD_STATE:
        append_named(out, hard_state->vote.text,
                     (const uint64_t[]){hard_state->term, hard_state->promise_us}, 2);
        break;
    case STORE_META_SNAPSHOT: raft_snapshot_meta_encode(&meta->snapshot, out); break;
    case STORE_META_BASE:
        append_named(out, "", (const uint64_t[]){base->index, base->term, base->chain}, 3);
        break;
    case STORE_META_FIRST: buffer_append_slice(out, meta->first); break;
    }

    append_u64(out, hash_seeded(out->data + from, out->size - from, key));
}

/* ---- reading ---- */

static enum error_code unseal(struct slice *bytes, enum store_meta_key key, struct error *error)
{
    const char *what = store_meta_name(key);
    if (bytes->size < CHECKSUM_SIZE) return error_set(error, ERROR_CORRUPT, "%s: cut short", what);
    bytes->size -= CHECKSUM_SIZE;
    if (get_u64(bytes->data + bytes->size) == hash_seeded(bytes->data, bytes->size, key))
        return ERROR_OK;
    return error_set(error, ERROR_CORRUPT, "%s: its checksum does not match", what);
}

static enum error_code read_named(struct slice bytes, const char *what, char name[ID_MAX + 1],
                                  uint64_t *numbers, size_t count, struct error *error)
{
    if (bytes.size < 2) return error_set(error, ERROR_CORRUPT, "%s: cut short", what);
    if (format_check(bytes.data[0], what, error) != ERROR_OK) return ERROR_VERSION;
    size_t size = bytes.data[1];
    if (size > ID_MAX || bytes.size != 2 + size + 8 * count)
        return error_set(error, ERROR_CORRUPT, "%s: its length is wrong", what);
    memcpy(name, bytes.data + 2, size);
    name[size] = 0;
    for (size_t i = 0; i < count; i++)
        numbers[i] = get_u64(bytes.data + 2 + size + 8 * i);
    return ERROR_OK;
}

enum error_code store_meta_decode(struct slice bytes, enum store_meta_key key,
                                  struct store_meta *meta, struct error *error)
{
    const char *what = store_meta_name(key);
    char name[ID_MAX + 1];
    uint64_t numbers[3];
    enum error_code code = unseal(&bytes, key, error);
    if (code) return code;

    switch (key) {
    case STORE_META_IDENTITY:
        code = read_named(bytes, what, meta->identity.id, numbers, 2, error);
        if (code) return code;
        meta->identity.incarnation = numbers[0];
        meta->identity.cluster = numbers[1];
        break;
    case STORE_META_HARD_STATE:
        code = read_named(bytes, what, meta->hard_state.vote.text, numbers, 2, error);
        if (code) return code;
        meta->hard_state.term = numbers[0];
        meta->hard_state.promise_us = numbers[1];
        break;
    case STORE_META_SNAPSHOT: return raft_snapshot_meta_decode(bytes, &meta->snapshot, error);
    case STORE_META_BASE:
        code = read_named(bytes, what, name, numbers, 3, error);
        if (!code) meta->base = (struct raft_log_base){numbers[0], numbers[1], numbers[2]};
        break;
    case STORE_META_FIRST: meta->first = bytes; break;
    }
    return code;
}
