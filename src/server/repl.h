/*
 * Lua that a client of the unix socket runs on this node (script/console/console.h). It runs in slices at the end of
 * turns, beside the node's other work. Its globals last as long as the connection.
 */
#ifndef MOONCLAVE_SERVER_REPL_H
#define MOONCLAVE_SERVER_REPL_H

#include "server/connections.h"

struct repl;

struct repl *repl_new(struct connection *connection);
/* Begins to run an expression or statements. After OK, the message `id` is answered in a later turn.
 * OVERLOADED: other Lua of this connection still runs. */
enum error_code repl_eval(struct repl *repl, uint64_t id, struct slice text, struct error *error);
/* The next three accept null. */
bool repl_runs(const struct repl *repl); /* an answer is still to come */
void repl_cancel(struct repl *repl);
void repl_free(struct repl *repl);

#endif
