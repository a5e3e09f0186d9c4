/*
 * A snapshot of the tree, written while the tree changes.
 *
 * The snapshot visits the tree in key order, depth first, with a stack of open tables, and writes
 * what state_encode would. Before a key that is not yet written changes, its value is copied, once
 * per key (snapshot_before), into an overlay of its table: the value when the snapshot began, or
 * that there was none. Writing a table merges its current keys with its overlay. So the bytes are
 * those of the beginning, and a change costs at most one copy of a value.
 *
 * Tables are never copied. A table that is not yet written is kept when a transaction frees it
 * (snapshot_keeps), and an overlay refers to it. `passed` marks tables that it does not need: they
 * joined the tree later, or are written. A packed record is a value like a string. So is a proxy,
 * which is saved as a whole before it changes.
 *
 * When the origin of a list moves (array_move_origin), only the element that goes to the other end
 * is saved. The other elements keep their original keys for the snapshot: the overlay and `last`
 * have original keys, and the table and its cursor current ones.
 *
 * A long string is checked and copied in pieces, because it may be longer than a step.
 */
#include "replicated/state/internal.h"

#include "base/memory.h"

#include <stdckdint.h>

#define ITEM_WORK   32u
#define LONG_STRING 65536u

/* The old values of a table's changed keys that are not yet written. */
struct overlay {
    struct state_table *table;
    uint64_t count; /* the table's at the beginning */
    enum table_kind kind;
    int64_t turned; /* an integer key's original number minus its current one */
    /* old values; NIL: the key did not exist. Tables are not owned */
    struct state_node *integers, *strings;
    struct overlay *next, **link; /* in the list of all */
};

/* A table that is being written, up to `last`. */
struct open_table {
    struct state_table *table;
    struct state_cursor cursor; /* over the current keys */
    /* For the digest of the table: the factor that its key had when the snapshot began, and the sum
     * of the terms that are written. */
    uint64_t factor, sum;
    uint64_t left; /* keys still to be written */
    enum table_kind kind;
    bool begun;
    struct state_key last;
    struct buffer last_bytes; /* a copy of a string key */
};

/* A long string that is being written. */
struct long_string {
    struct state_text *text; /* null: none */
    bool owned;
    bool checked, valid; /* as UTF-8 */
    uint32_t at;
};

struct state_snapshot {
    struct state *state;
    uint32_t number;
    uint64_t hash;
    uint64_t sum; /* the hash of the roots that are written */
    struct open_table stack[VALUE_DEPTH_MAX];
    unsigned depth;
    struct state_table *system_root; /* to be written after the root; null: none */
    struct long_string string;
    struct overlay *overlays;
    size_t saved;
    struct state_table **kept; /* freed by the tree, but still needed */
    size_t kept_count, kept_capacity;
};

/* ---- tables that the tree has freed ---- */

static bool free_one_kept(struct state_snapshot *snapshot)
{
    if (snapshot->kept_count == 0) return false;
    table_free(snapshot->kept[--snapshot->kept_count]);
    return snapshot->kept_count > 0;
}

/* ---- overlays ---- */

/* Call this before the table's first change. */
static struct overlay *make_overlay(struct state_snapshot *snapshot, struct state_table *table)
{
    assert(!table->overlay);
    assert(table->passed != snapshot->number);
    struct overlay *overlay = memory_zero(1, sizeof *overlay);
    overlay->table = table;
    overlay->count = table->count;
    overlay->kind = table_kind(table);
    overlay->next = snapshot->overlays;
    overlay->link = &snapshot->overlays;
    if (overlay->next) overlay->next->link = &overlay->next;
    snapshot->overlays = overlay;
    return table->overlay = overlay;
}

static void free_saved(struct state_item *item)
{
    if (item->type == STATE_TABLE) item->type = STATE_NIL;
    item_free(item);
}

static void drop_overlay(struct overlay *overlay)
{
    assert(*overlay->link == overlay);
    *overlay->link = overlay->next;
    if (overlay->next) overlay->next->link = overlay->link;
    overlay->table->overlay = NULL;
    btree_free(overlay->integers, free_saved);
    btree_free(overlay->strings, free_saved);
    memory_free(overlay);
}

static struct state_node **tree_of(struct overlay *overlay, struct state_key key)
{
    return key.is_string ? &overlay->strings : &overlay->integers;
}

/* Converts a current key to the key that its element had when the snapshot began. Returns false if
 * that would overflow, which means that the key was added later. */
static bool to_original(const struct overlay *overlay, struct state_key *key)
{
    return !overlay || key->is_string || !ckd_add(&key->integer, key->integer, overlay->turned);
}

/* The opposite of to_original. A key that would overflow becomes the first or the last integer. */
static struct state_key current_key(const struct overlay *overlay, struct state_key key)
{
    if (!key.is_string && ckd_sub(&key.integer, key.integer, overlay->turned))
        key.integer = overlay->turned > 0 ? INT64_MIN : INT64_MAX;
    return key;
}

static struct state_item *first_saved(const struct overlay *overlay)
{
    const struct state_node *tree = overlay->integers ? overlay->integers : overlay->strings;
    return btree_item(btree_seek(tree, NULL, false, false));
}

/* ---- between steps ---- */

/* A cursor's last key points into the table's item, which may be deleted before the next step, so
 * it is copied. */
static void keep_last_keys(struct state_snapshot *snapshot)
{
    for (unsigned i = 0; i < snapshot->depth; i++) {
        struct open_table *open = &snapshot->stack[i];
        if (!open->begun || !open->last.is_string) continue;
        if (open->last.string.data != open->last_bytes.data || open->last.string.size == 0) {
            buffer_clear(&open->last_bytes);
            buffer_append_slice(&open->last_bytes, open->last.string);
            open->last.string = buffer_slice(&open->last_bytes);
        }
        if (open->cursor.begun && open->cursor.last.is_string) open->cursor.last = open->last;
    }
}

/* Moves the position in a table to a key from the overlay. The cursor, which has not visited that
 * key, continues after it. */
static void settle(struct open_table *open, struct state_key key)
{
    if (key.is_string) {
        buffer_clear(&open->last_bytes);
        buffer_append_slice(&open->last_bytes, key.string);
        key.string = buffer_slice(&open->last_bytes);
    }
    open->begun = true;
    open->last = key;
    open->cursor = (struct state_cursor){.table = open->table, .begun = true, .last = key};
}

/* ---- writing ---- */

static void open_table(struct state_snapshot *snapshot, struct state_table *table, uint64_t factor,
                       struct buffer *out)
{
    assert(snapshot->depth < VALUE_DEPTH_MAX && table->passed != snapshot->number);
    assert(!table->is_proxy);
    struct open_table *open = &snapshot->stack[snapshot->depth++];
    const struct overlay *overlay = table->overlay;
    *open = (struct open_table){.table = table, .factor = factor};
    open->left = overlay ? overlay->count : table->count;
    open->kind = overlay ? overlay->kind : table_kind(table);
    open->sum = kind_digest(open->kind);
    state_scan(&open->cursor, table, NULL);
    encode_kind(open->kind, open->left, out);
}

static void close_table(struct state_snapshot *snapshot)
{
    assert(snapshot->depth > 0);
    assert(!snapshot->string.text);
    struct open_table *open = &snapshot->stack[--snapshot->depth];
    if (snapshot->depth > 0)
        open[-1].sum = sum_add(open[-1].sum, open->factor, open->sum);
    else
        snapshot->sum += open->factor * open->sum;
    open->table->passed = snapshot->number;
    if (open->table->overlay) drop_overlay(open->table->overlay);
    buffer_deinit(&open->last_bytes);
}

/* Finds the nearer of the next current key and the next saved one. A saved value replaces the
 * current one. It is removed from the overlay and returned as *item, for the caller to free. NIL:
 * the key did not exist at the beginning. */
static bool next_key(struct state_snapshot *snapshot, struct open_table *open,
                     struct state_key *key, struct state_slot *slot, struct state_item **item)
{
    struct overlay *overlay = open->table->overlay;
    struct state_item *saved = overlay ? first_saved(overlay) : NULL;
    if (!saved && open->left == 0) return false;

    if (overlay && open->begun) open->cursor.last = current_key(overlay, open->last);
    struct state_cursor ahead, *cursor = &open->cursor;
    if (saved) {
        ahead = open->cursor;
        cursor = &ahead;
    }
    do
        *slot = scan_next(cursor, key);
    while (slot->type != STATE_NIL && !to_original(overlay, key));
    bool there = slot->type != STATE_NIL;
    if (!saved && !there) return false;

    int order = !saved ? 1 : there ? state_key_compare(item_key(saved), *key) : -1;
    if (order > 0) {
        if (saved) open->cursor = ahead;
        open->begun = true;
        open->last = *key;
        return true;
    }

    *key = item_key(saved);
    settle(open, *key);
    if (order == 0) {
        open->cursor = ahead;
        open->cursor.last = open->last;
    }

    *item = btree_remove(tree_of(overlay, *key), *key);
    assert(snapshot->saved > 0);
    snapshot->saved--;
    *key = open->last;
    *slot = item_slot(*item);
    return true;
}

/* Replaces a proxy by its packed record. The caller writes or copies that, so the table itself is
 * no longer needed. */
static void pass_proxy(struct state_snapshot *snapshot, struct state_slot *slot)
{
    if (slot->type != STATE_TABLE || !slot->table->is_proxy) return;
    snapshot_joins(snapshot, slot->table);
    *slot = (struct state_slot){.type = SLOT_PACKED, .packed = slot->table->packed};
}

static void write_value(struct state_snapshot *snapshot, uint64_t *sum, struct state_key key,
                        struct state_slot *slot, struct state_item *item, struct buffer *out)
{
    pass_proxy(snapshot, slot);
    const uint64_t factor = key_factor(key, snapshot->depth);
    if (slot->type != STATE_TABLE) *sum = sum_add(*sum, factor, slot_digest(slot, snapshot->depth));
    if (slot->type == SLOT_PACKED) {
        buffer_append(out, slot->packed->bytes, slot->packed->size);
    } else if (slot->type == STATE_TABLE) {
        open_table(snapshot, slot->table, factor, out);
    } else if (slot->type == STATE_STRING && slot->text->size > LONG_STRING) {
        snapshot->string = (struct long_string){.text = slot->text, .valid = true};
        if (item) { /* takes the overlay's copy */
            snapshot->string.owned = true;
            item->type = STATE_NIL;
        }
    } else {
        state_encode_value(slot_value(slot), out);
    }
}

/* Writes one key and its value, or ends a table. Returns the work done. */
static size_t write_next(struct state_snapshot *snapshot, struct buffer *out)
{
    struct open_table *open = &snapshot->stack[snapshot->depth - 1];
    size_t before = out->size;
    struct state_key key;
    struct state_slot slot;
    struct state_item *item = NULL;

    if (!next_key(snapshot, open, &key, &slot, &item)) {
        assert(open->left == 0);
        close_table(snapshot);
        if (snapshot->depth == 0 && snapshot->system_root) {
            open_table(snapshot, snapshot->system_root, SYSTEM_ROOT_PATH, out);
            snapshot->system_root = NULL;
        }
        return ITEM_WORK;
    }

    if (slot.type != STATE_NIL) {
        assert(open->left > 0);
        open->left--;
        if (open->kind == KIND_OBJECT) encode_key(key, out);
        write_value(snapshot, &open->sum, key, &slot, item, out);
    }
    if (item) free_saved(item);
    return out->size - before + ITEM_WORK;
}

/* Processes a piece: the whole string is checked first, to choose between str and bin, and then
 * written. Each checked piece ends at the end of a code point. */
static size_t write_string(struct state_snapshot *snapshot, struct buffer *out)
{
    struct long_string *string = &snapshot->string;
    const uint8_t *bytes = string->text->bytes;
    uint32_t size = string->text->size;
    assert(string->at < size);
    uint32_t end = size - string->at > LONG_STRING ? string->at + LONG_STRING : size;
    uint32_t work = end - string->at;

    if (!string->checked) {
        for (int back = 0; back < 3 && end < size && (bytes[end] & 0xc0) == 0x80; back++)
            end--;
        string->valid = utf8_valid(slice_of(bytes + string->at, end - string->at));
        string->at = end;
        if (string->valid && end < size) return work;

        string->checked = true;
        string->at = 0;
        mp_write_string_head(out, size, string->valid);
        return work;
    }

    buffer_append(out, bytes + string->at, end - string->at);
    string->at = end;
    if (end < size) return work;

    if (string->owned) text_free(string->text);
    *string = (struct long_string){0};
    return work;
}

/* ---- beginning and end ---- */

struct state_snapshot *state_snapshot_begin(struct state *state)
{
    assert(!state->open && !state->snapshot);
    struct state_snapshot *snapshot = memory_zero(1, sizeof *snapshot);
    snapshot->state = state;
    snapshot->number = ++state->snapshots;
    snapshot->hash = state->hash;
    snapshot->stack[0].table = state->root;
    snapshot->system_root = state->system_root;
    state->snapshot = snapshot;
    return snapshot;
}

uint64_t state_snapshot_hash(const struct state_snapshot *snapshot)
{
    return snapshot->hash;
}

uint64_t state_snapshot_sum(const struct state_snapshot *snapshot)
{
    return snapshot->sum;
}

size_t state_snapshot_saved(const struct state_snapshot *snapshot)
{
    return snapshot->saved;
}

bool state_snapshot_step(struct state_snapshot *snapshot, size_t work_max, struct buffer *out)
{
    assert(!snapshot->state->open);
    if (snapshot->depth == 0) {
        if (!snapshot->stack[0].table) return free_one_kept(snapshot);
        if (snapshot->system_root) mp_write_boolean(out, true);
        open_table(snapshot, snapshot->stack[0].table, ROOT_PATH, out);
    }
    for (size_t work = 0; work < work_max && snapshot->depth > 0;)
        work += snapshot->string.text ? write_string(snapshot, out) : write_next(snapshot, out);
    if (snapshot->depth == 0) {
        snapshot->stack[0].table = NULL;
    } else {
        keep_last_keys(snapshot);
    }
    return snapshot->depth > 0 || snapshot->kept_count > 0;
}

void state_snapshot_end(struct state_snapshot *snapshot)
{
    assert(snapshot->state->snapshot == snapshot);
    snapshot->state->snapshot = NULL;
    while (snapshot->depth > 0)
        buffer_deinit(&snapshot->stack[--snapshot->depth].last_bytes);
    if (snapshot->string.owned) text_free(snapshot->string.text);
    while (snapshot->overlays)
        drop_overlay(snapshot->overlays);
    while (free_one_kept(snapshot)) {
    }
    memory_free(snapshot->kept);
    memory_free(snapshot);
}

/* ---- called by the tree ---- */

bool snapshot_needs(const struct state_snapshot *snapshot, const struct state_table *table,
                    struct state_key key)
{
    if (table->passed == snapshot->number || !to_original(table->overlay, &key)) return false;
    for (unsigned i = 0; i < snapshot->depth; i++) {
        const struct open_table *open = &snapshot->stack[i];
        if (open->table != table) continue;
        if (open->begun && state_key_compare(key, open->last) <= 0) return false;
    }
    return !table->overlay || !btree_find(*tree_of(table->overlay, key), key);
}

bool snapshot_refers(const struct state_snapshot *snapshot, const struct state_table *table)
{
    return !table->is_proxy && table->passed != snapshot->number;
}

void snapshot_before(struct state_snapshot *snapshot, struct state_table *table,
                     struct state_key key)
{
    if (!snapshot_needs(snapshot, table, key)) return;
    struct overlay *overlay = table->overlay ? table->overlay : make_overlay(snapshot, table);
    struct state_item *item;
    struct state_slot there = table_find(table, key, &item);
    pass_proxy(snapshot, &there);
    to_original(overlay, &key);
    btree_insert(tree_of(overlay, key), item_new(key, slot_copy(&there)));
    snapshot->saved++;
}

/* In terms of original keys, the element that moves arrives just beyond the other end of the list.
 * The overlay records that this key had no value. */
void snapshot_before_origin_moves(struct state_snapshot *snapshot, struct state_table *table,
                                  int by)
{
    if (table->passed == snapshot->number) return;
    snapshot_before(snapshot, table, state_key_integer(by > 0 ? (int64_t)table->length + 1 : 0));
    (table->overlay ? table->overlay : make_overlay(snapshot, table))->turned += by;
}

static void visit_joins(struct state_key key, struct state_slot *slot, void *context)
{
    (void)key;
    if (slot->type == STATE_TABLE) snapshot_joins(context, slot->table);
}

void snapshot_joins(struct state_snapshot *snapshot, struct state_table *table)
{
    table->passed = snapshot->number;
    if (has_nested(table)) table_each_nested(table, visit_joins, snapshot);
}

static void visit_keeps(struct state_key key, struct state_slot *slot, void *context)
{
    (void)key;
    if (slot->type == STATE_TABLE && snapshot_keeps(context, slot)) slot->type = STATE_NIL;
}

/* A table that the snapshot needs is kept with all its content. A table that it does not need is
 * searched, because a needed table may have been moved into it. */
bool snapshot_keeps(struct state_snapshot *snapshot, const struct state_slot *slot)
{
    if (slot->type == STATE_STRING && slot->text == snapshot->string.text) {
        snapshot->string.owned = true;
        return true;
    }
    if (slot->type != STATE_TABLE) return false;
    if (slot->table->passed == snapshot->number) {
        if (slot->table->nested > 0) table_each(slot->table, visit_keeps, snapshot);
        return false;
    }
    snapshot->kept = memory_grow(snapshot->kept, snapshot->kept_count, &snapshot->kept_capacity,
                                 sizeof(struct state_table *));
    snapshot->kept[snapshot->kept_count++] = slot->table;
    return true;
}
