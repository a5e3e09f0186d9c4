/*
 * The tree and its transactions. Every change to a table in the tree takes the same steps: subtract
 * the hash of the old value, change the table, add the hash of the new value, and append an undo
 * record to the undo log. A rollback undoes the changes in reverse order by the same steps. An undo
 * record owns the value that its change replaced until the transaction ends.
 *
 * An undo record borrows a string key from the item of that key, or from the packed bytes of a
 * proxy. The item of a deleted key moves to the undo log, so the bytes stay valid. An integer key
 * is stored as a number, because integer items move between the B+tree and the array.
 *
 * When a change removes a table from the tree, its undo record owns that table. Until the
 * transaction ends, the table can be read and written as before. Those writes go through the undo
 * log, but do not affect the hash. If state_put puts the table back anywhere, the undo record no
 * longer owns it.
 */
#include "replicated/state/internal.h"

#include "base/memory.h"

/* An undo log with capacity for more undo records than this is freed when its transaction ends. */
#define UNDO_RECORDS_KEPT 1024

struct state *state_new(void)
{
    struct state *state = memory_zero(1, sizeof *state);
    state->pack_queue = memory_alloc(sizeof *state->pack_queue);
    pack_queue_init(state->pack_queue, state);
    state->root = state_build(true);
    root_attach(state, state->root, ROOT_PATH);
    return state;
}

void state_free(struct state *state)
{
    if (!state) return;
    if (state->open) state_rollback(state);
    if (state->snapshot) state_snapshot_end(state->snapshot);
    table_free(state->root);
    if (state->system_root) table_free(state->system_root);
    memory_free(state->pack_queue);
    memory_free(state->undo_log);
    memory_free(state);
}

struct state_table *state_root(const struct state *state)
{
    return state->root;
}

struct state_table *state_system_root(const struct state *state)
{
    return state->system_root;
}

uint64_t state_hash(const struct state *state)
{
    return state->hash;
}

bool state_is_open(const struct state *state)
{
    return state->open;
}

uint64_t state_written(const struct state *state)
{
    return state->written;
}

uint64_t state_bytes(const struct state *state)
{
    return state->root->size + (state->system_root ? state->system_root->size : 0);
}

uint64_t state_grown(const struct state *state)
{
    return state->grown;
}

int64_t state_gap_growth(const struct state *state)
{
    return state->gap_growth;
}

/* ---- changes ---- */

static void change_loose(struct state_table *table, struct state_key key, struct state_value value)
{
    struct state_slot old = {.type = STATE_NIL};
    struct state_item *item;
    if (value.type == STATE_NIL) {
        if (table_find(table, key, &item).type == STATE_NIL) return;
        item_free(table_remove(table, key, &old));
    } else {
        if (value.type == STATE_TABLE) value.table->status = TABLE_HELD;
        table_put(table, key, slot_of(value), &old);
    }
    slot_deinit(&old);
}

/* An array that has other keys than 1..n stays an object from now on, as it would after encoding
 * and decoding. */
static void fix_kind(struct state_table *table)
{
    table->object = state_is_object(table);
}

/* The size of a table without its nested tables. A table outside the tree does not know their size,
 * so only its own keys decide whether it counts as a record. */
struct size {
    uint64_t bytes;
    int64_t of_gaps;
};

static inline struct size size_of(const struct state_table *table)
{
    if (table->status != TABLE_ATTACHED) return (struct size){size_around(table, 0), 0};
    return (struct size){own_size(table), gap_size(table)};
}

/* Updates the sizes after a table has changed, and the size of the tables in it has changed by
 * `nested` (modulo 2^64). The table and those around it may thereby become records, or stop being
 * records. Returns the bytes that they have gained apart from `nested`. Tables out of the tree do
 * not count in state_bytes. */
static uint64_t measure(struct state *state, struct state_table *table, struct size before,
                        uint64_t nested)
{
    if (table->status != TABLE_ATTACHED) {
        const uint64_t after = size_around(table, 0);
        return after > before.bytes ? after - before.bytes : 0;
    }

    for (uint64_t gained = 0;; before = size_of(table)) {
        const uint64_t old_size = table->size, nested_size = old_size - before.bytes + nested;
        table->size = size_around(table, nested_size);
        state->gap_growth += gap_size(table) - before.of_gaps;
        const uint64_t after = table->size - nested_size;
        if (after > before.bytes) gained += after - before.bytes;

        const bool was_record = old_size <= RECORD_SIZE_MAX,
                   involves_record = was_record || is_record(table);
        if (!was_record && is_record(table)) pack_queue_add(table);

        nested = table->size - old_size;
        table = (struct state_table *)table->parent;
        if (!table || nested == 0) return gained;
        if (involves_record) continue;
        for (; table; table = (struct state_table *)table->parent)
            table->size += nested;
        return gained;
    }
}

/* Returns the size of a value that has left its table. */
static uint64_t value_out(struct state *state, struct state_table *table, struct state_key key,
                          const struct state_slot *slot)
{
    if (slot->type == STATE_NIL || table->status != TABLE_ATTACHED) return 0;
    const uint64_t size = slot_size(slot);
    value_detach(state, table, key, slot);
    return size;
}

/* The keys after a new gap count more than before, but take no new memory. So they do not count as
 * grown. */
static struct state_item *remove_attached(struct state *state, struct state_table *table,
                                          struct state_key key, struct state_slot *gone)
{
    const struct size size = size_of(table);
    struct state_item *item = table_remove(table, key, gone);
    measure(state, table, size, 0 - value_out(state, table, item ? item_key(item) : key, gone));
    table_rehash(state, table);
    return item;
}

struct undo_record *undo_add(struct state *state, enum undo_kind kind, struct state_table *table)
{
    state->undo_log = memory_grow(state->undo_log, state->undo_count, &state->undo_capacity,
                                  sizeof *state->undo_log);
    struct undo_record *record = &state->undo_log[state->undo_count++];
    *record = (struct undo_record){
        .kind = (uint8_t)kind, .table = table, .earlier = table ? table->last_undo : 0};
    assert(state->undo_count < UNDO_PINNED);
    if (table && table->last_undo != UNDO_PINNED) table->last_undo = (uint32_t)state->undo_count;
    return record;
}

/* Makes the last undo record the owner of the table in `slot`. */
static void own(struct state *state, const struct state_slot *slot)
{
    if (slot->type == STATE_TABLE) slot->table->owner = (uint32_t)state->undo_count;
}

/* Returns the size of a value that has joined a table. */
static uint64_t value_in(struct state *state, struct state_table *table, struct state_key key,
                         const struct state_slot *slot)
{
    if (table->status == TABLE_ATTACHED) {
        value_attach(state, table, key, slot);
    } else if (slot->type == STATE_TABLE) {
        subtree_mark_deleted(slot->table, table, key);
    }
    return slot_size(slot);
}

/* Stores a new value, or an old one during a rollback. *gone receives the previous value. */
static void put_attached(struct state *state, struct state_table *table, struct state_key key,
                         struct state_slot slot, struct state_slot *gone, struct state_item **item)
{
    const struct size size = size_of(table);
    *item = table_put(table, key, slot, gone);
    const uint64_t gone_size = value_out(state, table, key, gone);
    if (*item) slot = item_slot(*item); /* a record may have moved into the item */
    const uint64_t new_size = value_in(state, table, *item ? item_key(*item) : key, &slot);
    state->grown += new_size + measure(state, table, size, new_size - gone_size);
    if (slot.type == STATE_TABLE) slot.table->item = *item;
    table_rehash(state, table);
}

static void set_kind(struct state *state, struct state_table *table, enum table_kind kind)
{
    table->undecided = kind == KIND_UNDECIDED;
    table->object = kind != KIND_ARRAY;
    table_rehash(state, table);
}

static void change_kind(struct state *state, struct state_table *table, enum table_kind kind)
{
    undo_add(state, UNDO_DECIDE, table)->old_kind = table_kind(table);
    set_kind(state, table, kind);
}

/* Gives an undecided table its kind. A snapshot saves the old kind along with any key. */
static void decide(struct state *state, struct state_table *table, bool object)
{
    assert(table->undecided && table->count == 0);
    if (state->snapshot) snapshot_before(state->snapshot, table, state_key_integer(1));
    change_kind(state, table, object ? KIND_OBJECT : KIND_ARRAY);
}

/* Extends the last undo record to cover a new integer key, if that key follows the keys that it
 * covers already. Appending to a list therefore takes almost no space in the undo log. */
static bool extend_last_record(struct state *state, const struct state_table *table, int64_t key)
{
    struct undo_record *last =
        state->undo_count > 0 ? &state->undo_log[state->undo_count - 1] : NULL;
    if (!last || last->table != table || last->kind != UNDO_PUT || last->old.type != STATE_NIL)
        return false;
    if (last->returned || last->key.is_string || last->more == UINT16_MAX) return false;
    if (key == INT64_MIN || last->key.integer + last->more != key - 1) return false;
    last->more++;
    return true;
}

/* Returns the nth key that an undo record covers, counted from 0 to its `more`. */
static struct state_key record_key(const struct undo_record *record, unsigned nth)
{
    return nth == 0 ? record->key : state_key_integer(record->key.integer + nth);
}

static void change(struct state *state, struct state_table *table, struct state_key key,
                   struct state_value value)
{
    size_t owner =
        value.type == STATE_TABLE && value.table->status == TABLE_DELETED ? value.table->owner : 0;
    struct state_slot old;
    struct state_item *item;
    if (state->snapshot) {
        snapshot_before(state->snapshot, table, key);
        if (value.type == STATE_TABLE && !owner) snapshot_joins(state->snapshot, value.table);
    }

    if (value.type == STATE_NIL) {
        if (table_find(table, key, &item).type == STATE_NIL) return;
        item = remove_attached(state, table, key, &old);
        struct undo_record *record = undo_add(state, UNDO_REMOVE, table);
        record->key = item ? item_key(item) : key;
        record->old = old;
        record->item = item;
        own(state, &old);
        return;
    }

    struct state_slot slot = slot_of(value);
    state->written += ITEM_BYTES + (key.is_string ? key.string.size : 0) + slot_bytes(&slot);
    put_attached(state, table, key, slot, &old, &item);
    if (!owner && old.type == STATE_NIL && !key.is_string &&
        extend_last_record(state, table, key.integer))
        return;

    assert(owner <= state->undo_count);
    if (owner) state->undo_log[owner - 1].given = true;
    if (owner) value.table->last_undo = UNDO_PINNED;
    struct undo_record *record = undo_add(state, UNDO_PUT, table);
    record->returned = owner > 0;
    record->key = item ? item_key(item) : key;
    record->old = old;
    record->unfit = item && !item_fits(item);
    own(state, &old);
}

/* Call this before a proxy changes. It expands the proxies around it. A snapshot saves the whole
 * record, so that it needs no pointer to the table. */
static void prepare_proxy(struct state *state, const struct state_table *proxy)
{
    struct state_table *parent = (struct state_table *)proxy->parent;
    if (proxy->is_inner) {
        prepare_proxy(state, parent);
        proxy_expand(parent);
        if (parent->status == TABLE_ATTACHED) undo_add(state, UNDO_NONE, parent)->of_proxy = true;
    }
    if (proxy->status == TABLE_ATTACHED && state->snapshot)
        snapshot_before(state->snapshot, parent, table_key(proxy));
}

/* Expands a proxy before a change, and returns whether the table was one. */
static bool prepare_change(struct state *state, struct state_table *table)
{
    if (!table->is_proxy) return false;
    prepare_proxy(state, table);
    proxy_expand(table);
    return true;
}

/* Works like packed_overwrite on a proxy in the tree, and updates the hash. */
static bool overwrite(struct state *state, struct state_table *proxy, struct state_field field,
                      struct state_field *old)
{
    if (!packed_overwrite(proxy->packed, &field, old)) return false;
    proxy->digest = digest_of_sums(proxy); /* rehash needs only the difference */
    term_replace(proxy, field.key, &old->value, &field.value);
    table_rehash(state, proxy);
    return true;
}

/* Changes a proxy without expanding it. Returns false if the value does not fit. */
static bool change_in_place(struct state_table *proxy, struct state_field field)
{
    struct state *state = proxy->pack_queue->state;
    struct state_field old;
    assert(state->open);
    prepare_proxy(state, proxy);
    if (!overwrite(state, proxy, field, &old)) return false;
    state->written += ITEM_BYTES + (field.key.is_string ? field.key.string.size : 0);
    struct undo_record *record = undo_add(state, UNDO_PUT, proxy);
    record->of_proxy = record->in_place = true;
    record->key = old.key;
    record->old = slot_of(old.value);
    return true;
}

void state_before_writes(struct state *state, state_write_hook *hook, void *context)
{
    state->hook = hook;
    state->hook_context = context;
}

static void call_hook(const struct state *state, struct state_table *table,
                      const struct state_key *key)
{
    if (table->status == TABLE_ATTACHED && state && state->hook)
        state->hook(state->hook_context, table, key);
}

bool state_put(struct state *state, struct state_table *table, struct state_key key,
               struct state_value value)
{
    assert(table->status <= TABLE_DELETED);
    call_hook(state, table, &key);
    if (value.type == STATE_TABLE) {
        bool returns = state_table_may_return(value.table) && table->status == TABLE_ATTACHED;
        assert((value.table->status == TABLE_LOOSE && value.table != table) || returns);
        if (!returns) fix_kind(value.table);
    }

    const bool is_attached_proxy = table->is_proxy && table->status == TABLE_ATTACHED;
    if (is_attached_proxy && change_in_place(table, (struct state_field){key, value})) return true;

    const bool was_proxy = prepare_change(state, table);
    if (table->status < TABLE_ATTACHED) {
        assert(!table->undecided);
        change_loose(table, key, value);
        return true;
    }

    assert(state->open);
    if (value.type == STATE_TABLE && table->depth + state_height(value.table) > VALUE_DEPTH_MAX)
        return false;

    const size_t first_undo = state->undo_count;
    if (table->undecided && value.type != STATE_NIL) decide(state, table, true);
    change(state, table, key, value);
    if (was_proxy && state->undo_count > first_undo) state->undo_log[first_undo].of_proxy = true;
    return true;
}

struct state_table *state_make_table(struct state *state, struct state_table *table,
                                     struct state_key key)
{
    struct state_table *there = state_get_table(table, key);
    if (there) return there;
    struct state_table *built = state_build(true);
    if (state_put(state, table, key, state_of_table(built))) return built;
    state_discard(built);
    return NULL;
}

void state_make_array(struct state *state, struct state_table *table)
{
    assert(state->open && (table->status == TABLE_ATTACHED || table->status == TABLE_DELETED));
    call_hook(state, table, NULL);
    const bool was_proxy = prepare_change(state, table);
    decide(state, table, false);
    state->undo_log[state->undo_count - 1].of_proxy = was_proxy;
}

/* Makes `table` the root or the system root, depending on the kind of the undo record, and stores
 * the previous one in that undo record. `table` is null if there is to be no system root. */
static void exchange_root(struct state *state, struct undo_record *record,
                          struct state_table *table)
{
    assert(record->kind == UNDO_ROOT || record->kind == UNDO_SYSTEM_ROOT);
    struct state_table **root = record->kind == UNDO_ROOT ? &state->root : &state->system_root;
    if (*root) root_detach(state, *root);
    if (table) root_attach(state, table, record->kind == UNDO_ROOT ? ROOT_PATH : SYSTEM_ROOT_PATH);
    record->table = *root;
    *root = table;
}

bool state_put_root(struct state *state, struct state_table *built)
{
    assert(state->open && built->status == TABLE_LOOSE);
    if (state_height(built) > VALUE_DEPTH_MAX) return false;
    if (built->is_proxy) proxy_expand(built);
    fix_kind(built);
    if (state->snapshot) snapshot_joins(state->snapshot, built);
    exchange_root(state, undo_add(state, UNDO_ROOT, NULL), built);
    state->written += table_bytes(built);
    return true;
}

void state_put_system_root(struct state *state, struct state_table *built)
{
    assert(state->open && built->status == TABLE_LOOSE);
    if (state->snapshot) snapshot_joins(state->snapshot, built);
    exchange_root(state, undo_add(state, UNDO_SYSTEM_ROOT, NULL), built);
}

/* ---- reordering ---- */

/* Call this before an element moves to another key. */
static void element_out(struct state *state, struct state_table *table, int64_t index)
{
    if (state->snapshot) snapshot_before(state->snapshot, table, state_key_integer(index));
    if (table->status == TABLE_ATTACHED)
        term_subtract(table, state_key_integer(index), array_slot(table, index));
}

/* Call this after an element has moved to `index`. Returns its weight, which is the same for each
 * form of a record. */
static uint64_t element_in(struct state_table *table, int64_t index)
{
    const struct state_slot *slot = array_slot(table, index);
    if (table->status == TABLE_ATTACHED) term_add(table, state_key_integer(index), slot);
    if (slot->type == SLOT_PACKED) return packed_weight(slot->packed, false);
    if (slot->type != STATE_TABLE) return slot->type == STATE_STRING ? slot->text->size : 0;
    table_set_parent(slot->table, table, state_key_integer(index));
    return state_weight(slot->table);
}

/* Permutes range.count elements by `from`, or rotates them if that is null. Returns the weight of
 * what has moved. */
static uint64_t reorder(struct state *state, struct state_table *table, const uint32_t *from,
                        struct state_rotation range)
{
    uint64_t moved = 0;
    for (uint32_t i = range.first; i < range.first + range.count; i++) {
        if (!from || from[i] != i) element_out(state, table, i + 1);
    }
    if (from)
        array_permute(table, from, range.count);
    else
        array_rotate(table, range);
    for (uint32_t i = range.first; i < range.first + range.count; i++) {
        if (!from || from[i] != i) moved += element_in(table, i + 1);
    }
    table_rehash(state, table);
    return moved;
}

/* A rotation by half of the list moves all elements. If it turned the ring instead, its inverse
 * would move the origin in the same direction, and a rollback would not restore the origin. */
uint32_t state_rotation_moves(const struct state_table *table, struct state_rotation rotation)
{
    const uint32_t rest = rotation.count - rotation.by;
    if (rotation.count < table->count - table->string_keys || rotation.by == rest)
        return rotation.count;
    return rotation.by < rest ? rotation.by : rest;
}

/* To rotate a whole list, the elements of its shorter part go round the ring to the other end. */
static uint64_t rotate(struct state *state, struct state_table *table,
                       struct state_rotation rotation)
{
    const uint32_t moves = state_rotation_moves(table, rotation);
    if (moves == rotation.count) return reorder(state, table, NULL, rotation);
    const int by = moves == rotation.by ? 1 : -1;
    uint64_t moved = 0;
    for (uint32_t i = 0; i < moves; i++) {
        element_out(state, table, by > 0 ? 1 : table->length);
        if (state->snapshot) snapshot_before_origin_moves(state->snapshot, table, by);
        array_move_origin(table, by);
        terms_move_origin(table, by);
        moved += element_in(table, by > 0 ? table->length : 1);
    }
    table_rehash(state, table);
    return moved;
}

static struct undo_record *add_reordering(struct state *state, enum undo_kind kind,
                                          struct state_table *table)
{
    assert(state->open && table->status <= TABLE_DELETED);
    call_hook(state, table, NULL);
    const bool was_proxy = prepare_change(state, table);
    struct undo_record *record = undo_add(state, kind, table);
    record->of_proxy = was_proxy;
    state->reordered = state->undo_count;
    return record;
}

uint64_t state_permute(struct state *state, struct state_table *table, const uint32_t *from,
                       uint32_t count)
{
    assert(count <= table->length);
    if (table->status < TABLE_ATTACHED) {
        prepare_change(state, table);
        array_permute(table, from, count);
        return 0;
    }
    struct undo_record *record = add_reordering(state, UNDO_PERMUTE, table);
    record->count = count;
    record->from = memory_alloc(count * sizeof *record->from);
    for (uint32_t i = 0; i < count; i++)
        record->from[from[i]] = i;
    state->written += (uint64_t)count * PERMUTED_BYTES;
    return reorder(state, table, from, (struct state_rotation){.count = count});
}

uint64_t state_rotate(struct state *state, struct state_table *table,
                      struct state_rotation rotation)
{
    assert(table->status >= TABLE_ATTACHED &&
           (uint64_t)rotation.first + rotation.count <= table->length);
    assert(rotation.by > 0 && rotation.by < rotation.count);
    add_reordering(state, UNDO_ROTATE, table)->rotation =
        (struct state_rotation){rotation.first, rotation.count, rotation.count - rotation.by};
    state->written += ITEM_BYTES;
    return rotate(state, table, rotation);
}

bool state_table_may_return(const struct state_table *table)
{
    return table->status == TABLE_DELETED && table->owner != 0;
}

const struct state_table *state_parent(const struct state_table *table, struct state_key *key)
{
    if (!table->parent || state_table_may_return(table)) return NULL;
    *key = table_key(table);
    return table->parent;
}

/* ---- undoing changes ---- */

static void undo_put(struct state *state, const struct undo_record *record, struct state_key key)
{
    struct state_slot put;
    struct state_item *item;
    if (record->table->is_proxy) {
        const bool fits =
            overwrite(state, record->table, (struct state_field){key, slot_value(&record->old)},
                      &(struct state_field){0});
        assert(fits);
        return;
    }

    bool added = record->old.type == STATE_NIL;
    if (added)
        item = remove_attached(state, record->table, key, &put);
    else
        put_attached(state, record->table, key, record->old, &put, &item);

    /* A table that was put back belongs to an earlier undo record again. */
    if (!record->returned) slot_deinit(&put);
    if (added) item_free(item);
}

static void undo_remove(struct state *state, const struct undo_record *record)
{
    struct state_table *table = record->table;
    struct state_slot nothing;
    struct state_item *item = record->item;
    if (!item) {
        put_attached(state, table, record->key, record->old, &nothing, &item);
        return;
    }
    const struct size size = size_of(table);
    table_restore_item(table, item, record->old);
    struct state_slot slot = item_slot(item);
    measure(state, table, size, value_in(state, table, record->key, &slot));
    table_rehash(state, table);
}

/* Clears last_undo in the tables of an undo record, at the end of the transaction. */
static void unlink_record(const struct undo_record *record)
{
    if (record->table) record->table->last_undo = 0;
    if (record->given) record->old.table->last_undo = 0;
}

static void undo(struct state *state, struct undo_record *record)
{
    unlink_record(record);
    switch ((enum undo_kind)record->kind) {
    case UNDO_NONE: break;
    case UNDO_PUT:
        for (unsigned i = record->more + 1u; i > 0; i--)
            undo_put(state, record, record_key(record, i - 1));
        break;
    case UNDO_REMOVE: undo_remove(state, record); break;
    case UNDO_PERMUTE:
        reorder(state, record->table, record->from,
                (struct state_rotation){.count = record->count});
        memory_free(record->from);
        break;
    case UNDO_ROTATE: rotate(state, record->table, record->rotation); break;
    case UNDO_DECIDE: set_kind(state, record->table, record->old_kind); break;
    case UNDO_ROOT:
    case UNDO_SYSTEM_ROOT:
        exchange_root(state, record, record->table);
        if (record->table) table_free(record->table);
        break;
    }
}

/* ---- savepoints ---- */

/* Undoes a change within a transaction by making the opposite change, which gets undo records of
 * its own. Those own the values that were added since the savepoint, so pointers that callers hold
 * stay valid. */
static void reverse(struct state *state, struct undo_record record)
{
    assert(record.kind != UNDO_ROOT);
    if (record.kind == UNDO_PERMUTE) state_permute(state, record.table, record.from, record.count);
    if (record.kind == UNDO_ROTATE) state_rotate(state, record.table, record.rotation);
    if (record.kind == UNDO_DECIDE) change_kind(state, record.table, record.old_kind);
    if (record.kind != UNDO_PUT && record.kind != UNDO_REMOVE) return;
    const struct state_value old = record.old.type == SLOT_PACKED
                                       ? state_of_table(proxy_new(packed_copy(record.old.packed)))
                                       : slot_value(&record.old);
    if (record.in_place)
        state_put(state, record.table, record.key, old);
    else
        for (unsigned i = record.more + 1u; i > 0; i--)
            change(state, record.table, record_key(&record, i - 1), old);
}

/* The empty undo record keeps later changes from extending an undo record from before the
 * savepoint. */
size_t state_savepoint_begin(struct state *state)
{
    assert(state->open);
    state->savepoints++;
    undo_add(state, UNDO_NONE, NULL);
    return state->undo_count;
}

/* An inner savepoint that was undone is skipped, so each change is reversed at most once. A value
 * that is put back counts as written, because that takes a copy or a walk, but not as growth. */
void state_savepoint_end(struct state *state, size_t savepoint, bool keeps)
{
    assert(state->open);
    assert(state->savepoints > 0);
    assert(savepoint > 0);
    assert(savepoint <= state->undo_count);
    assert(state->undo_log[savepoint - 1].kind == UNDO_NONE);

    const uint64_t grown = state->grown;
    state_write_hook *const hook = state->hook; /* It has seen the writes that are reversed. */
    state->hook = NULL;

    for (size_t number = state->undo_count; !keeps && number > savepoint; number--) {
        const struct undo_record record = state->undo_log[number - 1];
        if (record.kind == UNDO_NONE && record.undone_from > 0) number = record.undone_from;
        reverse(state, record);
    }
    if (!keeps) undo_add(state, UNDO_NONE, NULL)->undone_from = savepoint;

    state->grown = grown;
    state->hook = hook;
    state->savepoints--;
}

/* ---- transactions ---- */

void state_begin(struct state *state)
{
    assert(!state->open && state->undo_count == 0);
    state->open = true;
    state->written = state->grown = 0;
    state->gap_growth = 0;
}

/* Items stay in place during a transaction, because cursors and the undo log borrow their keys. */
static void refit(struct undo_record *record)
{
    struct state_item *item;
    table_find(record->table, record->key, &item);
    if (item && !item_fits(item)) record->item = table_refit(record->table, item);
}

static void release_value(struct state *state, struct state_slot *slot)
{
    if (state->snapshot && snapshot_keeps(state->snapshot, slot)) slot->type = STATE_NIL;
    slot_deinit(slot);
}

static void end(struct state *state)
{
    state->open = false;
    state->undo_count = state->reordered = 0;
    if (state->undo_capacity > UNDO_RECORDS_KEPT) {
        memory_free(state->undo_log);
        state->undo_log = NULL;
        state->undo_capacity = 0;
    }
}

void state_observe(const struct state *state, const struct state_observer *observer)
{
    ((struct state *)state)->observer = observer; /* its content stays the same */
}

uint64_t state_path_hash(uint64_t parent, const struct state_key *key)
{
    return key ? path_below(parent, *key) : ROOT_PATH;
}

static void notify_observer(const struct state *state)
{
    for (size_t i = 0; i < state->undo_count; i++) {
        const struct undo_record *record = &state->undo_log[i];
        if (record->kind == UNDO_NONE) continue;
        const struct state_table *table = record->kind == UNDO_ROOT ? state->root : record->table;
        bool keyed = record->kind == UNDO_PUT || record->kind == UNDO_REMOVE;
        for (unsigned nth = 0; table && table->status == TABLE_ATTACHED && nth <= record->more;
             nth++) {
            const struct state_key key = record_key(record, nth);
            state->observer->wrote(state->observer->context, table, keyed ? &key : NULL);
        }
    }
}

/* An expanded record that has changed is queued anew, with its current weight. */
static void settle(struct state_table *table)
{
    fix_kind(table);
    if (table->status != TABLE_ATTACHED || table->is_proxy || !is_record(table)) return;
    table->is_settled = true;
    pack_queue_add(table);
}

void state_commit(struct state *state)
{
    assert(state->open);
    if (state->observer) notify_observer(state);

    for (size_t i = 0; i < state->undo_count; i++) {
        struct undo_record *record = &state->undo_log[i];
        if (record->kind <= UNDO_REMOVE && record->table) settle(record->table);
        if (record->unfit) refit(record);
        unlink_record(record);
    }

    for (size_t i = 0; i < state->undo_count; i++) {
        struct undo_record *record = &state->undo_log[i];
        if (!record->given) release_value(state, &record->old);
        item_free(record->item);
        if (record->kind == UNDO_PERMUTE) memory_free(record->from);
        if (record->kind >= UNDO_ROOT && record->table)
            release_value(state, &(struct state_slot){.type = STATE_TABLE, .table = record->table});
    }
    end(state);
}

void state_rollback(struct state *state)
{
    assert(state->open);
    for (size_t i = state->undo_count; i > 0; i--)
        undo(state, &state->undo_log[i - 1]);
    end(state);
}
