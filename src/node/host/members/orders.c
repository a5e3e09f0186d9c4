/*
 * An operator's lasting orders, which are reserved labels. A pin fixes a member's role, and a drain
 * marks a member or a zone as about to be stopped. policy_steps.c applies both to every plan.
 *
 * A drained member has the label LABEL_DRAINED. The drain of a zone is a label of every member of
 * the cluster, which a new member inherits. So it covers the nodes that come into the zone later,
 * and outlasts the replacement of all nodes of the zone.
 *
 * When the policy removes a pinned member so that its empty successor can join, the pin is kept in
 * the same way, until a node with that id is added or an operator releases the pin. A kept pin
 * replaces a member's pin, so their number never exceeds that of the pins that operators set.
 */
#include "node/host/members/internal.h"

#include <stdio.h>
#include <string.h>

#define LABEL_DRAINED HOST_OWN_LABELS "drained"
#define PIN_PREFIX    LABEL_PIN "_of."

static const char *const pin_names[] = {[PIN_VOTER] = "voter", [PIN_LEARNER] = "learner"};

const char *server_label(const struct raft_server *server, const char *name)
{
    for (size_t i = 0; i < server->label_count; i++) {
        if (strcmp(server->labels[i].name, name) == 0) return server->labels[i].value;
    }
    return NULL;
}

enum pin server_pin(const struct raft_server *server)
{
    const char *value = server_label(server, LABEL_PIN);
    if (value == NULL) return PIN_NONE;
    return strcmp(value, pin_names[PIN_VOTER]) == 0 ? PIN_VOTER : PIN_LEARNER;
}

const char *pin_name(enum pin pin)
{
    return pin_names[pin];
}

/* ---- labels that every member has ---- */

struct label_name {
    char text[sizeof LABEL_DRAINED_ZONE + LABEL_MAX];
};

static struct label_name label_of(const char *prefix, const char *subject)
{
    struct label_name name;
    snprintf(name.text, sizeof name.text, "%s%s", prefix, subject);
    return name;
}

static bool has_prefix(const struct raft_label *label, const char *prefix)
{
    return strncmp(label->name, prefix, strlen(prefix)) == 0;
}

void orders_label_all(struct raft_configuration *wanted, const char *name, const char *value)
{
    for (size_t i = 0; i < wanted->server_count; i++)
        raft_configuration_set_label(wanted, wanted->servers[i].id.text, name, value, NULL);
}

void orders_keep_pin(struct raft_configuration *wanted, const char *id, const char *pin)
{
    orders_label_all(wanted, label_of(PIN_PREFIX, id).text, pin);
}

void orders_release_kept_voters(struct raft_configuration *wanted, const struct raft_server *from)
{
    for (size_t i = 0; i < from->label_count; i++) {
        const struct raft_label *label = &from->labels[i];
        if (has_prefix(label, PIN_PREFIX) && strcmp(label->value, pin_names[PIN_VOTER]) == 0)
            orders_keep_pin(wanted, label->name + strlen(PIN_PREFIX), NULL);
    }
}

bool orders_has_kept_pin(const struct raft_configuration *configuration, const char *id)
{
    return server_label(&configuration->servers[0], label_of(PIN_PREFIX, id).text) != NULL;
}

void orders_write_kept_pins(const struct raft_configuration *configuration, struct buffer *out)
{
    struct mp_map map = mp_map_begin(out);
    if (configuration == NULL || configuration->server_count == 0) return;
    const struct raft_server *any = &configuration->servers[0];
    for (size_t i = 0; i < any->label_count; i++) {
        const struct raft_label *label = &any->labels[i];
        if (has_prefix(label, PIN_PREFIX))
            mp_put_text(&map, label->name + strlen(PIN_PREFIX), label->value);
    }
}

void orders_inherit(struct raft_configuration *wanted, const char *id,
                    const struct raft_server *from)
{
    for (size_t i = 0; i < from->label_count; i++) {
        const struct raft_label *label = &from->labels[i];
        if (has_prefix(label, LABEL_DRAINED_ZONE) || has_prefix(label, PIN_PREFIX) ||
            has_prefix(label, HOST_HELD_AFTER))
            raft_configuration_set_label(wanted, id, label->name, label->value, NULL);
    }
    const struct label_name kept = label_of(PIN_PREFIX, id);
    raft_configuration_set_label(wanted, id, LABEL_PIN, server_label(from, kept.text), NULL);
    orders_label_all(wanted, kept.text, NULL);
}

/* ---- drains ---- */

/* Any member can be asked about any zone. `zone` may be null. */
static bool zone_is_drained(const struct raft_server *server, const char *zone)
{
    return zone != NULL && server_label(server, label_of(LABEL_DRAINED_ZONE, zone).text) != NULL;
}

bool server_is_drained(const struct raft_server *server)
{
    return server_label(server, LABEL_DRAINED) != NULL ||
           zone_is_drained(server, server_label(server, "zone"));
}

enum error_code drain_member(struct raft_configuration *wanted, const char *id, bool drains,
                             struct error *error)
{
    const struct raft_id named = raft_id_of(id);
    const struct raft_server *server = raft_configuration_find(wanted, &named);
    if (server == NULL) return error_set(error, ERROR_NOT_FOUND, "there is no node %s", id);
    const char *zone = server_label(server, "zone");
    if (!drains && zone_is_drained(server, zone))
        return error_set(error, ERROR_CONFLICT, "the whole zone %s is drained: undrain the zone",
                         zone);
    return raft_configuration_set_label(wanted, id, LABEL_DRAINED, drains ? "true" : NULL, error);
}

enum error_code drain_zone(struct raft_configuration *wanted, const char *zone, bool drains,
                           struct error *error)
{
    const struct label_name name = label_of(LABEL_DRAINED_ZONE, zone);
    bool is_known = false;
    for (size_t i = 0; i < wanted->server_count; i++) {
        const struct raft_server *server = &wanted->servers[i];
        const char *own = server_label(server, "zone");
        is_known = is_known || (own != NULL && strcmp(own, zone) == 0) ||
                   server_label(server, name.text) != NULL;
    }
    orders_label_all(wanted, name.text, drains ? "true" : NULL);
    return is_known ? ERROR_OK : error_set(error, ERROR_NOT_FOUND, "no member is in zone %s", zone);
}

enum error_code drains_check_zone(const struct raft_server *server, const char *zone,
                                  struct error *error)
{
    const char *own = server_label(server, "zone");
    if (own != NULL && zone != NULL && strcmp(own, zone) == 0) return ERROR_OK;
    const char *drained = zone_is_drained(server, own) ? own : zone;
    if (!zone_is_drained(server, drained)) return ERROR_OK;
    return error_set(error, ERROR_CONFLICT,
                     "%s cannot change its zone while zone %s is drained: undrain it first",
                     server->id.text, drained);
}
