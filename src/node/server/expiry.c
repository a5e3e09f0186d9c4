/* See expiry.h. */
#include "node/server/expiry.h"

#include "base/msgpack/mp.h"
#include "node/server/internal.h"

#include <time.h>

#define DAY_S        86400
#define NOTICE_S     (14 * DAY_S) /* the same as in the alert rules */
#define LISTED_S     (DAY_S + 3600)
#define STILL_USED_S 600

static uint64_t wall_s(const struct server *server)
{
    return host_wall_ms(server->host) / 1000;
}

static void warn_daily(const struct server *server, uint64_t *logged_s, const char *kind,
                       const char *name, uint64_t until_s)
{
    const uint64_t now_s = wall_s(server);
    char date[32];
    if (now_s < *logged_s + DAY_S) return;
    *logged_s = now_s;
    strftime(date, sizeof date, "%FT%TZ", gmtime_r(&(time_t){(time_t)until_s}, &(struct tm){0}));
    log_write(LOG_LEVEL_WARN, "node", "the %s %s %s at %s: replace it with a new one", kind, name,
              until_s < now_s ? "expired" : "expires", date);
}

/* ---- tokens ---- */

/* Returns the place for another token, or null if the list is full of more urgent ones. */
static struct expiring_token *find_place(struct expiry *expiry, uint64_t until_s, uint64_t now_s)
{
    if (expiry->token_count < EXPIRING_TOKENS_MAX) return &expiry->tokens[expiry->token_count++];
    struct expiring_token *latest = expiry->tokens;
    for (struct expiring_token *at = latest; at < expiry->tokens + expiry->token_count; at++) {
        if (at->listed_until_s < now_s) return at;
        if (at->until_s > latest->until_s) latest = at;
    }
    return latest->until_s > until_s ? latest : NULL;
}

static struct expiring_token *find_name(struct expiry *expiry, const char *name)
{
    for (size_t i = 0; i < expiry->token_count; i++) {
        if (strcmp(expiry->tokens[i].name, name) == 0) return &expiry->tokens[i];
    }
    return NULL;
}

void expiry_note_use(struct server *server, const struct access *access)
{
    if (access->until_s == 0) return;

    /* Only one token is listed for each name, so that a fleet whose tokens share a name does not
     * hide other names. */
    struct expiring_token *token = find_name(&server->expiry, access->name);
    const uint64_t now_s = wall_s(server);
    if (token != NULL && access->until_s > token->until_s) {
        if (access->until_s > token->latest_s) token->latest_s = access->until_s;
        if (now_s <= token->kept_until_s) return;
        token->listed_until_s = 0;
    }
    if (access->until_s > now_s + NOTICE_S) return;

    if (token == NULL) {
        token = find_place(&server->expiry, access->until_s, now_s);
        if (token == NULL) return;
        *token = (struct expiring_token){.latest_s = access->until_s};
        memcpy(token->name, access->name, sizeof token->name);
    }

    token->until_s = access->until_s;
    token->used_s = now_s;
    token->kept_until_s = token->until_s < token->latest_s ? now_s + STILL_USED_S : 0;
    token->listed_until_s = now_s + LISTED_S;
    warn_daily(server, &token->logged_s, "token", token->name, token->until_s);

    /* A token that was made for one job may expire. It matters again only if a client tries it. */
    if (now_s <= token->until_s && token->listed_until_s > token->until_s)
        token->listed_until_s = token->until_s;
}

static bool is_listed(const struct server *server, const struct expiring_token *token,
                      uint64_t now_s)
{
    return now_s <= token->listed_until_s && !host_revoked(server->host, token->name);
}

static void write_tokens(const struct server *server, struct buffer *out)
{
    const struct expiry *expiry = &server->expiry;
    const uint64_t now_s = wall_s(server);
    uint32_t count = 0;
    for (size_t i = 0; i < expiry->token_count; i++)
        count += is_listed(server, &expiry->tokens[i], now_s);
    mp_write_array(out, count);
    for (size_t i = 0; i < expiry->token_count; i++) {
        const struct expiring_token *token = &expiry->tokens[i];
        if (!is_listed(server, token, now_s)) continue;
        struct mp_map map = mp_map_begin(out);
        mp_put_u64(&map, "expires_ms", token->until_s * 1000);
        mp_put_text(&map, "name", token->name);
        mp_put_u64(&map, "used_ms", token->used_s * 1000);
    }
}

/* ---- the certificate, and the status ---- */

/* Returns how long before its expiry a certificate is reported. Tools renew a certificate when half
 * or a third of its life is left, so the last quarter begins only if they have failed. */
static uint64_t notice_s(struct tls_validity valid)
{
    const uint64_t quarter_s =
        valid.until_s > valid.from_s ? (valid.until_s - valid.from_s) / 4 : 0;
    return quarter_s < NOTICE_S ? quarter_s : NOTICE_S;
}

void expiry_check_certificate(struct server *server)
{
    if (server->auth.certificate == NULL) return;
    const struct tls_validity valid = tls_certificate_validity(server->auth.certificate);
    if (valid.until_s > wall_s(server) + notice_s(valid)) return;
    warn_daily(server, &server->expiry.certificate_logged_s, "TLS certificate",
               server->options.tls_cert, valid.until_s);
}

void server_write_credentials(const struct server *server, struct mp_map *map)
{
    const struct auth *auth = &server->auth;
    const struct error *error =
        auth->secrets_error.code != ERROR_OK ? &auth->secrets_error : &auth->certificate_error;
    const bool has_tls = auth->certificate != NULL;
    const struct tls_validity valid =
        has_tls ? tls_certificate_validity(auth->certificate) : (struct tls_validity){0};
    if (auth->app_secret_change.code != ERROR_OK)
        mp_put_text(map, "app_secret_change", auth->app_secret_change.text);
    mp_put_optional(map, "certificate_expires_ms", has_tls, valid.until_s * 1000);
    mp_put_optional(map, "certificate_notice_ms", has_tls, notice_s(valid) * 1000);
    mp_put_optional_text(map, "credentials_error", error->code != ERROR_OK ? error->text : NULL);
    write_tokens(server, mp_put(map, "expiring_tokens"));
}
