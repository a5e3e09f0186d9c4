/* Builds a table of the state from msgpack, with keys in any order. A node only restores
 * snapshots. */
#ifndef MOONCLAVE_NATIVE_STATE_DECODE_H
#define MOONCLAVE_NATIVE_STATE_DECODE_H

#include "replicated/state/internal.h"

static inline enum error_code decode_container(struct mp_reader *reader, const struct mp_item *head,
                                               unsigned depth, struct state_table **built,
                                               struct error *error)
{
    if (depth > VALUE_DEPTH_MAX)
        return error_set(error, ERROR_TOO_LARGE, "tables within tables deeper than %d",
                         VALUE_DEPTH_MAX);
    bool map = head->type == MP_MAP;
    struct state_table *table = state_build(map);
    for (uint32_t i = 0; i < head->count; i++) {
        struct state_key key = state_key_integer((int64_t)i + 1);
        struct state_value value = state_nil();
        struct mp_item item;
        const char *wrong = NULL;
        if (map) wrong = mp_read(reader, &item) ? key_of_item(&item, &key) : "malformed msgpack";
        if (!wrong)
            wrong = mp_read(reader, &item) ? value_of_item(&item, &value) : "malformed msgpack";
        enum error_code code = wrong ? error_set(error, ERROR_BAD_REQUEST, "%s", wrong) : ERROR_OK;
        if (!code && value.type == STATE_TABLE)
            code = decode_container(reader, &item, depth + 1, &value.table, error);
        if (code) {
            state_discard(table);
            return code;
        }
        state_put(NULL, table, key, value);
    }
    *built = table;
    return ERROR_OK;
}

/* Decodes one msgpack array or map into a new table. BAD_REQUEST: not an array or a map, or a key
 * or value that is not plain data; TOO_LARGE: deeper than VALUE_DEPTH_MAX. */
static inline enum error_code state_decode(struct slice bytes, struct state_table **built,
                                           struct error *error)
{
    struct mp_reader reader = mp_reader_of(bytes);
    struct mp_item head;
    *built = NULL;
    if (!mp_read(&reader, &head) || (head.type != MP_ARRAY && head.type != MP_MAP))
        return error_set(error, ERROR_BAD_REQUEST, "not a msgpack array or map");
    enum error_code code = decode_container(&reader, &head, 1, built, error);
    if (code) return code;
    if (mp_at_end(&reader)) return ERROR_OK;
    state_discard(*built);
    *built = NULL;
    return error_set(error, ERROR_BAD_REQUEST, "bytes after the value");
}

#endif
