/*
 * The annex: a second root, for data that belongs to the state but is hidden from scripts (timers and expiries). The
 * hash, state_bytes, transactions and snapshots include it. A state without an annex has the hash and the bytes of its
 * root. With an annex, a snapshot is three msgpack values: true, the root, the annex.
 */
#ifndef MOONCLAVE_STATE_SYSTEM_ROOT_H
#define MOONCLAVE_STATE_SYSTEM_ROOT_H

#include "state/state.h"

struct state_table *state_annex(const struct state *state);           /* null: none */
void state_put_annex(struct state *state, struct state_table *built); /* from state_build */

/* The table that holds this table, and the key there. Null: it is a root, or this transaction took it out. Not for
 * tables that are being built. */
const struct state_table *state_parent(const struct state_table *table, struct state_key *key);

#endif
