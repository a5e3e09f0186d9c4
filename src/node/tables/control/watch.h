/*
 * Finds the live SELECTs that writes concern, without visiting the others. Nothing here is
 * replicated.
 *
 * Each table, and each value of each column, has a slot, which is named by a 64-bit hash. With each
 * batch, the file's writer reports the slots of the rows that change, with their old and their new
 * values (node/tables/writing/watched.c). A SELECT must run again if all its slots for one table
 * have changed. So a collision causes a needless run, but never a missed one.
 *
 * There is also a slot for each sql_bit. It changes as soon as an entry is applied, which is before
 * the writer reports on that entry.
 */
#ifndef MOONCLAVE_NODE_TABLES_CONTROL_WATCH_H
#define MOONCLAVE_NODE_TABLES_CONTROL_WATCH_H

#include "base/msgpack/mp.h"

struct watch_history; /* when each slot that is in use has last changed, and who waits for it */

/* The slots of one SELECT, grouped by table. A zeroed struct is empty. */
struct watch {
    struct watch_link *links;
    size_t count;
};

/* Returns the bits of a column in a set of columns, which is a Bloom filter. */
uint64_t watch_bits(struct slice table, struct slice column);
/* Returns the slot that changes with every row of the table. */
uint64_t watch_table_slot(struct slice table);
/* Numbers and booleans that SQLite finds equal have the same slot. So do strings that are equal in
 * any collation. */
uint64_t watch_value_slot(struct slice table, struct slice column, struct mp_item value);

/* `seed` is for a hash table, and must be unknown to clients. */
struct watch_history *watch_history_new(uint64_t seed);
void watch_history_free(struct watch_history *history); /* Its watches must be empty. */
/* Returns the watch_bits of all columns on which the writer is to report. They accumulate
 * until no watch has rows. */
uint64_t watch_columns(const struct watch_history *history);

/* Adds the report of a batch that ends at `index`: an array of uint64_t with the changed slots, or
 * nothing if any slot may have changed. */
void watch_note(struct watch_history *history, uint64_t index, struct slice report);
/* Notes that entries up to `index` have changed this set of sql_bits. */
void watch_note_tables(struct watch_history *history, uint64_t index, uint64_t tables);

/* Sets a watch to the slots of a SELECT, whose changes are recorded from now on. `declared` is
 * select_query.watch, and `select` is the map of select.h. The watch is left empty if every write
 * to its tables concerns the SELECT. */
void watch_set_rows(struct watch_history *history, struct watch *watch, struct slice declared,
                    struct slice select);
/* Sets a watch to the slots of a set of sql_bits, whose changes are always recorded. */
void watch_set_tables(struct watch_history *history, struct watch *watch, uint64_t tables);
void watch_clear(struct watch_history *history, struct watch *watch); /* Frees its memory. */
/* Returns true if a batch that ends after `index` may have changed the result of the SELECT. */
bool watch_is_concerned(const struct watch *watch, uint64_t index);

/* Begins a wait: watch_first_woken returns `owner` once a change concerns the watch, and sometimes
 * earlier. The watch must not be waiting yet. */
void watch_wait(struct watch *watch, void *owner);
void watch_cancel(struct watch *watch); /* Ends the wait, if there is one. */
/* Wakes all owners that wait for the writer's reports. */
void watch_wake_all(struct watch_history *history);
/* Returns an owner that was woken and has not called watch_cancel since, or null. */
void *watch_first_woken(const struct watch_history *history);

#endif
