/*
 * Read sets (readers.h). A dependency is the hash of something that can be read: a key, the keys
 * with a prefix, the order of a list, or all that is within the keys with a prefix. The empty
 * prefix stands for the whole table. A write looks up the few dependencies that it affects; each
 * dependency lists its readers.
 */
#include "replicated/state/readers.h"

#include "base/memory.h"
#include "replicated/state/internal.h"

#define READS_MAX 4096 /* a reader with more reads than this becomes coarser */
/* A reader with more reads than this at GRANULARITY_TABLES is notified of every change. */
#define COARSE_MAX 256
#define LARGE_KEYS 64 /* a table with so many keys is large */
#define PREFIX_MAX 63 /* bytes; a longer prefix is cut */
#define SLOTS_MIN  64

/* A dependency's hash is a path's hash plus one of these. */
enum { READ_KEY, READ_RANGE, READ_ORDER, READ_WITHIN, READ_ANYTHING };
#define PREFIX_OFFSET 8 /* distinguishes the path of a prefix from that of the equal key */

struct state_dependency {
    uint64_t hash;
    struct state_dependency *next;
    struct state_read *reads; /* at least one */
};

struct state_read {
    struct state_reader *reader;
    struct state_dependency *dependency;
    struct state_read *next, **back; /* among the dependency's reads */
    struct state_read *earlier;      /* among the reader's reads */
    /* the dependencies that replace this one at GRANULARITY_RANGES and GRANULARITY_TABLES */
    uint64_t range_hash, table_hash;
};

struct state_reader *state_reading;

static struct state_dependency **find(const struct state_readers *readers, uint64_t hash)
{
    struct state_dependency **at = &readers->slots[hash & (readers->slot_count - 1)];
    while (*at && (*at)->hash != hash)
        at = &(*at)->next;
    return at;
}

static void grow(struct state_readers *readers)
{
    struct state_dependency **old = readers->slots, *next;
    size_t count = readers->slot_count;
    readers->slot_count = count ? 2 * count : SLOTS_MIN;
    readers->slots = memory_zero(readers->slot_count, sizeof *old);
    for (size_t i = 0; i < count; i++) {
        for (struct state_dependency *dependency = old[i]; dependency; dependency = next) {
            next = dependency->next;
            dependency->next = NULL;
            *find(readers, dependency->hash) = dependency;
        }
    }
    memory_free(old);
}

/* Returns the path of the first `size` bytes of a key. If `size` is 0, the key is not used. */
static uint64_t prefix_path(uint64_t path, const struct state_key *key, size_t size)
{
    if (size == 0) return path;
    return path_below(path, state_key_string(slice_of(key->string.data, size))) + PREFIX_OFFSET;
}

/* Returns the sizes of a key's prefixes as a set of bits: only 0 for an integer or null. */
static uint64_t prefix_sizes_of(const struct state_key *key)
{
    const size_t size = key && key->is_string ? key->string.size : 0;
    return size < PREFIX_MAX ? (UINT64_C(2) << size) - 1 : UINT64_MAX;
}

/* ---- reads ---- */

/* The dependency of one read at each granularity. */
struct read_hashes {
    uint64_t at[GRANULARITY_COUNT];
};

static void add_dependency(struct state_reader *reader, struct read_hashes hashes)
{
    const uint64_t hash = hashes.at[reader->granularity];
    struct state_readers *readers = reader->readers;
    if (readers->count == readers->slot_count) grow(readers);
    struct state_dependency **at = find(readers, hash), *dependency = *at;
    if (dependency && dependency->reads->reader == reader) return;

    if (!dependency) {
        dependency = *at = pool_alloc(sizeof *dependency);
        *dependency = (struct state_dependency){.hash = hash};
        readers->count++;
    }

    struct state_read *read = pool_alloc(sizeof *read);
    *read = (struct state_read){.reader = reader,
                                .dependency = dependency,
                                .next = dependency->reads,
                                .back = &dependency->reads,
                                .earlier = reader->reads,
                                .range_hash = hashes.at[GRANULARITY_RANGES],
                                .table_hash = hashes.at[GRANULARITY_TABLES]};
    if (read->next) read->next->back = &read->next;
    dependency->reads = reader->reads = read;
    reader->count++;
}

static void make_coarser(struct state_reader *reader)
{
    assert(reader->granularity < GRANULARITY_TABLES);
    const struct state_reader before = *reader;
    struct read_hashes *hashes = memory_alloc(reader->count * sizeof *hashes);
    size_t count = 0;
    for (const struct state_read *read = reader->reads; read; read = read->earlier)
        hashes[count++] = (struct read_hashes){{0, read->range_hash, read->table_hash}};
    assert(count == reader->count);
    state_reader_forget(reader);
    reader->granularity = before.granularity + 1;
    reader->prefix_sizes = before.prefix_sizes;
    reader->readers->coarse_count++;
    for (size_t i = 0; i < count; i++)
        add_dependency(reader, hashes[i]);
    memory_free(hashes);
}

/* Returns the largest among a table and the tables around it, or null if none of them is large. */
static const struct state_table *largest_around(const struct state_table *table)
{
    const struct state_table *largest = table;
    while (table->depth > 1) {
        table = table->parent;
        if (table->count >= largest->count) largest = table;
    }
    return largest->count >= LARGE_KEYS ? largest : NULL;
}

/* If the table is large and the current reader has read a range of it that contains `key`, sets
 * *hash to all that is within the narrowest such range, and returns true. */
static bool find_range(const struct state_table *table, struct state_key key, uint64_t *hash)
{
    if (table->count < LARGE_KEYS) return false;
    bool found = false;
    for (uint64_t sizes = state_reading->prefix_sizes & prefix_sizes_of(&key); sizes;
         sizes &= sizes - 1) {
        const uint64_t path =
            prefix_path(state_table_path(table), &key, (size_t)__builtin_ctzll(sizes));
        const struct state_dependency *range = *find(state_reading->readers, path + READ_RANGE);
        if (!range || range->reads->reader != state_reading) continue;
        *hash = path + READ_WITHIN;
        found = true;
    }
    return found;
}

/* Notes a read of something within table[key], or of the table itself if `key` is null. */
static void add_read(const struct state_table *table, const struct state_key *key, uint64_t hash)
{
    struct state_reader *reader = state_reading;
    if (reader->everything) return;
    struct read_hashes hashes = {{hash, hash, hash}};
    const struct state_table *large = largest_around(table);
    if (large) {
        uint64_t *range_hash = &hashes.at[GRANULARITY_RANGES];
        bool found = key && find_range(table, *key, range_hash);
        for (; !found && table != large; table = table->parent)
            found = find_range(table->parent, table_key(table), range_hash);
        hashes.at[GRANULARITY_TABLES] = state_table_path(large) + READ_WITHIN;
    }
    add_dependency(reader, hashes);
    while (reader->granularity < GRANULARITY_TABLES && reader->count > READS_MAX)
        make_coarser(reader);
    if (reader->granularity == GRANULARITY_TABLES && reader->count > COARSE_MAX)
        state_read_anything();
}

void state_read_key(const struct state_table *table, struct state_key key)
{
    const uint64_t path = state_table_path(table);
    add_read(table, &key, path_below(path, key) + READ_KEY);
    if (!key.is_string) add_read(table, &key, path + READ_ORDER);
}

void state_read_field(const struct state_table *table, struct state_key key, struct state_key field)
{
    const uint64_t path = path_below(state_table_path(table), key);
    add_read(table, &key, path_below(path, field) + READ_KEY);
    if (!field.is_string) add_read(table, &key, path + READ_ORDER);
}

/* Returns the bytes that all keys of the range begin with. */
static struct slice prefix_of(const struct state_range *range)
{
    const struct state_key *from = range->from, *to = range->to;
    if (range->prefix.size > 0 || !from || !to || !from->is_string || !to->is_string)
        return range->prefix;
    size_t size = 0;
    while (size < from->string.size && size < to->string.size &&
           from->string.data[size] == to->string.data[size])
        size++;
    return slice_of(from->string.data, size);
}

void state_read_range(const struct state_table *table, const struct state_range *range)
{
    const struct state_key prefix = state_key_string(range ? prefix_of(range) : (struct slice){0});
    size_t size = prefix.string.size < PREFIX_MAX ? prefix.string.size : PREFIX_MAX;
    state_reading->prefix_sizes |= UINT64_C(1) << size;
    state_reading->readers->prefix_sizes |= state_reading->prefix_sizes;
    add_read(table, NULL, prefix_path(state_table_path(table), &prefix, size) + READ_RANGE);
}

/* Notes reads of the tables in a packed table, which has the path hash `path` and is within
 * table[key]. A record is never large, so `table` and `key` can stand for their places. */
static void read_packed_tables(const struct state_table *table, const struct state_key *key,
                               uint64_t path, struct slice bytes)
{
    struct state_field field;
    for (struct packed_reader reader = packed_read(bytes); packed_next(&reader, &field);) {
        if (field.value.type != STATE_TABLE) continue;
        const uint64_t below = path_below(path, field.key);
        add_read(table, key, below + READ_RANGE);
        read_packed_tables(table, key, below, field.value.string);
    }
}

static void visit_read(struct state_key key, struct state_slot *slot, void *parent)
{
    if (slot->type == STATE_TABLE) state_read_deep(slot->table);
    if (slot->type != SLOT_PACKED) return;
    const uint64_t path = path_below(state_table_path(parent), key);
    add_read(parent, &key, path + READ_RANGE);
    if (slot->packed->height > 1)
        read_packed_tables(parent, &key, path, packed_bytes(slot->packed));
}

void state_read_deep(const struct state_table *table)
{
    state_read_range(table, NULL);
    if (table->nested > 0) table_each(table, visit_read, (void *)table);
    if (table->is_proxy && table->packed->height > 1)
        read_packed_tables(table, NULL, state_table_path(table), packed_bytes(table->packed));
}

void state_read_anything(void)
{
    if (state_reading->everything) return;
    state_reader_forget(state_reading);
    add_dependency(state_reading,
                   (struct read_hashes){{READ_ANYTHING, READ_ANYTHING, READ_ANYTHING}});
    state_reading->everything = true;
}

void state_reader_forget(struct state_reader *reader)
{
    if (reader->granularity > GRANULARITY_KEYS) reader->readers->coarse_count--;
    reader->granularity = GRANULARITY_KEYS;
    reader->prefix_sizes = 0;
    reader->everything = false;

    for (; reader->reads; reader->count--) {
        struct state_read *read = reader->reads;
        struct state_dependency *dependency = read->dependency;
        assert(read->reader == reader);
        reader->reads = read->earlier;
        *read->back = read->next;
        if (read->next) read->next->back = read->back;
        pool_free(read, sizeof *read);
        if (dependency->reads) continue;

        *find(reader->readers, dependency->hash) = dependency->next;
        reader->readers->count--;
        pool_free(dependency, sizeof *dependency);
    }
}

/* ---- writes ---- */

static void touch(struct state_readers *readers, uint64_t hash)
{
    for (const struct state_dependency *dependency; (dependency = *find(readers, hash));) {
        struct state_reader *reader = dependency->reads->reader;
        state_reader_forget(reader);
        readers->touched(readers->context, reader);
    }
}

/* Touches the dependencies of one kind for each prefix of a key, including the empty one. */
static void touch_prefixes(struct state_readers *readers, uint64_t path,
                           const struct state_key *key, uint64_t kind)
{
    for (uint64_t sizes = (readers->prefix_sizes | 1) & prefix_sizes_of(key); sizes;
         sizes &= sizes - 1)
        touch(readers, prefix_path(path, key, (size_t)__builtin_ctzll(sizes)) + kind);
}

static void wrote(void *context, const struct state_table *table, const struct state_key *key)
{
    struct state_readers *readers = context;
    const uint64_t path = state_table_path(table);
    touch_prefixes(readers, path, key, READ_RANGE);
    touch(readers, key ? path_below(path, *key) + READ_KEY : path + READ_ORDER);
    if (readers->coarse_count == 0) return;
    touch_prefixes(readers, path, key, READ_WITHIN);
    for (; table->depth > 1; table = table->parent) {
        const struct state_key outer = table_key(table);
        touch_prefixes(readers, state_table_path(table->parent), &outer, READ_WITHIN);
    }
}

void state_readers_touch(const struct state *state, const struct state_table *table,
                         struct state_key key)
{
    if (state->observer && state->observer->wrote == wrote && table->status == TABLE_ATTACHED)
        wrote(state->observer->context, table, &key);
}

void state_readers_advance(struct state_readers *readers)
{
    touch(readers, READ_ANYTHING);
}

void state_readers_init(struct state_readers *readers,
                        void (*touched)(void *, struct state_reader *), void *context)
{
    *readers = (struct state_readers){
        .observer = {.wrote = wrote, .context = readers}, .touched = touched, .context = context};
    grow(readers);
}

void state_readers_deinit(struct state_readers *readers)
{
    assert(readers->count == 0);
    assert(readers->coarse_count == 0);
    memory_free(readers->slots);
}
