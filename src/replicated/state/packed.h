/* Packed records (packed.c), for the files of this folder. */
#ifndef MOONCLAVE_REPLICATED_STATE_PACKED_H
#define MOONCLAVE_REPLICATED_STATE_PACKED_H

#include "base/msgpack/inline.h"
#include "replicated/state/state.h"

enum table_kind { KIND_ARRAY, KIND_OBJECT, KIND_UNDECIDED };
#define UNDECIDED_HEAD      "\xde\0\0" /* in a snapshot and in a packed record */
#define UNDECIDED_HEAD_SIZE 3

struct __attribute__((packed, aligned(2))) packed {
    uint16_t size;
    uint32_t counted : 11, height : 7; /* state_size_deep and state_height of the record */
    uint32_t written : 13;             /* its table_bytes */
    uint32_t has_undecided : 1;        /* it is, or contains, an undecided table */
    uint8_t bytes[];
};

static inline size_t packed_size(const struct packed *packed)
{
    return sizeof *packed + packed->size;
}
static inline struct slice packed_bytes(const struct packed *packed)
{
    return slice_of(packed->bytes, packed->size);
}

/* Packs plain values that are in the order of their keys. Returns null if they are too large for a
 * record, or unless the keys are all strings (`object`) or 1..n. */
struct packed *packed_new(const struct state_field *fields, unsigned count, bool object);
/* Copies a table out of a packed record. */
struct packed *packed_of_bytes(struct slice bytes);
/* Packs a record that is not a proxy. The tables in it must be packed already. */
struct packed *packed_of_table(const struct state_table *table);
/* Reads a record with sorted keys and at most `levels` levels of tables. Returns null, and reads
 * nothing, for any other bytes. */
struct packed *packed_decode(struct mp_reader *bytes, unsigned levels);
struct packed *packed_copy(const struct packed *packed);
void packed_free(struct packed *packed); /* null is allowed */

/* Finds the field of a key, in the form that packed_next gives. Returns false if there is none. */
bool packed_find(const struct packed *packed, const struct state_key *key,
                 struct state_field *field);
/* Overwrites the value of a key in place, and returns the previous field in *old. This is possible
 * only if the key exists, neither value is a string or a table, and both are encoded in the same
 * number of bytes, so that the record keeps its weight and borrowed strings stay valid. Otherwise
 * it changes nothing and returns false. */
bool packed_overwrite(struct packed *packed, const struct state_field *field,
                      struct state_field *old);
/* Returns the record's state_weight, or its state_weight_deep. */
uint64_t packed_weight(const struct packed *packed, bool is_deep);
void packed_encode(const struct packed *packed, struct buffer *out); /* as state_encode does */

/* ---- the fields of one table, in order ---- */

struct packed_reader {
    struct mp_reader bytes;
    uint32_t count, done; /* fields; `done` is counted only in an array */
    bool object, undecided;
};

/* These three are the slow paths of the inline functions below. */
bool packed_read_long_head(struct packed_reader *reader);
void packed_read_key(struct mp_reader *bytes, struct state_key *key);
void packed_read_value(struct mp_reader *bytes, struct state_value *value);

/* `bytes` are those of a packed record, or of a table in one. */
MP_INLINE struct packed_reader packed_read(struct slice bytes)
{
    struct packed_reader reader = {.bytes = {bytes.data, bytes.data + bytes.size}};
    if (mp_try_container(&reader.bytes, &reader.object, &reader.count)) return reader;
    struct packed_reader slow = reader; /* This keeps `reader` in registers. */
    packed_read_long_head(&slow);
    return slow;
}

static inline enum table_kind packed_kind(const struct packed_reader *reader)
{
    return reader->undecided ? KIND_UNDECIDED : reader->object ? KIND_OBJECT : KIND_ARRAY;
}

/* Reads a short string, a common integer, a float or a boolean. Returns false for any other
 * value. */
MP_INLINE bool try_plain_value(struct mp_reader *bytes, struct state_value *value)
{
    value->type = STATE_STRING;
    if (mp_try_string(bytes, &value->string)) return true;
    value->type = STATE_INTEGER;
    if (mp_try_integer(bytes, &value->integer)) return true;
    value->type = STATE_FLOAT;
    if (mp_try_float(bytes, &value->number)) return true;
    value->type = STATE_BOOLEAN;
    return mp_try_boolean(bytes, &value->boolean);
}

MP_INLINE void packed_next_key(struct packed_reader *reader, struct state_key *key)
{
    key->is_string = reader->object;
    if (!reader->object) {
        key->integer = ++reader->done;
    } else if (!mp_try_string(&reader->bytes, &key->string)) {
        packed_read_key(&reader->bytes, key);
    }
}

/* Reads the next field, and borrows its strings. For a value of the type TABLE, `string` has the
 * bytes of that table. Returns false at the end. */
MP_INLINE bool packed_next(struct packed_reader *reader, struct state_field *field)
{
    if (reader->bytes.at == reader->bytes.end) return false;
    packed_next_key(reader, &field->key);
    if (!try_plain_value(&reader->bytes, &field->value))
        packed_read_value(&reader->bytes, &field->value);
    return true;
}

struct packed_keys {
    uint32_t length, strings; /* the keys 1..n before the first gap, and the string keys */
};

/* Counts the keys of a table whose reader has read no field. Integer keys come first. */
MP_INLINE struct packed_keys packed_count_keys(struct packed_reader reader)
{
    if (!reader.object) return (struct packed_keys){.length = reader.count};
    struct packed_keys keys = {.strings = reader.count};
    struct mp_reader first = reader.bytes;
    if (mp_try_string(&first, &(struct slice){0})) return keys;
    for (struct state_key key; keys.strings > 0; keys.strings--) {
        packed_next_key(&reader, &key);
        if (key.is_string) break;
        if (key.integer == keys.length + 1) keys.length++;
        mp_skip_valid(&reader.bytes);
    }
    return keys;
}

#endif
