/*
 * Serves the static files for browsers: the app's public/, the dashboard (src/web/node)
 * and the guide (src/guide). None of them needs a token. A path is only looked up among
 * the names of the bundle or of the library, so it cannot lead to another file.
 * The public port serves neither the dashboard nor the guide.
 *
 * Lua turns a topic of the guide into HTML when it is first asked for. That happens on a thread of
 * libuv's pool, so the loop never waits for it. The process keeps the result, as it keeps the
 * library's files once they are read. The search index and the page for a wrong address are made
 * in the same way. The search itself runs in the browser.
 *
 * No rate limit applies here, so a request must not do work for the bytes of a file that it does
 * not get. The app's files have an index, which keeps what is derived from their contents.
 */

/**
 * # Files for browsers
 *
 * Each node serves the [JavaScript client](clients.md) at `/v1/client.js`, the unstable dashboard
 * at `/ui/`, and this guide at `/ui/docs/`. These files need no token. The dashboard and the guide
 * are also available at `/` and `/docs/`, unless a route of the app matches those paths.
 */
#include "base/hash.h"
#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "base/uri.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/library.h"
#include "node/protocol/http/http.h"
#include "node/server/http/web.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdlib.h>

#define FILE_MAX 64
#define HTML     "text/html; charset=utf-8"
/* Two names that lua/moonclave/cli/docs/html.lua knows besides the topics. */
#define SEARCH_INDEX "search-index.js"
#define NOT_FOUND    "404"

/* A request belongs to the first row whose path it begins with.
 * A route of the app with at least `literals` fixed segments wins. */
static const struct site {
    const char *path, *folder;
    size_t literals;
} sites[] = {
    {"/ui/docs", "guide", 1}, {"/ui", "web/node", 1}, {"/docs", "guide", 0}, {"", "web/node", 0}};

/* Other files get their type from their contents: plain text or bytes. */
static const char *const types[][2] = {
    {"html, htm", HTML},
    {"css", "text/css; charset=utf-8"},
    {"js, mjs", "text/javascript; charset=utf-8"},
    {"json, map", "application/json"},
    {"webmanifest", "application/manifest+json"},
    {"xml", "application/xml"},
    {"wasm", "application/wasm"},
    {"pdf", "application/pdf"},
    {"txt", "text/plain; charset=utf-8"},
    {"svg", "image/svg+xml"},
    {"png", "image/png"},
    {"jpg, jpeg", "image/jpeg"},
    {"gif", "image/gif"},
    {"webp", "image/webp"},
    {"avif", "image/avif"},
    {"ico", "image/x-icon"},
    {"woff2", "font/woff2"},
    {"woff", "font/woff"},
    {"ttf", "font/ttf"},
    {"mp3", "audio/mpeg"},
    {"mp4", "video/mp4"},
};

static struct topic {
    uv_work_t work;
    struct server *server;
    /* the ids of the requests that wait for the HTML; empty: the HTML is ready */
    struct buffer readers;
    char name[FILE_MAX + 1];
    struct buffer html;
    struct error error;
    struct topic *next;
} * topics;

static struct library_file {
    char name[FILE_MAX + 32];
    struct buffer text;
    struct library_file *next;
} * library_cache;

struct public_file {
    struct slice name, contents; /* borrowed from the bundle */
    const char *type;            /* null until the file is first asked for */
    char tag[20];                /* valid once `type` is set */
};

/* Finds a file of the library, whose text stays valid. Returns false if there is none. */
static bool find_library_file(const char *name, struct slice *text)
{
    struct library_file *file = library_cache;
    while (file != NULL && strcmp(file->name, name) != 0)
        file = file->next;

    if (file == NULL) {
        struct buffer read = {0};
        if (!library_read(name, &read)) {
            buffer_deinit(&read);
            return false;
        }
        file = memory_alloc(sizeof *file);
        *file = (struct library_file){.text = read, .next = library_cache};
        snprintf(file->name, sizeof file->name, "%s", name);
        library_cache = file;
    }
    *text = buffer_slice(&file->text);
    return true;
}

static const char *type_of(const char *name)
{
    const char *ending = strrchr(name, '.');
    for (size_t i = 0; ending != NULL && i < sizeof types / sizeof *types; i++) {
        if (slice_is_listed(slice_text(ending + 1), types[i][0])) return types[i][1];
    }
    return NULL;
}

/* Links are relative, so the path of a folder needs its slash. */
static void send_to_folder(struct web_connection *connection, const struct http_request *http)
{
    const char *path = (const char *)http->path.data, *slash = memrchr(path, '/', http->path.size);
    struct buffer url = {0};
    buffer_append_format(&url, "%.*s/%s", (int)(path + http->path.size - slash - 1), slash + 1,
                         http->query.size ? "?" : "");
    buffer_append_slice(&url, http->query);
    const struct http_header location = {slice_text("location"), buffer_slice(&url)};
    web_send(connection,
             &(struct http_response){.status = 302, .headers = &location, .header_count = 1});
    buffer_deinit(&url);
}

static void send_text(struct web_connection *connection, int status, const char *type,
                      struct slice text)
{
    const struct http_header headers[] = {
        {slice_text("content-type"), slice_text(type)},
        {slice_text("content-security-policy"),
         slice_text(
             "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
             "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")},
        {slice_text("x-content-type-options"), slice_text("nosniff")},
        {slice_text("cache-control"), slice_text("no-cache")},
    };
    web_send(connection, &(struct http_response){status, headers, 4, HTTP_BODY_BYTES, text,
                                                 .caching = HTTP_CACHE_ANY});
}

/* ---- topics of the guide ---- */

static void make(uv_work_t *work)
{
    struct topic *topic = work->data;
    struct buffer options = {0};
    struct mp_map map = mp_map_begin(&options);
    int status;
    mp_put_text(&map, "name", topic->name);
    const struct library_command command = {.module = "moonclave.cli.docs.html",
                                            .options = buffer_slice(&options),
                                            .text = &topic->html};
    library_run(&command, &status, &topic->error);
    buffer_deinit(&options);
}

/* A reader's `id` is the address of its topic. */
static void send_made(const struct pending *reader, const struct reply *reply)
{
    const char *name = ((const struct topic *)(uintptr_t)reader->id)->name;
    if (reply->code == ERROR_OK)
        send_text(reader->owner, strstr(name, NOT_FOUND) ? 404 : 200,
                  strcmp(name, SEARCH_INDEX) == 0 ? type_of(name) : HTML, reply->body);
    else
        web_reply(reader->owner, reply);
}

static void answer_readers(uv_work_t *work, int status)
{
    (void)status;
    struct topic *topic = work->data;
    struct reply reply = {ERROR_OK, .body = buffer_slice(&topic->html)};
    for (uint64_t at = 0; at < topic->readers.size; at += sizeof(uint64_t)) {
        if (topic->error.code != ERROR_OK)
            reply = *server_error(topic->server, ERROR_INTERNAL, topic->error.text);
        pending_reply(topic->server, get_u64(topic->readers.data + at), &reply);
    }
    buffer_deinit(&topic->readers);
}

static bool topic_exists(const char *name)
{
    char file[FILE_MAX + 32];
    struct buffer text = {0};
    snprintf(file, sizeof file, "src/guide/%s.md", name);
    bool found = *name == 0 || (strcmp(name, "README") != 0 && library_read(file, &text));
    buffer_deinit(&text);
    return found;
}

static struct topic *find_topic(const char *name)
{
    struct topic *topic = topics;
    while (topic != NULL && strcmp(topic->name, name) != 0)
        topic = topic->next;
    return topic;
}

static bool is_made_by_lua(const char *name)
{
    if (strchr(name, '.') != NULL) return strcmp(name, SEARCH_INDEX) == 0;
    return find_topic(name) != NULL || topic_exists(name);
}

/* All readers of a topic share one job, so that anonymous clients cannot fill the pool. The result
 * is kept for ever, so `name` must be from a limited set. */
static void send_topic(struct web_connection *connection, const char *name)
{
    struct topic *topic = find_topic(name);
    bool is_made = topic != NULL && topic->readers.size == 0;
    if (topic == NULL) {
        topic = memory_alloc(sizeof *topic);
        *topic =
            (struct topic){.work.data = topic, .server = connection->base.server, .next = topics};
        snprintf(topic->name, sizeof topic->name, "%s", name);
        topics = topic;
        uv_queue_work(topic->server->options.loop, &topic->work, make, answer_readers);
    }
    uint8_t request_id[sizeof(uint64_t)];
    const struct pending reader = {send_made, .owner = connection, .id = (uintptr_t)topic};
    put_u64(request_id, web_hold(connection, reader));
    buffer_append(&topic->readers, request_id, sizeof request_id);
    if (is_made) answer_readers(&topic->work, 0);
}

/* The links of the page are relative, so there is one page for each depth of the wrong path.
 * Returns false if the path is too deep. */
static bool send_not_found(struct web_connection *connection, struct slice path)
{
    char name[FILE_MAX + 1] = "";
    for (size_t i = 0; i < path.size; i++) {
        if (path.data[i] != '/') continue;
        if (strlen(name) + sizeof "../" NOT_FOUND > sizeof name) return false;
        strcat(name, "../");
    }
    send_topic(connection, strcat(name, NOT_FOUND));
    return true;
}

/* ---- the app's files ---- */

static int compare_files(const void *a, const void *b)
{
    return slice_compare(((const struct public_file *)a)->name,
                         ((const struct public_file *)b)->name);
}

void static_index_files(struct server *server)
{
    const size_t prefix = strlen(BUNDLE_PUBLIC);
    struct public_files *files = &server->public_files;
    struct mp_reader pairs = mp_get_pairs(buffer_slice(&server->app.bundle), "files");
    files->count = 0;
    for (struct slice name, contents;
         mp_read_string(&pairs, &name) && mp_read_string(&pairs, &contents);) {
        if (name.size < prefix || memcmp(name.data, BUNDLE_PUBLIC, prefix) != 0) continue;
        if (bundle_is_editor_copy(name)) continue; /* 1.1.0 and earlier releases deployed them. */
        files->all = memory_grow(files->all, files->count, &files->capacity, sizeof *files->all);
        /* The name keeps the slash, with which the path of a request begins. */
        files->all[files->count++] =
            (struct public_file){slice_from(name, prefix - 1), .contents = contents};
    }
    if (files->count > 0) qsort(files->all, files->count, sizeof *files->all, compare_files);
}

static void describe_file(struct server *server, struct public_file *file)
{
    const struct slice contents = file->contents;
    snprintf(file->tag, sizeof file->tag, "\"%016" PRIx64 "\"",
             hash_bytes(contents.data, contents.size));
    buffer_clear(&server->scratch);
    for (size_t i = 0; i < file->name.size; i++)
        buffer_append_byte(&server->scratch, (uint8_t)tolower(file->name.data[i]));
    buffer_append_byte(&server->scratch, 0);
    file->type = type_of((const char *)server->scratch.data);
    if (file->type == NULL) file->type = http_guess_type(contents);
}

/* A browser must ask each time whether its copy is current, so that a deploy reaches it at once. */
static void send_public(struct web_connection *connection, const struct http_request *http,
                        struct public_file *file)
{
    struct slice known;
    if (file->type == NULL) describe_file(connection->base.server, file);
    bool unchanged = http_single_header(http, "if-none-match", &known, NULL) == ERROR_OK &&
                     known.size > 0 &&
                     (memmem(known.data, known.size, file->tag, strlen(file->tag)) != NULL ||
                      slice_is_word(known, "*"));
    const struct http_header headers[] = {
        {slice_text("etag"), slice_text(file->tag)},
        {slice_text("cache-control"), slice_text("no-cache")},
        {slice_text("x-content-type-options"), slice_text("nosniff")},
        {slice_text("content-type"), slice_text(file->type)},
    };
    web_send(connection, &(struct http_response){unchanged ? 304 : 200, headers, 4,
                                                 unchanged ? HTTP_BODY_NONE : HTTP_BODY_BYTES,
                                                 file->contents, .caching = HTTP_CACHE_ANY});
}

/* Returns the file whose name is the decoded path followed by `ending`, or null. Uses
 * server->scratch. */
static struct public_file *find_public(struct server *server, struct slice path, const char *ending)
{
    const struct public_files *files = &server->public_files;
    struct buffer *name = &server->scratch;
    buffer_clear(name);
    if (files->count == 0 || uri_percent_decode(path, false, name) != ERROR_OK) return NULL;
    buffer_append_text(name, ending);
    const struct public_file wanted = {.name = buffer_slice(name)};
    return bsearch(&wanted, files->all, files->count, sizeof *files->all, compare_files);
}

/* Like find_public, but a path that ends in a slash stands for its index.html. */
static struct public_file *find_file(struct server *server, struct slice path)
{
    const bool is_folder = path.size > 0 && path.data[path.size - 1] == '/';
    return find_public(server, path, is_folder ? "index.html" : "");
}

bool static_has_file(struct server *server, struct slice path)
{
    return find_file(server, path) != NULL || find_public(server, path, "/index.html") != NULL;
}

/* A route wins over a file if its first segment is fixed. So a route for every path does not hide
 * the files. */
static bool serve_public(struct web_connection *connection, const struct http_request *http)
{
    struct server *server = connection->base.server;
    struct slice path = http->path;
    if (server->app.api_loading || path.size == 0 || path.data[0] != '/' ||
        outline_serves(server->app.outline, http, 1, &(bool){false}))
        return false;
    struct public_file *file = find_file(server, path);
    if (file == NULL && find_public(server, path, "/index.html") == NULL) return false;
    file != NULL ? send_public(connection, http, file) : send_to_folder(connection, http);
    return true;
}

/* ---- paths ---- */

static const struct site *site_of(struct slice path)
{
    for (const struct site *site = sites;; site++) {
        size_t size = strlen(site->path);
        if (size == 0) return slice_is(path, "/") ? site : NULL;
        if (path.size >= size && memcmp(path.data, site->path, size) == 0 &&
            (path.size == size || path.data[size] == '/'))
            return site;
    }
}

/* Returns false if there is no such file. A name has no slash, so it cannot leave its folder. */
static bool send_file(struct web_connection *connection, const char *folder, struct slice asked)
{
    char name[FILE_MAX + 1], file[FILE_MAX + 32];
    snprintf(name, sizeof name, "%.*s", SLICE_PRINTF(asked));
    if (strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789-_.") != asked.size) return false;
    if (strcmp(folder, "guide") == 0 && is_made_by_lua(name)) {
        send_topic(connection, name);
        return true;
    }
    if (*name == 0) strcpy(name, "index.html");
    const char *type = type_of(name);
    snprintf(file, sizeof file, "src/%s/%s", folder, name);
    struct slice text;
    bool found = type != NULL && find_library_file(file, &text);
    if (found) send_text(connection, 200, type, text);
    return found;
}

/* The page of any site may import the client, because it is the same in every copy of the
 * program. */
static bool send_client(struct web_connection *connection, const struct http_request *http)
{
    const struct slice path = http->path;
    bool is_module = slice_is(path, "/v1/client.js");
    if (!is_module && !slice_is(path, "/v1/client.d.ts")) return false;

    const struct http_header headers[] = {
        {slice_text("content-type"),
         slice_text(is_module ? type_of("client.js") : "application/typescript")},
        {slice_text("cache-control"), slice_text("no-cache")},
        {slice_text("access-control-allow-origin"), slice_text("*")},
    };

    struct slice text = {0};
    find_library_file(is_module ? "src/clients/javascript/client.js"
                                : "src/clients/javascript/client.d.ts",
                      &text);
    size_t count = cors_allows(connection, http) ? 2 : 3; /* browsers reject two origins */
    web_send(connection, &(struct http_response){200, headers, count, HTTP_BODY_BYTES, text,
                                                 .caching = HTTP_CACHE_ANY});
    return true;
}

bool static_serve(struct web_connection *connection, const struct http_request *http)
{
    const struct server_app *app = &connection->base.server->app;
    const struct site *site = connection->base.principal.is_public ? NULL : site_of(http->path);
    bool path_known = false;
    if (!slice_is_listed(http->method, "GET, HEAD")) return false;
    if (send_client(connection, http)) return true;
    if ((site == NULL || site->literals == 0) && serve_public(connection, http)) return true;
    if (site == NULL) return false;
    if (site->literals == 0 && (!app->loaded || app->load_due || app->api_loading)) return false;
    if (outline_serves(app->outline, http, site->literals, &path_known)) return false;
    if (*site->path == 0) return send_file(connection, site->folder, slice_text("root.html"));
    size_t size = strlen(site->path) + 1;
    if (http->path.size < size) {
        send_to_folder(connection, http);
        return true;
    }
    const struct slice name = slice_from(http->path, size);
    return send_file(connection, site->folder, name) ||
           (strcmp(site->folder, "guide") == 0 && !path_known && send_not_found(connection, name));
}
