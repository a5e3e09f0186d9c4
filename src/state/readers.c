/*
 * Read sets (readers.h). A dependency is the hash of something that can be read: a key, the keys
 * with a prefix, the order of a list, or all that is within a table. A write looks up the few
 * dependencies that it affects; each dependency lists its readers.
 */
#include "state/readers.h"

#include "base/memory.h"
#include "state/internal.h"

#define READS_MAX 4096 /* a reader with more reads than this becomes coarse */
/* A coarse reader with more reads than this is notified of every change. */
#define COARSE_MAX 256
#define LARGE_KEYS 64 /* a table with so many keys is large */
#define PREFIX_MAX 63 /* bytes; a longer prefix is cut */
#define SLOTS_MIN  64

/* A dependency's hash is a path's hash plus one of these. */
enum { READ_KEY, READ_TABLE, READ_ORDER, READ_PREFIX, READ_WITHIN, READ_ANYTHING };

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
    uint64_t coarse_hash; /* the dependency that replaces this one when the reader becomes coarse */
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

static uint64_t prefix_hash(uint64_t path, struct slice key, size_t size)
{
    return path_below(path, state_key_string(slice_of(key.data, size))) + READ_PREFIX;
}

/* ---- reads ---- */

static void add_dependency(struct state_reader *reader, uint64_t hash, uint64_t coarse_hash)
{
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
    *read = (struct state_read){reader,        dependency, dependency->reads, &dependency->reads,
                                reader->reads, coarse_hash};
    if (read->next) read->next->back = &read->next;
    dependency->reads = reader->reads = read;
    reader->count++;
}

static void make_coarse(struct state_reader *reader)
{
    assert(!reader->coarse);
    uint64_t *hashes = memory_alloc(reader->count * sizeof *hashes);
    size_t count = 0;
    for (const struct state_read *read = reader->reads; read; read = read->earlier)
        hashes[count++] = read->coarse_hash;
    assert(count == reader->count);
    state_reader_forget(reader);
    reader->coarse = true;
    reader->readers->coarse_count++;
    for (size_t i = 0; i < count; i++)
        add_dependency(reader, hashes[i], hashes[i]);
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

/* Notes a read of something within `table`. */
static void add_read(const struct state_table *table, uint64_t hash)
{
    struct state_reader *reader = state_reading;
    if (reader->everything) return;
    const struct state_table *large = largest_around(table);
    uint64_t coarse_hash = large ? state_table_path(large) + READ_WITHIN : hash;
    add_dependency(reader, reader->coarse ? coarse_hash : hash, coarse_hash);
    if (reader->count > READS_MAX) make_coarse(reader);
    if (reader->coarse && reader->count > COARSE_MAX) state_read_anything();
}

/* Notes a read of a key in the table at `path`, which is `table` or a table in it. */
static void add_key_read(const struct state_table *table, uint64_t path, struct state_key key)
{
    add_read(table, path_below(path, key) + READ_KEY);
    if (!key.is_string) add_read(table, path + READ_ORDER);
}

void state_read_key(const struct state_table *table, struct state_key key)
{
    add_key_read(table, state_table_path(table), key);
}

void state_read_field(const struct state_table *table, struct state_key key, struct state_key field)
{
    add_key_read(table, path_below(state_table_path(table), key), field);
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
    struct slice prefix = range ? prefix_of(range) : (struct slice){0};
    size_t size = prefix.size < PREFIX_MAX ? prefix.size : PREFIX_MAX;
    if (size > 0) state_reading->readers->prefix_sizes |= UINT64_C(1) << size;
    const uint64_t path = state_table_path(table);
    add_read(table, size > 0 ? prefix_hash(path, prefix, size) : path + READ_TABLE);
}

static void visit_read(struct state_key key, struct state_slot *slot, void *parent)
{
    if (slot->type == STATE_TABLE) state_read_deep(slot->table);
    if (slot->type == SLOT_PACKED)
        add_read(parent, path_below(state_table_path(parent), key) + READ_TABLE);
}

void state_read_deep(const struct state_table *table)
{
    add_read(table, state_table_path(table) + READ_TABLE);
    if (table->nested > 0) table_each(table, visit_read, (void *)table);
}

void state_read_anything(void)
{
    if (state_reading->everything) return;
    state_reader_forget(state_reading);
    add_dependency(state_reading, READ_ANYTHING, READ_ANYTHING);
    state_reading->everything = true;
}

void state_reader_forget(struct state_reader *reader)
{
    if (reader->coarse) reader->readers->coarse_count--;
    reader->coarse = reader->everything = false;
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

static void wrote(void *context, const struct state_table *table, const struct state_key *key)
{
    struct state_readers *readers = context;
    const uint64_t path = state_table_path(table);
    for (; readers->coarse_count > 0; table = table->parent) {
        touch(readers, state_table_path(table) + READ_WITHIN);
        if (table->depth == 1) break;
    }
    touch(readers, path + READ_TABLE);
    touch(readers, key ? path_below(path, *key) + READ_KEY : path + READ_ORDER);
    for (uint64_t sizes = key && key->is_string ? readers->prefix_sizes : 0; sizes;
         sizes &= sizes - 1) {
        size_t size = (size_t)__builtin_ctzll(sizes);
        if (size <= key->string.size) touch(readers, prefix_hash(path, key->string, size));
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
