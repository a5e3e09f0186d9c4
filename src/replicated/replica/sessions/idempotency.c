/*
 * See idempotency.h. A block is the number of its first key (u64), followed by records. Integers
 * are little-endian.
 *
 *   16 bytes   the name
 *    5         age_ms when the key was stored, modulo 2^40
 *    1         the code of the reply, plus HAS_CALL
 *    8         command_hash
 *    8         call_hash, only with HAS_CALL
 *    1         the size of the reply; or LONG_REPLY, and then the size as u32
 *              the reply
 *
 * The head is the numbers of `struct idempotency_keys` (u64 each, in the order of `numbers`),
 * followed by the newest block.
 */
#include "replicated/replica/sessions/idempotency.h"

#include "base/hash.h"
#include "raft/types/provenance.h"
#include "replicated/replica/sessions/shares.h"

#include <assert.h>
#include <stddef.h>

#define BLOCK_BYTES 16384 /* a block is full with the record that reaches this size */
#define BLOCK_HEAD  8
#define ERASE_BYTES (4u << 20) /* of the blocks that one entry erases */
#define GAP_PARTS   16 /* a gap between entries ages keys by at most the minimum divided by this */

#define AGE_AT      16
#define AGE_MASK    ((UINT64_C(1) << 40) - 1)
#define CODE_AT     21
#define HASH_AT     22
#define RECORD_HEAD 30
#define HAS_CALL    0x80
#define LONG_REPLY  0xFF

static const size_t numbers[] = {
    offsetof(struct idempotency_keys, first.position),
    offsetof(struct idempotency_keys, first.number),
    offsetof(struct idempotency_keys, end.position),
    offsetof(struct idempotency_keys, end.number),
    offsetof(struct idempotency_keys, age_ms),
    offsetof(struct idempotency_keys, min_ms),
    offsetof(struct idempotency_keys, setting_ms),
    offsetof(struct idempotency_keys, lower_ms),
    offsetof(struct idempotency_keys, chain),
    offsetof(struct idempotency_keys, seed),
};
#define NUMBERS      (sizeof numbers / sizeof *numbers)
#define NUMBERS_SIZE (8 * NUMBERS)

struct block {
    struct key_mark start;
    struct slice records;
};

struct record {
    const uint8_t *name; /* null: the bytes are not a record */
    uint64_t age_ms;     /* how old the key is now */
    struct kept kept;
    size_t size;
};

/* ---- records and blocks ---- */

static void write_record(struct buffer *out, const uint8_t *name, uint64_t age_ms,
                         const struct kept *kept)
{
    uint8_t head[RECORD_HEAD + 8 + 5];
    size_t size = RECORD_HEAD;
    assert(kept->code < HAS_CALL);

    memcpy(head, name, KEY_NAME_SIZE);
    put_u64(head + AGE_AT, age_ms & AGE_MASK);
    head[CODE_AT] = (uint8_t)(kept->code | (kept->call_hash != 0 ? HAS_CALL : 0));
    put_u64(head + HASH_AT, kept->command_hash);
    if (kept->call_hash != 0) {
        put_u64(head + size, kept->call_hash);
        size += 8;
    }

    head[size++] = kept->reply.size < LONG_REPLY ? (uint8_t)kept->reply.size : LONG_REPLY;
    if (kept->reply.size >= LONG_REPLY) {
        put_u32(head + size, (uint32_t)kept->reply.size);
        size += 4;
    }

    buffer_append(out, head, size);
    buffer_append_slice(out, kept->reply);
}

/* A restore checks the hash of each block, but has no time to check millions of records. So in a
 * forged backup, bytes that are not a record count as one old key without a name, up to the end of
 * their block. */
static struct record record_at(const struct idempotency_keys *keys, const struct block *block,
                               uint64_t position)
{
    const uint8_t *bytes = block->records.data + (position - block->start.position);
    size_t left = block->records.size - (size_t)(position - block->start.position),
           at = RECORD_HEAD;
    const struct record invalid = {.age_ms = AGE_MASK, .size = left};
    struct record record = {.name = bytes};
    if (left <= at || !error_from_number(bytes[CODE_AT] & (HAS_CALL - 1), &record.kept.code))
        return invalid;

    record.age_ms = (keys->age_ms - get_u64(bytes + AGE_AT)) & AGE_MASK;
    record.kept.command_hash = get_u64(bytes + HASH_AT);
    if (bytes[CODE_AT] & HAS_CALL) {
        if (left <= at + 8) return invalid;
        record.kept.call_hash = get_u64(bytes + at);
        at += 8;
    }

    size_t size = bytes[at++];
    if (size == LONG_REPLY) {
        if (left < at + 4) return invalid;
        size = get_u32(bytes + at);
        at += 4;
    }
    if (left - at < size) return invalid;

    record.kept.reply = slice_of(bytes + at, size);
    record.size = at + size;
    return record;
}

static struct block block_of(uint64_t position, struct slice bytes)
{
    return (struct block){{position, get_u64(bytes.data)}, slice_from(bytes, BLOCK_HEAD)};
}

static uint64_t block_end(const struct block *block)
{
    return block->start.position + block->records.size;
}

/* Returns where the newest block begins, or would begin. */
static uint64_t newest_position(const struct idempotency_keys *keys)
{
    return keys->end.position - (keys->newest.size > 0 ? keys->newest.size - BLOCK_HEAD : 0);
}

/* Returns the block with this position, which is in the queue. Its bytes are borrowed until the
 * keys change. */
static struct block block_at(const struct idempotency_keys *keys, uint64_t position)
{
    assert(position >= keys->first.position && position < keys->end.position);
    if (position >= newest_position(keys))
        return block_of(newest_position(keys), buffer_slice(&keys->newest));
    struct state_key last = state_key_integer((int64_t)position), key;
    struct state_cursor cursor;
    struct state_value value;
    state_scan(&cursor, keys->blocks, &(struct state_range){.to = &last, .reverse = true});
    bool found = state_scan_next(&cursor, &key, &value);
    assert(found);
    return block_of((uint64_t)key.integer, value.string);
}

static void put(struct idempotency_keys *keys, struct state_table *table, struct state_key key,
                struct state_value value)
{
    state_begin(keys->tree);
    bool fits = state_put(keys->tree, table, key, value);
    assert(fits); /* two levels deep */
    state_commit(keys->tree);
}

static void close_newest(struct idempotency_keys *keys)
{
    put(keys, keys->blocks, state_key_integer((int64_t)newest_position(keys)),
        state_string(buffer_slice(&keys->newest)));
    buffer_deinit(&keys->newest);
}

void idempotency_init(struct idempotency_keys *keys, struct state *tree, struct state_table *blocks)
{
    *keys = (struct idempotency_keys){.tree = tree, .blocks = blocks, .oldest_ms = 0 - AGE_MASK};
}

void idempotency_deinit(struct idempotency_keys *keys)
{
    buffer_deinit(&keys->newest);
    key_index_deinit(&keys->index);
}

/* ---- figures ---- */

static uint64_t bytes_from(const struct idempotency_keys *keys, struct key_mark mark)
{
    return keys->end.position - mark.position + (keys->end.number - mark.number) * KEY_INDEX_COST;
}

static bool is_empty(const struct idempotency_keys *keys)
{
    return keys->first.position == keys->end.position;
}

uint64_t idempotency_count(const struct idempotency_keys *keys)
{
    return keys->end.number - keys->first.number;
}

uint64_t idempotency_bytes(const struct idempotency_keys *keys)
{
    return bytes_from(keys, keys->first);
}

uint64_t idempotency_reach_ms(const struct idempotency_keys *keys)
{
    if (is_empty(keys)) return 0;
    struct block block = block_at(keys, keys->first.position);
    return record_at(keys, &block, keys->first.position).age_ms;
}

/* Returns the place of the oldest key that is younger than the minimum. Bisects to the last block
 * that begins with an older key, and scans the records from there. */
static struct key_mark first_promised(const struct idempotency_keys *keys)
{
    struct key_mark mark = keys->first;
    uint64_t low = keys->first.position, high = keys->end.position;
    while (low < high) {
        struct block block = block_at(keys, low + (high - low) / 2);
        struct key_mark start =
            block.start.position > keys->first.position ? block.start : keys->first;
        if (record_at(keys, &block, start.position).age_ms < keys->min_ms) {
            high = start.position;
        } else {
            mark = start;
            low = block_end(&block);
        }
    }

    if (mark.position == low) return mark;
    const struct block block = block_at(keys, mark.position);
    while (mark.position < low) {
        struct record record = record_at(keys, &block, mark.position);
        if (record.age_ms < keys->min_ms) break;
        mark = (struct key_mark){mark.position + record.size, mark.number + 1};
    }
    return mark;
}

uint64_t idempotency_promised_bytes(const struct idempotency_keys *keys)
{
    return bytes_from(keys, first_promised(keys));
}

/* ---- shares ---- */

static uint64_t stored_in(const struct idempotency_keys *keys, uint64_t period, uint64_t sharer)
{
    const struct state_table *shares = state_get_table(state_root(keys->tree), KEYS_SHARES(period));
    struct state_value bytes =
        shares != NULL ? state_get(shares, state_key_integer((int64_t)sharer)) : state_nil();
    return bytes.type == STATE_INTEGER ? (uint64_t)bytes.integer : 0;
}

static void charge(struct idempotency_keys *keys, uint64_t sharer, uint64_t bytes)
{
    const uint64_t period = keys->age_ms / keys->min_ms;
    bytes += stored_in(keys, period, sharer);
    state_begin(keys->tree);
    struct state_table *shares =
        state_make_table(keys->tree, state_root(keys->tree), KEYS_SHARES(period));
    state_put(keys->tree, shares, state_key_integer((int64_t)sharer),
              state_integer((int64_t)bytes));
    state_commit(keys->tree);
}

/* Counts the keys after keys->aged as young. A client cannot hold more than all of those, which
 * makes the count exact for a cluster's only client. */
static bool exceeds_share(const struct idempotency_keys *keys, uint64_t capacity, uint64_t sharer)
{
    const uint64_t used = bytes_from(keys, keys->aged);
    uint64_t held = stored_in(keys, 0, sharer) + stored_in(keys, 1, sharer);
    if (held > used) held = used;
    if (sharer == OWNER_ANONYMOUS) return held > 0 && used + held > capacity;
    return owner_share_is_full(sharer, held, (struct limit_use){used, capacity}) ||
           (OWNER_IS_ADDRESS(sharer) && exceeds_share(keys, capacity, OWNER_ANONYMOUS));
}

/* Finding the young keys takes some microseconds, so it is done only before a rejection. An older
 * mark overestimates them, and so the result does not depend on when a node last moved its mark. */
bool idempotency_share_is_full(struct idempotency_keys *keys, const struct settings *settings,
                               uint64_t sharer)
{
    if (sharer == 0 || !exceeds_share(keys, settings->idempotency_bytes_max, sharer)) return false;
    keys->aged = first_promised(keys);
    return exceeds_share(keys, settings->idempotency_bytes_max, sharer);
}

/* ---- forgetting ---- */

bool idempotency_full(const struct idempotency_keys *keys, const struct settings *settings)
{
    return idempotency_bytes(keys) >= settings->idempotency_bytes_max &&
           idempotency_reach_ms(keys) < keys->min_ms;
}

/* Returns the age at which keys are forgotten now. */
static uint64_t due_age_ms(const struct idempotency_keys *keys, const struct settings *settings)
{
    const bool is_full = idempotency_bytes(keys) >= settings->idempotency_bytes_max;
    return is_full || settings->idempotency_max_ms < keys->min_ms ? keys->min_ms
                                                                  : settings->idempotency_max_ms;
}

static bool may_be_overdue(const struct idempotency_keys *keys, const struct settings *settings)
{
    return !is_empty(keys) && keys->age_ms - keys->oldest_ms >= due_age_ms(keys, settings);
}

bool idempotency_overdue(const struct idempotency_keys *keys, const struct settings *settings)
{
    return may_be_overdue(keys, settings) &&
           idempotency_reach_ms(keys) >= due_age_ms(keys, settings);
}

/* The young keys are counted last, because that takes some microseconds. */
uint64_t idempotency_entry_due_ms(const struct idempotency_keys *keys,
                                  const struct settings *settings, uint64_t passed_ms)
{
    uint64_t bytes_max = settings->idempotency_bytes_max, gap_ms_max = keys->min_ms / GAP_PARTS;
    if (idempotency_overdue(keys, settings)) return 0;
    if (!limit_is_near((struct limit_use){idempotency_bytes(keys), bytes_max})) return KEYS_NEVER;
    if (passed_ms < gap_ms_max) return gap_ms_max;
    return limit_is_near((struct limit_use){idempotency_promised_bytes(keys), bytes_max})
               ? gap_ms_max
               : KEYS_NEVER;
}

/* Forgets the oldest key, and returns the size of its record. */
static size_t forget_oldest(struct idempotency_keys *keys)
{
    struct block block = block_at(keys, keys->first.position);
    size_t size = record_at(keys, &block, keys->first.position).size;
    keys->first = (struct key_mark){keys->first.position + size, keys->first.number + 1};
    if (keys->first.position < block_end(&block)) return size;
    if (block.start.position < newest_position(keys))
        put(keys, keys->blocks, state_key_integer((int64_t)block.start.position), state_nil());
    else
        buffer_deinit(&keys->newest);
    keys->first.number =
        is_empty(keys) ? keys->end.number : block_at(keys, keys->first.position).start.number;
    return size;
}

static void forget_slice(struct idempotency_keys *keys, const struct settings *settings)
{
    if (!may_be_overdue(keys, settings)) return;
    size_t bytes = 0;
    while (bytes < KEYS_SLICE_BYTES && idempotency_overdue(keys, settings))
        bytes += forget_oldest(keys);
    keys->oldest_ms = keys->age_ms - idempotency_reach_ms(keys);
}

void idempotency_advance(struct idempotency_keys *keys, const struct settings *settings,
                         uint64_t passed_ms)
{
    bool lowered = settings->idempotency_min_ms < keys->setting_ms;
    keys->setting_ms = settings->idempotency_min_ms;
    if (lowered && keys->min_ms > KEYS_GRACE_MS) keys->min_ms = KEYS_GRACE_MS;
    if (keys->min_ms < keys->setting_ms) {
        keys->min_ms = keys->setting_ms;
        keys->aged = keys->first;
    }
    uint64_t gap_ms_max = keys->min_ms / GAP_PARTS,
             gap_ms = passed_ms < gap_ms_max ? passed_ms : gap_ms_max;
    keys->age_ms += gap_ms;
    if (keys->age_ms % keys->min_ms < gap_ms)
        put(keys, state_root(keys->tree), KEYS_SHARES(keys->age_ms / keys->min_ms), state_nil());
    if (lowered) keys->lower_ms = keys->age_ms + keys->min_ms;
    if (keys->age_ms >= keys->lower_ms) keys->min_ms = keys->setting_ms;
    forget_slice(keys, settings);
}

/* ---- adding and finding ---- */

static uint64_t hash_name(const struct idempotency_keys *keys, const uint8_t *name)
{
    return hash_seeded(name, KEY_NAME_SIZE, keys->seed);
}

/* Adds the keys of one block to the index. */
static void index_block(struct idempotency_keys *keys)
{
    struct block block = block_at(keys, keys->indexed);
    while (keys->indexed < block_end(&block)) {
        struct record record = record_at(keys, &block, keys->indexed);
        if (record.name != NULL)
            key_index_add(&keys->index, hash_name(keys, record.name), keys->indexed,
                          keys->first.position);
        keys->indexed += record.size;
    }
}

bool idempotency_index_slice(struct idempotency_keys *keys)
{
    if (keys->indexed < keys->first.position) keys->indexed = keys->first.position;
    if (idempotency_indexed(keys))
        return key_index_shrink(&keys->index, idempotency_count(keys), keys->first.position);
    index_block(keys);
    return true;
}

bool idempotency_find(struct idempotency_keys *keys, const uint8_t name[KEY_NAME_SIZE],
                      struct kept *kept)
{
    while (!idempotency_indexed(keys))
        idempotency_index_slice(keys);
    struct key_search search =
        key_index_search(&keys->index, hash_name(keys, name), keys->first.position);
    uint64_t position;
    while (key_search_next(&search, &position)) {
        struct block block = block_at(keys, position);
        struct record record = record_at(keys, &block, position);
        *kept = record.kept;
        if (memcmp(record.name, name, KEY_NAME_SIZE) == 0) return true;
    }
    return false;
}

void idempotency_add(struct idempotency_keys *keys, const struct settings *settings,
                     const uint8_t name[KEY_NAME_SIZE], const struct kept *kept, uint64_t seed,
                     uint64_t sharer)
{
    assert(idempotency_indexed(keys)); /* idempotency_find has looked for this key */
    if (is_empty(keys)) keys->seed = seed;

    if (keys->newest.size == 0) {
        uint8_t head[BLOCK_HEAD];
        put_u64(head, keys->end.number);
        buffer_append(&keys->newest, head, sizeof head);
    }

    size_t at = keys->newest.size;
    write_record(&keys->newest, name, keys->age_ms, kept);
    size_t size = keys->newest.size - at;
    keys->chain = hash_seeded(keys->newest.data + at, size, keys->chain);
    keys->end = (struct key_mark){keys->end.position + size, keys->end.number + 1};

    index_block(keys);
    if (sharer != 0) charge(keys, sharer, size + KEY_INDEX_COST);
    if (OWNER_IS_ADDRESS(sharer)) charge(keys, OWNER_ANONYMOUS, size + KEY_INDEX_COST);

    if (keys->newest.size >= BLOCK_BYTES) close_newest(keys);
    forget_slice(keys, settings);
}

/* ---- erasing ---- */

/* Records keep their sizes, because positions are in the index and in the tree. The records before
 * the oldest key are erased too. */
static void erase_block(struct idempotency_keys *keys, struct state_key key, struct slice bytes)
{
    struct buffer copy = {0};
    buffer_append_slice(&copy, bytes);
    const struct block block = block_of(0, buffer_slice(&copy));
    for (size_t at = 0; at < block.records.size;) {
        const struct record record = record_at(keys, &block, at);
        if (record.name == NULL) break;
        uint8_t *start = copy.data + BLOCK_HEAD + at;
        start[CODE_AT] = (start[CODE_AT] & HAS_CALL) | KEPT_ERASED;
        memset(start + record.size - record.kept.reply.size, 0, record.kept.reply.size);
        at += record.size;
    }
    put(keys, keys->blocks, key, state_string(buffer_slice(&copy)));
    buffer_deinit(&copy);
}

/* The newest block is closed first, so that the first record of each block tells whether all of it
 * is erased. */
bool idempotency_erase(struct idempotency_keys *keys)
{
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    size_t bytes = 0;
    if (keys->newest.size > 0) close_newest(keys);
    state_scan(&cursor, keys->blocks, &(struct state_range){0});
    while (bytes < ERASE_BYTES && state_scan_next(&cursor, &key, &value)) {
        const struct block block = block_of(0, value.string);
        const struct record first = record_at(keys, &block, 0);
        if (first.name == NULL || first.kept.code == KEPT_ERASED) continue;
        bytes += value.string.size;
        erase_block(keys, key, value.string);
    }
    return bytes < ERASE_BYTES;
}

/* ---- the head ---- */

static void write_numbers(const struct idempotency_keys *keys, uint8_t bytes[NUMBERS_SIZE])
{
    for (size_t i = 0; i < NUMBERS; i++) {
        uint64_t number;
        memcpy(&number, (const char *)keys + numbers[i], sizeof number);
        put_u64(bytes + 8 * i, number);
    }
}

uint64_t idempotency_hash(const struct idempotency_keys *keys)
{
    uint8_t bytes[NUMBERS_SIZE];
    write_numbers(keys, bytes);
    return hash_bytes(bytes, sizeof bytes - 8); /* The seed is last. No result depends on it. */
}

void idempotency_write_head(const struct idempotency_keys *keys, struct buffer *out)
{
    uint8_t bytes[NUMBERS_SIZE];
    write_numbers(keys, bytes);
    buffer_append(out, bytes, sizeof bytes);
    buffer_append_slice(out, buffer_slice(&keys->newest));
}

/* Returns true if the blocks are contiguous up to the newest block, and the first block contains
 * the oldest key. */
static bool blocks_fit(const struct idempotency_keys *keys)
{
    struct state_cursor cursor;
    struct state_key key;
    struct state_value value;
    uint64_t start = newest_position(keys), end = keys->end.position;
    state_scan(&cursor, keys->blocks, &(struct state_range){.reverse = true});
    while (state_scan_next(&cursor, &key, &value)) {
        if (key.is_string || key.integer < 0 || value.type != STATE_STRING ||
            value.string.size <= BLOCK_HEAD)
            return false;
        if ((uint64_t)key.integer + value.string.size - BLOCK_HEAD != start) return false;
        end = start;
        start = (uint64_t)key.integer;
    }
    return start == end ? keys->first.position == end
                        : keys->first.position >= start && keys->first.position < end;
}

bool idempotency_restored(struct idempotency_keys *keys, struct slice head,
                          struct state_table *blocks)
{
    if (head.size < NUMBERS_SIZE) return false;
    for (size_t i = 0; i < NUMBERS; i++) {
        uint64_t number = get_u64(head.data + 8 * i);
        memcpy((char *)keys + numbers[i], &number, sizeof number);
    }

    struct slice newest = slice_from(head, NUMBERS_SIZE);
    if (newest.size > 0 &&
        (newest.size <= BLOCK_HEAD || newest.size - BLOCK_HEAD > keys->end.position))
        return false;
    if (keys->end.position > INT64_MAX / 2 || keys->first.number > keys->end.number) return false;

    buffer_append_slice(&keys->newest, newest);
    keys->blocks = blocks;
    keys->indexed = keys->first.position;
    if (!blocks_fit(keys)) return false;
    if (newest.size == 0) return true;

    /* The records of the newest block are checked, because more will be appended to them. */
    const struct block block = block_of(newest_position(keys), newest);
    uint64_t position =
        keys->first.position > block.start.position ? keys->first.position : block.start.position;
    for (struct record record; position < keys->end.position; position += record.size) {
        record = record_at(keys, &block, position);
        if (record.name == NULL) return false;
    }
    return true;
}
