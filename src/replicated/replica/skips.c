/* The list of SKIP entries, and their payload. See skips.h. */
#include "replicated/replica/skips.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <assert.h>

void skips_deinit(struct skips *skips)
{
    memory_free(skips->list);
    *skips = (struct skips){0};
}

void skips_add(struct skips *skips, const struct raft_entry *entry)
{
    struct skip skip = {.at = entry->index};
    assert(entry->type == RAFT_SKIP);
    if (!skip_payload_decode(entry->payload.bytes, &skip.index)) return;
    skips_truncate(skips, skip.at);
    skips->list = memory_grow(skips->list, skips->count, &skips->capacity, sizeof *skips->list);
    skips->list[skips->count++] = skip;
}

void skips_truncate(struct skips *skips, raft_index from)
{
    while (skips->count > 0 && skips->list[skips->count - 1].at >= from)
        skips->count--;
}

const struct skip *skips_find(const struct skips *skips, raft_index index)
{
    for (size_t i = 0; i < skips->count; i++) {
        if (skips->list[i].index == index) return &skips->list[i];
    }
    return NULL;
}

bool skips_invalidate(const struct skips *skips, raft_index index)
{
    for (size_t i = 0; i < skips->count; i++) {
        if (skips->list[i].index <= index && index < skips->list[i].at) return true;
    }
    return false;
}

void skip_payload_encode(raft_index index, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    mp_put_u64(&map, "index", index);
}

bool skip_payload_decode(struct slice payload, raft_index *index)
{
    static const struct mp_limits limits = {.depth = 1, .elements = 3, .bytes = 64};
    return mp_check(payload, &limits, NULL) == ERROR_OK && mp_get_u64(payload, "index", index);
}
