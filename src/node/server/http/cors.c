/* The headers that let a page of another origin use the node (Fetch standard, CORS protocol).
 * auth.c decides which origins may. */
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/server/http/web.h"

/* Appends a line, unless the value is empty or not valid: it may come from a worker. */
static void add_header(struct buffer *lines, const char *name, struct slice value)
{
    if (value.size > 0 && http_header_is_valid(&(struct http_header){slice_text(name), value}))
        buffer_append_format(lines, "%s: %.*s\r\n", name, SLICE_PRINTF(value));
}

void cors_prepare(struct web_connection *connection, const struct http_request *http)
{
    const struct server *server = connection->base.server;
    const struct web_page page = http != NULL ? auth_page(server, http) : (struct web_page){0};
    struct buffer lines = {0};
    /* The list of api.cors includes these. */
    struct slice names = slice_text("retry-after, x-request-id, moonclave-warning");

    memory_free(connection->cors);
    connection->cors = NULL;
    if (server->options.origin_count == 0 && outline_cors(server->app.outline).size == 0) return;

    /* Otherwise a cache could give a response without these headers to an allowed page. */
    add_header(&lines, "vary", slice_text("origin"));
    if (page.by_node || page.by_app) {
        add_header(&lines, "access-control-allow-origin", page.origin);
        if (page.with_cookies)
            add_header(&lines, "access-control-allow-credentials", slice_text("true"));
        (void)mp_get_string(outline_cors(server->app.outline), "expose", &names);
        add_header(&lines, "access-control-expose-headers", names);
    }

    buffer_append_byte(&lines, 0);
    connection->cors = (char *)lines.data;
}

bool cors_allows(const struct web_connection *connection, const struct http_request *http)
{
    const struct web_page page = auth_page(connection->base.server, http);
    return page.by_node || page.by_app;
}

bool cors_is_preflight(const struct http_request *http)
{
    struct slice method;
    return slice_is(http->method, "OPTIONS") &&
           http_single_header(http, "access-control-request-method", &method, NULL) == ERROR_OK &&
           method.size > 0;
}
