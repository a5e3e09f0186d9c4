/*
 * The console: runs Lua that a person types, to inspect a node. It has a Lua state separate from
 * the app's, never runs code of the state machine, and sees the state through read-only handles. It
 * runs in slices, between which the node works and the state may change: a handle looks its table
 * up again at each use.
 *
 * Scripts have Lua without access to files or processes (of os only the clocks); `state`, with
 * pairs, #, count(t) and the other functions of ranges.h; status() and members(). Globals last
 * until the console is freed.
 *
 * Limits: CONSOLE_BUDGET_MS of processor time for each evaluation, CONSOLE_MEMORY_MAX, and the size
 * of a result.
 */
#ifndef MOONCLAVE_SCRIPT_CONSOLE_CONSOLE_H
#define MOONCLAVE_SCRIPT_CONSOLE_CONSOLE_H

#include "base/buffer.h"
#include "base/error.h"

#include <stdbool.h>
#include <stdint.h>

#define CONSOLE_BUDGET_MS  5000
#define CONSOLE_MEMORY_MAX ((size_t)64 << 20)

struct console;
struct state;

struct console_ports {
    void *context;
    const struct state *(*state)(void *context); /* null: there is no state yet */
    /* Appends "status" or "members". */
    void (*get_report)(void *context, const char *what, struct buffer *out);
};

struct console *console_new(const struct console_ports *ports); /* Copies the ports. */
void console_free(struct console *console); /* Ends any evaluation. Null is allowed. */

/* Ends the previous evaluation, and compiles an expression or statements for console_step to run.
 * Fails with SCRIPT, the line and the reason. */
enum error_code console_begin(struct console *console, struct slice source, struct error *error);
/* Runs for about slice_us, and returns true if there is more to run. Otherwise *code is SCRIPT,
 * with the line and the reason; or it is OK, and `out` gets {"count": how many values, "cut": is
 * something left out, "nils": for each value, is it nil rather than null, "output": the printed
 * text, "values": [...]}. */
bool console_step(struct console *console, unsigned slice_us, struct buffer *out,
                  enum error_code *code, struct error *error);
void console_cancel(struct console *console); /* Makes the next step end the evaluation. */

#endif
