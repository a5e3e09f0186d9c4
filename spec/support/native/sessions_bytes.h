/*
 * Sessions as bytes and back, in one go. A node does both in steps (sessions_snapshot,
 * sessions_restored).
 */
#ifndef MOONCLAVE_NATIVE_SESSIONS_BYTES_H
#define MOONCLAVE_NATIVE_SESSIONS_BYTES_H

#include "base/msgpack/mp.h"
#include "native/state_decode.h"
#include "replicated/replica/sessions/sessions.h"

static inline void sessions_encode(const struct sessions *sessions, struct buffer *out)
{
    struct buffer head = {0};
    idempotency_write_head(&sessions->keys, &head);
    struct mp_map map = mp_map_begin(out);
    mp_write_integer(mp_put(&map, "clock_ms"), (int64_t)sessions->clock_ms);
    mp_write_string(mp_put(&map, "key_head"), buffer_slice(&head));
    state_encode(sessions->keys.blocks, mp_put(&map, "keys"));
    state_encode(sessions->open, mp_put(&map, "open"));
    for (uint64_t period = 0; period < 2; period++) {
        const struct state_table *shares =
            state_get_table(state_root(sessions->tree), KEYS_SHARES(period));
        if (shares != NULL)
            state_encode(shares, mp_put(&map, period == 0 ? "shares_even" : "shares_odd"));
    }
    mp_write_integer(mp_put(&map, "version"), FORMAT_VERSION);
    buffer_deinit(&head);
}

/* Decodes into newly initialised sessions, which are empty again after a failure. Fails with
 * VERSION, or with CORRUPT if the bytes are not exactly what sessions_encode writes. */
static inline enum error_code sessions_decode(struct sessions *sessions, struct slice bytes,
                                              struct error *error)
{
    static const struct mp_limits limits = {.depth = 5, .elements = UINT32_MAX, .bytes = SIZE_MAX};
    struct state_table *root;
    if (mp_check(bytes, &limits, NULL) != ERROR_OK || state_decode(bytes, &root, NULL) != ERROR_OK)
        return error_set(error, ERROR_CORRUPT, "the sessions are not readable");
    state_begin(sessions->tree);
    state_put_root(sessions->tree, root);
    state_commit(sessions->tree);
    enum error_code code = sessions_restored(sessions, error);
    if (code != ERROR_OK) return code;
    struct buffer again = {0};
    sessions_encode(sessions, &again);
    bool same = slice_equal(buffer_slice(&again), bytes);
    buffer_deinit(&again);
    if (same) return ERROR_OK;
    sessions_deinit(sessions);
    sessions_init(sessions);
    return error_set(error, ERROR_CORRUPT,
                     "the sessions are not written as this program writes them");
}

#endif
