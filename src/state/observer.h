/*
 * Observing which keys a transaction writes, for `moonclave replay` and readers.h. A table does not know its path, only
 * a hash of it: its place. An observer computes the places of the tables that it knows.
 */
#ifndef MOONCLAVE_STATE_OBSERVER_H
#define MOONCLAVE_STATE_OBSERVER_H

#include "state/state.h"

/* Called by state_commit for each write to a table that is still in the tree. A null key: any key may have changed. */
struct state_observer {
    void (*wrote)(void *context, uint64_t place, const struct state_key *key);
    void *context;
};
void state_observe(const struct state *state, const struct state_observer *observer); /* borrowed; null: none */
uint64_t state_place(uint64_t parent, const struct state_key *key);                   /* a null key: the root's place */

#endif
