/* The outline of a handler's command: see provenance.h. */
#include "base/types/provenance.h"

#include "base/hash.h"

#define HASH_BITS 40
#define HASH_MASK ((UINT64_C(1) << HASH_BITS) - 1)

struct walk {
    struct mp_reader reader;
    uint64_t bit; /* of the next value */
    /* Either `is_copied` adds bits to `copied`, or the values that have a bit are added to `hash`. */
    bool (*is_copied)(const void *context, const struct mp_item *value);
    const void *context;
    uint64_t copied, hash;
};

static void walk_value(struct walk *walk, unsigned depth, bool is_key)
{
    const uint8_t *start = walk->reader.at;
    struct mp_item item;
    if (depth > VALUE_DEPTH_MAX + 1 || !mp_read(&walk->reader, &item)) {
        walk->reader.at = walk->reader.end;
        return;
    }
    bool is_container = item.type == MP_ARRAY || item.type == MP_MAP, counts = is_container || is_key;
    if (!counts) {
        if (walk->is_copied != NULL && walk->is_copied(walk->context, &item)) walk->copied |= walk->bit;
        counts = walk->copied & walk->bit;
        if (walk->bit << 1 != 0) walk->bit <<= 1;
    }
    if (counts) walk->hash = hash_seeded(start, (size_t)(walk->reader.at - start), walk->hash);
    for (uint32_t i = 0; is_container && i < item.count && !mp_at_end(&walk->reader); i++) {
        if (item.type == MP_MAP) walk_value(walk, depth + 1, true);
        walk_value(walk, depth + 1, false);
    }
}

uint64_t provenance_outline(uint64_t origin_hash, struct slice command,
                            bool (*is_copied)(const void *context, const struct mp_item *value), const void *context)
{
    struct walk walk = {mp_reader_of(command), HASH_MASK + 1, is_copied, context, 0, 0};
    walk_value(&walk, 0, false);
    return walk.copied | (origin_hash & HASH_MASK) | 1;
}

uint64_t provenance_digest(uint64_t outline, uint64_t first, struct slice command)
{
    struct walk walk = {mp_reader_of(command), HASH_MASK + 1, NULL, NULL, first & ~HASH_MASK, outline & HASH_MASK};
    if (outline == 0) return 0;
    walk_value(&walk, 0, false);
    return walk.copied | (walk.hash & HASH_MASK) | 1;
}
