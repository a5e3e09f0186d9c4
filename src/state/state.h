/*
 * The state tree: the replicated data, kept outside the Lua heap. Plain values only: null, boolean,
 * 64-bit integer, double, string (any bytes), table. Keys are integers, ascending, then strings,
 * bytewise.
 *
 * Changes happen between state_begin and state_commit or state_rollback; a rollback undoes
 * everything. All that a caller can see (values, order, length, hash, encoding, the bytes counted
 * by state_written and state_bytes) depends on the content alone, never on its history.
 *
 * Tables are accessed by pointer. A table exists while it is in the tree or referenced
 * (state_table_take); state_table_alive says whether it is in the tree. A table that a transaction
 * removes from the tree stays complete until the transaction ends, because a rollback may restore
 * it. It can be used as before, and state_put may put it back. Only state_pack and
 * state_table_release invalidate pointers to tables that are in the tree.
 *
 * A table has a kind, array or object, which is part of its content: the hash and the msgpack
 * encoding preserve it. An object may have any keys. An array that has other keys than 1..n counts
 * as an object, and if it still has them when the transaction commits, it stays one. An undecided
 * table is an empty object that has never had a key. It alone can become an array
 * (state_make_array).
 *
 * All trees of a process share their memory pool: use them on one thread.
 */
#ifndef MOONCLAVE_STATE_STATE_H
#define MOONCLAVE_STATE_STATE_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/msgpack/mp.h" /* VALUE_DEPTH_MAX */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct state;
struct state_table;

/* NIL means no value, and is never stored; NULL is a value. */
enum state_type {
    STATE_NIL,
    STATE_BOOLEAN,
    STATE_INTEGER,
    STATE_FLOAT,
    STATE_STRING,
    STATE_TABLE,
    STATE_NULL
};

/* A value passed in or out. Strings are borrowed: one returned by state_get is valid until that key
 * changes; if it changes in this transaction, until the transaction ends. */
struct state_value {
    enum state_type type;
    union {
        bool boolean;
        int64_t integer;
        double number; /* every NaN becomes the one NaN when it is stored */
        struct slice string;
        struct state_table *table;
    };
};

struct state_key {
    bool is_string;
    union {
        int64_t integer;
        struct slice string;
    };
};

/* The most used constructors assign field by field. For a literal that fills only a part of a
 * union, gcc writes the fields to the stack and reads them back in wider pieces, which stalls the
 * processor. */
static inline struct state_key state_key_integer(int64_t integer)
{
    struct state_key key;
    key.is_string = false;
    key.string.size = 0;
    key.integer = integer;
    return key;
}
static inline struct state_key state_key_string(struct slice string)
{
    return (struct state_key){.is_string = true, .string = string};
}
static inline struct state_key state_key_text(const char *text)
{
    return state_key_string(slice_text(text));
}
static inline struct state_value state_nil(void)
{
    return (struct state_value){.type = STATE_NIL};
}
static inline struct state_value state_null(void)
{
    return (struct state_value){.type = STATE_NULL};
}
static inline struct state_value state_boolean(bool boolean)
{
    return (struct state_value){.type = STATE_BOOLEAN, .boolean = boolean};
}
static inline struct state_value state_integer(int64_t integer)
{
    struct state_value value;
    value.type = STATE_INTEGER;
    value.string.size = 0;
    value.integer = integer;
    return value;
}
static inline struct state_value state_float(double number)
{
    return (struct state_value){.type = STATE_FLOAT, .number = number};
}
static inline struct state_value state_string(struct slice string)
{
    return (struct state_value){.type = STATE_STRING, .string = string};
}
static inline struct state_value state_of_table(struct state_table *table)
{
    struct state_value value;
    value.type = STATE_TABLE;
    value.string.size = 0;
    value.table = table;
    return value;
}
/* below, at or above 0 */
static inline int state_key_compare(struct state_key a, struct state_key b)
{
    if (a.is_string != b.is_string) return a.is_string ? 1 : -1;
    if (!a.is_string) return (a.integer > b.integer) - (a.integer < b.integer);
    if (a.string.size && b.string.size && *a.string.data != *b.string.data)
        return *a.string.data - *b.string.data;
    return slice_compare(a.string, b.string);
}

/* ---- the tree and its transactions ---- */
struct state *state_new(void); /* with an empty object as its root */
void state_free(struct state *state);
struct state_table *state_root(const struct state *state); /* changes with state_put_root */
uint64_t state_hash(const struct state *state); /* of the whole tree; updated with every change */

void state_begin(struct state *state);
void state_commit(struct state *state);
void state_rollback(struct state *state);
/* Savepoints within a transaction, which end in the reverse order of their beginnings. Unless
 * `keeps`, the end undoes all changes since the beginning, except that a new system root stays. It
 * frees nothing, so tables and cursors stay valid. state_put_root must not be called in between. */
size_t state_savepoint_begin(struct state *state);
void state_savepoint_end(struct state *state, size_t savepoint, bool keeps);
bool state_is_open(const struct state *state); /* between begin and commit or rollback */
/* The work since begin, in bytes: keys, values, 32 for each item, 16 for each element permuted. */
uint64_t state_written(const struct state *state);
/* The tree's size in bytes (README.md compares it with real memory). It depends on the content
 * alone, so it is equal on every node and platform. O(1). */
uint64_t state_bytes(const struct state *state);
/* What puts have added to state_bytes since begin, without subtracting removals: the transaction
 * needs this memory until its end. */
uint64_t state_grown(const struct state *state);
/* The part of the change of state_bytes since begin that is due to gaps. An integer key outside
 * 1..n counts more than one within, so one deletion or put in a list can change the size of all the
 * keys after it. */
int64_t state_gap_growth(const struct state *state);
/* Returns the records that were read or changed to their compact form, if there are more than
 * `spared`. Invalidates cursors, borrowed strings, and the pointers and tags of tables without a
 * reference. Does nothing in a transaction. */
void state_pack(struct state *state, size_t spared);
/* Returns some of the free memory of this process's trees to the system. true: there is more, so
 * call it again. */
bool state_release_memory(void);

/* ---- reading ---- */
/* These two return NIL or null if the key has no such value. */
struct state_value state_get(const struct state_table *table, struct state_key key);
struct state_table *state_get_table(const struct state_table *table, struct state_key key);
uint64_t state_count(const struct state_table *table); /* all keys; O(1) */
int64_t state_length(const struct state_table *table); /* the n of 1..n without a gap; O(1) */
bool state_is_object(const struct state_table *table); /* encodes as a map */
bool state_is_undecided(const struct state_table *table);
/* 1 for the root. After removal from the tree: the depth that it had. 0: never in the tree. */
unsigned state_depth(const struct state_table *table);
unsigned state_height(const struct state_table *table); /* levels of tables, itself included */
/* Returns the table that holds `table`, and the key there. Null: `table` is a root, or this
 * transaction took it out. Not for tables that are being built. */
const struct state_table *state_parent(const struct state_table *table, struct state_key *key);
/* Is there another key with the same text in JSON: 1 and "1"? O(1), and free while all keys are of
 * one type. */
bool state_has_json_duplicate(const struct state_table *table, struct state_key key);

/* ---- writing: in a transaction, or to a table that is being built ---- */
/* NIL deletes. A table must come from state_build or state_copy, and then belongs to the tree; or,
 * if `table` is in the tree, be one for which state_table_may_return is true. false: it would be
 * nested deeper than VALUE_DEPTH_MAX; nothing was changed, and the caller still owns the table. */
bool state_put(struct state *state, struct state_table *table, struct state_key key,
               struct state_value value);
/* Returns the table at that key; if there is none, puts an empty object there. Null: it would be
 * too deep. */
struct state_table *state_make_table(struct state *state, struct state_table *table,
                                     struct state_key key);
/* Turns an undecided table into an array, in a transaction. The table must be, or have been, in the
 * tree. */
void state_make_array(struct state *state, struct state_table *table);
/* takes it; false: too deep, as state_put */
bool state_put_root(struct state *state, struct state_table *built);
/* These two reorder elements of 1..n, counted from 0. They return the weight of what has moved,
 * which is a measure for their work; state_grown stays as it is. state_permute moves the element at
 * from[i] to i, for each i below `count`. */
uint64_t state_permute(struct state *state, struct state_table *table, const uint32_t *from,
                       uint32_t count);
/* The first `by` of the `count` elements from `first` on move to the end of that range; 0 < by <
 * count. */
struct state_rotation {
    uint32_t first, count, by;
};
uint64_t state_rotate(struct state *state, struct state_table *table,
                      struct state_rotation rotation);
/* Returns how many elements state_rotate would move: `count`, or only the shorter part if the range
 * has all integer keys of the table. */
uint32_t state_rotation_moves(const struct state_table *table, struct state_rotation rotation);

/* A table's part of state_bytes: without its nested tables, or with them. O(1), unless a nested one
 * is not in the tree. */
uint64_t state_size(const struct state_table *table);
uint64_t state_size_deep(const struct state_table *table);
/* The same if no record were packed: a measure for work on a table, and for a copy in Lua. The
 * second one walks. */
uint64_t state_weight(const struct state_table *table);
uint64_t state_weight_deep(const struct state_table *table);

/* These make tables that are not in the tree yet. Pass each to state_put or to state_discard. */
struct state_table *state_build(bool object);
/* the table must stay empty until it is in the tree */
struct state_table *state_build_undecided(void);
struct state_table *state_copy(const struct state_table *table); /* with all its content */
void state_discard(struct state_table *built);

/* The fast way to build a record: a small table without tables in it, whose keys are all strings,
 * or 1..n. Sorts the fields, whose keys must differ. `object`: it is an object even without string
 * keys. Null: not a record. The pointer is invalid after the record was put into a table, unless
 * the caller has taken a reference. */
#define STATE_FIELDS_MAX 15
struct state_field {
    struct state_key key;
    struct state_value value;
};
struct state_table *state_build_record(struct state_field *fields, unsigned count, bool object);

/* ---- pointers that outlive a call ---- */
struct state_table *state_table_take(struct state_table *table);
void state_table_drop(struct state_table *table);
/* Returns a record that has no references to its compact form at once, also in a transaction.
 * Invalidates the pointer, and the cursors and strings that were borrowed from this table. Other
 * tables, and some records, stay as they are. */
void state_table_release(struct state_table *table);
bool state_table_alive(const struct state_table *table);
/* Has this transaction removed the table itself from the tree, not only an ancestor? Then it may be
 * put back. */
bool state_table_may_return(const struct state_table *table);
/* A number for the user of references; initially 0. */
uint32_t state_table_tag(const struct state_table *table);
void state_table_set_tag(struct state_table *table, uint32_t tag);

/* ---- in order ---- */
/* from and to are included; null: no limit. prefix: only string keys that begin with it; empty: all
 * keys. */
struct state_range {
    const struct state_key *from, *to;
    struct slice prefix;
    bool reverse;
};

struct state_node;

/* Iterates over a range. The table may change meanwhile, at any key: later keys are returned as
 * they then are. Valid until the transaction ends. The range's keys are borrowed until then.
 * Nothing to release. */
struct state_cursor {
    const struct state_table *table;
    struct state_range range;
    struct state_key last; /* the key returned last */
    bool begun, ended;
    uint32_t revision; /* of the table when `leaf` and `at` were found */
    const struct state_node *leaf;
    uint32_t at;
};
void state_scan(struct state_cursor *cursor, const struct state_table *table,
                const struct state_range *range);
bool state_scan_next(struct state_cursor *cursor, struct state_key *key, struct state_value *value);

/* Returns how many keys are below `key`, which need not exist; with `including`, also one equal to
 * it. O(log n). */
uint64_t state_keys_below(const struct state_table *table, struct state_key key, bool including);
/* Returns the key that has `below` keys below it; `below` is less than state_count. Borrows a
 * string. O(log n). */
struct state_key state_key_at(const struct state_table *table, uint64_t below);

/* ---- the system root ---- */
/* A second root, for data that belongs to the state but is hidden from scripts (timers and
 * expiries). The hash, state_bytes, transactions and snapshots include it. A state without a system
 * root has the hash and the bytes of its root. With a system root, a snapshot is three msgpack
 * values: true, the root, the system root. */
struct state_table *state_system_root(const struct state *state); /* null: there is none */
/* takes a table from state_build */
void state_put_system_root(struct state *state, struct state_table *built);

/* ---- observing which keys a transaction writes, for `inspect replay` and readers.h ---- */
/* state_commit calls `wrote` for each write to a table that is still in the tree. A null key means
 * that any key may have changed. */
struct state_observer {
    void (*wrote)(void *context, const struct state_table *table, const struct state_key *key);
    void *context;
    /* Otherwise writes to the fields of a record may be reported as one write to the record's own
     * key. */
    bool exact;
};
/* borrowed; null: none */
void state_observe(const struct state *state, const struct state_observer *observer);
/* the path hash of a table in the tree */
uint64_t state_table_path(const struct state_table *table);
/* Returns the path hash of the table at `key` in the table with the path hash `parent`; for a null
 * key, the root's. */
uint64_t state_path_hash(uint64_t parent, const struct state_key *key);

/* ---- snapshots: the tree at one moment, as bytes, while it continues to change ---- */
/*
 * The bytes are those of state_encode(root) at the beginning, except that an undecided table has
 * msgpack's 16-bit head for an empty map, so that a restore can recognize it. They are written in
 * steps between transactions. The first change of a key that is not yet written saves the old
 * value; deleted ones are freed once written. One at a time.
 */
struct state_snapshot;
struct state_snapshot *state_snapshot_begin(struct state *state); /* not in a transaction */
/* the tree's at the beginning */
uint64_t state_snapshot_hash(const struct state_snapshot *snapshot);
/* Appends to *out until about work_max bytes of work are done (keys, values, 32 for each item,
 * freeing saved values). false: complete. With 32768 a step takes about 0.2 ms. */
bool state_snapshot_step(struct state_snapshot *snapshot, size_t work_max, struct buffer *out);
/* the hash, computed from what was written */
uint64_t state_snapshot_sum(const struct state_snapshot *snapshot);
/* keys saved and not yet written */
size_t state_snapshot_saved(const struct state_snapshot *snapshot);
void state_snapshot_end(struct state_snapshot *snapshot); /* complete or not */

/* Restoring: builds a separate tree from bytes in pieces of any size, reading each byte once. */
struct state_restore;
struct state_restore *state_restore_begin(void);
/* CORRUPT: not a canonical encoding of a tree; every further call returns the same error. *used:
 * how many of the bytes belong to the tree; fewer than given once it is complete. */
enum error_code state_restore_feed(struct state_restore *restore, struct slice bytes, size_t *used,
                                   struct error *error);
bool state_restore_whole(const struct state_restore *restore); /* the tree is complete */
/* state_bytes of what was read */
uint64_t state_restore_bytes(const struct state_restore *restore);
/* OK: the tree was complete and its hash is `hash`. The state now has the restored content (as
 * after state_put_root, all pointers into the old content are invalid), and `restore` owns the old
 * content. CORRUPT: the state is unchanged. Not during a transaction or a snapshot. */
enum error_code state_restore_finish(struct state_restore *restore, uint64_t hash,
                                     struct state *state, struct error *error);
void state_restore_free(struct state_restore *restore); /* with what it owns; null is allowed */

/* ---- as bytes: canonical msgpack, base/msgpack/mp.h ---- */
void state_encode(const struct state_table *table, struct buffer *out);
void state_encode_value(struct state_value value, struct buffer *out);
/* Stops when `out` has more than bytes_max in total: then false, and the bytes in `out` are
 * useless. */
bool state_encode_within(const struct state_table *table, struct buffer *out, size_t bytes_max);

/* ---- large trees and threads ---- */

/* These two count the keys in a table, or in the value of one of its keys, at all depths. A packed
 * record counts as empty. They stop at some number above `max`. */
uint64_t state_count_deep(const struct state_table *table, uint64_t max);
uint64_t state_count_below(const struct state_table *table, struct state_key key, uint64_t max);

/* All trees of a process share their memory. With a lock, two threads may use different trees at
 * once. The lock is borrowed until it is replaced by null. Call this only while one thread uses the
 * trees. */
struct state_lock {
    void *context;
    void (*acquire)(void *context), (*release)(void *context);
};
void state_share_memory(const struct state_lock *lock);

#endif
