/*
 * Access control on this node: base/types/access.h has the roles, operations.c the role that each operation needs.
 *
 * With a secret file (--secret-file) nodes, commands and clients authenticate by TLS with a key from that secret, or
 * by a token. The file is checked once a second. A client whose secret was removed from it, or whose token has expired,
 * stays connected, but its requests are refused. So the client knows that they were not done, and can send them again
 * on a new connection. Long requests, such as a stream of events, get no more data, and are closed.
 *
 * Without a secret, every client that reaches the port has full access, except web pages: a browser on this machine
 * would send whatever any site tells it to. Browsers mark such requests with headers that a page cannot change.
 */
#include "server/operations.h"
#include "node/peer/outgoing.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/monitor/events.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>

#define LOOK_MS    1000
#define GRACE_MS   5000 /* how long running requests and other nodes may continue without a valid secret */
#define DENIED_MAX 10   /* events per second, so that refusals cannot push all other events out of the ring */
#define ASKED_MAX  256  /* bytes of a request's name in an event */

struct guard {
    uv_timer_t timer;
    struct secrets secrets;                       /* none: every client has full access */
    struct tls_certificate *certificate;          /* for the HTTP port; null: no TLS there */
    struct stat seen, certificate_seen, key_seen; /* the files when they were last read */
    uint64_t changed_ms;                          /* when the secrets last changed; 0: long ago */
    uint64_t denied_ms;                           /* start of the current second of refusals */
    unsigned denied;                              /* refusals in that second */
};

static const struct access everybody = {.role = ROLE_ADMIN}; /* if there is no secret */
static const struct access anybody = {.role = ROLE_ANYBODY};

/* Without its port. */
static struct slice host_of(struct slice address)
{
    const char *text = (const char *)address.data;
    size_t size = address.size;
    while (size > 0 && text[size - 1] >= '0' && text[size - 1] <= '9') size--;
    bool port = size > 0 && size < address.size && text[size - 1] == ':';
    return slice_of(text, port ? size - 1 : address.size);
}

/* ---- the secret file ---- */

/* Uses the time of the last change of any kind, so a file refused for its mode is read again after a chmod. */
static bool same_file(const struct stat *a, const struct stat *b)
{
    return a->st_ino == b->st_ino && a->st_size == b->st_size && a->st_ctim.tv_sec == b->st_ctim.tv_sec &&
           a->st_ctim.tv_nsec == b->st_ctim.tv_nsec;
}

/* Has the file changed since the last check? */
static bool has_changed(const char *path, struct stat *seen)
{
    struct stat now;
    if (path == NULL || stat(path, &now) != 0 || same_file(&now, seen)) return false;
    *seen = now;
    return true;
}

static enum error_code read_secrets(struct node *node, struct error *error)
{
    struct secrets secrets;
    enum error_code code = secrets_read(node->options->secret_file, &secrets, error);
    if (code == ERROR_OK) node->guard->secrets = secrets;
    return code;
}

static enum error_code read_certificate(struct node *node, struct error *error)
{
    const struct node_options *options = node->options;
    struct tls_certificate *certificate = tls_certificate_read(options->tls_cert, options->tls_key, error);
    if (certificate == NULL) return ERROR_USAGE;
    tls_certificate_free(node->guard->certificate);
    node->guard->certificate = certificate;
    return ERROR_OK;
}

static uint64_t now_s(void)
{
    return net_wall_ms() / 1000;
}

static bool has_expired(const struct access *access)
{
    return access->until_s != 0 && access->until_s < now_s();
}

static bool is_revoked(const struct node *node, const struct access *access)
{
    return access->until_s != 0 && host_revoked(node->host, access->name);
}

static void make_anonymous(const struct node *node, struct place *place)
{
    place->access = anybody;
    place->credential = (struct credential){0};
    place->dismissed_ms = net_turn_ms(node->net);
}

bool guard_review(const struct node *node, struct place *place)
{
    if (has_expired(&place->access) || is_revoked(node, &place->access)) make_anonymous(node, place);
    return place->dismissed_ms == 0;
}

/* Clients whose secret or token is no longer valid become anonymous. */
static void dismiss(struct node *node, bool changed)
{
    const struct guard *guard = node->guard;
    uint64_t now_ms = net_turn_ms(node->net);
    struct place *next;
    for (struct place *at = node->places.newest; at != NULL; at = next) {
        next = at->next;
        if (at->credential.identity[0] != 0 && (has_expired(&at->access) || is_revoked(node, &at->access) ||
                                                (changed && !secrets_accept(&guard->secrets, &at->credential)))) {
            make_anonymous(node, at);
        } else if (at->dismissed_ms != 0 && now_ms - at->dismissed_ms >= GRACE_MS) {
            at->dismissed_ms = 0;
            if (at->idle_since_ms(at->context) == 0) at->vacate(at->context);
        }
    }
}

/* A node is ready before it knows all that is committed. A new leader needs an entry of its own term for that, and
 * appends tell a follower only of the entries that it has. */
void guard_catch_up(struct node *node)
{
    struct raft_status status;
    if (!node->loaded || !host_ready(node->host)) return;
    raft_status(host_raft(node->host), &status);
    node->caught_up = raft_log_term(host_raft(node->host), status.applied_index) == status.term &&
                      status.applied_index >= node->leader_commit;
    if (node->caught_up) dismiss(node, false);
}

static void look(uv_timer_t *timer)
{
    struct node *node = timer->data;
    struct guard *guard = node->guard;
    const struct node_options *options = node->options;
    uint64_t now_ms = net_turn_ms(node->net);
    struct error error = {.code = ERROR_OK};
    bool changed = has_changed(options->secret_file, &guard->seen) && read_secrets(node, &error) == ERROR_OK;
    if (changed) {
        guard->changed_ms = now_ms;
        log_write(LOG_LEVEL_INFO, "node", "%s has changed; it has %zu secret%s now", options->secret_file,
                  guard->secrets.count, guard->secrets.count == 1 ? "" : "s");
    }
    /* Either file may be the last to be written. */
    bool renewed = has_changed(options->tls_cert, &guard->certificate_seen);
    renewed |= has_changed(options->tls_key, &guard->key_seen);
    if (renewed && read_certificate(node, &error) == ERROR_OK)
        log_write(LOG_LEVEL_INFO, "node", "%s has changed: new connections get it", options->tls_cert);
    if (error.code != ERROR_OK) log_write(LOG_LEVEL_ERROR, "node", "%s; the previous contents stay in use", error.text);
    dismiss(node, changed);
    if (guard->changed_ms != 0) peers_renew(node);
    if (guard->changed_ms != 0 && now_ms - guard->changed_ms >= GRACE_MS) {
        guard->changed_ms = 0;
        peers_dismiss(node);
    }
}

enum error_code guard_open(struct node *node, struct error *error)
{
    const struct node_options *options = node->options;
    struct guard *guard = memory_zero(1, sizeof *guard);
    node->guard = guard;
    uv_timer_init(&node->loop, &guard->timer);
    guard->timer.data = node;
    enum error_code code = ERROR_OK;
    has_changed(options->secret_file, &guard->seen);
    has_changed(options->tls_cert, &guard->certificate_seen);
    has_changed(options->tls_key, &guard->key_seen);
    if (options->secret_file != NULL) code = read_secrets(node, error);
    if (code == ERROR_OK && options->tls_cert != NULL) code = read_certificate(node, error);
    if (options->secret_file == NULL && options->tls_cert == NULL) return code;
    uv_timer_start(&guard->timer, look, LOOK_MS, LOOK_MS);
    signal(SIGHUP, SIG_IGN); /* tools send this after renewing a file; the next check finds the change */
    return code;
}

static void guard_free(uv_handle_t *timer)
{
    struct guard *guard = timer->data;
    tls_certificate_free(guard->certificate);
    memory_free(guard);
}

void guard_close(struct node *node)
{
    node->guard->timer.data = node->guard;
    uv_close((uv_handle_t *)&node->guard->timer, guard_free);
    node->guard = NULL;
}

bool guard_asks(const struct node *node)
{
    return node->guard->secrets.count > 0;
}

struct tls *guard_serve(struct node *node)
{
    return node->guard->certificate != NULL ? tls_serve(node->guard->certificate) : NULL;
}

/* ---- identities ---- */

/* `known`: the key was verified earlier, and the secrets have not changed. */
static enum error_code check(const struct node *node, const struct credential *credential, bool known,
                             struct access *access, struct error *error)
{
    if (!access_parse(slice_text(credential->identity), access) ||
        (!known && !secrets_accept(&node->guard->secrets, credential)))
        return error_set(error, ERROR_UNAUTHORIZED, "this token is from another cluster, or was modified");
    if (has_expired(access))
        return error_set(error, ERROR_UNAUTHORIZED, "this token has expired: `moonclave token` makes a new one");
    if (is_revoked(node, access)) return error_set(error, ERROR_UNAUTHORIZED, "this token was revoked");
    return ERROR_OK;
}

enum error_code guard_still_valid(const struct node *node, const struct access *access, struct error *error)
{
    if (access->role > ROLE_ANYBODY && !has_expired(access) && !is_revoked(node, access)) return ERROR_OK;
    return error_set(error, ERROR_UNAUTHORIZED, "this token is no longer valid: `moonclave token` makes a new one");
}

static bool find_key(void *context, struct slice key_name, struct credential *credential)
{
    const struct node *node = context;
    struct access access;
    struct error error;
    return secrets_find_key(&node->guard->secrets, key_name, credential) &&
           check(node, credential, true, &access, &error) == ERROR_OK;
}

struct tls *guard_accept(struct node *node)
{
    return tls_accept(find_key, node);
}

struct tls *guard_connect(struct node *node)
{
    struct credential credential;
    if (!guard_asks(node)) return NULL;
    secrets_credential(&node->guard->secrets, "node", &credential);
    return tls_connect(&credential);
}

bool guard_accepts(const struct node *node, const struct credential *credential)
{
    return credential == NULL || secrets_accept(&node->guard->secrets, credential);
}

bool guard_prefers(const struct node *node, const struct credential *credential)
{
    struct credential ours;
    secrets_credential(&node->guard->secrets, "node", &ours);
    return credential != NULL && credential_equal(credential, &ours);
}

enum error_code guard_token(struct node *node, struct place *place, struct slice token, struct error *error)
{
    struct credential credential;
    struct access access;
    if (!guard_asks(node)) return ERROR_OK;
    place->access = anybody;
    if (!token_read(token, &credential))
        return error_set(error, ERROR_UNAUTHORIZED, "this is not a token: `moonclave token` makes one");
    bool known = credential_equal(&place->credential, &credential); /* every HTTP request repeats the token */
    enum error_code code = check(node, &credential, known, &access, error);
    if (code != ERROR_OK) return code;
    place->access = access;
    place->credential = credential;
    place->dismissed_ms = 0;
    return ERROR_OK;
}

void guard_greet(struct node *node, struct place *place, const struct net_stream *stream)
{
    const struct credential *credential = net_stream_credential(stream);
    struct access access;
    place->access = place->local || !guard_asks(node) ? everybody : anybody;
    /* Check again, because the connection may have waited at the door since its handshake. */
    if (credential == NULL || check(node, credential, false, &access, NULL) != ERROR_OK) return;
    place->credential = *credential;
    place->access = access;
}

/* ---- web pages ---- */

static bool same_text(struct slice a, struct slice b)
{
    return a.size == b.size && a.size > 0 && strncasecmp((const char *)a.data, (const char *)b.data, a.size) == 0;
}

/* An address, "localhost", or a name that this node was started with. A web page could point any other name at this
 * node (DNS rebinding). */
static bool is_own_host(const struct node *node, struct slice host)
{
    const struct node_options *options = node->options;
    const char *own[] = {"localhost", options->address, options->advertise, options->http};
    bool number = host.size > 0;
    for (size_t i = 0; i < host.size; i++) number = number && strchr("0123456789.", host.data[i]) != NULL;
    if (number || (host.size > 0 && host.data[0] == '[')) return true;
    for (size_t i = 0; i < sizeof own / sizeof *own; i++) {
        if (own[i] != NULL && same_text(host, host_of(slice_text(own[i])))) return true;
    }
    return false;
}

static bool is_own_origin(struct slice origin, struct slice host)
{
    const char *schemes[] = {"http://", "https://"};
    for (size_t i = 0; i < 2; i++) {
        size_t size = strlen(schemes[i]);
        if (origin.size > size && memcmp(origin.data, schemes[i], size) == 0)
            return same_text(slice_of(origin.data + size, origin.size - size), host);
    }
    return false;
}

const char *guard_origin(const struct node *node, const struct http_request *http)
{
    struct slice origin;
    if (node->options->origins.count == 0) return NULL;
    if (http_single_header(http, "origin", &origin, NULL) != ERROR_OK) return NULL;
    for (size_t i = 0; i < node->options->origins.count; i++) {
        if (slice_equal(origin, slice_text(node->options->origins.items[i]))) return node->options->origins.items[i];
    }
    return NULL;
}

static enum error_code check_page(const struct node *node, const struct http_request *http, struct error *error)
{
    struct slice host, origin, site, mode;
    if (http_single_header(http, "host", &host, error) != ERROR_OK ||
        http_single_header(http, "origin", &origin, error) != ERROR_OK ||
        http_single_header(http, "sec-fetch-site", &site, error) != ERROR_OK ||
        http_single_header(http, "sec-fetch-mode", &mode, error) != ERROR_OK)
        return error->code;
    if (host.size > 0 && !is_own_host(node, host_of(host)))
        return error_set(error, ERROR_FORBIDDEN,
                         "\"%.*s\" is not a name of this node: use its address, or start it with "
                         "--advertise NAME:PORT or a --secret-file",
                         (int)(host.size < 100 ? host.size : 100), host.data);
    bool link = slice_equal(mode, slice_text("navigate")) && slice_equal(http->method, slice_text("GET"));
    bool foreign =
        (origin.size > 0 && !is_own_origin(origin, host)) || (slice_is_listed(site, "cross-site, same-site") && !link);
    if (!foreign || guard_origin(node, http) != NULL) return ERROR_OK;
    return error_set(error, ERROR_FORBIDDEN,
                     "cross-site request refused: start the node with --http-origins to "
                     "allow that site");
}

/* ---- requests over HTTP ---- */

static enum error_code identify(struct node *node, struct place *place, const struct http_request *http,
                                struct error *error)
{
    static const char scheme[] = "bearer ";
    struct slice header;
    if (!guard_asks(node)) {
        place->access = everybody;
        return check_page(node, http, error);
    }
    place->access = anybody;
    place->dismissed_ms = 0;
    if (http_single_header(http, "authorization", &header, error) != ERROR_OK) return error->code;
    if (header.size == 0) {
        place->credential = (struct credential){0}; /* of an earlier request on this connection */
        return ERROR_OK;
    }
    size_t size = strlen(scheme);
    if (header.size <= size || strncasecmp((const char *)header.data, scheme, size) != 0)
        return error_set(error, ERROR_UNAUTHORIZED, "the header must be `Authorization: Bearer TOKEN`");
    return guard_token(node, place, slice_of(header.data + size, header.size - size), error);
}

enum error_code guard_identify(struct node *node, struct place *place, const struct http_request *http,
                               struct slice from, struct error *error)
{
    enum error_code code = identify(node, place, http, error);
    if (code != ERROR_OK) guard_note(node, EVENT_DENIED, "", http->path, from);
    return code;
}

/* ---- audit events ---- */

static bool is_flood(struct guard *guard, uint64_t now_ms)
{
    if (now_ms - guard->denied_ms >= 1000) {
        guard->denied_ms = now_ms;
        guard->denied = 0;
    }
    return guard->denied++ >= DENIED_MAX;
}

void guard_note(struct node *node, enum event_type type, const char *identity, struct slice asked, struct slice from)
{
    struct buffer data = {0};
    if (type == EVENT_DENIED && is_flood(node->guard, net_turn_ms(node->net))) return;
    char shown[ASKED_MAX + 1] = ""; /* without bytes that could forge a line or control a terminal */
    for (size_t i = 0; i < asked.size && i < ASKED_MAX; i++)
        shown[i] = asked.data[i] >= ' ' && asked.data[i] <= '~' ? (char)asked.data[i] : '?';
    access_redact(shown);
    if (type == EVENT_AUDIT && !log_as_json) /* a JSON log has all events */
        log_write(LOG_LEVEL_INFO, "node", "%s at %.*s asks for %s", *identity != 0 ? identity : "a client",
                  (int)from.size, from.data, shown);
    struct mp_map map = mp_map_begin(&data);
    mp_write_string(mp_put(&map, "address"), from);
    mp_put_text(&map, "asked", shown);
    mp_put_text(&map, "identity", identity);
    events_note(node, type, buffer_slice(&data));
    buffer_deinit(&data);
}
