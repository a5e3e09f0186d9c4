/*
 * Contacts are nodes outside the effective configuration that this node communicates with:
 *
 * - An uninitialized node that asks to join is answered over a connection that this node opens.
 * - A node that has just joined knows only the first members of its cluster, and learns the current
 *   ones from their hellos.
 * - A new node may connect before the entry that adds it has arrived here, even under the id of a
 *   removed node.
 * - A removed node must be told of its removal.
 *
 * Contacts that are silent for long are forgotten.
 */
#include "node/host/members/internal.h"

#include "base/memory.h"
#include "node/host/entries/entries.h"

#include <string.h>

#define JOINING_MAX 16 /* contacts that ask to join */
/* The limit for all other contacts. It is high because a new member may not yet know any member of
 * a large cluster. */
#define CONTACTS_MAX 512
#define CONTACT_US   UINT64_C(60000000) /* a contact is forgotten after this time of silence */

struct contact *contact_find(struct host *host, const char *id)
{
    for (size_t i = 0; i < host->roster->contact_count; i++) {
        if (strcmp(host->roster->contacts[i].id.text, id) == 0) return &host->roster->contacts[i];
    }
    return NULL;
}

/* At the limit, replaces the contact that has been silent longest. Nodes that ask to join are
 * counted separately, so that unknown nodes cannot displace members that a new node does not know
 * yet. */
static struct contact *add_contact(struct host *host, const char *id, bool joining)
{
    struct roster *roster = host->roster;
    struct contact *silent = NULL;
    size_t alike = 0;
    for (size_t i = 0; i < roster->contact_count; i++) {
        struct contact *contact = &roster->contacts[i];
        if (contact->joining != joining) continue;
        alike++;
        if (silent == NULL || contact->until_us < silent->until_us) silent = contact;
    }
    if (alike < (joining ? JOINING_MAX : CONTACTS_MAX)) {
        roster->contacts = memory_grow(roster->contacts, roster->contact_count,
                                       &roster->contact_capacity, sizeof *roster->contacts);
        silent = &roster->contacts[roster->contact_count++];
    }
    *silent = (struct contact){.id = raft_id_of(id), .joining = joining};
    return silent;
}

/* Records the accepted hello of a node that is not a known member. An uninitialized node records
 * hellos too, because the senders will not repeat them once it has stored the first configuration,
 * which may have other nodes under their ids. */
void contact_note(struct host *host, const struct hello *hello)
{
    struct contact *contact = contact_find(host, hello->identity.id);
    bool same = contact != NULL && contact->incarnation == hello->identity.incarnation &&
                strcmp(contact->address, hello->address) == 0;
    if (contact == NULL) contact = add_contact(host, hello->identity.id, hello->joining);
    if (!same) contact->proof_term = 0;
    contact->incarnation = hello->identity.incarnation;
    contact->boot_id = hello->boot_id;
    contact->joining = hello->joining;
    contact->left = false;
    if (!same) resume_requests(host); /* an operator may be waiting to add this node */
    contact->until_us = host_now(host) + CONTACT_US;
    memcpy(contact->address, hello->address, sizeof contact->address);
    if (!same && host->identity.cluster != 0)
        members_update_peers(host); /* an uninitialized node connects to candidates anyway */
}

/* A node that was added, and restarted before it stored anything, cannot say which leader added it.
 * A leader that commits an entry after that node's hello is that leader or a later one, and so can
 * tell whether it was removed. */
void contact_prove_lead(struct host *host, const struct hello *hello)
{
    const char *id = hello->identity.id;
    if (hello->identity.cluster == 0 || hello->member_until > 0 || hello->term > 0) return;
    if (!host_runs(host) || host->role != RAFT_LEADER ||
        contact_find(host, id)->proof_term == host->term)
        return;
    /* If the proposal fails, the node's next hello causes another attempt. */
    if (propose_one(host, RAFT_NOOP, slice_text("")) != ERROR_OK) return;
    /* The contact is looked up again, because the core's step may have changed the contacts. */
    struct contact *contact = contact_find(host, id);
    if (contact == NULL) return;
    raft_status(host->raft, &host->status);
    contact->proof = host->status.last_index;
    contact->proof_term = host->term;
}

bool contact_lead_is_proven(struct host *host, const struct identity *to)
{
    const struct contact *contact = contact_find(host, to->id);
    return contact != NULL && contact->incarnation == to->incarnation &&
           contact->proof_term == host->term && contact->proof <= host->committed;
}

/* Connects to the address of a node that an operator wants to add, so that the node identifies
 * itself in its hello. */
void contact_expect(struct host *host, const char *id, const char *address)
{
    struct contact *contact = contact_find(host, id);
    if (contact != NULL && strcmp(contact->address, address) == 0) return;
    struct hello hello = {.joining = true};
    memcpy(hello.identity.id, id, strlen(id) + 1);
    memcpy(hello.address, address, strlen(address) + 1);
    contact_note(host, &hello);
}

/* Keeps a removed node as a contact, so that the leader can tell it of its removal. If a contact
 * already has the same id, that contact is the node's successor (contacts_prune), and is kept
 * instead. */
void contact_keep(struct host *host, const struct member *left)
{
    if (member_address(left)[0] == 0 || is_self(host, left->id.text)) return;
    if (contact_find(host, left->id.text) != NULL) return;
    struct contact *contact = add_contact(host, left->id.text, left->joining);
    contact->incarnation = left->incarnation;
    contact->boot_id = left->boot_id;
    contact->joining = left->joining;
    contact->info = left->info;
    contact->left = true;
    contact->until_us = host->now_us + CONTACT_US / 10;
    memcpy(contact->address, member_address(left), sizeof contact->address);
}

void contact_heard(struct host *host, const char *id)
{
    if (host->roster->contact_count == 0) return;
    struct contact *contact = contact_find(host, id);
    if (contact != NULL) contact->until_us = host_now(host) + CONTACT_US;
}

/* Removes contacts that have become members or have been silent for long. A contact that was only
 * expected, or that had left, counts as the member of its id. Returns true if any were removed. */
bool contacts_prune(struct host *host)
{
    struct roster *roster = host->roster;
    size_t kept = 0, before = roster->contact_count;
    for (size_t i = 0; i < before; i++) {
        struct contact *contact = &roster->contacts[i];
        const struct member *member = member_find(host, contact->id.text);
        bool goes = contact->until_us <= host->now_us ||
                    (member != NULL && (contact->incarnation == 0 || contact->left ||
                                        contact->incarnation == member->incarnation));
        if (!goes) roster->contacts[kept++] = *contact;
    }
    roster->contact_count = kept;
    return kept < before;
}

bool contact_may_ask(struct host *host, const struct identity *from, const struct request *request)
{
    const struct contact *contact = contact_find(host, from->id);
    const struct member *member = member_find(host, from->id);
    bool known =
        (contact != NULL && contact->joining && contact->incarnation == from->incarnation) ||
        (member != NULL && member->incarnation == from->incarnation);
    return known && from->cluster == 0 && request->kind == REQUEST_ADMIN;
}
