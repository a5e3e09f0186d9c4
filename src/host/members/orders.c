/*
 * An operator's lasting orders, which are reserved labels. A pin fixes a member's role, and a drain
 * marks a member or a zone as about to be stopped. policy_steps.c applies both to every plan.
 *
 * A drained member has the label LABEL_DRAINED. The drain of a zone is a label of every member of
 * the cluster, which a new member inherits. So it covers the nodes that come into the zone later,
 * and outlasts the replacement of all nodes of the zone.
 */
#include "host/members/internal.h"

#include <stdio.h>
#include <string.h>

#define LABEL_DRAINED HOST_OWN_LABELS "drained"
#define ZONE_PREFIX   LABEL_DRAINED "_zone."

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

/* ---- drains ---- */

struct label_name {
    char text[sizeof ZONE_PREFIX + LABEL_MAX];
};

static struct label_name label_of_zone(const char *zone)
{
    struct label_name name;
    snprintf(name.text, sizeof name.text, ZONE_PREFIX "%s", zone);
    return name;
}

/* Any member can be asked about any zone. `zone` may be null. */
static bool zone_is_drained(const struct raft_server *server, const char *zone)
{
    return zone != NULL && server_label(server, label_of_zone(zone).text) != NULL;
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
    const struct label_name name = label_of_zone(zone);
    bool is_known = false;
    for (size_t i = 0; i < wanted->server_count; i++) {
        const struct raft_server *server = &wanted->servers[i];
        const char *own = server_label(server, "zone");
        is_known = is_known || (own != NULL && strcmp(own, zone) == 0) ||
                   server_label(server, name.text) != NULL;
        raft_configuration_set_label(wanted, server->id.text, name.text, drains ? "true" : NULL,
                                     NULL);
    }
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

void drains_inherit(struct raft_configuration *wanted, const char *id,
                    const struct raft_server *from)
{
    for (size_t i = 0; i < from->label_count; i++) {
        const struct raft_label *label = &from->labels[i];
        if (strncmp(label->name, ZONE_PREFIX, strlen(ZONE_PREFIX)) == 0)
            raft_configuration_set_label(wanted, id, label->name, label->value, NULL);
    }
}
