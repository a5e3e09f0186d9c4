/*
 * Finds a row as it is now: in the file, or in the changes that the file does not have yet.
 *
 * The overlay has all changes after the log index file.base, including those of the open
 * transaction. The file answers a lookup only if it is at exactly that index. If its writer has
 * come further, the changes that it has written are forgotten, and the lookup is repeated. So a
 * read never sees a change twice, and never misses one.
 *
 * A write only appends to the changes. The next read adds them to a sorted map, and only those of
 * tables that are read, so an app that reads nothing pays nothing. The map has a slot for each key,
 * with the key's versions among the changes, and its row in the file once that is loaded. Deleted
 * ranges, expiries and new schemas are in lists, and are applied to a row when it is read. The keys
 * in the map have the present names of their tables, so each new schema clears the map.
 *
 * The map also has index keys, for the named indexes that are read. They come from unwritten puts
 * and from the file, and each refers to a primary key. An index key counts only if the current row
 * with that primary key still has it. So no change needs the old row, or removes an index key.
 *
 * Two things outlive a write to the file: the loaded rows (kept.c), and the highest key of each
 * table that gets new keys (ceilings.c).
 *
 * The contents of the map differ between nodes. So the work here is only announced
 * (row_read.expect), and must never be charged to a command.
 */
#ifndef MOONCLAVE_REPLICATED_ROWS_OVERLAY_INTERNAL_H
#define MOONCLAVE_REPLICATED_ROWS_OVERLAY_INTERNAL_H

#include "replicated/rows/keys.h"
#include "replicated/rows/overlay.h"
#include "replicated/state/state.h"

#include <assert.h>

#define CHANGE_STEPS 20 /* Mapping or skipping a row takes about this long. */

/* These give the elements of a buffer that holds an array of structs. */
#define ITEMS(buffer, type) ((struct type *)(void *)(buffer).data)
#define COUNT(buffer, type) ((buffer).size / sizeof(struct type))
#define LAST(buffer, type)  (ITEMS(buffer, type)[COUNT(buffer, type) - 1])
#define FOR_EACH(item, buffer, type) \
    for (struct type *item = ITEMS(buffer, type); \
         (buffer).size > 0 && item <= &LAST(buffer, type); item++)

/* In these structs, `at` is an offset in the changes. Slots and versions are numbered from 1. */
struct entry {
    size_t at;
    uint64_t index;
};

struct old_schema {
    size_t at; /* of the change that has replaced it */
    struct buffer bytes, tables;
};

struct span { /* of overlay.bytes */
    size_t offset, size;
};

struct slot {
    size_t newest;      /* a version; 0: none */
    struct span loaded; /* the row in the file; empty: there is none, or it is not loaded */
    uint32_t capacity;  /* of the space at loaded.offset */
    bool was_written;   /* The file has got one of its versions. */
    /* The slot of an index key has only the row's primary key, and the slot of that key if the row
     * in the file is loaded and has this index key, unless that slot `was_written`. */
    struct span primary;
    size_t stored;
};

struct version {
    enum rows_change kind;
    uint32_t row_offset, row_size; /* The row is this far from `at`. A deletion has no bytes. */
    size_t at, slot, previous;
    size_t next; /* valid only within `resolve` */
};

struct bounds { /* the keys from `low` on, and below `high` */
    struct span low, high;
};

struct range { /* from the low bound of one deletion to the high bound of another */
    uint32_t low, high;
};

struct block {            /* deletions.c describes it. */
    struct range *ranges; /* sorted; they neither overlap nor touch. null: it is not merged */
    uint32_t count, visits;
};

/* Removes the earlier rows between its bounds, which are not empty. */
struct deletion {
    size_t at;
    struct bounds bounds;
    struct block block;
};

/* Removes the earlier rows of a table whose `_index` is at most index_max. overlay.expiries has one
 * for each ROWS_EXPIRE, and overlay.emptied one for the first deletion of each whole table. */
struct sweep {
    size_t at;
    struct span table; /* its name */
    uint64_t index_max;
};

/* Returns the change at the offset *at, and advances *at past it. */
static inline struct row_change next_change(const struct overlay *overlay, size_t *at)
{
    struct mp_reader reader = mp_reader_of(buffer_from(&overlay->changes, *at));
    struct row_change change;
    const bool is_change = change_read(&reader, &change);
    assert(is_change);
    *at = (size_t)(reader.at - overlay->changes.data);
    return change;
}

static inline struct slice row_of_version(const struct overlay *overlay,
                                          const struct version *version)
{
    return slice_of(overlay->changes.data + version->at + version->row_offset, version->row_size);
}

/* Returns true if the map has a deletion of a range, or an expiry. */
static inline bool has_wide_changes(const struct overlay *overlay)
{
    return overlay->deletions.size > 0 || overlay->expiries.size > 0;
}

/* Returns the tables of a schema. The old schemas are numbered from 0, and the present one, which
 * is `tables`, has the next number. */
static inline const struct buffer *schema_at(const struct overlay *overlay,
                                             const struct buffer *tables, size_t number)
{
    const bool is_old = number < COUNT(overlay->schemas, old_schema);
    return is_old ? &ITEMS(overlay->schemas, old_schema)[number].tables : tables;
}

static inline struct slot *slot_at(const struct overlay *overlay, size_t number)
{
    assert(number >= 1 && number <= COUNT(overlay->slots, slot));
    return &ITEMS(overlay->slots, slot)[number - 1];
}

static inline struct version *version_at(const struct overlay *overlay, size_t number)
{
    assert(number >= 1 && number <= COUNT(overlay->versions, version));
    return &ITEMS(overlay->versions, version)[number - 1];
}

static inline struct slice bytes_of(const struct overlay *overlay, struct span span)
{
    assert(span.offset + span.size <= overlay->bytes.size);
    return slice_of(span.size > 0 ? overlay->bytes.data + span.offset : NULL, span.size);
}

/* Returns the number of the schema that was valid just before the change at this offset. */
static inline size_t schema_before(const struct overlay *overlay, size_t at)
{
    size_t number = 0;
    FOR_EACH (schema, overlay->schemas, old_schema)
        number += schema->at < at;
    return number;
}

/* ---- map.c ---- */

void overlay_clear_map(struct overlay *overlay); /* The next read builds it again. */
/* Adds the changes that the map lacks for this read. */
void overlay_update_map(struct overlay *overlay, const struct row_read *read);
/* Does that only for the tables and indexes that the map already covers, and for the ceilings. */
void overlay_map_changes(struct overlay *overlay, const struct row_read *read);
/* Stops adding the changes of the read's table, until overlay_update_map is called for it. */
void overlay_unmap_table(struct overlay *overlay, const struct row_read *read);
/* Returns the number of the slot of overlay.key, which is added if it is missing. */
size_t overlay_make_slot(struct overlay *overlay);
/* Adds an index key that refers to this primary key, and returns the number of its slot. */
size_t overlay_add_index_key(struct overlay *overlay, struct slice key, struct slice primary);
/* Gives a row that was written at the offset `at` the columns that its table has now. The result
 * is valid until the next call. */
struct slice overlay_convert(struct overlay *overlay, const struct buffer *tables,
                             const struct sql_table *table, struct slice row, size_t at);
/* Returns true if a change in the map has deleted all rows of the table. */
bool overlay_is_emptied(const struct overlay *overlay, const struct sql_table *table);
/* Forgets the changes up to this index. Their bytes stay until the entry has ended, because
 * savepoints hold offsets. */
void overlay_move_base(struct overlay *overlay, uint64_t base);

/* ---- kept.c ---- */

/* Makes the map fit a file that has got the changes before overlay.first, or clears it. */
void overlay_keep_map(struct overlay *overlay);
/* Copies the row that the file has for a slot, which may be no bytes. */
void overlay_set_loaded(struct overlay *overlay, struct slot *slot, struct slice row);

/* ---- ceilings.c: `key` is a whole primary key of the table ---- */

struct ceiling;
/* Returns null if the table's ceiling is unknown. The result is valid until the next lookup. */
struct ceiling *ceiling_find(const struct overlay *overlay, const struct buffer *tables,
                             const struct sql_table *table);
/* Adds a ceiling below all keys. The caller must raise it to the table's highest key. */
struct ceiling *ceiling_add(struct overlay *overlay, const struct buffer *tables,
                            const struct sql_table *table);
bool ceiling_is_below(const struct ceiling *ceiling, const struct sql_table *table,
                      struct slice key);
void ceiling_raise(struct ceiling *ceiling, const struct sql_table *table, struct slice key);

/* ---- deletions.c ---- */

/* Returns the number of deletions before this offset. */
size_t deletions_before(const struct overlay *overlay, size_t at);
/* Returns true if a deletion from the number *first on and below `end` contains the key. Then moves
 * *first past it, and sets *found to its bounds, which other passed deletions may have widened. */
bool deletions_find(struct overlay *overlay, const struct row_read *read, struct slice key,
                    size_t *first, size_t end, struct bounds *found);
/* Removes the deletions from this offset on. */
void deletions_truncate(struct overlay *overlay, size_t at);

/* ---- gaps.c ---- */

void gaps_clear(struct row_gaps *gaps); /* Frees their memory. */
/* Splits the gap around a key to which the change at this offset may have given a row. */
void gaps_fill(struct row_gaps *gaps, struct slice key, size_t at);
/* Moves the bound at which a scan starts to the end of its gap. Returns true if it has moved. */
bool gaps_skip(const struct row_gaps *gaps, struct buffer *start, bool reverse);
/* Moves that bound past the key, and remembers that it has passed no row. `seen` is the size of the
 * changes. */
void gaps_pass(struct row_gaps *gaps, struct buffer *start, bool reverse, struct slice key,
               size_t seen);

#endif
