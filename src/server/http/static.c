/*
 * What a browser reads: the node's page (lua/moonclave/web/node) and the guide (lua/moonclave/guide). These files are
 * the same in every copy of the program, so they need no token.
 *
 * Lua turns a topic of the guide into HTML when it is first asked for. That happens on a thread of libuv's pool, so
 * the loop never waits for it. The process keeps the result.
 */
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "script/library.h"
#include "server/http/connection.h"

#define FILE_MAX 64
#define HTML     "text/html; charset=utf-8"

/* A request belongs to the first row whose path it begins with.
 * A route of the app with at least `literals` fixed segments wins. */
static const struct site {
    const char *path, *folder;
    size_t literals;
} sites[] = {{"/ui/docs", "guide", 1}, {"/ui", "web/node", 1}, {"/docs", "guide", 0}, {"", "web/node", 0}};

static const char *const types[][2] = {
    {".html", HTML},
    {".css", "text/css; charset=utf-8"},
    {".js", "text/javascript; charset=utf-8"},
    {".svg", "image/svg+xml"},
};

static struct topic {
    uv_work_t work;
    struct server *server;
    struct buffer readers; /* the request ids of those that wait for the HTML; empty: it is made */
    char name[FILE_MAX + 1];
    struct buffer html;
    struct error error;
    struct topic *next;
} * topics;

static void send_text(struct web_connection *connection, const char *type, struct slice text)
{
    const struct http_header headers[] = {
        {slice_text("content-type"), slice_text(type)},
        {slice_text("content-security-policy"),
         slice_text("default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
                    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")},
        {slice_text("x-content-type-options"), slice_text("nosniff")},
        {slice_text("cache-control"), slice_text("no-cache")},
    };
    web_send(connection, &(struct http_response){200, headers, 4, HTTP_BODY_BYTES, text, NULL});
}

/* ---- topics of the guide ---- */

static void make(uv_work_t *work)
{
    struct topic *topic = work->data;
    struct buffer options = {0};
    struct mp_map map = mp_map_begin(&options);
    int status;
    mp_put_text(&map, "topic", topic->name);
    const struct library_command command = {
        .module = "moonclave.cli.docs.html", .options = buffer_slice(&options), .text = &topic->html};
    library_run(&command, &status, &topic->error);
    buffer_deinit(&options);
}

static void send_html(const struct pending *reader, const struct reply *reply)
{
    if (reply->code == ERROR_OK)
        send_text(reader->owner, HTML, reply->body);
    else
        web_reply(reader->owner, reply);
}

static void answer_readers(uv_work_t *work, int status)
{
    (void)status;
    struct topic *topic = work->data;
    struct reply reply = {ERROR_OK, buffer_slice(&topic->html)};
    for (uint64_t at = 0; at < topic->readers.size; at += sizeof(uint64_t)) {
        if (topic->error.code != ERROR_OK) reply = *server_error(topic->server, ERROR_INTERNAL, topic->error.text);
        pending_reply(topic->server, get_u64(topic->readers.data + at), &reply);
    }
    buffer_deinit(&topic->readers);
}

/* All readers of a topic share one job, so that anonymous clients cannot fill the pool. */
static void send_topic(struct web_connection *connection, const char *name)
{
    struct topic *topic = topics;
    while (topic != NULL && strcmp(topic->name, name) != 0) topic = topic->next;
    bool is_made = topic != NULL && topic->readers.size == 0;
    if (topic == NULL) {
        topic = memory_alloc(sizeof *topic);
        *topic = (struct topic){.work.data = topic, .server = connection->base.server, .next = topics};
        snprintf(topic->name, sizeof topic->name, "%s", name);
        topics = topic;
        uv_queue_work(topic->server->options.loop, &topic->work, make, answer_readers);
    }
    uint8_t request_id[sizeof(uint64_t)];
    put_u64(request_id, web_hold(connection, (struct pending){send_html, .owner = connection}));
    buffer_append(&topic->readers, request_id, sizeof request_id);
    if (is_made) answer_readers(&topic->work, 0);
}

/* ---- paths ---- */

static const struct site *site_of(struct slice path)
{
    for (const struct site *site = sites;; site++) {
        size_t size = strlen(site->path);
        if (size == 0) return slice_equal(path, slice_text("/")) ? site : NULL;
        if (path.size >= size && memcmp(path.data, site->path, size) == 0 &&
            (path.size == size || path.data[size] == '/'))
            return site;
    }
}

/* Returns false if there is no such file. A name has no slash, so it cannot leave its folder. */
static bool send_file(struct web_connection *connection, const char *folder, struct slice asked)
{
    char name[FILE_MAX + 1], file[FILE_MAX + 32];
    snprintf(name, sizeof name, "%.*s", (int)asked.size, asked.data);
    if (strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789-_.") != asked.size) return false;
    bool is_topic = strcmp(folder, "guide") == 0 && strchr(name, '.') == NULL;
    if (*name == 0 && !is_topic) strcpy(name, "index.html");
    const char *ending = strrchr(name, '.'), *type = NULL;
    for (size_t i = 0; ending != NULL && i < sizeof types / sizeof *types; i++) {
        if (strcmp(ending, types[i][0]) == 0) type = types[i][1];
    }
    snprintf(file, sizeof file, "moonclave/%s/%s%s", folder, name, is_topic ? ".md" : "");
    struct buffer text = {0};
    bool found = *name == 0 || ((is_topic || type != NULL) && library_read(file, &text));
    if (found && is_topic)
        send_topic(connection, name);
    else if (found)
        send_text(connection, type, buffer_slice(&text));
    buffer_deinit(&text);
    return found;
}

bool static_serve(struct web_connection *connection, const struct http_request *http)
{
    const struct server_app *app = &connection->base.server->app;
    const struct site *site = site_of(http->path);
    bool path_known;
    if (site == NULL || !slice_is_listed(http->method, "GET, HEAD")) return false;
    if (site->literals == 0 && (!app->loaded || app->load_due || app->api_loading)) return false;
    if (outline_serves(app->outline, http, site->literals, &path_known)) return false;
    size_t size = strlen(site->path) + 1;
    if (http->path.size >= size)
        return send_file(connection, site->folder, slice_of(http->path.data + size, http->path.size - size));
    char folder[16]; /* links are relative, so the path needs its slash */
    snprintf(folder, sizeof folder, "%s/", strrchr(site->path, '/') + 1);
    const struct http_header location = {slice_text("location"), slice_text(folder)};
    web_send(connection, &(struct http_response){.status = 302, .headers = &location, .header_count = 1});
    return true;
}
