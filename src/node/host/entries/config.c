/*
 * The action [config, {name: value}] changes settings. The node that is asked changes its own
 * settings at once. Replicated settings go to the leader, which checks and proposes them, and every
 * node checks them again when it applies the entry (replicated/replica/cluster.c). A rejected
 * request changes nothing.
 *
 * A request that changes an experimental setting must also have the pair `experimental: true`. The
 * flags of the node play no part, so that the outcome does not depend on which node leads.
 */
#include "node/host/entries/internal.h"

#include "replicated/request/access.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#define VALUE_TEXT_MAX 64

static enum error_code add_pair(struct settings_change *change, struct slice name,
                                struct mp_reader *value, struct error *error)
{
    char key[VALUE_TEXT_MAX], text[VALUE_TEXT_MAX];
    struct mp_item item = {.type = MP_NIL};
    snprintf(key, sizeof key, "%.*s", (int)(name.size < sizeof key ? name.size : sizeof key - 1),
             (const char *)name.data);
    mp_read(value, &item);
    if (item.type == MP_BOOLEAN) {
        snprintf(text, sizeof text, "%s", item.boolean ? "true" : "false");
    } else if (item.type == MP_INTEGER) {
        snprintf(text, sizeof text, "%" PRId64, item.integer);
    } else if (item.type == MP_STRING && item.string.size < sizeof text) {
        snprintf(text, sizeof text, "%.*s", SLICE_PRINTF(item.string));
    } else {
        return error_set(error, ERROR_BAD_REQUEST,
                         "%s: a value is a whole number, or a text as in \"64MiB\"", key);
    }
    return settings_change_add(change, key, text, 0, error);
}

static enum error_code check_stable(const struct settings_change *change, struct error *error)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    for (unsigned i = 0; i < count; i++) {
        if (!change->named[i] || rows[i].stability == SETTING_STABLE) continue;
        return error_set(error, ERROR_BAD_REQUEST,
                         "%s is an experimental setting, which any release may change or remove: "
                         "to set it anyway, add --experimental to `moonclave config set`, or set "
                         "`experimental` to true in the same request",
                         rows[i].name);
    }
    return ERROR_OK;
}

/* Reads {name: value}, where a value is a number, or a text as on the command line. */
static enum error_code read_change(struct slice arguments, struct settings_change *change,
                                   struct error *error)
{
    struct mp_reader reader = mp_reader_of(arguments);
    uint32_t count = 0;
    *change = (struct settings_change){0};
    bool experimental = false;

    bool map = mp_read_map(&reader, &count);
    for (uint32_t i = 0; map && i < count; i++) {
        struct slice name;
        map = mp_read_string(&reader, &name);
        if (!map) break;
        if (slice_is(name, "experimental")) {
            if (!mp_read_boolean(&reader, &experimental))
                return error_set(error, ERROR_BAD_REQUEST, "`experimental` must be true or false");
        } else if (slice_is(name, "expected")) {
            mp_skip(&reader, NULL); /* admin_check_expected reads it */
        } else if (add_pair(change, name, &reader, error) != ERROR_OK) {
            return error->code;
        }
    }

    if (map && change->count > 0) return experimental ? ERROR_OK : check_stable(change, error);
    return error_set(error, ERROR_BAD_REQUEST,
                     "the arguments are {name: value} of the settings to change");
}

/* All settings of a request must have the same scope, because a request is applied completely or
 * not at all. */
static enum error_code common_scope(const struct settings_change *change, enum setting_scope *scope,
                                    struct error *error)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count), *first = NULL;
    for (unsigned i = 0; i < count; i++) {
        if (!change->named[i]) continue;
        if (first == NULL) first = &rows[i];
        if (rows[i].scope == first->scope) continue;
        bool own = rows[i].scope == SETTING_NODE;
        return error_set(error, ERROR_BAD_REQUEST,
                         "%s is the cluster's and %s this node's: change them one after the other",
                         own ? first->name : rows[i].name, own ? rows[i].name : first->name);
    }
    assert(first != NULL); /* An empty change is rejected when it is read. */
    *scope = first->scope;
    return ERROR_OK;
}

/* Checks the change together with all current settings of this node. */
static enum error_code check_own(const struct host *host, const struct settings_change *change,
                                 struct error *error)
{
    unsigned count;
    const struct setting_row *rows = settings_rows(&count);
    struct settings after = host->settings;
    settings_change_apply(change, &after);

    for (unsigned i = 0; i < count; i++) {
        const char *why = settings_why_fixed(&rows[i]);
        bool changes = settings_get(&after, &rows[i]) != settings_get(&host->settings, &rows[i]);
        if (!changes || why == NULL) continue;

        char flag[64];
        snprintf(flag, sizeof flag, "%s", rows[i].name);
        for (char *at = flag; *at != 0; at++)
            *at = *at == '_' ? '-' : *at;
        const char *opt_in = rows[i].stability == SETTING_EXPERIMENTAL ? " --experimental" : "";
        return error_set(error, ERROR_BAD_REQUEST,
                         "%s needs a restart (%s): start with --%s=%" PRIu64 "%s", rows[i].name,
                         why, flag, settings_get(&after, &rows[i]), opt_in);
    }

    return settings_check_change(&host->settings, &after, false, error);
}

/* Reads and checks a change, and finds the scope of its settings. */
static enum error_code parse_change(const struct host *host, struct slice arguments,
                                    struct settings_change *change, enum setting_scope *scope,
                                    struct error *error)
{
    if (read_change(arguments, change, error) != ERROR_OK ||
        common_scope(change, scope, error) != ERROR_OK)
        return error->code;
    return check_own(host, change, error);
}

static void reject(struct host *host, struct waiter *waiter, const struct error *error)
{
    answer_error(host, waiter, error->code == ERROR_USAGE ? ERROR_BAD_REQUEST : error->code,
                 error->text);
}

bool settings_ask(struct host *host, struct waiter *waiter)
{
    struct slice arguments = {0};
    struct settings_change change;
    struct error error;
    enum setting_scope scope = SETTING_NODE;
    if (!is_admin_action(waiter, "config", &arguments)) return false;
    if (parse_change(host, arguments, &change, &scope, &error) != ERROR_OK) {
        reject(host, waiter, &error);
        return true;
    }
    if (scope == SETTING_REPLICATED) return false;
    if (!admin_check_expected(host, waiter)) return true;
    settings_change_own(host, &change);
    answer_text(host, waiter, "id", host->identity.id);
    return true;
}

void revoke_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    struct settings_change change = {0};
    if (!mp_get_string(arguments, "name", &change.revoked) || !access_name_valid(change.revoked)) {
        answer_error(host, waiter, ERROR_BAD_REQUEST,
                     "`name` is that of the tokens: letters, digits, - and _");
        return;
    }
    settings_payload_encode(&change, scratch_clear(host));
    propose_for(host, waiter, RAFT_SETTINGS, buffer_slice(&host->scratch));
}

/* The node that was asked has checked the request, but it may have other settings or run another
 * program. */
void settings_propose(struct host *host, struct waiter *waiter, struct slice arguments)
{
    struct settings_change change;
    struct error error;
    enum setting_scope scope = SETTING_NODE;
    enum error_code code = parse_change(host, arguments, &change, &scope, &error);
    if (code == ERROR_OK && scope == SETTING_NODE)
        code = error_set(&error, ERROR_BAD_REQUEST,
                         "these are settings of a node: ask that node itself");
    if (code == ERROR_OK && !host->replica.system.initialised)
        code = error_set(&error, ERROR_UNAVAILABLE,
                         "the cluster has no app yet: to change a setting before `moonclave deploy "
                         "--first`, restart the nodes with it as a flag or in their config files");
    if (code == ERROR_OK) code = level_check_settings(host, &change, &error);

    if (code != ERROR_OK) {
        reject(host, waiter, &error);
        return;
    }

    settings_payload_encode(&change, scratch_clear(host));
    propose_for(host, waiter, RAFT_SETTINGS, buffer_slice(&host->scratch));
}
