/*
 * Rejects a request whose maps would take quadratic time to become Lua tables. Every node decodes a
 * command, and no budget covers that. The decoder (replicated/vm/values.c) is frozen, so the
 * request must not reach the log.
 *
 * Lua puts an integer key into the slot `key % (size - 1)` of a hash table whose size is a power of
 * two, and chains the keys of a slot. Each new key may walk a whole chain, even that of another
 * slot, so it is the longest chain that must be limited. This file counts the chains for each size
 * that the table has while it is filled.
 *
 * Only integers need this. Lua hashes strings with a random seed, and the decoder accepts no other
 * keys. Ids, timestamps and multiples of 1000 or 1024 pass. Multiples of 1023 or 65535 may not, nor
 * may tens of thousands of coordinates that are packed as `x << 32 | y`.
 */
#include "node/host/requests/internal.h"

#include "base/memory.h"
#include "replicated/state/state.h"

#include <stdlib.h>

/* The decoder creates a table with up to this many slots. Only a larger one is ever resized. */
#define PRESIZED_MAX 4096
/* The longest chain in a table of up to that size, and in a larger one, whose chains miss the
 * processor's cache. Daily timestamps have chains of 45 keys, and weekly ones of 315 at 4096
 * slots. */
#define CHAIN_MAX       320
#define LARGE_CHAIN_MAX 96

#define COLLIDING \
    "a map in the arguments has too many integer keys that collide in Lua's hash table, which " \
    "would stall the cluster: send the keys as strings, or send a list of pairs"
#define REPEATED "a large map in the arguments has the same key twice: send each key once"

struct key {
    struct state_key key;
    bool has_null; /* its value is null */
};

struct map {
    struct key *keys; /* in the order of the request */
    size_t count, capacity;
    size_t announced; /* more than `count` if the decoder would give up early */
    bool has_integer, has_null;
};

/* Returns true if a table of `size` slots has a long chain when it is filled with the first
 * keys. */
static bool collide_at(const uint64_t *keys, size_t count, size_t size)
{
    const unsigned max = size <= PRESIZED_MAX ? CHAIN_MAX : LARGE_CHAIN_MAX;
    uint16_t *chains = memory_zero(size, sizeof *chains);
    bool collide = false;
    for (size_t i = 0; i < count && i < size && !collide; i++)
        collide = ++chains[keys[i] % (size - 1)] > max;
    memory_free(chains);
    return collide;
}

/* Keys from 1 to twice the number of keys are too dense for long chains. But Lua may move them to
 * the table's array, and the hash table then grows again from its smallest size. */
static bool has_long_chain(const struct map *map, bool drops_nulls)
{
    size_t stored = 0, sparse_count = 0;
    for (size_t i = 0; i < map->count; i++)
        stored += !(drops_nulls && map->keys[i].has_null);

    uint64_t *sparse = memory_alloc(map->count * sizeof *sparse);
    size_t size_min = map->announced < PRESIZED_MAX ? map->announced : PRESIZED_MAX;
    for (const struct key *at = map->keys; at < map->keys + map->count; at++) {
        if (at->key.is_string || (drops_nulls && at->has_null)) continue;
        if (at->key.integer < 1 || (uint64_t)at->key.integer > 2 * stored)
            sparse[sparse_count++] = (uint64_t)at->key.integer;
        else if (map->count > PRESIZED_MAX)
            size_min = CHAIN_MAX;
    }

    bool collide = false;
    for (size_t size = 2; size / 2 < map->announced && !collide; size *= 2)
        collide = size >= size_min && collide_at(sparse, sparse_count, size);
    memory_free(sparse);
    return collide;
}

static int compare_keys(const void *one, const void *other)
{
    return state_key_compare(((const struct key *)one)->key, ((const struct key *)other)->key);
}

static bool is_ascending(const struct map *map)
{
    size_t at = 1;
    while (at < map->count && compare_keys(&map->keys[at - 1], &map->keys[at]) < 0)
        at++;
    return at >= map->count;
}

/* Sorts the keys, unless they are canonical already, as those from JSON and from api.lua are. */
static bool repeats_key(struct map *map)
{
    if (is_ascending(map)) return false;
    qsort(map->keys, map->count, sizeof *map->keys, compare_keys);
    return !is_ascending(map);
}

/* Whether the decoder keeps a null depends on the app's declarations, so both cases are counted. A
 * repeated key would hide the keys that fill a table. With a null it also deletes the first one,
 * and Lua resizes a full table again for each key that is added and deleted. */
static const char *check_keys(struct map *map)
{
    if (map->has_integer &&
        (has_long_chain(map, false) || (map->has_null && has_long_chain(map, true))))
        return COLLIDING;
    const bool matters = map->count > PRESIZED_MAX && (map->has_integer || map->has_null);
    return matters && repeats_key(map) ? REPEATED : NULL;
}

static const char *check_items(struct mp_reader *reader, uint64_t count, unsigned depth);

static const char *check_large_map(struct mp_reader *reader, uint32_t count, unsigned depth)
{
    if (count > mp_rest(reader).size) return NULL; /* The body is not msgpack. */
    struct map map = {.announced = count};
    struct mp_item item;
    const char *wrong = NULL;
    for (; count > 0 && wrong == NULL; count--) {
        /* The decoder gives up at a key of another type, but has stored the earlier keys. */
        const bool is_key = mp_read(reader, &item) && !mp_at_end(reader) &&
                            (item.type == MP_STRING || item.type == MP_INTEGER);
        if (!is_key) {
            reader->at = reader->end;
            break;
        }

        const struct key key = {item.type == MP_STRING ? state_key_string(item.string)
                                                       : state_key_integer(item.integer),
                                .has_null = *reader->at == 0xc0};
        map.keys = memory_grow(map.keys, map.count, &map.capacity, sizeof *map.keys);
        map.keys[map.count++] = key;
        map.has_integer |= !key.key.is_string;
        map.has_null |= key.has_null;
        wrong = check_items(reader, 1, depth);
    }

    if (wrong == NULL) wrong = check_keys(&map);
    memory_free(map.keys);
    return wrong;
}

/* Reads `count` values, or as many as the decoder would. */
static const char *check_items(struct mp_reader *reader, uint64_t count, unsigned depth)
{
    struct mp_item item;
    const char *wrong = NULL;
    if (depth > MP_SCAN_DEPTH_MAX) reader->at = reader->end;
    for (; count > 0 && wrong == NULL && mp_read(reader, &item); count--) {
        if (item.type == MP_ARRAY)
            wrong = check_items(reader, item.count, depth + 1);
        else if (item.type == MP_MAP && item.count <= CHAIN_MAX)
            wrong = check_items(reader, 2 * (uint64_t)item.count, depth + 1);
        else if (item.type == MP_MAP)
            wrong = check_large_map(reader, item.count, depth + 1);
    }
    return wrong;
}

const char *collisions_check(struct slice body)
{
    if (body.size <= 2 * CHAIN_MAX) return NULL; /* A key and its value take two bytes. */
    struct mp_reader reader = mp_reader_of(body);
    return check_items(&reader, 1, 0);
}
