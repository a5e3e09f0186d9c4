/*
 * Limits the bodies of HTTP requests. A route's limits.body_bytes applies to every client, and
 * replaces user_body_bytes_max. The parser applies http_body_bytes_max in any case.
 *
 * A large body is rejected by its head. Every body is also checked when it is complete, because a
 * deploy may have lowered its route's limit in the meantime.
 */
#include "node/protocol/http/http.h"
#include "node/server/http/web.h"
#include "node/server/operations.h"

#include <inttypes.h>

/* Returns the request's route if its limit applies to this client, and otherwise null. A route that
 * needs a token does not raise the limit of a client that has none. */
static const struct outline_route *limiting_route(const struct connection *connection,
                                                  const struct http_request *head)
{
    const struct server *server = connection->server;
    const struct operation *operation = operation_of_request(server, head, &(struct slice){0});
    const struct outline_route *route =
        outline_serves(server->app.outline, head, operation_segments(operation), &(bool){false});
    if (route == NULL || route->body_bytes_max == UINT64_MAX) return NULL;
    return connection_is_anonymous(connection) && route->rule.role > ROLE_USER ? NULL : route;
}

/* Returns true if the client may get a higher limit once api.lua has loaded. */
static bool awaits_limits(const struct connection *connection)
{
    const struct server *server = connection->server;
    return connection_is_anonymous(connection) && (!server->caught_up || server->app.api_loading);
}

/* Most bodies are small, and need no check of the token. */
size_t body_bytes_max(void *context, const struct http_request *head, size_t size)
{
    struct web_connection *web = context;
    struct connection *connection = &web->base;
    struct server *server = connection->server;
    const size_t max = server->settings->user_body_bytes_max;
    web->limit_is_guess = false;
    if (size <= max) return max;
    const bool for_app =
        operation_access(operation_of_request(server, head, &(struct slice){0})) == ACCESS_CLIENTS;
    (void)auth_identify_http(server, &connection->principal, head, for_app, &(struct error){0});
    web->limit_is_guess = awaits_limits(connection);
    const struct outline_route *route = limiting_route(connection, head);
    if (route == NULL) return connection_is_anonymous(connection) ? max : SIZE_MAX;
    /* The user is not known before the body is complete, so its memory counts for the address. */
    if (connection_is_anonymous(connection) && connection->client == 0) {
        address_find(connection, head);
        net_stream_set_account(connection->stream, connection->address_key);
    }
    return (size_t)route->body_bytes_max;
}

void body_explain_limit(const struct web_connection *connection, const struct http_request *head,
                        struct error *error)
{
    const struct server *server = connection->base.server;
    if (connection->limit_is_guess || awaits_limits(&connection->base))
        error_set(error, ERROR_UNAVAILABLE,
                  "api.lua has not loaded, so the limits of its routes are not known: try again");
    else
        (void)body_check_size(limiting_route(&connection->base, head),
                              server->settings->http_body_bytes_max, error);
}

enum error_code body_check_memory(struct web_connection *connection, struct error *error)
{
    struct connection *base = &connection->base;
    const size_t body_bytes = http_body_bytes(connection->parser);
    if (body_bytes > base->server->settings->user_body_bytes_max &&
        client_memory_check_user(base, error) != ERROR_OK)
        return error->code;
    return client_memory_check_request(base, http_head_bytes(connection->parser) + body_bytes,
                                       error);
}

enum error_code body_check_size(const struct outline_route *route, size_t size, struct error *error)
{
    if (route == NULL || size <= route->body_bytes_max) return ERROR_OK;
    return error_set(error, ERROR_TOO_LARGE,
                     "the request's body has more than %" PRIu64
                     " bytes, the limit of this route: send less",
                     route->body_bytes_max);
}
