/*
 * Read sets, for live queries: a reader notes what it reads, and is told of the first commit that
 * writes any of it. A reader may be told without need, but never misses a write. The cost of a
 * write does not depend on the readers that it leaves alone.
 *
 * A read set stays small. When a reader has read thousands of keys, one read of a whole large table
 * replaces all reads within that table.
 *
 * A reader reaches a table through its parents, and notes those reads too. So replacing a table
 * needs no special case. Replacing the root or the whole tree is not noticed.
 */
#ifndef MOONCLAVE_STATE_READERS_H
#define MOONCLAVE_STATE_READERS_H

#include "state/state.h"

struct state_reader { /* initially zero */
    struct state_readers *readers;
    struct state_read *reads;
    size_t count;
    bool coarse;     /* it notes large tables instead of the reads within them */
    bool everything; /* its only read is state_read_anything */
};
#define STATE_READ_BYTES 80 /* the most memory that one read takes */

struct state_readers {
    struct state_observer observer; /* for state_observe */
    /* the reader's reads are forgotten by then */
    void (*touched)(void *context, struct state_reader *reader);
    void *context;
    struct state_dependency **slots;
    size_t slot_count, count;
    size_t coarse_count;   /* readers */
    uint64_t prefix_sizes; /* bit n: a prefix of n bytes was read */
};

void state_readers_init(struct state_readers *readers,
                        void (*touched)(void *, struct state_reader *), void *context);
/* after all readers have forgotten their reads */
void state_readers_deinit(struct state_readers *readers);
/* touches the readers of state_read_anything */
void state_readers_advance(struct state_readers *readers);
/* Touches the readers of a key, because something that belongs to the key is about to change. */
void state_readers_touch(const struct state *state, const struct state_table *table,
                         struct state_key key);
void state_reader_forget(struct state_reader *reader);

/* The calls below add to this reader's read set; its `readers` must be set. Do not call them while
 * it is null. */
extern struct state_reader *state_reading;
void state_read_key(const struct state_table *table, struct state_key key);
/* null: all keys */
void state_read_range(const struct state_table *table, const struct state_range *range);
void state_read_deep(const struct state_table *table); /* with all tables in it */
void state_read_anything(void); /* for a read of something outside the tree */

#endif
