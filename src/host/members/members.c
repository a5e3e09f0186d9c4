/*
 * The servers of the effective configuration, and which hellos are accepted. A server that returns with another
 * incarnation has lost its disk and the promises on it, so its votes and acknowledgements must not count.
 */
#include "host/members/members.h"

#include "base/hash.h"
#include "base/memory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define REINTRODUCE_TIMEOUTS 8 /* election timeouts without a leader until a new hello */

struct member *member_find(const struct host *host, const char *id)
{
    for (size_t i = 0; i < host->roster->member_count; i++) {
        if (strcmp(host->roster->members[i].id.text, id) == 0) return &host->roster->members[i];
    }
    return NULL;
}

/* What the node said before it became a member still counts. */
static void begin_member(struct host *host, struct member *member)
{
    const struct contact *contact = contact_find(host, member->id.text);
    if (contact != NULL && contact->incarnation != member->incarnation) contact = NULL;
    member->since_us = host->now_us;
    member->said = contact != NULL ? contact->said : room_said(host, member);
    member->guest = contact != NULL && contact->guest;
    place_begin(host, member, contact);
}

/* Called often without a change; the transport is told only about changes. */
void members_set(struct host *host, const struct raft_configuration *configuration)
{
    struct roster *roster = host->roster;
    size_t count = configuration->server_count;
    struct member *members = memory_zero(count, sizeof *members);
    bool same = count == roster->member_count;
    size_t learners = 0;
    for (size_t i = 0; i < count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        const struct member *before = member_find(host, server->id.text);
        struct member *member = &members[i];
        bool known = before != NULL && before->incarnation == server->incarnation;
        if (known) *member = *before;
        member->id = server->id;
        member->incarnation = server->incarnation;
        member->votes = server->role == RAFT_VOTER;
        learners += server->role == RAFT_LEARNER;
        if (!raft_server_address(server, "node", member->address)) member->address[0] = 0;
        if (!known) begin_member(host, member);
        if (known && strcmp(member->address, before->address) != 0) place_foretold(host, member);
        if (before == NULL || strcmp(member_place(before), member_place(member)) != 0) same = false;
    }
    for (size_t i = 0; i < roster->member_count; i++) {
        const struct member *left = &roster->members[i];
        if (raft_configuration_find(configuration, &left->id) == NULL) contact_keep(host, left);
    }
    memory_free(roster->members);
    roster->members = members;
    roster->member_count = count;
    roster->learner_count = learners;
    places_compare(host);
    if (contacts_prune(host) || !same) members_tell(host);
}

void members_tell(struct host *host)
{
    struct roster *roster = host->roster;
    size_t most = roster->member_count + roster->contact_count + host->bootstrap->count + 1;
    struct host_peer *peers = memory_zero(most, sizeof *peers);
    size_t count = 0;
    for (size_t i = 0; i < roster->member_count; i++) {
        const struct member *member = &roster->members[i];
        const char *place = member_place(member);
        if (is_self(host, member->id.text) || place[0] == 0) continue;
        if (place_is_taken(host, member)) continue;                /* it will connect */
        if (contact_find(host, member->id.text) != NULL) continue; /* its successor */
        peers[count].id = member->id;
        snprintf(peers[count].address, sizeof peers[count].address, "%s", place);
        count++;
    }
    bool blank = host->identity.cluster == 0; /* then all addresses come from places_hint */
    for (size_t i = 0; i < roster->contact_count && !blank; i++, count++) {
        peers[count].id = roster->contacts[i].id;
        memcpy(peers[count].address, roster->contacts[i].address, sizeof peers[count].address);
    }
    count = places_hint(host, peers, count);
    host->ports.peers(host->ports.context, peers, count);
    memory_free(peers);
}

/* ---- this node ---- */

/* Called after the effective configuration was set. */
void members_look_for_self(struct host *host)
{
    const struct member *self = member_find(host, host->identity.id);
    host->roster->named = self != NULL && self->incarnation == host->identity.incarnation;
    if (host->roster->named) members_named_until(host, host->configuration_index);
}

/* Never decreases: a node that was added again knows its new configuration before it reads it in the log. */
void members_named_until(struct host *host, raft_index index)
{
    if (index + 1 > host->roster->member_until) host->roster->member_until = index + 1;
}

/* Finds the last configuration in the log that has this node. */
void members_remember(struct host *host, const struct raft_durable *durable)
{
    struct raft_id own = raft_id_of(host->identity.id);
    host->roster->resumed = durable->last_index > 0;
    for (size_t i = 0; i <= durable->configuration_count; i++) {
        struct raft_configuration configuration = {0};
        const struct raft_entry *entry = i > 0 ? &durable->configurations[i - 1] : NULL;
        raft_index index = entry != NULL ? entry->index : durable->snapshot.configuration_index;
        struct slice bytes = entry != NULL ? entry->payload.bytes : durable->snapshot.configuration;
        if (raft_configuration_decode(bytes, &configuration, NULL) != ERROR_OK) continue;
        const struct raft_server *found = raft_configuration_find(&configuration, &own);
        if (found != NULL && found->incarnation == host->identity.incarnation) members_named_until(host, index);
        raft_configuration_deinit(&configuration);
    }
}

/* Stops this node if it was a member and a later configuration without it is committed and applied. An earlier
 * configuration proves nothing: the entry that added this node may not be committed yet. A node that was added again
 * and restarts while it reads old entries cannot tell, so it says hello, and the others know. */
void members_leave(struct host *host)
{
    struct roster *roster = host->roster;
    bool gone = host_runs(host) && roster->member_until > 0 && host->configuration_index >= roster->member_until &&
                host->apply->applied >= host->configuration_index;
    if (gone && !roster->resumed) host_removed(host, "the configuration");
    if (gone && !roster->asks_place) members_tell(host);
    roster->asks_place = gone;
}

/* A node that hears no leader for long may have been removed while it was cut off. Nobody tells it over an old
 * connection, and a learner does not even start elections; but a hello is answered. */
void members_reintroduce(struct host *host)
{
    struct roster *roster = host->roster;
    uint64_t patience_us = timeouts_us(host, REINTRODUCE_TIMEOUTS);
    if (!host_runs(host) || host->role == RAFT_LEADER || host->stop.stage != STOP_NONE) {
        roster->introduce_us = 0;
    } else if (roster->introduce_us == 0) {
        roster->introduce_us = host->now_us + patience_us;
    } else if (host->now_us >= roster->introduce_us) {
        bool heard = host->heard_us + patience_us > host->now_us;
        roster->introduce_us = (heard ? host->heard_us : host->now_us) + patience_us;
        if (heard) return;
        members_tell(host);
        bootstrap_ask_leader(host);
    }
}

void host_removed(struct host *host, const char *by)
{
    if (host->stop.stage != STOP_NONE) return;
    host_log(host, LOG_LEVEL_WARN,
             "this node, %s, was removed from the cluster (%s says so): it stops. To come back it joins with an empty "
             "data folder",
             host->identity.id, by);
    stop_begin(host);
    host->stop.save_until_us = 0; /* it will not start from this folder again */
}

/*
 * A node may have replaced a server of the configuration here under the same id. The core accepts requests and appends
 * from any node, so these are accepted. Its answers would count as those of the former server, so they are not.
 */
bool member_says(struct host *host, const struct identity *from, enum raft_message_type type)
{
    if (member_speaks(host, from)) return true;
    const struct contact *contact = contact_find(host, from->id);
    bool answers = type == RAFT_VOTE || type == RAFT_APPEND_RESULT;
    return from->cluster == host->identity.cluster && !answers && contact != NULL &&
           contact->incarnation == from->incarnation;
}

/* A server that is not in the configuration here yet may send messages, too: the core knows which ones count. */
bool member_speaks(struct host *host, const struct identity *from)
{
    if (host->identity.cluster == 0 || from->cluster != host->identity.cluster) return false;
    const struct member *member = member_find(host, from->id);
    return member == NULL || member->incarnation == from->incarnation;
}

uint64_t host_cluster_of(struct slice first_configuration)
{
    uint64_t cluster = hash_bytes(first_configuration.data, first_configuration.size);
    return cluster != 0 ? cluster : 1;
}

/* ---- hellos ---- */

/* The length of "5.4" in "5.4.6". */
static size_t minor_length(const char *release)
{
    const char *dot = strchr(release, '.');
    const char *second = dot != NULL ? strchr(dot + 1, '.') : NULL;
    return second != NULL ? (size_t)(second - release) : strlen(release);
}

static enum error_code check_program(struct host *host, const struct hello *hello, struct error *error)
{
    if (hello->format_level != FORMAT_LEVEL)
        return error_set(error, ERROR_VERSION,
                         "%s has format level %u, %s has format level %d: run releases of one level on all nodes",
                         hello->identity.id, (unsigned)hello->format_level, host->identity.id, FORMAT_LEVEL);
    size_t minor = minor_length(host->platform.lua);
    if (minor != minor_length(hello->platform.lua) || strncmp(host->platform.lua, hello->platform.lua, minor) != 0)
        return error_set(error, ERROR_VERSION, "%s runs Lua %s, %s runs Lua %s: results may differ", hello->identity.id,
                         hello->platform.lua, host->identity.id, host->platform.lua);
    struct member *member = member_find(host, hello->identity.id);
    if (strcmp(host->platform.lua, hello->platform.lua) != 0 && member != NULL && !member->release_warned) {
        member->release_warned = true;
        host_log(host, LOG_LEVEL_WARN, "%s runs Lua %s, this node runs Lua %s: finish the upgrade soon",
                 member->id.text, hello->platform.lua, host->platform.lua);
    }
    return ERROR_OK;
}

/* The cluster that this one was recovered from; 0: none, or unreadable. */
static uint64_t recovered_from(struct slice first_configuration)
{
    struct raft_configuration first = {0};
    uint64_t from = 0;
    if (first_configuration.size == 0 || raft_configuration_decode(first_configuration, &first, NULL) != ERROR_OK)
        return 0;
    for (size_t i = 0; i < first.server_count; i++) {
        for (size_t j = 0; j < first.servers[i].label_count; j++) {
            const struct raft_label *label = &first.servers[i].labels[j];
            if (strcmp(label->name, HOST_RECOVERED_FROM) == 0) from = strtoull(label->value, NULL, 16);
        }
    }
    raft_configuration_deinit(&first);
    return from;
}

/* After `repair recover` there are two clusters: nodes of the abandoned one must not talk to the recovered one, and
 * both sides must know why. Neither stops by itself, because only an operator knows which one is right. */
static enum error_code refuse_cluster(const struct host *host, const struct hello *hello, struct error *error)
{
    const struct identity *it = &hello->identity;
    bool its_end = recovered_from(buffer_slice(&host->first_configuration)) == it->cluster;
    bool our_end = recovered_from(hello->configuration) == host->identity.cluster &&
                   host_cluster_of(hello->configuration) == it->cluster;
    if (!its_end && !our_end)
        return error_set(error, ERROR_ID_MISMATCH, "%s belongs to cluster %016" PRIx64 ", %s to %016" PRIx64, it->id,
                         it->cluster, host->identity.id, host->identity.cluster);
    const char *old = its_end ? it->id : host->identity.id, *new = its_end ? host->identity.id : it->id;
    return error_set(error, ERROR_ID_MISMATCH,
                     "the cluster was recovered without %s, which still belongs to the one that was (%016" PRIx64
                     "; %s is of %016" PRIx64 "): nothing that it says counts. Stop it, move its data folder away and "
                     "let it join again",
                     old, its_end ? it->cluster : host->identity.cluster, new,
                     its_end ? host->identity.cluster : it->cluster);
}

/* Was the node added again under the id of a former server? Then it finds itself in a configuration that is not known
 * to be committed here. It may even be the leader, from which alone this node can learn that. */
static bool succeeds(struct host *host, const struct hello *hello)
{
    if (hello->identity.cluster != host->identity.cluster) return false;
    raft_status(host->raft, &host->status); /* there is a core, because members are known */
    return hello->member_until > host->status.commit_index + 1;
}

/* The node was removed if a configuration without it is committed here and newer than the last one that it finds itself
 * in. A configuration from before it was added is older. A node that was removed before it read any configuration with
 * it finds itself in none. It has heard the leader that added it, or a later one, so a leader of its term or later has
 * that in its log, and can tell. */
static enum error_code check_removed(struct host *host, const struct hello *hello, struct error *error)
{
    if (host->raft == NULL) return ERROR_OK;
    raft_status(host->raft, &host->status);
    raft_index index = host->status.configuration_index;
    bool knows = host->role == RAFT_LEADER &&
                 (hello->term > 0 ? hello->term <= host->term : contact_lead_is_proven(host, &hello->identity));
    bool newer = hello->member_until > 0 ? hello->member_until <= index + 1 : knows;
    if (index > host->status.commit_index || !newer) return ERROR_OK;
    return error_set(error, ERROR_REMOVED,
                     "%s was removed from the cluster: to come back it joins with an empty data folder",
                     hello->identity.id);
}

/* This node is a member: is the other node one, or may it become one? */
static enum error_code check_member(struct host *host, const struct hello *hello, struct error *error)
{
    const struct identity *it = &hello->identity;
    struct member *member = member_find(host, it->id);
    if (it->cluster != 0 && it->cluster != host->identity.cluster) return refuse_cluster(host, hello, error);
    bool same = member == NULL || member->incarnation == it->incarnation;
    if (!same && !succeeds(host, hello))
        return error_set(error, ERROR_WIPED,
                         "%s lost its data: this is not the %s that the cluster knows. Remove it from the cluster and "
                         "let it join again",
                         it->id, it->id);
    if (member == NULL && it->cluster == 0 && !hello->joining)
        return error_set(error, ERROR_ID_MISMATCH, "%s is not a member of the cluster of %s", it->id,
                         host->identity.id);
    if (member == NULL) return check_removed(host, hello, error);
    return member->incarnation == it->incarnation ? place_check(host, member, hello, error) : ERROR_OK;
}

enum error_code hello_check(struct host *host, const struct hello *hello, struct error *error)
{
    const struct identity *it = &hello->identity;
    char name[ADDRESS_MAX + 1];
    uint16_t port = 0;
    if (!id_valid(it->id) || it->incarnation == 0 || !raft_address_split(hello->address, name, &port) || port == 0)
        return error_set(error, ERROR_BAD_REQUEST, "its hello is malformed");
    if (is_self(host, it->id)) return place_check_own(host, hello, error);
    enum error_code code = check_program(host, hello, error);
    if (code != ERROR_OK || host->identity.cluster == 0) return code;
    return check_member(host, hello, error);
}

void host_lost_its_data(struct host *host, const char *by)
{
    if (host->wiped) return;
    host->wiped = true;
    host_log(host, LOG_LEVEL_ERROR,
             "this node, %s, lost its data: %s knows it with another incarnation. It takes no part in the cluster and "
             "does not vote. Remove %s from the cluster and let it join again with an empty data folder",
             host->identity.id, by, host->identity.id);
}
