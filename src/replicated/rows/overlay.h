/*
 * The overlay holds the changes of rows that the file does not have yet, and finds a row as it is
 * now: among those changes, or in the file. A struct overlay that is filled with zeros is empty.
 *
 * `tables` is always the present schema, as parsed by rows_parse_schema.
 */
#ifndef MOONCLAVE_REPLICATED_ROWS_OVERLAY_H
#define MOONCLAVE_REPLICATED_ROWS_OVERLAY_H

#include "replicated/rows/changes.h"
#include "replicated/rows/lookup.h"

/* Ranges of keys that are known to have no row (overlay/gaps.c). */
struct row_gaps {
    struct state_table *map; /* from the low bound of each gap to its high bound; may be null */
    size_t seen;             /* The gaps rely on the changes before this offset. */
    struct buffer low, high, merged; /* These are temporary. */
};

/* What decides whether the map outlives a write (overlay/kept.c). */
struct map_usage {
    size_t slot_bytes;   /* the memory of the slots and their keys */
    size_t loaded_count; /* of slots that have a row from the file */
    size_t hits;         /* the reads since the last write that the map has answered alone */
};

struct overlay {
    struct row_source file;
    struct buffer changes; /* those after file.base, including those of the open transaction */
    size_t committed_size; /* The changes from this offset on belong to the open transaction. */
    uint64_t entry_index;  /* of the entry whose changes begin at the offset entry_at */
    size_t entry_at;
    struct lookup_result found; /* of the last lookup */

    /* The rest is private. overlay/internal.h describes it, and the elements of its arrays. */
    size_t first, mapped; /* the offsets of the first change that is unwritten, and not mapped */
    struct buffer entries, schemas;
    struct state_table *map;  /* from keys to slots; null: it must be built */
    uint64_t generation;      /* counts how often it was built, kept or rolled back */
    uint64_t tables, indexes; /* the sets that it covers (table_bit in map.c; sql_bit) */
    struct buffer slots, versions, deletions, expiries, emptied;
    struct buffer bytes; /* of the rows from the file, and of the bounds of deletions */
    size_t loaded_bytes;
    struct map_usage usage;
    struct buffer ceilings; /* by the position of their table (overlay/ceilings.c) */
    size_t misses;          /* the reads of a key that have asked the file, and found no row */
    uint64_t purged;        /* Nothing outlives a write while file.base is below this index. */
    struct row_gaps gaps;
    /* These are temporary. */
    struct buffer key, converted, low, high;
    struct buffer index_key, candidate, primary_low, primary_high, collected;
    struct buffer table_low, table_high;
};

void overlay_deinit(struct overlay *overlay); /* Frees its memory, and leaves it empty. */

/* Call this between two entries. Forgets the changes up to file->base, and returns the size of the
 * others. */
size_t overlay_follow(struct overlay *overlay, const struct buffer *tables,
                      const struct row_source *file);
/* Forgets the rows and keys that it has from the file, and does so again once the file has all
 * changes so far. Then the overlay has nothing that those changes have deleted or replaced. */
void overlay_purge(struct overlay *overlay);

/* ---- writing ---- */

/* Returns the buffer to which the caller appends one change of the entry at this log index. */
struct buffer *overlay_begin_change(struct overlay *overlay, uint64_t index);
/* Notes that the next change replaces this schema, which is copied. */
void overlay_end_schema(struct overlay *overlay, struct slice schema);
/* Returns the schema that the newest unwritten ROWS_SCHEMA has replaced, or no bytes. */
struct slice overlay_replaced_schema(const struct overlay *overlay);
/* Undoes the changes of the open transaction from this offset on. */
void overlay_truncate(struct overlay *overlay, size_t size);
/* Ends the open transaction, and keeps its changes. */
void overlay_commit(struct overlay *overlay);
/* Returns the changes of the entry at this index, or no bytes if it is not the current entry. */
struct slice overlay_changes_of(const struct overlay *overlay, uint64_t index);
/* Visits the primary key of each row that the open transaction changes, and its new index keys.
 * For a change of many rows the key is the name of the table, and for a schema it is empty. */
void overlay_visit_keys(struct overlay *overlay, const struct buffer *tables,
                        void (*visit)(void *context, struct slice key), void *context);

/* ---- reading ---- */

/* The rows that the last lookup of a scan has loaded. Only `size` needs an initial value. */
struct row_page {
    uint32_t size;       /* how many rows the next lookup asks for; 1: only one primary key */
    bool was_deleted;    /* Range deletes have removed all rows of this page of an index. */
    uint64_t generation; /* of the overlay's map; another one means that the rows are gone */
    size_t last;         /* the slot of the page's last row; 0: the file has no further rows */
};

/* A request for the first row from `low` on and below `high`, or with `reverse` for the last. */
struct row_read {
    const struct buffer *tables;
    const struct sql_table *table;
    const struct sql_index *index; /* null: the bounds are primary keys */
    struct buffer *low, *high;     /* The read may move them past keys that have no row. */
    bool reverse;
    struct row_page *page; /* A scan passes the same page to each of its reads. */
    struct slice *key;     /* If not null, a scan sets it to the key of its row in its order. */
    bool may_block;        /* false: the caller is the event loop */
    /* Is called before work that takes about as long as this many Lua instructions. It may end the
     * read with longjmp, which leaves the overlay valid. */
    void (*expect)(void *context, uint64_t steps);
    void *context;
};

enum overlay_result {
    OVERLAY_DONE,
    OVERLAY_FILE_AHEAD, /* of the state. found.bytes has its read record of the entry, if any */
    OVERLAY_RETRY,      /* The file cannot be read now, or must first get more changes. */
    OVERLAY_NO_FILE,    /* The file is needed, and overlay_follow has not named one. */
};

/* With OVERLAY_DONE, sets *row to the row, or to no bytes if there is none. It is valid until the
 * next read or change. */
enum overlay_result overlay_find(struct overlay *overlay, const struct row_read *read,
                                 struct slice *row);

#endif
