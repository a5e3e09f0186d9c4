/* The functions that sessions.c shares with saved.c. */
#ifndef MOONCLAVE_REPLICATED_REPLICA_SESSIONS_INTERNAL_H
#define MOONCLAVE_REPLICATED_REPLICA_SESSIONS_INTERNAL_H

#include "replicated/replica/sessions/sessions.h"

/* Puts a value into a table of the sessions' tree, in a transaction of its own. */
void sessions_put(struct sessions *sessions, struct state_table *table, struct state_key key,
                  struct state_value value);

/* Allocates a slot for a session whose table is in the tree, and makes it the most recently used
 * session. */
void sessions_attach(struct sessions *sessions, uint64_t id, struct state_table *table);

/* Reads a reply that is kept in a session, and borrows its bytes. Returns false if they are
 * damaged. */
bool kept_read(struct slice bytes, struct kept *kept);

#endif
