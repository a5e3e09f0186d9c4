/*
 * What the files of this folder share: the structure of a table.
 *
 * A table keeps the keys 1..span in an array and every other key as an item, one allocation each,
 * in one of two B+trees: integers and strings (many strings are also found by hash). The array
 * always holds the run 1..n, the keys before the first gap. It may hold later keys too, so that
 * deleting an element moves no others: see array.c.
 *
 * A record, which is a small table with the tables in it, is usually stored as bytes, inside the
 * item of its key: see proxies.c.
 */
#ifndef MOONCLAVE_REPLICATED_STATE_INTERNAL_H
#define MOONCLAVE_REPLICATED_STATE_INTERNAL_H

#include "replicated/state/packed.h"

#include <assert.h>
#include <string.h>

/* ---- memory (pool.c) ---- */
#define POOL_STEP 8
void *pool_alloc(size_t size); /* `size` must not be 0 */
void pool_free(void *block, size_t size);
static inline size_t pool_round(size_t size)
{
    return (size + POOL_STEP - 1) / POOL_STEP * POOL_STEP;
}

/* ---- the parts of state_bytes and state_weight ---- */
/* These constants approximate memory in bytes, apart from the bytes of strings (README.md). No
 * value, together with its key, counts less than its msgpack encoding. The numbers must not change
 * within a level, because every node uses them to decide whether the state may grow. */
#define RECORD_SIZE 8 /* a packed record, empty */
/* One field of a packed record. All numbers count the same, so that incrementing a counter never
 * makes the state larger. */
#define RECORD_FIELD_SIZE 10
#define WIDE_KEY_SIZE     8 /* more, for a field whose key is an integer outside 0..127 */
/* A table is a record if it counts at most this much as one, together with the tables in it, and
 * has at most STATE_RECORD_KEYS_MAX keys. Any other table counts more than this. So a record
 * contains only records, and deleting a key leaves it a record. */
#define RECORD_SIZE_MAX 1200
#define TABLE_SIZE      224 /* any other table, empty */
#define RUN_SIZE        24  /* an element of the run: its slot, and the array's reserve */
#define ITEM_SIZE       56  /* any other element: its item, and its entry in the tree */
#define TREE_SIZE       48  /* the first node of a tree, beyond what its items count */
#define INDEX_SIZE      16  /* a string key's entry in the hash index */
#define UNINDEXED_MAX   32  /* a table with more string keys than this counts a hash index */

static inline uint64_t keys_weight(uint64_t length, uint64_t items, uint64_t strings)
{
    uint64_t weight = TABLE_SIZE + length * RUN_SIZE + items * ITEM_SIZE;
    if (strings > 0) weight += TREE_SIZE;
    if (items > strings) weight += TREE_SIZE;
    return strings > UNINDEXED_MAX ? weight + strings * INDEX_SIZE : weight;
}

static inline bool is_wide_key(struct state_key key)
{
    return !key.is_string && (uint64_t)key.integer > 127;
}

#define ITEM_BYTES 32 /* state_written counts this for each item, besides key and value */

/* ---- stored values and items (slot.c) ---- */
enum { SLOT_PACKED = STATE_NULL + 1, ITEM_PACKED };

struct state_text {
    uint32_t size;
    uint8_t bytes[];
};

struct state_slot {
    uint8_t type; /* enum state_type, or SLOT_PACKED */
    union {
        bool boolean;
        int64_t integer;
        double number;
        struct state_text *text;   /* owned */
        struct state_table *table; /* owned */
        struct packed *packed;     /* owned */
    };
};

/* Makes a slot for a value. A string is copied, and the slot takes ownership of a table. */
struct state_slot slot_of(struct state_value value);
/* Frees everything that the slot owns, including tables. */
void slot_deinit(struct state_slot *slot);
/* Returns the bytes that state_written counts for the value. */
uint64_t slot_bytes(const struct state_slot *slot);
/* Returns the state_size_deep of a table or a packed record, and 0 for any other value. */
uint64_t slot_size(const struct state_slot *slot);
/* Copies a string or a packed record. For a table, only the pointer is copied. */
struct state_slot slot_copy(const struct state_slot *slot);
void text_free(struct state_text *text);

/* Returns the bits of a float as it is stored and hashed. All NaNs are stored as the same one. */
static inline uint64_t float_bits(double number)
{
    uint64_t bits = 0x7ff8000000000000;
    if (number == number) memcpy(&bits, &number, sizeof bits);
    return bits;
}

/* Returns the value, and borrows a string. Except for strings, both unions have the same bits. */
static inline struct state_value slot_value(const struct state_slot *slot)
{
    assert(slot->type != SLOT_PACKED);
    struct state_value value = state_integer(slot->integer);
    value.type = (enum state_type)slot->type;
    if (value.type == STATE_STRING) value.string = slice_of(slot->text->bytes, slot->text->size);
    return value;
}

/* A key and its value in one allocation. */
struct state_item {
    uint32_t size;       /* of the key */
    uint16_t value_size; /* bytes reserved for the value */
    /* Either the type of a slot, whose 8 bytes begin `bytes`, or ITEM_PACKED if a packed record is
     * stored there instead. */
    uint8_t type;
    bool is_string;
    /* the value, then the key: a string's bytes, or 8 bytes that sort like the integers */
    uint8_t bytes[];
};

struct state_item *item_new(struct state_key key, struct state_slot slot);
/* Frees an item and its value. Null is allowed. */
void item_free(struct state_item *item);
/* Returns the value, which the caller then owns, and leaves NIL in the item. */
struct state_slot item_take(struct state_item *item);
/* Stores a value and takes ownership of it. The old value is not freed. */
void item_set(struct state_item *item, struct state_slot slot);
/* Returns true if the space that the item reserves is neither too small nor much too large for its
 * value. */
bool item_fits(const struct state_item *item);

/* Integer keys are stored big-endian with the sign bit inverted, so that the bytes sort like the
 * integers. */
static inline void integer_key_write(uint8_t bytes[8], int64_t integer)
{
    put_u64(bytes, __builtin_bswap64((uint64_t)(integer ^ INT64_MIN)));
}
static inline int64_t integer_key_read(const uint8_t bytes[8])
{
    return (int64_t)__builtin_bswap64(get_u64(bytes)) ^ INT64_MIN;
}

static inline struct slice item_bytes(const struct state_item *item)
{
    return slice_of(item->bytes + item->value_size, item->size);
}
static inline struct state_key item_key(const struct state_item *item)
{
    struct slice bytes = item_bytes(item);
    return item->is_string ? state_key_string(bytes)
                           : state_key_integer(integer_key_read(bytes.data));
}
static inline struct state_slot item_slot(const struct state_item *item) /* borrows */
{
    if (item->type == ITEM_PACKED)
        return (struct state_slot){.type = SLOT_PACKED, .packed = (void *)item->bytes};
    struct state_slot slot = {.type = item->type};
    memcpy(&slot.integer, item->bytes, sizeof slot.integer);
    return slot;
}

/* ---- the B+tree of items (btree.c) ---- */
/* A node of a B+tree. After the header: heads[capacity], items[capacity], and children[capacity] if
 * height > 0. In an inner node items[i] is the first item under children[i]. A head is the 8 bytes
 * of a key after the prefix that all keys of the node share, so that most comparisons need only the
 * node. */
struct state_node {
    uint16_t count, capacity;
    uint16_t height;                    /* 0: a leaf */
    uint32_t prefix;                    /* bytes */
    uint32_t total;                     /* inner nodes: the items under it */
    struct state_node *next, *previous; /* leaves */
    uint64_t heads[];
};

/* A tree is its root node; null when empty. All keys of a tree are of the same type. */
struct state_item *btree_find(const struct state_node *root, struct state_key key);
/* Inserts an item whose key is not in the tree yet. */
void btree_insert(struct state_node **root, struct state_item *item);
/* Removes the item of a key, which must be in the tree, and returns that item. */
struct state_item *btree_remove(struct state_node **root, struct state_key key);
/* Inserts an item whose key is greater than all keys in the tree. */
void btree_append(struct state_node **root, struct state_item *item);
void btree_free(struct state_node *root, void (*each)(struct state_item *item));
/* Replaces the item that has the same key as `item`. The old item is not freed. */
void btree_replace(struct state_node *root, struct state_item *item);

/* Advances a cursor, and returns the slot of its next key, or NIL at the end. The table still owns
 * the value. The table must not be a proxy. */
struct state_slot scan_next(struct state_cursor *cursor, struct state_key *key);

struct btree_position {
    const struct state_node *leaf; /* null: past either end */
    uint32_t at;
};
/* Finds the first key at or above `key`, or in reverse the last key at or below it. With `beyond`,
 * `key` itself is skipped. If `key` is null, this finds the first or the last key of the tree. */
struct btree_position btree_seek(const struct state_node *root, const struct state_key *key,
                                 bool beyond, bool reverse);
struct btree_position btree_step(struct btree_position position, bool reverse);
struct state_item *btree_item(struct btree_position position); /* null: past the end */
/* Returns the number of keys below `key`. With `including`, an equal key counts too. */
uint32_t btree_rank(const struct state_node *root, struct state_key key, bool including);
struct state_item *btree_select(const struct state_node *root, uint32_t below);
/* For a tree of positive integers: returns the nth positive integer that is not in the tree. */
int64_t btree_absent(const struct state_node *root, int64_t nth);

/* ---- the hash index of string keys (hash_index.c) ---- */
struct hash_index;
/* Makes an index of all items in a tree. The tree must be small, because this is one step. */
struct hash_index *hash_index_new(const struct state_node *root);
void hash_index_free(struct hash_index *index); /* null is allowed; does not free the items */
/* Returns the place in the index that points to the item of a key, or null if there is none. */
struct state_item **hash_index_find(const struct hash_index *index, struct slice key);
/* Asks the processor to load the bucket of a key into its cache. */
void hash_index_prefetch(const struct hash_index *index, struct slice key);
/* Adds an item. `announced` is the number of keys that the table is expected to reach, or 0. */
void hash_index_insert(struct hash_index *index, struct state_item *item, uint32_t announced);
void hash_index_remove(struct hash_index *index, const struct state_item *item);

/* ---- tables (table.c) ---- */

enum table_status {
    TABLE_LOOSE,    /* being built, in no other table */
    TABLE_HELD,     /* being built, in another table that is being built */
    TABLE_ATTACHED, /* in the tree */
    /* Removed from the tree by this transaction. The table is kept, and may be changed, until the
     * transaction ends. */
    TABLE_DELETED,
    TABLE_GONE, /* its content is freed; the struct stays while referenced */
};

struct state_table {
    /* The next three fields belong to the hash (hash.c), and are valid while the table is attached
     * and not a proxy. */
    uint64_t sums[2]; /* of the terms of its integer keys, and of its string keys */
    uint64_t digest;  /* the digest that its parent's sum includes */
    /* The factor of its key, if that key is a string. Proxies have this field too. For a root, it
     * is the path hash. */
    uint64_t factor;
    union {
        struct state_slot *array;        /* a ring with the keys 1..span: see array_slot */
        struct state_table *first_inner; /* of a proxy: its inner proxies, which it owns */
    };
    /* how far array_move_origin has moved the elements towards the front, modulo 2^64 */
    uint64_t origin;
    union {
        struct state_node *holes;       /* the keys in 1..span that have no value */
        struct state_table *next_inner; /* of an inner proxy */
    };
    uint32_t length, span, capacity, hole_count;
    struct state_node *integers; /* other integers */
    struct state_node *strings;
    struct hash_index *index; /* the strings by hash; null while one leaf holds them all */
    struct overlay *overlay;  /* values that a snapshot still needs (snapshot.c); null: none */
    /* The content of a proxy. After proxy_expand it is kept only because strings may be borrowed
     * from it. */
    struct packed *packed;
    struct pack_queue *pack_queue;   /* of its tree; null while it is being built */
    struct state_table *next_queued; /* in the pack queue */
    /* the queue's pointer to this table; null: it is not in the queue */
    struct state_table **queued;
    /* while it is queued: the parent's item of a string key, or null if unknown */
    struct state_item *item;
    /* The table that it was last put into. This is set once it has been in the tree. */
    const struct state_table *parent;
    /* Its key in the parent; read it with table_key. A string is borrowed from the parent's
     * item, or from its bytes if it is a proxy. */
    struct state_key key;
    uint64_t string_bytes; /* of its string keys and string values */
    uint64_t size;         /* state_size_deep, while it is attached */
    uint32_t count;
    uint32_t string_keys;
    uint32_t wide_keys; /* see is_wide_key */
    uint32_t nested;    /* how many of the values are tables, packed or not */
    uint32_t references;
    uint32_t tag;
    uint32_t revision; /* changes with the set of keys */
    /* The number of the last snapshot that does not need this table, because the snapshot has
     * written it already, or began before the table joined the tree. */
    uint32_t passed;
    uint32_t last_undo; /* the number of its last undo record, from 1; 0: none; or UNDO_PINNED */
    /* DELETED: the number of the undo record that owns it, from 1; 0: it is within another table */
    uint32_t owner;
    uint16_t queued_bytes; /* what it counts in its list of the pack queue */
    uint8_t list;          /* enum pack_list_name */
    uint8_t status;        /* enum table_status */
    uint8_t depth;         /* in the tree, or before it was taken out */
    bool object;           /* its kind, whatever keys it has; see state_is_object */
    bool undecided;        /* see state.h */
    /* A proxy (proxies.c) has `count`, `length` and `string_keys`, but no other counts, array or
     * trees. Its sums include only the changes since it was opened. */
    bool is_proxy;
    bool is_inner; /* it is a proxy, and so is its parent */
    /* It is an expanded record with committed changes, so only state_pack packs it. */
    bool is_settled;
};

static inline enum table_kind table_kind(const struct state_table *table)
{
    return table->undecided ? KIND_UNDECIDED : state_is_object(table) ? KIND_OBJECT : KIND_ARRAY;
}

/* The table must be attached. */
static inline bool is_record(const struct state_table *table)
{
    return table->size <= RECORD_SIZE_MAX;
}

/* Returns false if table_each_nested would visit no table. */
static inline bool has_nested(const struct state_table *table)
{
    return table->is_proxy ? table->first_inner != NULL : table->nested > 0;
}

/* The next four functions must not be called for a proxy. The first two return what a table counts
 * without the tables in it: as a record, and otherwise. */
static inline uint64_t size_as_record(const struct state_table *table)
{
    return RECORD_SIZE + (uint64_t)table->count * RECORD_FIELD_SIZE +
           (uint64_t)table->wide_keys * WIDE_KEY_SIZE + table->string_bytes;
}
static inline uint64_t size_as_table(const struct state_table *table)
{
    return keys_weight(table->length, table->count - table->length, table->string_keys) +
           table->string_bytes;
}
/* Returns the state_size_deep of a table, given the sum of that of the tables in it. */
static inline uint64_t size_around(const struct state_table *table, uint64_t nested_size)
{
    if (table->count <= STATE_RECORD_KEYS_MAX) {
        const uint64_t size = size_as_record(table) + nested_size;
        if (size <= RECORD_SIZE_MAX) return size;
    }
    return size_as_table(table) + nested_size;
}
/* Returns what an attached table counts without the tables in it. */
static inline uint64_t own_size(const struct state_table *table)
{
    return is_record(table) ? size_as_record(table) : size_as_table(table);
}

/* Returns the part of an attached table's size that it would not have if all its integer keys were
 * in the run. */
static inline int64_t gap_size(const struct state_table *table)
{
    const uint64_t integers = table->count - table->string_keys;
    if (integers == table->length || is_record(table)) return 0;
    return (int64_t)(size_as_table(table) - table->string_bytes -
                     keys_weight(integers, table->string_keys, table->string_keys));
}

/* A table stores an integer key plus its parent's origin, so that array_move_origin need not visit
 * the tables in a list. */
static inline void table_set_parent(struct state_table *table, const struct state_table *parent,
                                    struct state_key key)
{
    table->parent = parent;
    table->key =
        key.is_string ? key : state_key_integer((int64_t)((uint64_t)key.integer + parent->origin));
}
static inline struct state_key table_key(const struct state_table *table)
{
    if (table->key.is_string) return table->key;
    return state_key_integer((int64_t)((uint64_t)table->key.integer - table->parent->origin));
}

/* Frees a table with all its content. The struct of a referenced table stays. */
void table_free(struct state_table *table);
/* Returns the bytes that state_written counts for a table. */
uint64_t table_bytes(const struct state_table *table);

/*
 * The remaining functions of table.c must not be called for a proxy.
 *
 * table_find returns the value of a key, which the table still owns, or NIL. It sets *item to the
 * item of the key, or to null if the key is in the array.
 */
struct state_slot table_find(const struct state_table *table, struct state_key key,
                             struct state_item **item);
/* Stores another form of the value that table_find has found. Does not free the old form. */
void table_set(struct state_table *table, struct state_key key, struct state_item *item,
               struct state_slot slot);
/* Moves the value of a string key to a new item that fits it. Returns the old item, for the caller
 * to free. */
struct state_item *table_refit(struct state_table *table, struct state_item *item);
/* Sets the value of a key, without an undo record and without updating the hash. *old receives the
 * previous value, or NIL, and the caller then owns it. Returns the item of a string key, or null
 * for an integer key. */
struct state_item *table_put(struct state_table *table, struct state_key key,
                             struct state_slot slot, struct state_slot *old);
/* Deletes a key that exists. The caller owns its value, *old. For a string key the caller also owns
 * the returned item, and for an integer key the result is null. */
struct state_item *table_remove(struct state_table *table, struct state_key key,
                                struct state_slot *old);
/* Undoes the removal of a string key. */
void table_restore_item(struct state_table *table, struct state_item *item, struct state_slot slot);
/* Adds a key that is greater than all others. `announced` is the number of keys that the table is
 * expected to reach, or 0. Returns the item of a string key, or null. */
struct state_item *table_append(struct state_table *table, struct state_key key,
                                struct state_slot slot, uint32_t announced);
#define PERMUTED_BYTES 16 /* counted for each element of a permutation */
/* A visitor of a table that is about to be freed may take ownership of a nested table, by setting
 * the type of its slot to NIL. */
typedef void table_visit(struct state_key key, struct state_slot *slot, void *context);
/* Visits the keys of the array first, and then those of the two trees. */
void table_each(const struct state_table *table, table_visit *visit, void *context);
/* Visits at least the values of the type TABLE. For a proxy, these are its inner proxies, and the
 * visitor must not take them. */
void table_each_nested(const struct state_table *table, table_visit *visit, void *context);

/* ---- the array of a table (array.c) ---- */
static inline bool array_spans(const struct state_table *table, struct state_key key)
{
    return !key.is_string && key.integer >= 1 && key.integer <= (int64_t)table->span;
}
/* Returns the slot of a key in 1..span. The slot of a hole has the type NIL. */
static inline struct state_slot *array_slot(const struct state_table *table, int64_t key)
{
    return &table->array[(table->origin + (uint64_t)key - 1) & (table->capacity - 1)];
}
/* Adds a key that is a hole, or span + 1. */
void array_add(struct state_table *table, int64_t key, struct state_slot slot);
/* Removes a key from the array, and returns its value, which the caller then owns. */
struct state_slot array_remove(struct state_table *table, int64_t key);
/* Call this after deleting an integer key from the tree. */
void array_shrink(struct state_table *table);
/* Returns the nearest key from `key` on that has a value, or a key outside 1..span. */
int64_t array_seek(const struct state_table *table, int64_t key, bool reverse);
void array_permute(struct state_table *table, const uint32_t *from, uint32_t count);
void array_rotate(struct state_table *table, struct state_rotation rotation);
/* Moves the first element to the end (`by` is 1) or the last to the front (-1). All integer keys
 * must be 1..n. */
void array_move_origin(struct state_table *table, int by);

/* ---- records as tables (proxies.c) ---- */
/* PACK_WAITING has the tables that a reference or a snapshot still needed when their turn came. */
enum pack_list_name { PACK_PROXIES, PACK_EXPANDED, PACK_WAITING, PACK_LISTS };

struct pack_list {
    struct state_table *first, **end; /* the oldest comes first */
    uint64_t bytes;
};

/* The tables that state_pack will try to pack. The queue is separate from its state, because a
 * restore moves all tables to another state. */
struct pack_queue {
    struct state *state;
    struct pack_list lists[PACK_LISTS];
};
void pack_queue_init(struct pack_queue *queue, struct state *state);

/* Makes a proxy of a packed record, and takes ownership of the record. */
struct state_table *proxy_new(struct packed *packed);
/* Replaces the packed record that table_find has found by a proxy. */
struct state_table *proxy_open(const struct state_table *parent, struct state_key key,
                               struct state_item *item);
/* Returns the inner proxy for a table that packed_next or packed_find has read from a proxy. */
struct state_table *proxy_open_inner(const struct state_table *proxy,
                                     const struct state_field *field);
void proxy_expand(struct state_table *proxy); /* with the proxies around it */
/* frees the proxy, and returns its record */
struct state_slot proxy_close(struct state_table *proxy);
/* Lists the tables directly in a record that are not packed, and returns their number. */
unsigned record_open_tables(const struct state_table *record,
                            struct state_table *tables[STATE_RECORD_KEYS_MAX]);
/* Replaces a table of the pack queue by `packed`, and frees it. Returns the item of a string key,
 * or null. */
struct state_item *proxy_replace(struct state_table *table, struct packed *packed);
/* Makes an attached table the newest in the pack queue, if it is a record and not a root. */
void pack_queue_add(struct state_table *table);
void pack_queue_remove(struct state_table *table);

/* ---- msgpack's elements (encode.c) ---- */
void encode_head(bool object, uint64_t count, struct buffer *out); /* of a table */
/* Writes the head of a table as a snapshot has it. */
void encode_kind(enum table_kind kind, uint64_t count, struct buffer *out);
void encode_key(struct state_key key, struct buffer *out);
/* Convert a msgpack element to a key or a value. They return null, or a message that says why the
 * element is not allowed. An array or a map becomes a value of the type TABLE whose pointer is
 * null. */
const char *key_of_item(const struct mp_item *item, struct state_key *key);
const char *value_of_item(const struct mp_item *item, struct state_value *value);

/* ---- hashes (hash.c) ---- */
#define PATH_BITS        59 /* of a path's hash; the bits above them are its depth */
#define ROOT_PATH        0x0d6f6f6e636c6177u
#define SYSTEM_ROOT_PATH 0x0c696d6572733321u
/* In these two, `depth` is that of the table that holds the key and the value. */
uint64_t key_factor(struct state_key key, unsigned depth);
uint64_t slot_digest(const struct state_slot *slot, unsigned depth);
uint64_t kind_digest(enum table_kind kind);
/* Returns sum + factor * digest, modulo the prime. */
uint64_t sum_add(uint64_t sum, uint64_t factor, uint64_t digest);
/* These two update the sums of a table, when a key gains or loses a value. rehash must follow. */
void term_add(struct state_table *table, struct state_key key, const struct state_slot *slot);
void term_subtract(struct state_table *table, struct state_key key, const struct state_slot *slot);
/* Does both for a key whose plain value is replaced by another. */
void term_replace(struct state_table *table, struct state_key key, const struct state_value *old,
                  const struct state_value *value);
/* updates the sums after array_move_origin */
void terms_move_origin(struct state_table *table, int by);
uint64_t digest_of_sums(const struct state_table *table);
/* Carries a change of a table's sums or kind up to the state's hash. Does nothing unless the table
 * is attached. */
void table_rehash(struct state *state, struct state_table *table);
uint64_t path_below(uint64_t path, struct state_key key);
/* Attaching adds a root and its content to the state's hash. Detaching subtracts them. */
void root_attach(struct state *state, struct state_table *root, uint64_t path);
void root_detach(struct state *state, struct state_table *root);
/* Marks a table and its nested tables as DELETED, when it is put into a parent that was taken out
 * of the tree. */
void subtree_mark_deleted(struct state_table *table, const struct state_table *parent,
                          struct state_key key);
/* These attach and detach any value of a table in the tree; the caller updates the sizes, and
 * calls rehash. For value_attach, a string key must be the one in the table's item. */
void value_attach(struct state *state, struct state_table *table, struct state_key key,
                  const struct state_slot *slot);
void value_detach(struct state *state, struct state_table *table, struct state_key key,
                  const struct state_slot *slot);

/* ---- what the tree tells a snapshot (snapshot.c) ---- */
/* Returns true if the snapshot has yet to write the current value of this key. */
bool snapshot_needs(const struct state_snapshot *snapshot, const struct state_table *table,
                    struct state_key key);
/* Returns true if the snapshot may hold a pointer to this table of the tree. */
bool snapshot_refers(const struct state_snapshot *snapshot, const struct state_table *table);
/* Saves a key's value before it is changed, if the snapshot needs it. */
void snapshot_before(struct state_snapshot *snapshot, struct state_table *table,
                     struct state_key key);
/* Call this before array_move_origin, with the same `by`. */
void snapshot_before_origin_moves(struct state_snapshot *snapshot, struct state_table *table,
                                  int by);
/* Marks a subtree that joins the tree during a snapshot, which therefore does not need it. */
void snapshot_joins(struct state_snapshot *snapshot, struct state_table *table);
/* Call this before freeing a value. Returns true if the snapshot takes the value, to free it
 * later. */
bool snapshot_keeps(struct state_snapshot *snapshot, const struct state_slot *slot);

/* ---- the tree (state.c) ---- */
enum undo_kind {
    /* Replaced by a later undo record (release.c), or an end of a savepoint. If `table` is set, it
     * is a former proxy that was expanded because one of its nested tables changed. */
    UNDO_NONE,
    UNDO_PUT,
    UNDO_REMOVE,
    UNDO_PERMUTE,
    UNDO_ROTATE,
    UNDO_DECIDE,
    UNDO_ROOT,
    UNDO_SYSTEM_ROOT
};

struct undo_record {
    uint8_t kind;      /* enum undo_kind */
    bool given : 1;    /* the table in `old` is back in the tree, or owned by another undo record */
    bool returned : 1; /* PUT: of a table that an earlier undo record owned */
    bool unfit : 1;    /* PUT: the key's item does not fit the new value */
    /* The table was a proxy before this change, so its `packed` has the old content. */
    bool of_proxy : 1;
    bool in_place : 1; /* PUT: the change has overwritten a value in that `packed` */
    /* For a PUT of a new integer key: the number of consecutive keys that were added right after
     * it, for which this undo record also stands. */
    uint16_t more;
    uint32_t earlier;          /* the table's last_undo before this record */
    struct state_table *table; /* ROOT, SYSTEM_ROOT: the previous one */
    union {
        struct state_key key;
        struct state_rotation rotation; /* ROTATE: the inverse */
        struct {
            uint32_t *from, count; /* PERMUTE: the inverse */
        };
        enum table_kind old_kind; /* DECIDE */
        /* For NONE: if this is not 0, the undo records from this number up to this one cancel each
         * other out, because a savepoint was undone. */
        size_t undone_from;
    };
    struct state_slot old; /* the replaced or removed value */
    /* An item without a value. For a REMOVE of a string key it is the item of that key, and for a
     * PUT it is the item that refit() has replaced. */
    struct state_item *item;
};
/* The value of last_undo for a table that the undo log refers to in other ways than by the chain of
 * its own undo records. release.c does not pack such a table. */
#define UNDO_PINNED UINT32_MAX

struct undo_record *undo_add(struct state *state, enum undo_kind kind, struct state_table *table);

struct state {
    struct state_table *root, *system_root;
    struct pack_queue *pack_queue;
    struct state_snapshot *snapshot; /* being written; null: none */
    uint32_t snapshots;              /* begun so far */
    uint64_t hash;
    uint64_t grown;     /* added since begin; removals do not count */
    int64_t gap_growth; /* by how much the sum of all tables' gap_size has changed since begin */
    uint64_t written;
    bool open;
    unsigned savepoints; /* that have not ended */
    struct undo_record *undo_log;
    size_t undo_count, undo_capacity;
    size_t reordered; /* the number of the last PERMUTE or ROTATE record; 0: none */
    const struct state_observer *observer; /* null: none */
    state_write_hook *hook;                /* null: none */
    void *hook_context;
};

#endif
