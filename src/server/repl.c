/* See repl.h. */
#include "server/repl.h"

#include "base/memory.h"
#include "script/console/console.h"
#include "server/operations.h"

#include <assert.h>

#define SLICE_US 250 /* a turn has a few slices */

struct repl {
    struct deferred deferred;
    struct connection *connection;
    struct console *console;
    uint64_t id; /* of the message that waits for its answer */
    bool runs;
};

static const struct state *state_of(void *server)
{
    return fsm_state(((struct server *)server)->fsm);
}

static void write_report(void *server, const char *method, struct buffer *out)
{
    bool known = operation_write_for_script(server, slice_text(method), out);
    assert(known);
}

/* A client that sends no more but still reads gets its answer. */
static void run_slice(void *context)
{
    struct repl *repl = context;
    struct connection *connection = repl->connection;
    struct buffer out = {0};
    struct error error;
    enum error_code code;
    if (connection->ended && net_stream_hung_up(connection->stream)) console_cancel(repl->console);
    if (console_step(repl->console, SLICE_US, &out, &code, &error)) {
        net_defer(connection->server->net, &repl->deferred);
        return;
    }
    repl->runs = false;
    if (code == ERROR_OK)
        connection->type->reply(connection, repl->id, &(struct reply){ERROR_OK, buffer_slice(&out)});
    else
        connection_fail(connection, repl->id, code, error.text);
    buffer_deinit(&out);
}

struct repl *repl_new(struct connection *connection)
{
    const struct console_ports ports = {.context = connection->server, .state = state_of, .get_report = write_report};
    struct repl *repl = memory_alloc(sizeof *repl);
    *repl = (struct repl){{.run = run_slice, .context = repl}, connection, .console = console_new(&ports)};
    return repl;
}

enum error_code repl_eval(struct repl *repl, uint64_t id, struct slice text, struct error *error)
{
    if (repl->runs)
        return error_set(error, ERROR_OVERLOADED,
                         "this connection is already running something: console/cancel ends it");
    if (console_begin(repl->console, text, error) != ERROR_OK) return error->code;
    repl->id = id;
    repl->runs = true;
    net_defer(repl->connection->server->net, &repl->deferred);
    return ERROR_OK;
}

void repl_cancel(struct repl *repl)
{
    if (repl_runs(repl)) console_cancel(repl->console);
}

bool repl_runs(const struct repl *repl)
{
    return repl != NULL && repl->runs;
}

void repl_free(struct repl *repl)
{
    if (repl == NULL) return;
    net_cancel_deferred(repl->connection->server->net, &repl->deferred);
    console_free(repl->console);
    memory_free(repl);
}
