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
#ifndef MOONCLAVE_REPLICATED_STATE_STATE_H
#define MOONCLAVE_REPLICATED_STATE_STATE_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/msgpack/mp.h" /* VALUE_DEPTH_MAX */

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
/* Returns a negative number, 0 or a positive number if `a` sorts before, with or after `b`. */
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
/* Returns an independent tree with the same content. Do not call this during a transaction. */
struct state *state_clone(const struct state *source);
void state_free(struct state *state);
struct state_table *state_root(const struct state *state); /* changes with state_put_root */
uint64_t state_hash(const struct state *state); /* of the whole tree; updated with every change */
/* Returns the hash of the content of a table in the tree, in constant time. It can be compared with
 * that of a table at the same depth, also in another state. */
uint64_t state_table_hash(const struct state_table *table);

void state_begin(struct state *state);
void state_commit(struct state *state);
void state_rollback(struct state *state);
/* Savepoints allow a part of a transaction to be undone. They nest, so the newest one must end
 * first. Pass the result of state_savepoint_begin to state_savepoint_end. If `keeps` is false, all
 * changes since the savepoint began are undone, except that a new system root stays. Ending a
 * savepoint frees nothing, so tables and cursors stay valid. Do not call state_put_root within a
 * savepoint. */
size_t state_savepoint_begin(struct state *state);
void state_savepoint_end(struct state *state, size_t savepoint, bool keeps);
bool state_is_open(const struct state *state); /* between begin and commit or rollback */
/* Returns a measure of the work that the transaction has done, in bytes: the keys and values
 * written, plus 32 for each item and 16 for each element that was permuted. */
uint64_t state_written(const struct state *state);
/* The tree's size in bytes (README.md says what it leaves out). It depends on the content
 * alone, so it is equal on every node and platform. O(1). */
uint64_t state_bytes(const struct state *state);
/* Returns how much the puts of this transaction have added to state_bytes. Removals are not
 * subtracted, because removed values stay in memory until the transaction ends. */
uint64_t state_grown(const struct state *state);
/* The part of the change of state_bytes since begin that is due to gaps. An integer key outside
 * 1..n counts more than one within, so one deletion or put in a list can change the size of all the
 * keys after it. */
int64_t state_gap_growth(const struct state *state);
/* Packs the records that were read or changed into their compact form again, except for the latest
 * ones, up to a fixed number of bytes. This invalidates cursors, borrowed strings, and the pointers
 * and tags of tables that have no reference. It does nothing during a transaction. */
void state_pack(struct state *state);
/* Works like state_pack, but spares only what a reference or a snapshot needs. Do not call it
 * during a transaction. */
void state_pack_all(struct state *state);
/* Returns the extra memory that a record takes from the time it is read until it is packed. */
size_t state_proxy_bytes(void);
/* Returns some of the free memory of all trees in this process to the system. The result is true if
 * more can be released by another call. */
bool state_release_memory(void);

/* ---- reading ---- */
/* Return the value of a key. state_get returns NIL if the key does not exist, and state_get_table
 * returns null unless the value is a table. */
struct state_value state_get(const struct state_table *table, struct state_key key);
struct state_table *state_get_table(const struct state_table *table, struct state_key key);
uint64_t state_count(const struct state_table *table); /* all keys; O(1) */
int64_t state_length(const struct state_table *table); /* the n of 1..n without a gap; O(1) */
bool state_is_object(const struct state_table *table); /* encodes as a map */
bool state_is_undecided(const struct state_table *table);
/* Returns the depth of a table, which is 1 for the root. A table that was removed from the tree
 * keeps its last depth. The result is 0 for a table that has never been in the tree. */
unsigned state_depth(const struct state_table *table);
unsigned state_height(const struct state_table *table); /* levels of tables, itself included */
/* Returns the parent of a table, and sets *key to the key under which the parent holds it. Returns
 * null for a root, and for a table that this transaction has removed from the tree. Do not call
 * this for a table that is being built. */
const struct state_table *state_parent(const struct state_table *table, struct state_key *key);
/* Returns true if the table has another key that JSON would write in the same way, such as 1 and
 * "1". This takes one lookup, or none if all keys have the same type. */
bool state_has_json_duplicate(const struct state_table *table, struct state_key key);

/* ---- writing: in a transaction, or to a table that is being built ---- */
/* Sets the value of a key, or deletes the key if the value is NIL. A value that is a table must
 * come from state_build or state_copy, and the tree takes ownership of it. If `table` is in the
 * tree, the value may also be a table for which state_table_may_return is true. Returns false if
 * tables would be nested deeper than VALUE_DEPTH_MAX. In that case nothing is changed, and the
 * caller still owns the value. */
bool state_put(struct state *state, struct state_table *table, struct state_key key,
               struct state_value value);
/* Returns the table at a key. If the value is not a table, it is replaced by an empty object first.
 * Returns null if that object would be nested too deeply. */
struct state_table *state_make_table(struct state *state, struct state_table *table,
                                     struct state_key key);
/* Turns an undecided table into an array, in a transaction. The table must be, or have been, in the
 * tree. */
void state_make_array(struct state *state, struct state_table *table);
/* Replaces the root by a table from state_build, and takes ownership of that table. Returns false,
 * like state_put, if it is nested too deeply. */
bool state_put_root(struct state *state, struct state_table *built);
/* state_permute and state_rotate reorder the elements 1..n of a table. Their positions count from
 * 0. Both return the weight of the elements that have moved, as a measure of their work, and leave
 * state_grown unchanged. state_permute moves the element at from[i] to position i, for each i below
 * `count`. */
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

/* Returns the share of state_bytes of a table and its nested tables. This takes constant time for a
 * table in the tree, and walks any other. */
uint64_t state_size_deep(const struct state_table *table);
/* Return the size that a table would have if no record were packed. This measures the work on a
 * table, and the memory of a copy in Lua. state_weight_deep walks the nested tables. */
uint64_t state_weight(const struct state_table *table);
uint64_t state_weight_deep(const struct state_table *table);

/* These make tables that are not in the tree yet. Pass each to state_put or to state_discard. */
struct state_table *state_build(bool object);
/* Makes an undecided table, which must stay empty until it is in the tree. */
struct state_table *state_build_undecided(void);
struct state_table *state_copy(const struct state_table *table); /* with all its content */
void state_discard(struct state_table *built);

/* Builds a record, which is a small table (README.md), faster than state_build and state_put would.
 * The keys of `fields` must differ, and the array is sorted in place. If `object` is true, the
 * record is an object even without string keys. Returns null if the fields are too large for a
 * record, if one is a table, or if the keys are neither all strings nor 1..n. The pointer becomes
 * invalid when the record is put into a table, unless the caller has taken a reference. */
#define STATE_RECORD_KEYS_MAX 40
struct state_field {
    struct state_key key;
    struct state_value value;
};
struct state_table *state_build_record(struct state_field *fields, unsigned count, bool object);
/* Like state_build_record, for the next msgpack value. Returns null, and reads nothing, unless that
 * is such a record with sorted keys. */
struct state_table *state_decode_record(struct mp_reader *bytes);

/* ---- pointers that outlive a call ---- */
struct state_table *state_table_take(struct state_table *table);
void state_table_drop(struct state_table *table);
/* Packs a record that has no references into its compact form at once, even during a transaction.
 * This invalidates the pointers to it and to the unreferenced tables in it, and the cursors and
 * strings that were borrowed from them. It does nothing for other tables, or for a record that the
 * undo log or a snapshot still needs. */
void state_table_release(struct state_table *table);
/* Returns true for a record that cannot be packed yet, because a table in it is referenced. */
bool state_record_is_used_within(const struct state_table *table);
bool state_table_alive(const struct state_table *table);
/* Returns true if this transaction has removed the table itself from the tree, and not only one of
 * its ancestors. state_put may put such a table back. */
bool state_table_may_return(const struct state_table *table);
/* A tag is a number that the holder of a reference can store in the table. It is 0 at first. */
uint32_t state_table_tag(const struct state_table *table);
void state_table_set_tag(struct state_table *table, uint32_t tag);

/* ---- in order ---- */
/* A range of keys. Both `from` and `to` are included, and null means that there is no limit. If
 * `prefix` is not empty, the range has only the string keys that begin with it. */
struct state_range {
    const struct state_key *from, *to;
    struct slice prefix;
    bool reverse;
};

struct state_node;

/* A cursor iterates over a range of keys. The table may change at any key during the iteration, and
 * each key is returned with the value that it has when the cursor reaches it. A cursor is valid
 * until the transaction ends, and borrows the keys of the range for that long. It need not be
 * released. */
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
/* Works like state_scan_next, except that a packed record stays packed, which is faster. In that
 * case *record is set instead of *value, and is valid until the tree is used again. Otherwise
 * *record is null. */
struct packed;
bool state_scan_packed(struct state_cursor *cursor, struct state_key *key,
                       struct state_value *value, const struct packed **record);
/* Returns a field of a packed record, or NIL. The pointer of a table is null: only state_get can
 * provide it. */
struct state_value packed_get(const struct packed *packed, struct state_key key);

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
/* Replaces the system root by a table from state_build, and takes ownership of that table. */
void state_put_system_root(struct state *state, struct state_table *built);

/* ---- observing which keys a transaction writes, for `inspect replay` and readers.h ---- */
/* state_commit calls `wrote` for each write to a table that is still in the tree. A null key means
 * that any key may have changed. */
struct state_observer {
    void (*wrote)(void *context, const struct state_table *table, const struct state_key *key);
    void *context;
    /* If this is false, writes to the fields of a record may be reported as one write to the key
     * that holds the record. */
    bool exact;
};
/* Sets the observer, which is borrowed. Null removes it. */
void state_observe(const struct state *state, const struct state_observer *observer);
/* Makes state_put call `hook` before it writes a key of a table in the tree. Before a list is
 * reordered, and in state_make_array, the key is null. The hook may read the tree. Unlike those of
 * an observer, its calls depend only on the writes, and not on how the tree is stored. A null hook
 * removes it. */
typedef void state_write_hook(void *context, struct state_table *table,
                              const struct state_key *key);
void state_before_writes(struct state *state, state_write_hook *hook, void *context);
/* Returns a hash of the keys that lead from the root to a table in the tree. */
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
/* Returns the hash that the tree had when the snapshot began. */
uint64_t state_snapshot_hash(const struct state_snapshot *snapshot);
/* Appends the next bytes of the snapshot to *out, and returns false once it is complete. A step
 * does about work_max bytes of work, which counts keys, values, 32 for each item, and the freeing
 * of saved values. With 32768, a step takes about 0.2 ms. */
bool state_snapshot_step(struct state_snapshot *snapshot, size_t work_max, struct buffer *out);
/* Returns the hash of the values that were written. For a complete snapshot it differs from
 * state_snapshot_hash only if the memory of the tree is damaged. */
uint64_t state_snapshot_sum(const struct state_snapshot *snapshot);
/* Returns the number of keys whose old values are saved and not yet written. */
size_t state_snapshot_saved(const struct state_snapshot *snapshot);
/* Ends and frees a snapshot, whether or not it is complete. */
void state_snapshot_end(struct state_snapshot *snapshot);

/* Restoring: builds a separate tree from bytes in pieces of any size, reading each byte once. */
struct state_restore;
/* The tree may have `depth_max` levels of tables, which must not exceed VALUE_DEPTH_MAX. */
struct state_restore *state_restore_begin(unsigned depth_max);
/* Reads the next piece, and sets *used to the number of its bytes that belong to the tree. That is
 * less than bytes.size if the tree ends within the piece. Returns CORRUPT if the bytes are not a
 * canonical encoding of a tree, and so does every later call. */
enum error_code state_restore_feed(struct state_restore *restore, struct slice bytes, size_t *used,
                                   struct error *error);
bool state_restore_whole(const struct state_restore *restore); /* the tree is complete */
/* Returns the state_bytes of the part of the tree that has been read. */
uint64_t state_restore_bytes(const struct state_restore *restore);
/* Replaces the content of `state` by the restored tree. As after state_put_root, all pointers into
 * the old content become invalid, and `restore` owns that content. Returns CORRUPT if the tree is
 * incomplete, and CONFLICT if its hash is not `hash`; the state is then unchanged. Do not call this
 * during a transaction or a snapshot. */
enum error_code state_restore_finish(struct state_restore *restore, uint64_t hash,
                                     struct state *state, struct error *error);
void state_restore_free(struct state_restore *restore); /* with what it owns; null is allowed */

/* ---- as bytes: canonical msgpack, base/msgpack/mp.h ---- */
void state_encode(const struct state_table *table, struct buffer *out);
void state_encode_value(struct state_value value, struct buffer *out);
/* Works like state_encode, but stops and returns false as soon as `out` has more than bytes_max in
 * total. The bytes in `out` are incomplete then. */
bool state_encode_within(const struct state_table *table, struct buffer *out, size_t bytes_max);

/* ---- large trees and threads ---- */

/* Count the keys at all depths in a table, or in the value of one of its keys. A packed record
 * counts as empty. Counting stops at some number above `max`. */
uint64_t state_count_deep(const struct state_table *table, uint64_t max);
uint64_t state_count_below(const struct state_table *table, struct state_key key, uint64_t max);
/* Counts the values that are not tables, at all depths. Records stay packed. */
uint64_t state_count_values(const struct state_table *table);

/* All trees of a process share their memory. With a lock, two threads may use different trees at
 * once. The lock is borrowed until it is replaced by null. Call this only while one thread uses the
 * trees. */
struct state_lock {
    void *context;
    void (*acquire)(void *context), (*release)(void *context);
};
void state_share_memory(const struct state_lock *lock);

#endif
