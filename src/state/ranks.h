/* Positions in the order of a table's keys, in O(log n). */
#ifndef MOONCLAVE_STATE_RANKS_H
#define MOONCLAVE_STATE_RANKS_H

#include "state/state.h"

/* How many keys are below `key`, which need not exist. `including`: or equal to it. */
uint64_t state_keys_below(const struct state_table *table, struct state_key key, bool including);
/* The key that has `below` keys below it; `below` is less than state_count. Borrows a string, as state_get does. */
struct state_key state_key_at(const struct state_table *table, uint64_t below);

#endif
