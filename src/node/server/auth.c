/* See auth.h. */
#include "node/server/auth.h"

#include "base/msgpack/mp.h"
#include "node/server/internal.h"
#include "node/server/operations.h"

#include <ctype.h>
#include <strings.h>

/* how long running requests and other nodes may continue without a valid secret */
#define GRACE_MS     5000
#define USER_EXPIRED "the user's credentials have expired: sign in again"
#define PASS_HOST \
    "A proxy must pass on the client's Host with its port (nginx: proxy_set_header Host " \
    "$http_host)"

static const struct access full_access = {.role = ROLE_ADMIN}; /* if there is no secret */
static const struct access anonymous = {.role = ROLE_ANYBODY};

/* Returns the address without its port. */
static struct slice host_of(struct slice address)
{
    const char *text = (const char *)address.data;
    size_t size = address.size;
    while (size > 0 && text[size - 1] >= '0' && text[size - 1] <= '9')
        size--;
    bool port = size > 0 && size < address.size && text[size - 1] == ':';
    return slice_of(text, port ? size - 1 : address.size);
}

/* ---- the secret file and the certificate ---- */

/* Returns true if the file has changed since the last check. Any change counts, so a file that was
 * rejected for its mode is read again after a chmod, and a deleted file is reported. */
static bool has_changed(const char *path, struct stat *seen)
{
    struct stat now;
    if (path == NULL || stat(path, &now) != 0) now = (struct stat){0};
    bool same = now.st_ino == seen->st_ino && now.st_size == seen->st_size &&
                now.st_ctim.tv_sec == seen->st_ctim.tv_sec &&
                now.st_ctim.tv_nsec == seen->st_ctim.tv_nsec;
    *seen = now;
    return !same;
}

static enum error_code read_secrets(struct server *server, struct error *error)
{
    struct secrets secrets;
    enum error_code code = secrets_read(server->options.secret_file, &secrets, error);
    if (code == ERROR_OK) server->auth.secrets = secrets;
    return code;
}

static enum error_code read_certificate(struct server *server, struct error *error)
{
    const struct server_options *options = &server->options;
    struct tls_certificate *certificate =
        tls_certificate_read(options->tls_cert, options->tls_key, error);
    if (certificate == NULL) return ERROR_USAGE;
    tls_certificate_free(server->auth.certificate);
    server->auth.certificate = certificate;
    server->expiry.certificate_logged_s = 0;
    return ERROR_OK;
}

enum error_code auth_open(struct server *server, struct error *error)
{
    const struct server_options *options = &server->options;
    struct auth *auth = &server->auth;
    has_changed(options->secret_file, &auth->secrets_seen);
    has_changed(options->tls_cert, &auth->certificate_seen);
    has_changed(options->tls_key, &auth->key_seen);
    enum error_code code = options->secret_file != NULL ? read_secrets(server, error) : ERROR_OK;
    return code == ERROR_OK && options->tls_cert != NULL ? read_certificate(server, error) : code;
}

/* Reads a file that has changed, and keeps the `outcome` for health. Returns true on success. */
static bool reread(struct server *server,
                   enum error_code (*read_file)(struct server *, struct error *),
                   struct error *outcome)
{
    outcome->code = read_file(server, outcome);
    if (outcome->code != ERROR_OK)
        log_write(LOG_LEVEL_ERROR, "node", "%s; the previous contents stay in use", outcome->text);
    return outcome->code == ERROR_OK;
}

bool auth_reload(struct server *server)
{
    struct auth *auth = &server->auth;
    const struct server_options *options = &server->options;
    uint64_t now_ms = net_loop_ms(server->net);

    bool changed = has_changed(options->secret_file, &auth->secrets_seen) &&
                   reread(server, read_secrets, &auth->secrets_error);
    if (changed) {
        auth->changed_ms = now_ms;
        log_write(LOG_LEVEL_INFO, "node", "%s has changed; it has %zu secret%s now",
                  options->secret_file, auth->secrets.count, auth->secrets.count == 1 ? "" : "s");
    }

    /* Either file may be the last to be written. */
    bool renewed = has_changed(options->tls_cert, &auth->certificate_seen);
    renewed |= has_changed(options->tls_key, &auth->key_seen);
    if (renewed && reread(server, read_certificate, &auth->certificate_error))
        log_write(LOG_LEVEL_INFO, "node", "%s has changed: new connections get it",
                  options->tls_cert);

    /* Closing a connection leaves the outcome of its requests unknown, so the nodes get time to
     * connect with the new secret first. */
    if (auth->changed_ms != 0) server->ports.renew_peers(server->ports.context);
    if (auth->changed_ms != 0 && now_ms - auth->changed_ms >= GRACE_MS) {
        auth->changed_ms = 0;
        server->ports.drop_peers(server->ports.context);
    }
    return changed;
}

bool auth_required(const struct server *server)
{
    return server->auth.secrets.count > 0;
}

/* ---- credentials that become invalid ---- */

/* The clock of this node may be wrong, and the replicated time may be ahead. */
static bool has_expired(const struct server *server, const struct access *access)
{
    if (access->user_until_ms != 0) return access->user_until_ms <= host_wall_ms(server->host);
    return access->until_s != 0 && access->until_s < host_wall_ms(server->host) / 1000;
}

static bool is_revoked(const struct server *server, const struct access *access)
{
    return access->until_s != 0 && host_revoked(server->host, access->name);
}

static void make_anonymous(const struct server *server, struct principal *principal)
{
    /* The user's expiry time is kept, for the message of auth_still_valid. */
    principal->access =
        (struct access){ROLE_ANYBODY, .user_until_ms = principal->access.user_until_ms};
    principal->credential = (struct credential){0};
    principal->invalid_since_ms = net_loop_ms(server->net);
}

bool auth_recheck(struct server *server, struct principal *principal)
{
    const struct access *access = &principal->access;
    if (access->role > ROLE_ANYBODY && (has_expired(server, access) || is_revoked(server, access)))
        make_anonymous(server, principal);
    expiry_note_use(server, access);
    return principal->invalid_since_ms == 0;
}

bool auth_grace_has_ended(struct server *server, struct principal *principal, bool secrets_changed)
{
    if (secrets_changed && principal->credential.identity[0] != 0 &&
        !auth_accepts(server, &principal->credential))
        make_anonymous(server, principal);
    if (auth_recheck(server, principal) ||
        net_loop_ms(server->net) - principal->invalid_since_ms < GRACE_MS)
        return false;
    principal->invalid_since_ms = 0;
    return true;
}

/* ---- identities ---- */

/* Reads the access that a credential gives, and checks it. `known` means that its key was verified
 * earlier. */
static enum error_code check(struct server *server, const struct credential *credential, bool known,
                             struct access *access, struct error *error)
{
    if (!access_parse(slice_text(credential->identity), access) ||
        (!known && !secrets_accept(&server->auth.secrets, credential)))
        return error_set(error, ERROR_UNAUTHORIZED,
                         "this token is from another cluster, or was modified");
    expiry_note_use(server, access);
    if (has_expired(server, access))
        return error_set(error, ERROR_UNAUTHORIZED,
                         "this token has expired: `moonclave token` makes a new one");
    if (is_revoked(server, access))
        return error_set(error, ERROR_UNAUTHORIZED, "this token was revoked");
    return ERROR_OK;
}

enum error_code auth_still_valid(const struct server *server, const struct access *access,
                                 struct error *error)
{
    if (access->role > ROLE_ANYBODY && !has_expired(server, access) && !is_revoked(server, access))
        return ERROR_OK;
    if (access->user_until_ms != 0) return error_set(error, ERROR_UNAUTHORIZED, USER_EXPIRED);
    return error_set(error, ERROR_UNAUTHORIZED,
                     "this token is no longer valid: `moonclave token` makes a new one");
}

/* The client has not proved yet that it has the key. Anybody can send an identity without its
 * fingerprint, so that does not count as the use of a token. */
static bool find_key(void *context, struct slice key_name, struct credential *credential)
{
    struct server *server = context;
    struct access access;
    if (!secrets_find_key(&server->auth.secrets, key_name, credential) ||
        !access_parse(slice_text(credential->identity), &access))
        return false;
    if (memchr(key_name.data, '/', key_name.size) != NULL) expiry_note_use(server, &access);
    return !has_expired(server, &access) && !is_revoked(server, &access);
}

struct tls *auth_accept(struct server *server)
{
    return tls_accept(find_key, server);
}

struct tls *auth_connect(struct server *server)
{
    struct credential credential;
    if (!auth_required(server)) return NULL;
    secrets_credential(&server->auth.secrets, "node", &credential);
    return tls_connect(&credential);
}

bool auth_accepts(const struct server *server, const struct credential *credential)
{
    return credential == NULL || secrets_accept(&server->auth.secrets, credential);
}

bool auth_prefers(const struct server *server, const struct credential *credential)
{
    struct credential ours;
    secrets_credential(&server->auth.secrets, "node", &ours);
    return credential != NULL && credential_equal(credential, &ours);
}

enum error_code auth_identify_token(struct server *server, struct principal *principal,
                                    struct slice token, struct error *error)
{
    struct credential credential;
    struct access access;
    if (!auth_required(server)) return ERROR_OK;

    principal->access = anonymous;
    if (!token_read(token, &credential))
        return error_set(error, ERROR_UNAUTHORIZED,
                         "this is not a token: `moonclave token` makes one");

    /* Every HTTP request repeats the token, so a token that was verified before is not verified
     * again. */
    bool known = credential_equal(&principal->credential, &credential);
    enum error_code code = check(server, &credential, known, &access, error);
    if (code != ERROR_OK) return code;

    if (principal->is_public && access.role > ROLE_WRITE) access.role = ROLE_WRITE;
    principal->access = access;
    principal->credential = credential;
    principal->invalid_since_ms = 0;
    return ERROR_OK;
}

void auth_identify_stream(struct server *server, struct principal *principal,
                          const struct net_stream *stream)
{
    const struct credential *credential = net_stream_credential(stream);
    struct access access;
    principal->access = principal->local || !auth_required(server) ? full_access : anonymous;
    /* Check again, because the connection may have been silent for a long time since its
     * handshake. */
    if (credential == NULL || check(server, credential, false, &access, NULL) != ERROR_OK) return;
    principal->credential = *credential;
    principal->access = access;
}

/* ---- web pages ---- */

static bool same_text(struct slice a, struct slice b)
{
    return a.size == b.size && a.size > 0 &&
           strncasecmp((const char *)a.data, (const char *)b.data, a.size) == 0;
}

/* Returns true if the host is an IP address, "localhost", or a name that this node was started
 * with. A web page could point any other name at this node (DNS rebinding). */
static bool is_own_host(const struct server *server, struct slice host)
{
    const struct server_options *options = &server->options;
    const char *own[] = {"localhost", options->address, options->advertise, options->http};
    bool number = host.size > 0;
    for (size_t i = 0; i < host.size; i++)
        number = number && (isdigit(host.data[i]) || host.data[i] == '.');
    if (number || (host.size > 0 && host.data[0] == '[')) return true;
    for (size_t i = 0; i < sizeof own / sizeof *own; i++) {
        if (own[i] != NULL && same_text(host, host_of(slice_text(own[i])))) return true;
    }
    return false;
}

/* Returns true if the origin is http://HOST or https://HOST. */
static bool is_own_origin(struct slice origin, struct slice host)
{
    struct slice scheme = slice_split(&origin, '/'), between = slice_split(&origin, '/');
    return slice_is_listed(scheme, "http:, https:") && between.size == 0 && same_text(origin, host);
}

/* Returns true if the host, with its port, belongs to a site in --http-origins. The pages of that
 * site may do everything anyway. */
static bool is_listed_host(const struct server *server, struct slice host)
{
    for (size_t i = 0; i < server->options.origin_count; i++) {
        if (is_own_origin(slice_text(server->options.origins[i]), host)) return true;
    }
    return false;
}

/* A load balancer may request /healthz and /readyz under any host name. They reveal to a web page
 * only that the node exists. */
static enum error_code check_other_host(struct principal *principal,
                                        const struct http_request *http, struct slice host,
                                        struct error *error)
{
    const struct operation *asked =
        operation_with_verb(operation_of_path(http->path, &(struct slice){0}), http->method);
    principal->access = anonymous;
    if (asked != NULL && asked->does == OPERATION_REPORT && asked->role == ROLE_ANYBODY)
        return ERROR_OK;
    return error_set(
        error, ERROR_FORBIDDEN,
        "\"%.*s\" is not a name of this node: use its address, or start it with a --secret-file, "
        "--advertise NAME:PORT, or --http-origins with the site's URL. " PASS_HOST,
        (int)(host.size < 100 ? host.size : 100), host.data);
}

struct web_page auth_page(const struct server *server, const struct http_request *http)
{
    struct web_page page = {0};
    struct slice origins;
    char text[256];
    if (http_single_header(http, "origin", &page.origin, NULL) != ERROR_OK ||
        page.origin.size == 0 || !slice_to_text(page.origin, text, sizeof text))
        return page;
    for (size_t i = 0; i < server->options.origin_count; i++)
        page.by_node |= !strcmp(text, server->options.origins[i]);
    struct slice cors = outline_cors(server->app.outline);
    const struct operation *asked = operation_of_request(server, http, &(struct slice){0});
    /* The client library in a page also asks for /readyz, which needs no role. */
    page.by_app = mp_map_get(cors, "origins", &origins) &&
                  (mp_is_true(origins, text) || mp_is_true(origins, "*")) &&
                  (operation_access(asked) == ACCESS_CLIENTS || asked->role == ROLE_ANYBODY);
    page.with_cookies = page.by_app && mp_is_true(cors, "credentials");
    return page;
}

/* Returns true if a page may send this content type without a preflight. */
static bool is_form_type(struct slice type)
{
    static const char *const types[] = {"application/x-www-form-urlencoded", "multipart/form-data",
                                        "text/plain"};
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        const size_t size = strlen(types[i]);
        if (type.size >= size && slice_is_word(slice_of(type.data, size), types[i])) return true;
    }
    return type.size == 0;
}

/* Returns true if no browser sends this POST to another origin without a preflight. A browser adds
 * an Authorization of its own only for schemes such as Basic. An Idempotency-Key proves nothing,
 * because a load balancer may have added it. */
static bool needs_preflight(const struct server *server, const struct http_request *http)
{
    const char *token_header = outline_token_header(server->app.outline);
    for (const struct http_header *at = http->headers; at < http->headers + http->header_count;
         at++) {
        struct slice value = at->value;
        if (slice_is(at->name, "content-type") && !is_form_type(value)) return true;
        if (slice_is(at->name, "authorization") &&
            slice_is_word(slice_split(&value, ' '), "bearer"))
            return true;
        if (slice_is(at->name, "moonclave-session")) return true;
        if (token_header != NULL && slice_is_word(at->name, token_header)) return true;
    }
    return false;
}

/* Returns true if api.cors names the origin, as opposed to allowing it with "*". */
static bool is_named_origin(const struct server *server, struct slice origin)
{
    struct slice origins;
    char text[256];
    return slice_to_text(origin, text, sizeof text) &&
           mp_map_get(outline_cors(server->app.outline), "origins", &origins) &&
           mp_is_true(origins, text);
}

/* Rejects a request of another site's page if it has a cookie, or if the node has no secret. In an
 * app with users it also rejects a POST, which needs no preflight: a form could sign the user in as
 * somebody else. */
static enum error_code check_page(const struct server *server, struct principal *principal,
                                  const struct http_request *http, struct error *error)
{
    struct slice cookie, host, origin, site, mode;
    bool is_open = !auth_required(server);
    bool has_cookie =
        http_single_header(http, "cookie", &cookie, NULL) != ERROR_OK || cookie.size > 0;
    bool is_form = outline_authenticates(server->app.outline) && slice_is(http->method, "POST");
    if (!is_open && !has_cookie && !is_form) return ERROR_OK;

    if (http_single_header(http, "host", &host, error) != ERROR_OK ||
        http_single_header(http, "origin", &origin, error) != ERROR_OK ||
        http_single_header(http, "sec-fetch-site", &site, error) != ERROR_OK ||
        http_single_header(http, "sec-fetch-mode", &mode, error) != ERROR_OK)
        return error->code;

    if (is_open && host.size > 0 && !is_own_host(server, host_of(host)) &&
        !is_listed_host(server, host))
        return check_other_host(principal, http, host, error);

    bool link = slice_is(mode, "navigate") && slice_is(http->method, "GET");
    /* A proxy may change the Host header, so the browser's own statement also counts. */
    bool own = is_own_origin(origin, host) || slice_is_word(site, "same-origin");
    if ((origin.size == 0 || own) && (link || !slice_is_listed(site, "cross-site, same-site")))
        return ERROR_OK;

    const struct web_page page = auth_page(server, http);
    if (page.by_node) return ERROR_OK;
    principal->access = anonymous;
    if (has_cookie && !page.with_cookies)
        return error_set(
            error, ERROR_FORBIDDEN,
            "cross-site request rejected, because it has a cookie: to allow that site, list it in "
            "api.cors with credentials = true. " PASS_HOST);

    /* "*" allows no credentials, so a browser ignores Set-Cookie after a preflight. */
    if (page.by_app && is_form && !is_named_origin(server, origin) &&
        !needs_preflight(server, http))
        return error_set(
            error, ERROR_FORBIDDEN,
            "cross-site form rejected, because it could sign a visitor in: send Content-Type: "
            "application/json, or list that site in api.cors by name instead of \"*\"");

    if (page.by_app) return ERROR_OK;
    return error_set(
        error, ERROR_FORBIDDEN,
        "cross-site request rejected: list that site in api.cors, or start the node with "
        "--http-origins. " PASS_HOST);
}

/* ---- requests over HTTP ---- */

/* Returns true for a token of the cluster, or its secret, which a client may send by mistake.
 * Neither may be passed to api.authenticate. */
static bool is_token(struct slice text)
{
    return slice_is_listed(slice_split(&text, '.'), "mct1, mcs1");
}

/* Like is_token, for a header that begins with a scheme such as "Bearer". */
static bool is_ours(struct slice header)
{
    slice_split(&header, ' ');
    return is_token(header);
}

bool auth_awaits_token_header(const struct server *server, const struct http_request *http)
{
    if (server->caught_up && !server->app.api_loading && !server->app.api_failed) return false;
    for (size_t i = 0; i < http->header_count; i++) {
        if (is_token(http->headers[i].value)) return true;
    }
    return false;
}

bool auth_may_be_user(const struct server *server, const struct http_request *http)
{
    const struct server_app *app = &server->app;
    bool authenticates = outline_authenticates(app->outline), has_credentials = false;
    if (!authenticates && server->caught_up && !app->api_loading && !app->api_failed) return false;
    const char *token_header = outline_token_header(app->outline);
    for (const struct http_header *at = http->headers; at < http->headers + http->header_count;
         at++) {
        bool is_authorization = slice_is(at->name, "authorization");
        if (is_authorization && is_ours(at->value)) return false;
        bool is_token_header = token_header != NULL && slice_is(at->name, token_header);
        if (is_token_header && (is_token(at->value) || is_ours(at->value))) return false;
        /* Any header may be the token_header of an app that has not loaded yet. */
        has_credentials |= is_authorization || slice_is(at->name, "cookie") || is_token(at->value);
    }
    return authenticates || has_credentials;
}

enum error_code auth_identify_user(const struct server *server, struct principal *principal,
                                   struct blob *user, struct error *error)
{
    struct access access = {.role = ROLE_USER, .user = blob_slice(user)};
    (void)mp_get_u64(access.user, "expires", &access.user_until_ms);
    if (has_expired(server, &access)) return error_set(error, ERROR_UNAUTHORIZED, USER_EXPIRED);
    blob_unref(principal->user);
    principal->user = blob_ref(user);
    principal->access = access;
    return ERROR_OK;
}

enum error_code auth_identify_http(struct server *server, struct principal *principal,
                                   const struct http_request *http, bool for_app,
                                   struct error *error)
{
    const struct outline *outline = server->app.outline;
    const char *token_header = outline_token_header(outline);
    struct slice header = {0}, token = {0};
    principal->invalid_since_ms = 0;

    if (!auth_required(server)) {
        bool is_guest =
            outline_authenticates(outline) && auth_may_be_user(server, http) &&
            (for_app || http_single_header(http, "authorization", &header, NULL) != ERROR_OK ||
             header.size > 0);
        principal->access = is_guest ? anonymous : full_access;
        return check_page(server, principal, http, error);
    }

    principal->access = anonymous;
    if (check_page(server, principal, http, error) != ERROR_OK) return error->code;
    if (http_single_header(http, "authorization", &header, error) != ERROR_OK) return error->code;
    if (token_header != NULL && !is_ours(header) &&
        http_single_header(http, token_header, &token, error) != ERROR_OK)
        return error->code;
    principal->by_token_header = token.size > 0;

    const bool has_guests = outline_authenticates(outline) || outline_is_public(outline);
    if (is_ours(token))
        return error_set(error, ERROR_UNAUTHORIZED, "the header must be `%s: TOKEN`", token_header);
    if (token.size > 0 && (is_token(token) || !has_guests))
        return auth_identify_token(server, principal, token, error);

    if (header.size == 0 || (!is_ours(header) && has_guests)) {
        /* an earlier request may have had a token */
        principal->credential = (struct credential){0};
        return ERROR_OK;
    }

    if (!same_text(slice_split(&header, ' '), slice_text("bearer")) || header.size == 0)
        return error_set(error, ERROR_UNAUTHORIZED,
                         "the header must be `Authorization: Bearer TOKEN`");
    return auth_identify_token(server, principal, header, error);
}
