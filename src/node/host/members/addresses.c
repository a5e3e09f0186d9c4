/*
 * The addresses of the members. The configuration has them, but each node also states its own
 * address in its hello. The hello proves the node's identity, so from then on the node is reached
 * at that address. The leader updates the configuration, one member at a time. If all members have
 * moved, no node can send a hello to any other, and the addresses of --peers or --join are tried.
 *
 * Two processes may use the same id if a copy of a data folder was started. Each process has a
 * random boot id, so the others can tell them apart. A process at a new address is accepted only
 * after the previous process is gone, which means that its connection has broken or that it does
 * not answer a request for a hello. If it does answer, the new process is rejected and stops.
 *
 * A process at the same address is normally a restart and is accepted at once. Only if two
 * processes keep alternating at that address is the later one rejected.
 */
#include "node/host/members/internal.h"

#include <stdio.h>
#include <string.h>

#define PATIENCE_TIMEOUTS 2 /* election timeouts without a hello until a process counts as gone */
/* how long this node looks for a copy of itself at its previous address */
#define PREVIOUS_US      10000000
#define ALTERNATIONS_MAX 8 /* late hellos of a dead process cause fewer alternations */
/* how long `health` reports a rejected process with the same id */
#define DUPLICATE_US  60000000
#define MOVE_TIMEOUTS 30 /* election timeouts that a member has to move to its new address */

/* Addresses are compared as text, so without this "127.0.0.1:05001" would never match the
 * configuration. */
void address_normalize(const char *address, char *out)
{
    char host[ADDRESS_MAX + 1];
    uint16_t port = 0;
    if (!raft_address_split(address, host, &port)) host[0] = 0;
    snprintf(out, ADDRESS_MAX + 1, strchr(host, ':') != NULL ? "[%.260s]:%u" : "%.262s:%u", host,
             port);
}

/* ---- addresses ---- */

const char *member_address(const struct member *member)
{
    return member->at[0] != 0 ? member->at : member->address;
}

/* The leader never counts as gone, because without its messages this node would know no leader. */
static bool is_gone(const struct host *host, const struct member *member)
{
    return member->boot_id == 0 && !raft_id_equal(&host->leader, &member->id);
}

/* Sets the address of a new member. `contact` is what was known of it before, or null. */
void address_begin(struct host *host, struct member *member, const struct contact *contact)
{
    struct roster *roster = host->roster;
    bool own = is_self(host, member->id.text);
    if (contact != NULL) member->boot_id = contact->boot_id;
    /* If the contact is gone, the configuration is newer than its hello. */
    bool greeted = contact != NULL && !is_gone(host, member);
    member->greeted = greeted || own;
    if (member->greeted) address_normalize(own ? host->address : contact->address, member->at);
    bool moved = member->address[0] != 0 && strcmp(member->address, member->at) != 0;
    if (!own || !moved || host->member_count != 0) return;
    host_log(host, LOG_LEVEL_INFO,
             "this node has moved from %s to %s and tells the others. If they have moved, too, "
             "give their addresses with --peers",
             member->address, member->at);
    memcpy(roster->previous_address, member->address, sizeof roster->previous_address);
    roster->previous_until_us = host->now_us + PREVIOUS_US;
}

/* Called when a newer configuration has another address for the member. If an operator changed it,
 * the member is about to move, and is reached at its old address until then. But the leader may
 * also have recorded an address that the member has since left, or a newer configuration may have
 * been rolled back. If the member does not move within MOVE_TIMEOUTS, the configuration is
 * therefore changed back. A node that is still starting does not wait, because the configurations
 * in its log are old. */
void address_changed(struct host *host, struct member *member)
{
    uint64_t patience = timeouts_us(host, MOVE_TIMEOUTS);
    member->move_until_us = host->ready ? host->now_us + patience : 0;
    if (!is_self(host, member->id.text) && is_gone(host, member)) member->at[0] = 0;
}

void addresses_compare(struct host *host)
{
    host->roster->addresses_differ = false;
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (strcmp(member_address(member), member->address) != 0)
            host->roster->addresses_differ = true;
    }
}

/* Returns whether the member has sent no hello, and another member is at its address now. */
bool address_is_taken(const struct host *host, const struct member *member)
{
    if (member->at[0] != 0) return false;
    for (size_t i = 0; i < host->member_count; i++) {
        if (strcmp(host->members[i].at, member->address) == 0) return true;
    }
    return false;
}

/* ---- hellos ---- */

/* Detects two processes behind one address (a name or port that leads to both): neither stays
 * connected. */
static void count_alternations(struct member *member, uint64_t boot_id)
{
    if (boot_id == member->last_boot_id) return;
    bool returns = boot_id == member->previous_boot_id;
    member->alternations = returns ? member->alternations + 1 : 0;
    if (!returns) member->newest_boot_id = boot_id;
    member->previous_boot_id = member->last_boot_id;
    member->last_boot_id = boot_id;
}

void address_on_hello(struct host *host, struct member *member, const struct hello *hello)
{
    char stated[ADDRESS_MAX + 1];
    address_normalize(hello->address, stated);
    bool news = strcmp(member->at, stated) != 0;
    /* If the address is taken, the transport does not know this member. */
    bool taken = address_is_taken(host, member);
    bool moves = strcmp(member_address(member), stated) != 0;

    if (hello->boot_id == member->boot_id) member->answered = true;
    if (hello->boot_id != member->boot_id) member->probed_us = member->leaving_until_us = 0;
    member->boot_id = hello->boot_id;
    count_alternations(member, hello->boot_id);
    member->greeted = true;

    struct contact *previous = contact_find(host, member->id.text);
    if (previous != NULL) {
        /* the previous holder of this id is gone, and must not be connected to */
        previous->until_us = 0;
        contacts_prune(host);
        members_update_peers(host);
    }

    if (!news) return;
    for (size_t i = 0; i < host->member_count; i++) {
        /* Any other member that was at this address has left it. */
        struct member *other = &host->members[i];
        bool own = is_self(host, other->id.text);
        if (!own && strcmp(other->at, stated) == 0) other->at[0] = 0;
    }
    memcpy(member->at, stated, sizeof member->at);
    member->move_until_us = 0;
    addresses_compare(host);

    if (moves)
        host_log(host, LOG_LEVEL_INFO, "%s is at %s now; the configuration says %s",
                 member->id.text, member->at, member->address);
    if (moves || taken || host->roster->hints > 0) members_update_peers(host);
}

/* If the member was about to move, it may be at its new address already. */
void address_on_disconnect(struct host *host, struct member *member)
{
    member->boot_id = 0;
    if (member->move_until_us <= host_now(host) || !is_gone(host, member)) return;
    member->move_until_us = 0;
    member->at[0] = 0;
    addresses_compare(host);
    members_update_peers(host);
}

/* ---- two processes with the same id ---- */

static void note_duplicate(struct host *host, struct member *member, const struct hello *hello)
{
    memcpy(member->duplicate, hello->address, sizeof member->duplicate);
    member->duplicate_us = host_now(host);
}

static enum error_code reject_copy(struct host *host, struct member *member,
                                   const struct hello *hello, struct error *error)
{
    note_duplicate(host, member, hello);
    return error_set(error, ERROR_CONFLICT, "another process calls itself %s, at %s",
                     member->id.text, member->at);
}

enum error_code address_check_hello(struct host *host, struct member *member,
                                    const struct hello *hello, struct error *error)
{
    char stated[ADDRESS_MAX + 1];
    address_normalize(hello->address, stated);
    bool another = member->boot_id != 0 && hello->boot_id != member->boot_id;
    if (member->alternations >= ALTERNATIONS_MAX && hello->boot_id == member->newest_boot_id)
        return reject_copy(host, member, hello, error);
    if (!another || strcmp(stated, member->at) == 0) return ERROR_OK;

    uint64_t now_us = host_now(host);
    bool asked = member->probed_us != 0, there = asked && member->answered;
    if (asked && !there && now_us >= member->probed_us + timeouts_us(host, PATIENCE_TIMEOUTS))
        return ERROR_OK;
    if (!asked || there) {
        member->probed_us = now_us;
        member->answered = false;
        /* This sends a hello on open connections, which the peer answers. */
        members_update_peers(host);
    }
    if (there) return reject_copy(host, member, hello, error);
    return error_set(error, ERROR_UNAVAILABLE,
                     "%s was at %s a moment ago: it is asked whether it still is", member->id.text,
                     member->at);
}

/* Rejects a hello that has this node's own id. If the sender also has the same incarnation, it is a
 * copy of this node that is checking for duplicates. */
enum error_code address_check_own_id(struct host *host, const struct hello *hello,
                                     struct error *error)
{
    bool copy = hello->identity.incarnation == host->identity.incarnation;
    if (copy && hello->boot_id == host->boot_id)
        return error_set(error, ERROR_ID_MISMATCH, "the address leads back to this node");
    if (!copy)
        return error_set(error, ERROR_ID_MISMATCH,
                         "%s at %s and the node at %s have the same id: ids must differ",
                         hello->identity.id, hello->address, host->address);
    struct member *own = member_find(host, host->identity.id);
    if (own != NULL) note_duplicate(host, own, hello);
    return error_set(error, ERROR_CONFLICT, "another process calls itself %s, at %s",
                     host->identity.id, host->address);
}

/* This process stops, unless it is the leader of other members or hears from a leader. In those
 * cases the rejecting node is out of date. */
void address_on_conflict(struct host *host, const char *text)
{
    bool heard = host->heard_us != 0 &&
                 host_now(host) < host->heard_us + timeouts_us(host, PATIENCE_TIMEOUTS);
    if ((host->role == RAFT_LEADER && host->member_count > 1) || heard) return;
    host_fail(host, ERROR_CONFLICT,
              "%s. The cluster continues with that one, so this one stops. Each node needs a data "
              "folder of its own: to "
              "add a node, start one with another --id, --join and an empty folder",
              text);
}

const char *host_duplicate_address(const struct host *host, const char *id)
{
    const struct member *member = member_find(host, id);
    bool lately = member != NULL && member->duplicate_us != 0 &&
                  host->ports.now_us(host->ports.context) < member->duplicate_us + DUPLICATE_US;
    return lately ? member->duplicate : NULL;
}

const char *host_member_address(const struct host *host, const char *id)
{
    const struct member *member = member_find(host, id);
    return member != NULL ? member_address(member) : "";
}

/* ---- finding lost members ---- */

static bool is_listed(const struct host_peer *peers, size_t count, const char *address)
{
    for (size_t i = 0; i < count; i++) {
        if (strcmp(peers[i].address, address) == 0) return true;
    }
    return false;
}

size_t addresses_add_hints(struct host *host, struct host_peer *peers, size_t count)
{
    struct roster *roster = host->roster;
    const struct bootstrap *bootstrap = host->bootstrap;
    size_t before = count;
    /* A node that finds itself nowhere in its log may not know the leader, and only the leader can
     * tell it that it was removed (members.c). */
    bool needs_leader = roster->resumed && roster->member_until == 0;
    bool all_met = host->identity.cluster != 0 && !needs_leader;
    for (size_t i = 0; i < host->member_count; i++)
        all_met = all_met && host->members[i].greeted;

    for (size_t i = 0; i < bootstrap->count && !all_met; i++) {
        const struct candidate *candidate = &bootstrap->candidates[i];
        const struct member *expected = member_find(host, candidate->expected.text);
        if (expected != NULL && expected->greeted) continue;
        if (strcmp(candidate->address, host->address) == 0 ||
            is_listed(peers, count, candidate->address))
            continue;
        memcpy(peers[count++].address, candidate->address, sizeof candidate->address);
    }

    if (roster->previous_address[0] != 0 && !is_listed(peers, count, roster->previous_address))
        memcpy(peers[count++].address, roster->previous_address, sizeof roster->previous_address);
    roster->hints = count - before;
    return count;
}

/* ---- updating the configuration ---- */

static enum error_code edit_address(struct raft_configuration *wanted, const char *id,
                                    const char *address)
{
    return raft_configuration_set_address(wanted, id, "node", address, NULL);
}

void addresses_poll(struct host *host)
{
    struct roster *roster = host->roster;
    if (roster->previous_address[0] != 0 && host->now_us >= roster->previous_until_us) {
        roster->previous_address[0] = 0;
        if (host_runs(host)) members_update_peers(host);
    }

    if (!roster->addresses_differ || !host_is_leader(host) || host->stop.stage != STOP_NONE ||
        !admin_may_edit(host))
        return;

    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (host->now_us < member->move_until_us ||
            strcmp(member_address(member), member->address) == 0)
            continue;

        const struct member moved = *member; /* a copy, because the change replaces the members */
        const char *what =
            member->move_until_us != 0 ? "did not move to its new address" : "has moved";
        if (admin_edit(host, edit_address, &moved.id, moved.at) == ERROR_OK)
            host_log(host, LOG_LEVEL_INFO, "%s %s: in the configuration it is at %s now",
                     moved.id.text, what, moved.at);
        return;
    }
}
