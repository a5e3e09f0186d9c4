/*
 * Read sets, which tell live queries when to run again. A reader records the keys that it reads,
 * and is notified ("touched") by the first commit that writes any of them. A reader may be notified
 * needlessly, but it never misses a write. The cost of a write does not depend on the number of
 * readers that it does not affect.
 *
 * A read set stays small. Each time that it reaches thousands of reads, it changes to the next
 * coarser granularity, in which one read stands for many.
 *
 * A reader reaches a table through its parents, and records those reads too. Replacing a table
 * therefore needs no special case. Replacing the root or the whole tree notifies nobody.
 */
#ifndef MOONCLAVE_REPLICATED_STATE_READERS_H
#define MOONCLAVE_REPLICATED_STATE_READERS_H

#include "replicated/state/state.h"

enum read_granularity {
    GRANULARITY_KEYS,
    /* A range that was read in a large table stands for all reads within it, at any depth. */
    GRANULARITY_RANGES,
    GRANULARITY_TABLES, /* A large table stands for all reads within it. */
    GRANULARITY_COUNT
};

struct state_reader { /* initially zero */
    struct state_readers *readers;
    struct state_read *reads;
    size_t count;
    uint64_t prefix_sizes; /* bit n: it has read a range with a prefix of n bytes */
    enum read_granularity granularity;
    bool everything; /* its only read is state_read_anything */
};
#define STATE_READ_BYTES 88 /* the most memory that one read takes */

struct state_readers {
    struct state_observer observer; /* for state_observe */
    /* Called when a commit affects a reader. Its read set has been cleared before the call. */
    void (*touched)(void *context, struct state_reader *reader);
    void *context;
    struct state_dependency **slots;
    size_t slot_count, count;
    size_t coarse_count;   /* the number of readers beyond GRANULARITY_KEYS */
    uint64_t prefix_sizes; /* the union of that field of all readers so far */
};

void state_readers_init(struct state_readers *readers,
                        void (*touched)(void *, struct state_reader *), void *context);
/* Call this only after state_reader_forget was called for every reader. */
void state_readers_deinit(struct state_readers *readers);
/* Notifies the readers that have called state_read_anything. */
void state_readers_advance(struct state_readers *readers);
/* Notifies the readers of a key without a write, because data that is attached to the key, such as
 * its expiry, is about to change. */
void state_readers_touch(const struct state *state, const struct state_table *table,
                         struct state_key key);
void state_reader_forget(struct state_reader *reader);

/* The current reader. The functions below add to its read set, so this pointer and its field
 * `readers` must be set while they are called. */
extern struct state_reader *state_reading;
void state_read_key(const struct state_table *table, struct state_key key);
/* Records a read of table[key][field]. */
void state_read_field(const struct state_table *table, struct state_key key,
                      struct state_key field);
/* Records a read of a range of keys, or of all keys if `range` is null. */
void state_read_range(const struct state_table *table, const struct state_range *range);
void state_read_deep(const struct state_table *table); /* with all tables in it */
void state_read_anything(void); /* for a read of something outside the tree */

#endif
