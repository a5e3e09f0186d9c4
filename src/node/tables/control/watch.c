/* Finds the live SELECTs that writes concern. See watch.h. */
#include "node/tables/control/watch.h"

#include "base/case_fold.h"
#include "base/hash.h"
#include "base/memory.h"

#include <assert.h>
#include <string.h>

#define BUCKETS    16384
#define TABLE_BITS 64

struct watch_slot {
    struct watch_slot *beside; /* the next in its bucket */
    struct watch_link *waiting;
    uint64_t hash;
    uint64_t changed; /* the log index of the last batch that has changed it */
    size_t references;
};

struct watch_link {
    struct watch_slot *slot;
    struct watch_link *next, **back; /* in slot->waiting or history->woken; back is null if not */
    void *owner;
    bool ends_table; /* it is the last link of its table */
};

struct watch_history {
    uint64_t seed, columns;
    size_t slot_count; /* in the buckets */
    struct watch_link *woken;
    struct watch_slot tables[TABLE_BITS];
    struct watch_slot *buckets[BUCKETS];
};

/* ---- hashes ---- */

static uint64_t hash_column(struct slice table, struct slice column)
{
    return hash_seeded(column.data, column.size, hash_bytes(table.data, table.size));
}

uint64_t watch_bits(struct slice table, struct slice column)
{
    const uint64_t hash = hash_column(table, column), one = 1;
    return one << (hash & 63) | one << (hash >> 6 & 63) | one << (hash >> 12 & 63);
}

uint64_t watch_table_slot(struct slice table)
{
    return hash_bytes(table.data, table.size);
}

uint64_t watch_value_slot(struct slice table, struct slice column, struct mp_item value)
{
    struct buffer bytes = {0};

    /* Values that SQLite finds equal, in any collation, must get the same bytes. */
    if (value.type == MP_STRING) {
        case_fold(&bytes, value.string);
        while (bytes.size > 0 && bytes.data[bytes.size - 1] == ' ') /* for COLLATE RTRIM */
            bytes.size--;
    } else if (value.type == MP_BOOLEAN || value.type == MP_INTEGER) {
        mp_write_integer(&bytes, value.type == MP_BOOLEAN ? value.boolean : value.integer);
    } else if (value.type == MP_FLOAT) {
        const double number = value.number;
        if (number >= (double)INT64_MIN && number < -(double)INT64_MIN &&
            (double)(int64_t)number == number)
            mp_write_integer(&bytes, (int64_t)number);
        else
            mp_write_float(&bytes, number);
    }

    const uint64_t hash = hash_seeded(bytes.data, bytes.size, hash_column(table, column));
    buffer_deinit(&bytes);
    return hash;
}

/* ---- the history ---- */

struct watch_history *watch_history_new(uint64_t seed)
{
    struct watch_history *history = memory_zero(1, sizeof *history);
    history->seed = seed;
    for (size_t bit = 0; bit < TABLE_BITS; bit++)
        history->tables[bit].references = 1; /* These slots are never freed. */
    return history;
}

void watch_history_free(struct watch_history *history)
{
    assert(history == NULL || history->slot_count == 0);
    memory_free(history);
}

uint64_t watch_columns(const struct watch_history *history)
{
    return history->columns;
}

static struct watch_slot **find_slot(struct watch_history *history, uint64_t hash)
{
    struct watch_slot **at =
        &history->buckets[hash_seeded(&hash, sizeof hash, history->seed) % BUCKETS];
    while (*at != NULL && (*at)->hash != hash)
        at = &(*at)->beside;
    return at;
}

static void leave_list(struct watch_link *link)
{
    if (link->back == NULL) return;
    *link->back = link->next;
    if (link->next != NULL) link->next->back = link->back;
    link->back = NULL;
}

static void move_to_list(struct watch_link *link, struct watch_link **list)
{
    leave_list(link);
    link->next = *list;
    link->back = list;
    if (link->next != NULL) link->next->back = &link->next;
    *list = link;
}

static void change(struct watch_history *history, struct watch_slot *slot, uint64_t index)
{
    if (slot->changed < index) slot->changed = index;
    while (slot->waiting != NULL)
        move_to_list(slot->waiting, &history->woken);
}

static void change_all(struct watch_history *history, uint64_t index)
{
    for (size_t i = 0; i < BUCKETS; i++) {
        for (struct watch_slot *slot = history->buckets[i]; slot != NULL; slot = slot->beside)
            change(history, slot, index);
    }
}

void watch_note(struct watch_history *history, uint64_t index, struct slice report)
{
    uint64_t hash;
    assert(report.size % sizeof hash == 0);
    if (report.size == 0 && history->columns != 0) change_all(history, index);
    for (size_t at = 0; at < report.size; at += sizeof hash) {
        memcpy(&hash, report.data + at, sizeof hash);
        struct watch_slot *slot = *find_slot(history, hash);
        if (slot != NULL) change(history, slot, index);
    }
}

void watch_note_tables(struct watch_history *history, uint64_t index, uint64_t tables)
{
    for (struct watch_slot *slot = history->tables; tables != 0; tables >>= 1, slot++) {
        if ((tables & 1) != 0) change(history, slot, index);
    }
}

/* ---- watches ---- */

static void add_link(struct watch *watch, struct watch_slot *slot, bool ends_table)
{
    watch->links = memory_resize(watch->links, watch->count + 1, sizeof *watch->links);
    watch->links[watch->count++] = (struct watch_link){.slot = slot, .ends_table = ends_table};
    slot->references++;
}

/* Returns the slot with this hash, and creates it if necessary. */
static struct watch_slot *slot_of(struct watch_history *history, uint64_t hash)
{
    struct watch_slot **at = find_slot(history, hash);
    history->slot_count += *at == NULL;
    if (*at == NULL) *at = memory_zero(1, sizeof **at);
    (*at)->hash = hash;
    return *at;
}

/* Finds the value that a watched column must have. Returns false if any row may match: SQLite
 * converts between text and numbers, and a missing argument often switches a filter off. */
static bool find_value(struct slice condition, struct slice select, struct mp_item *value)
{
    struct slice parameter = {0}, name, bytes;
    (void)mp_get_string(condition, "parameter", &parameter);
    struct mp_reader pairs = mp_get_pairs(select, "arguments");
    bool is_found = slice_is(parameter, "user") && mp_map_get(select, "user", &bytes);
    while (!is_found && mp_read_string(&pairs, &name) && mp_skip(&pairs, &bytes))
        is_found = slice_equal(name, parameter);
    if (!is_found) return false;
    struct mp_reader reader = mp_reader_of(bytes);
    return mp_read(&reader, value) && value->type != MP_NIL &&
           (value->type == MP_STRING) == mp_is_true(condition, "is_string");
}

void watch_set_rows(struct watch_history *history, struct watch *watch, struct slice declared,
                    struct slice select)
{
    struct mp_reader tables = mp_reader_of(declared);
    struct slice table, column, condition;
    struct mp_item value;
    uint64_t columns = 0;
    uint32_t count;

    watch_clear(history, watch);
    if (!mp_read_map(&tables, &count)) return;
    while (mp_read_string(&tables, &table) && mp_read_map(&tables, &count)) {
        while (count-- > 0 && mp_read_string(&tables, &column) && mp_skip(&tables, &condition)) {
            if (!find_value(condition, select, &value)) continue;
            add_link(watch, slot_of(history, watch_value_slot(table, column, value)), false);
            columns |= watch_bits(table, column);
        }
        add_link(watch, slot_of(history, watch_table_slot(table)), true);
    }

    history->columns |= columns;
    if (columns == 0) watch_clear(history, watch);
}

void watch_set_tables(struct watch_history *history, struct watch *watch, uint64_t tables)
{
    watch_clear(history, watch);
    for (struct watch_slot *slot = history->tables; tables != 0; tables >>= 1, slot++) {
        if ((tables & 1) != 0) add_link(watch, slot, true);
    }
}

void watch_clear(struct watch_history *history, struct watch *watch)
{
    watch_cancel(watch);
    for (size_t i = 0; i < watch->count; i++) {
        struct watch_slot *slot = watch->links[i].slot;
        if (--slot->references > 0) continue;
        *find_slot(history, slot->hash) = slot->beside;
        memory_free(slot);
        if (--history->slot_count == 0) history->columns = 0;
    }
    memory_free(watch->links);
    *watch = (struct watch){0};
}

/* Returns the link whose slot has been unchanged for longest, among those of the table that begins
 * at position `*at`. Advances `*at` to the next table. */
static struct watch_link *next_quietest(const struct watch *watch, size_t *at)
{
    struct watch_link *quietest = &watch->links[*at], *link;
    do {
        link = &watch->links[(*at)++];
        if (link->slot->changed < quietest->slot->changed) quietest = link;
    } while (!link->ends_table);
    return quietest;
}

bool watch_is_concerned(const struct watch *watch, uint64_t index)
{
    for (size_t at = 0; at < watch->count;) {
        if (next_quietest(watch, &at)->slot->changed > index) return true;
    }
    return false;
}

/* ---- waiting ---- */

/* All slots of a table must change, so it is enough to wait for one. Taking the quietest avoids a
 * value that many SELECTs and writes have in common. */
void watch_wait(struct watch *watch, void *owner)
{
    for (size_t at = 0; at < watch->count;) {
        struct watch_link *link = next_quietest(watch, &at);
        link->owner = owner;
        move_to_list(link, &link->slot->waiting);
    }
}

void watch_cancel(struct watch *watch)
{
    for (size_t i = 0; i < watch->count; i++)
        leave_list(&watch->links[i]);
}

void watch_wake_all(struct watch_history *history)
{
    change_all(history, 0);
}

void *watch_first_woken(const struct watch_history *history)
{
    return history->woken != NULL ? history->woken->owner : NULL;
}
