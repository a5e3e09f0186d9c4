/*
 * Packed records. A record is a small table, including the tables in it (internal.h). Its packed
 * form is its bytes in a snapshot, which are canonical msgpack except for the heads of undecided
 * tables. So a snapshot or a reply only copies them. proxies.c makes tables of packed records.
 */
#include "replicated/state/internal.h"

/* A field may take two bytes more than it counts, and msgpack-c reserves a few more. */
#define BYTES_MAX (2 * RECORD_SIZE_MAX)
#define HEAD_MAX  9 /* bytes of msgpack for a number, or before a string */

static_assert(TABLE_SIZE + (STATE_RECORD_KEYS_MAX + 1) * RUN_SIZE > RECORD_SIZE_MAX,
              "a table with too many keys must be too large for a record");
static_assert(RECORD_SIZE_MAX < 1 << 11 &&
                  RECORD_SIZE_MAX / (RECORD_SIZE + RECORD_FIELD_SIZE) + 1 < 1 << 7 &&
                  RECORD_SIZE_MAX * ITEM_BYTES / RECORD_FIELD_SIZE < 1 << 13,
              "see struct packed");

/* The counts of a record, at all depths. */
struct totals {
    uint64_t strings; /* bytes, of keys and values */
    unsigned tables, fields, wide_keys, height;
    bool has_undecided;
};

static uint64_t counted_size(const struct totals *totals)
{
    return totals->tables * RECORD_SIZE + totals->fields * RECORD_FIELD_SIZE +
           totals->wide_keys * WIDE_KEY_SIZE + totals->strings;
}

static void count_table(struct totals *totals, const struct packed_reader *table, unsigned level)
{
    totals->tables++;
    totals->fields += table->count;
    totals->has_undecided |= table->undecided;
    if (level > totals->height) totals->height = level;
}

MP_INLINE void count_field(struct totals *totals, const struct state_field *field)
{
    if (field->key.is_string) totals->strings += field->key.string.size;
    totals->wide_keys += is_wide_key(field->key);
    if (field->value.type == STATE_STRING) totals->strings += field->value.string.size;
}

MP_INLINE struct packed *allocate(struct slice bytes, const struct totals *totals)
{
    struct packed *packed = pool_alloc(sizeof *packed + bytes.size);
    *packed = (struct packed){.size = (uint16_t)bytes.size,
                              .counted = counted_size(totals) & 0x7ff,
                              .height = totals->height & 0x7f,
                              .written = (totals->strings + totals->fields * ITEM_BYTES) & 0x1fff,
                              .has_undecided = totals->has_undecided};
    memcpy(packed->bytes, bytes.data, bytes.size);
    return packed;
}

MP_INLINE void write_plain(const struct state_value *value, struct buffer *out)
{
    if (value->type == STATE_STRING) {
        mp_write_string(out, value->string);
    } else if (value->type == STATE_INTEGER) {
        mp_write_integer(out, value->integer);
    } else {
        state_encode_value(*value, out);
    }
}

/* ---- packing ---- */

struct packed *packed_new(const struct state_field *fields, unsigned count, bool object)
{
    struct totals totals = {.tables = 1, .fields = count, .height = 1};
    assert(count <= STATE_RECORD_KEYS_MAX);
    for (unsigned i = 0; i < count; i++) {
        const struct state_field *field = &fields[i];
        if (field->key.is_string != object || field->value.type == STATE_TABLE) return NULL;
        if (object) {
            totals.strings += field->key.string.size;
        } else if (field->key.integer != i + 1) {
            return NULL;
        }
        if (field->value.type == STATE_STRING) totals.strings += field->value.string.size;
    }
    if (counted_size(&totals) > RECORD_SIZE_MAX) return NULL;

    uint8_t bytes[BYTES_MAX];
    struct buffer out = {.data = bytes, .capacity = sizeof bytes};
    encode_head(object, count, &out);
    for (unsigned i = 0; i < count; i++) {
        if (object) mp_write_string(&out, fields[i].key.string);
        write_plain(&fields[i].value, &out);
    }
    return allocate(buffer_slice(&out), &totals);
}

static void count_packed(struct totals *totals, struct slice bytes, unsigned level)
{
    struct state_field field;
    struct packed_reader reader = packed_read(bytes);
    count_table(totals, &reader, level);
    while (packed_next(&reader, &field)) {
        count_field(totals, &field);
        if (field.value.type == STATE_TABLE) count_packed(totals, field.value.string, level + 1);
    }
}

struct packed *packed_of_bytes(struct slice bytes)
{
    struct totals totals = {0};
    count_packed(&totals, bytes, 1);
    return allocate(bytes, &totals);
}

struct packed *packed_of_table(const struct state_table *table)
{
    uint8_t bytes[BYTES_MAX];
    struct buffer out = {.data = bytes, .capacity = sizeof bytes};
    struct state_cursor cursor;
    struct state_key key;
    assert(table->count <= STATE_RECORD_KEYS_MAX);
    encode_kind(table_kind(table), table->count, &out);
    state_scan(&cursor, table, NULL);
    for (struct state_slot slot; (slot = scan_next(&cursor, &key)).type != STATE_NIL;) {
        assert(slot.type != STATE_TABLE);
        if (state_is_object(table)) encode_key(key, &out);
        if (slot.type == SLOT_PACKED)
            buffer_append_slice(&out, packed_bytes(slot.packed));
        else
            state_encode_value(slot_value(&slot), &out);
    }
    return packed_of_bytes(buffer_slice(&out));
}

/* ---- bytes from outside, which are encoded anew because a packed record is canonical ---- */

struct decoder {
    struct mp_reader bytes;
    struct buffer out;
    struct totals totals;
    unsigned levels;
};

MP_INLINE bool decode_key(struct mp_reader *bytes, struct state_key *key)
{
    struct mp_item item;
    key->is_string = true;
    return mp_try_string(bytes, &key->string) ||
           (mp_read(bytes, &item) && !key_of_item(&item, key));
}

/* Reads nothing of a table. */
MP_INLINE bool decode_value(struct mp_reader *bytes, struct state_value *value)
{
    if (try_plain_value(bytes, value)) return true;
    struct mp_reader ahead = *bytes;
    struct mp_item item;
    if (!mp_read(&ahead, &item) || value_of_item(&item, value)) return false;
    if (value->type != STATE_TABLE) *bytes = ahead;
    return true;
}

static bool decode_table(struct decoder *decoder, unsigned level)
{
    struct packed_reader table = {.bytes = decoder->bytes};
    struct totals *totals = &decoder->totals;
    if (level > decoder->levels) return false;
    if (!mp_try_container(&table.bytes, &table.object, &table.count) &&
        !packed_read_long_head(&table))
        return false;
    if (table.count > STATE_RECORD_KEYS_MAX) return false;

    decoder->bytes = table.bytes;
    count_table(totals, &table, level);
    if (counted_size(totals) > RECORD_SIZE_MAX) return false;
    encode_kind(packed_kind(&table), table.count, &decoder->out);

    struct state_key last = state_key_integer(0);
    for (uint32_t i = 1; i <= table.count; i++) {
        struct state_field field = {.key = state_key_integer(i)};
        if (table.object && !decode_key(&decoder->bytes, &field.key)) return false;
        if (i > 1 && state_key_compare(last, field.key) >= 0) return false;
        if (!decode_value(&decoder->bytes, &field.value)) return false;
        last = field.key;

        count_field(totals, &field);
        if (counted_size(totals) > RECORD_SIZE_MAX) return false;

        if (table.object) encode_key(field.key, &decoder->out);
        if (field.value.type != STATE_TABLE) {
            write_plain(&field.value, &decoder->out);
        } else if (!decode_table(decoder, level + 1)) {
            return false;
        }
    }
    return true;
}

struct packed *packed_decode(struct mp_reader *bytes, unsigned levels)
{
    uint8_t out[BYTES_MAX];
    struct decoder decoder = {
        .bytes = *bytes, .out = {.data = out, .capacity = sizeof out}, .levels = levels};
    if (!decode_table(&decoder, 1)) return NULL;
    *bytes = decoder.bytes;
    return allocate(buffer_slice(&decoder.out), &decoder.totals);
}

struct packed *packed_copy(const struct packed *packed)
{
    return memcpy(pool_alloc(packed_size(packed)), packed, packed_size(packed));
}

void packed_free(struct packed *packed)
{
    if (packed) pool_free(packed, packed_size(packed));
}

/* ---- reading ---- */

bool packed_read_long_head(struct packed_reader *reader)
{
    const uint8_t *start = reader->bytes.at;
    struct mp_item item;
    if (!mp_read(&reader->bytes, &item) || (item.type != MP_MAP && item.type != MP_ARRAY))
        return false;
    reader->object = item.type == MP_MAP;
    reader->count = item.count;
    reader->undecided =
        reader->object && item.count == 0 && reader->bytes.at - start == UNDECIDED_HEAD_SIZE;
    return true;
}

void packed_read_key(struct mp_reader *bytes, struct state_key *key)
{
    const bool is_key = decode_key(bytes, key);
    assert(is_key);
}

void packed_read_value(struct mp_reader *bytes, struct state_value *value)
{
    const uint8_t *start = bytes->at;
    if ((*start & 0xe0) != 0x80) {
        struct mp_item item;
        mp_read(bytes, &item);
        value_of_item(&item, value);
        if (value->type != STATE_TABLE) return;
        bytes->at = start;
    }
    mp_skip_valid(bytes);
    value->type = STATE_TABLE;
    value->string = slice_of(start, (size_t)(bytes->at - start));
}

/* Works like slice_equal. The names of fields are too short to be worth a call of memcmp. */
MP_INLINE bool is_same_name(struct slice a, struct slice b)
{
    if (a.size != b.size) return false;
    size_t same = 0;
    while (same < a.size && a.data[same] == b.data[same])
        same++;
    return same == a.size;
}

/* Returns the start of a key's value, or null. The values before it are skipped undecoded. */
MP_INLINE const uint8_t *find(const struct packed *packed, const struct state_key *key,
                              struct state_key *found)
{
    struct packed_reader reader = packed_read(packed_bytes(packed));
    if (!reader.object) {
        if (key->is_string || key->integer < 1 || key->integer > reader.count) return NULL;
        *found = *key;
        for (int64_t i = 1; i < key->integer; i++)
            mp_skip_valid(&reader.bytes);
        return reader.bytes.at;
    }

    /* No function gets a pointer to `bytes`, so that it can stay in registers. */
    for (struct mp_reader bytes = reader.bytes; bytes.at < bytes.end; mp_skip_valid(&bytes)) {
        struct slice name;
        if (mp_try_string(&bytes, &name)) {
            if (!key->is_string || !is_same_name(name, key->string)) continue;
            *found = state_key_string(name);
            return bytes.at;
        }

        reader.bytes = bytes;
        packed_read_key(&reader.bytes, found);
        bytes = reader.bytes;
        if (state_key_compare(*found, *key) == 0) return bytes.at;
    }
    return NULL;
}

bool packed_find(const struct packed *packed, const struct state_key *key,
                 struct state_field *field)
{
    struct mp_reader bytes = {find(packed, key, &field->key), packed->bytes + packed->size};
    if (!bytes.at) return false;
    if (!try_plain_value(&bytes, &field->value)) packed_read_value(&bytes, &field->value);
    return true;
}

struct state_value packed_get(const struct packed *packed, struct state_key key)
{
    struct state_field field;
    if (!packed_find(packed, &key, &field)) return state_nil();
    return field.value.type == STATE_TABLE ? state_of_table(NULL) : field.value;
}

INLINE_CALLS bool packed_overwrite(struct packed *packed, const struct state_field *field,
                                   struct state_field *old)
{
    const enum state_type type = field->value.type;
    if (type == STATE_NIL || type == STATE_STRING || type == STATE_TABLE) return false;
    const uint8_t *place = find(packed, &field->key, &old->key);
    if (!place) return false;
    struct mp_reader rest = {place, packed->bytes + packed->size};
    if (!try_plain_value(&rest, &old->value)) packed_read_value(&rest, &old->value);
    if (old->value.type == STATE_STRING || old->value.type == STATE_TABLE) return false;
    uint8_t bytes[HEAD_MAX];
    struct buffer out = {.data = bytes, .capacity = sizeof bytes};
    state_encode_value(field->value, &out);
    if (out.size != (size_t)(rest.at - place)) return false;
    memcpy(packed->bytes + (place - packed->bytes), out.data, out.size);
    return true;
}

static uint64_t weight_of(struct slice bytes, bool is_deep)
{
    struct state_field field;
    struct packed_reader reader = packed_read(bytes);
    const struct packed_keys keys = packed_count_keys(reader);
    uint64_t weight = keys_weight(keys.length, reader.count - keys.length, keys.strings);
    while (packed_next(&reader, &field)) {
        if (field.key.is_string) weight += field.key.string.size;
        if (field.value.type == STATE_STRING) weight += field.value.string.size;
        if (field.value.type == STATE_TABLE && is_deep)
            weight += weight_of(field.value.string, true);
    }
    return weight;
}

uint64_t packed_weight(const struct packed *packed, bool is_deep)
{
    return weight_of(packed_bytes(packed), is_deep);
}

static void encode_decided(struct slice bytes, struct buffer *out)
{
    struct state_field field;
    struct packed_reader reader = packed_read(bytes);
    encode_head(reader.object, reader.count, out);
    for (const uint8_t *start = reader.bytes.at; packed_next(&reader, &field);
         start = reader.bytes.at) {
        const bool is_table = field.value.type == STATE_TABLE;
        const uint8_t *end = is_table ? field.value.string.data : reader.bytes.at;
        buffer_append(out, start, (size_t)(end - start));
        if (is_table) encode_decided(field.value.string, out);
    }
}

void packed_encode(const struct packed *packed, struct buffer *out)
{
    if (packed->has_undecided)
        encode_decided(packed_bytes(packed), out);
    else
        buffer_append(out, packed->bytes, packed->size);
}
