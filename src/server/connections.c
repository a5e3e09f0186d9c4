/*
 * See connections.h.
 *
 * When the node has clients_max connections, a new one evicts the connection that has been idle for longest, if that is
 * at least IDLE_MS. Otherwise RESERVED more are accepted, but only for operators' requests. So clients, idle or busy,
 * cannot keep out `health`, /readyz or `remove`. The purpose of a reserved connection is unknown until its first
 * request, so an idle one is evicted at once. With a secret, so is any unauthenticated connection.
 *
 * Connections between nodes are not counted here, and are never evicted.
 */
#include "server/connections.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "base/types/batch.h"
#include "server/operations.h"

#include <assert.h>

#define IDLE_MS  10000
#define RESERVED 16

/* ---- the limit ---- */

size_t server_clients_max(const struct server *server)
{
    size_t setting = server->settings->clients_max;
    return setting < server->connections.files_max ? setting : server->connections.files_max;
}

static struct connection *longest_idle(const struct server *server, bool reserved, bool only_anonymous)
{
    struct connection *longest = NULL, *at;
    LIST_FOREACH (at, &server->connections.all, link) {
        if (at->reserved != reserved || (only_anonymous && !connection_is_anonymous(at)) || at->type->is_busy(at))
            continue;
        if (longest == NULL || net_stream_active_ms(at->stream) < net_stream_active_ms(longest->stream)) longest = at;
    }
    return longest;
}

/* Closes one of the reserved connections, or one of the others. Returns false if none may be closed. */
static bool evict(struct server *server, bool reserved)
{
    uint64_t now_ms = net_turn_ms(server->net);
    struct connection *victim = auth_required(server) ? longest_idle(server, reserved, true) : NULL;
    if (victim == NULL && reserved) {
        victim = longest_idle(server, true, false);
    } else if (victim == NULL && now_ms >= server->connections.next_evict_ms) {
        /* The time is kept, so that a burst of new clients does not cost one search each. */
        victim = longest_idle(server, false, false);
        server->connections.next_evict_ms = (victim != NULL ? net_stream_active_ms(victim->stream) : now_ms) + IDLE_MS;
        if (now_ms < server->connections.next_evict_ms) return false;
    }
    if (victim == NULL) return false;
    size_t before = server->metrics.clients;
    victim->type->close(victim);
    assert(server->metrics.clients == before - 1);
    return true;
}

/* ---- one connection ---- */

void *connection_new(struct server *server, const struct connection_type *type, struct net_stream *stream, bool local)
{
    size_t count = server->metrics.clients, max = server_clients_max(server);
    bool full = count >= max && !evict(server, false);
    if (full && net_may_log(server->net, &server->connections.full, NULL))
        log_write(LOG_LEVEL_WARN, "net",
                  "there are already %zu clients (clients_max, or fewer where the limit of open "
                  "files is low): new clients can make only operators' requests",
                  count);
    if (server->stopping || (full && count >= max + RESERVED && !evict(server, true))) {
        net_stream_close(stream);
        return NULL;
    }
    struct connection *connection = memory_zero(1, type->size);
    *connection = (struct connection){type, server, stream, .principal.local = local, .reserved = full};
    connection->deferred = (struct deferred){.run = type->events.received, .context = connection};
    LIST_INSERT_HEAD(&server->connections.all, connection, link);
    server->metrics.clients++;
    auth_identify_stream(server, &connection->principal, stream);
    net_stream_bind(stream, &type->events, connection);
    if (type->uses_certificate && server->auth.certificate != NULL)
        net_stream_secure(stream, tls_serve(server->auth.certificate));
    return connection;
}

void connection_deinit(struct connection *connection)
{
    struct server *server = connection->server;
    net_stream_close(connection->stream);
    connection->stream = NULL;
    pending_cancel_all(server, &connection->pending);
    net_cancel_deferred(server->net, &connection->deferred);
    LIST_REMOVE(connection, link);
    server->metrics.clients--;
}

void connection_finish(struct connection *connection)
{
    net_stream_finish(connection->stream);
    connection->stream = NULL;
    connection->type->close(connection);
}

void connection_wake(void *context)
{
    struct connection *connection = context;
    net_defer(connection->server->net, &connection->deferred);
}

void connection_ended(void *context)
{
    struct connection *connection = context;
    connection->ended = true;
    events_wake(connection->server); /* the client's polls for events wait no longer */
    connection->type->events.received(connection);
}

void connection_broken(void *context, const char *why)
{
    struct connection *connection = context;
    log_write(LOG_LEVEL_DEBUG, "net", "a client left: %s", why);
    connection->type->close(connection);
}

bool connection_is_backlogged(struct connection *connection)
{
    size_t max = connection_is_anonymous(connection) ? connection->type->anonymous_bytes_max
                                                     : connection->server->settings->client_queue_bytes_max;
    if (net_stream_queued(connection->stream) <= max) return false;
    net_stream_want_drained(connection->stream);
    return true;
}

/* ---- access control ---- */

static void audit(const struct connection *connection, enum event_type type, const char *name, struct slice asked)
{
    events_audit(connection->server, type, name, asked, net_stream_name(connection->stream));
}

void connection_deny(const struct connection *connection, struct slice asked)
{
    audit(connection, EVENT_DENIED, "", asked);
}

void connections_recheck(struct server *server, bool secrets_changed)
{
    for (struct connection *at = LIST_FIRST(&server->connections.all), *next; at != NULL; at = next) {
        next = LIST_NEXT(at, link);
        if (auth_grace_has_ended(server, &at->principal, secrets_changed) && at->type->is_busy(at)) at->type->close(at);
    }
}

static enum error_code check_role(const struct connection *connection, enum role needed, struct slice asked,
                                  struct error *error)
{
    const struct access *access = &connection->principal.access;
    if (access->role >= needed) return ERROR_OK;
    audit(connection, EVENT_DENIED, access->name, asked);
    if (access->role == ROLE_ANYBODY)
        return error_set(error, ERROR_UNAUTHORIZED, "this needs a token with the role %s: `moonclave token` makes one",
                         role_name(needed));
    return error_set(error, ERROR_FORBIDDEN, "this needs the role %s, and the token of %s has %s", role_name(needed),
                     access->name, role_name(access->role));
}

enum error_code connection_admit(struct connection *connection, const struct operation *operation, enum role needed,
                                 struct slice asked, struct error *error)
{
    struct server *server = connection->server;
    const struct access *access = &connection->principal.access;
    enum operation_access audience = operation_access(operation);
    assert(needed != ROLE_UNSET);
    if (connection->reserved && server->metrics.clients <= server_clients_max(server)) connection->reserved = false;
    auth_recheck(server, &connection->principal);
    if (check_role(connection, needed, asked, error) != ERROR_OK) return error->code;
    bool has_secret = access->role >= ROLE_ADMIN && access->until_s == 0;
    if (!server->caught_up && !has_secret && (audience == ACCESS_CLIENTS || needed > ROLE_READ))
        return error_set(error, ERROR_UNAVAILABLE,
                         "this node has not caught up since its start, and cannot tell yet "
                         "what a token allows: try again, or use the cluster's secret");
    bool acts = needed >= ROLE_OPERATE && (operation == NULL || operation->does != OPERATION_BACKUP_READ);
    if (acts && auth_required(server)) audit(connection, EVENT_AUDIT, access->name, asked);
    if (connection->principal.local) return ERROR_OK;
    if (audience == ACCESS_LOCAL)
        return error_set(error, ERROR_UNAUTHORIZED, "Lua runs on a node only over the unix socket in its data folder");
    if (connection->reserved && audience != ACCESS_OPERATORS)
        return error_set(error, ERROR_OVERLOADED,
                         "this node has reached its client limit (clients_max): only operators' requests are served");
    return ERROR_OK;
}

enum error_code connection_may_name(const struct connection *connection, struct slice name, struct error *error)
{
    const struct server_app *app = &connection->server->app;
    if (connection->principal.access.role >= ROLE_ADMIN) return ERROR_OK; /* no app can require a higher role */
    /* A batch can call any name, so it needs the highest role. */
    if (slice_equal(name, slice_text(BATCH_NAME))) return check_role(connection, ROLE_ADMIN, name, error);
    if (app->api_loading || app->load_due)
        return error_set(error, ERROR_UNAVAILABLE,
                         "api.lua is loading, so the roles that it requires are not known yet: try again");
    if (app->api_failed)
        return error_set(error, ERROR_SCRIPT,
                         "api.lua does not load on this node, so the roles that it requires are "
                         "not known: see the node's log");
    return check_role(connection, outline_access(app->outline, name), name, error);
}

enum error_code connection_may_call(const struct connection *connection, const struct request *request,
                                    struct error *error)
{
    const struct access *access = &connection->principal.access;
    struct mp_reader reader = mp_reader_of(request->body);
    struct slice name;
    bool called = request->kind == REQUEST_COMMAND || request->kind == REQUEST_KEYED || request->kind == REQUEST_QUERY;
    if (!called || !mp_read_array(&reader, &(uint32_t){0}) || !mp_read_string(&reader, &name)) return ERROR_OK;
    if (connection_may_name(connection, name, error) != ERROR_OK) return error->code;
    /* A command that runs other commands must be told which of them its client may not call. Only the Redis port
     * does that. */
    enum role highest = outline_access_max(connection->server->app.outline);
    if (access->role >= highest || !fsm_dispatches(connection->server->fsm, name)) return ERROR_OK;
    audit(connection, EVENT_DENIED, access->name, name);
    return error_set(error, ERROR_FORBIDDEN,
                     "%.*s can run other commands, so it needs the highest role in api.access, "
                     "which is %s: use such a token, or the Redis port",
                     (int)name.size, (const char *)name.data, role_name(highest));
}
