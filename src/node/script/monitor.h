/*
 * The Lua state that derives the health report and the metrics from a node's status. The rules and
 * the names of the metrics are tables in lua/moonclave/node/monitor.
 *
 * This state runs no code of the app and shares nothing with the other Lua states, so it answers
 * while the state machine is busy, a worker hangs or the app does not load.
 */
#ifndef MOONCLAVE_NODE_SCRIPT_MONITOR_H
#define MOONCLAVE_NODE_SCRIPT_MONITOR_H

#include "base/buffer.h"

struct lua_State;

/* Creates the state and loads the tables. Aborts if that fails, which means that the program is
 * broken or has no memory. */
struct lua_State *monitor_vm_new(void);
void monitor_vm_free(struct lua_State *L);

/* Calls a function of moonclave.node.monitor with one msgpack value, which is borrowed. An error is
 * only logged. */
void monitor_vm_call(struct lua_State *L, const char *name, struct slice value);
/* Tells the reports which app the node runs. The bundle is borrowed. An error is only logged. */
void monitor_vm_set_app(struct lua_State *L, struct slice bundle);

/* Appends a report that is derived from `status`, a msgpack map. `name` is "health" for a msgpack
 * map, or "metrics" for text. Returns false if HTTP should answer 503. If the Lua code raises an
 * error, logs the error, appends it as a msgpack string and returns false. */
bool monitor_vm_report(struct lua_State *L, const char *name, struct slice status,
                       struct buffer *out);

#endif
