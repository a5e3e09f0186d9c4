/*
 * The configurations seen so far, and which nodes must keep their disks.
 *
 * The newest committed configuration is in force, and any later entry of its term or a later one
 * may come into force. No other configuration can decide anything any more, because no log without
 * the committed one wins an election. Pending admin requests may change each of these, and a spare
 * that was started, or a learner that a request has left without a pin, becomes a voter once it has
 * caught up. An electorate is a set of voters that may
 * result from all this. Each electorate must keep a majority of nodes that still have their disks.
 * This is checked before a disk is destroyed, before a request is sent, and when the phase begins
 * that heals a majority.
 */
#include "native/sim/extension.h"

#include "base/memory.h"

#include <assert.h>

/* ---- what was seen ---- */

static void push(struct sim_ledger *ledger, struct sim_configuration configuration)
{
    ledger->configurations =
        memory_grow(ledger->configurations, ledger->configuration_count,
                    &ledger->configuration_capacity, sizeof *ledger->configurations);
    ledger->configurations[ledger->configuration_count++] = configuration;
}

void configuration_first(struct sim *sim, struct slice bytes)
{
    if (sim->extra->ledger.configuration_count > 0) return;
    struct sim_configuration first = {.committed = true};
    enum error_code code = raft_configuration_decode(bytes, &first.parsed, NULL);
    assert(code == ERROR_OK);
    push(&sim->extra->ledger, first);
}

void configuration_seen(struct sim *sim, const struct raft_entry *entry)
{
    struct raft_configuration parsed = {0};
    struct error error;
    if (raft_configuration_decode(entry->payload.bytes, &parsed, &error) != ERROR_OK) {
        violation_report(sim, NULL, "configuration_sound",
                         "the configuration at %llu is malformed: %s",
                         (unsigned long long)entry->index, error.text);
        return;
    }
    push(&sim->extra->ledger,
         (struct sim_configuration){.index = entry->index, .term = entry->term, .parsed = parsed});
}

void configuration_decided(struct sim *sim, raft_index index, raft_term term)
{
    struct sim_ledger *ledger = &sim->extra->ledger;
    for (size_t i = 0; i < ledger->configuration_count; i++) {
        struct sim_configuration *it = &ledger->configurations[i];
        if (it->index != index || it->term != term) continue;
        it->committed = true;
        if (index >= ledger->configurations[ledger->configuration_committed].index)
            ledger->configuration_committed = i;
    }
}

const struct sim_configuration *configuration_at(const struct sim *sim, raft_index index,
                                                 raft_term term)
{
    const struct sim_ledger *ledger = &sim->extra->ledger;
    for (size_t i = ledger->configuration_count; i-- > 0;) {
        const struct sim_configuration *it = &ledger->configurations[i];
        if (it->index == index && (index == 0 || it->term == term)) return it;
    }
    return NULL;
}

const struct sim_configuration *configuration_now(const struct sim *sim)
{
    const struct sim_ledger *ledger = &sim->extra->ledger;
    return ledger->configuration_count > 0
               ? &ledger->configurations[ledger->configuration_committed]
               : NULL;
}

const struct sim_configuration *configuration_before(const struct sim *sim, const struct raft *raft,
                                                     raft_index index)
{
    const struct sim_configuration *newest = NULL;
    for (size_t i = 0; i < sim->extra->ledger.configuration_count; i++) {
        const struct sim_configuration *it = &sim->extra->ledger.configurations[i];
        bool in_log =
            it->index == 0 || ledger_term_of(&sim->extra->ledger, raft, it->index) == it->term;
        if (it->index < index && in_log && (!newest || it->index > newest->index)) newest = it;
    }
    return newest;
}

const struct raft_server *configuration_names(const struct raft_configuration *configuration,
                                              const struct sim_node *node)
{
    const struct raft_server *server = raft_configuration_find(configuration, &node->id);
    return server && server->incarnation == node->disk.incarnation ? server : NULL;
}

/* ---- electorates ---- */

static void add(struct sim_electorates *electorates, struct sim_electorate electorate)
{
    if (electorate.voters == 0) return; /* the host rejects such a change */
    for (size_t i = 0; i < electorates->count; i++) {
        const struct sim_electorate *it = &electorates->items[i];
        if (it->voters == electorate.voters && it->named == electorate.named &&
            it->dead == electorate.dead)
            return;
    }
    if (electorates->count < SIM_ELECTORATES) electorates->items[electorates->count++] = electorate;
}

/* Adds each half of a joint configuration as an electorate: a majority of both halves is a majority
 * of the joint one. */
static void add_configuration(struct sim *sim, const struct raft_configuration *configuration,
                              struct sim_electorates *out)
{
    struct sim_electorate incoming = {0}, outgoing = {0};
    for (size_t i = 0; i < configuration->server_count; i++) {
        const struct raft_server *server = &configuration->servers[i];
        const struct sim_node *node = node_find(sim, &server->id);
        incoming.named |= 1u << node->number;
        if (server->role == RAFT_VOTER) incoming.voters |= 1u << node->number;
        bool lost = server->incarnation != node->disk.incarnation || node->disk.extra->rotten ||
                    node->abandoned || disk_lacks_lost(&node->disk);
        if (lost) incoming.dead |= 1u << node->number;
    }
    add(out, incoming);
    outgoing.named = incoming.named;
    outgoing.dead = incoming.dead;
    for (size_t i = 0; i < configuration->outgoing_count; i++)
        outgoing.voters |= 1u << node_find(sim, &configuration->outgoing[i])->number;
    if (outgoing.voters) add(out, outgoing);
}

/* Returns the electorate after the request, if it is carried out. The id of a removed server is
 * free for another incarnation. */
static struct sim_electorate after(const struct sim_admin_request *admin,
                                   struct sim_electorate electorate)
{
    uint32_t subject = admin->subject == SIM_NOBODY ? 0 : 1u << admin->subject;
    uint32_t leave = 0;
    switch (admin->action) {
    case ACTION_REMOVE: leave = subject; break;
    case ACTION_PROMOTE: electorate.voters |= subject & electorate.named; break;
    case ACTION_DEMOTE: electorate.voters &= ~subject; break;
    case ACTION_SET:
        if (admin->set & ~electorate.named) break; /* the host rejects such a change */
        electorate.voters = admin->set;
        break;
    default: break;
    }
    electorate.voters &= ~leave;
    electorate.named &= ~leave;
    electorate.dead &= ~leave;
    return electorate;
}

/* Returns the nodes that the request may leave as learners without a pin. */
static uint32_t unpinned_by(const struct sim_admin_request *admin)
{
    if (admin->action == ACTION_SET) return ~admin->set;
    return admin->action == ACTION_UNPIN ? 1u << admin->subject : 0;
}

/* The list grows while it is walked. That ends, because there are only so many sets of seven
 * nodes. */
void electorates_draw_up(struct sim *sim, const struct sim_admin_request *next,
                         struct sim_electorates *out)
{
    const struct sim_ledger *ledger = &sim->extra->ledger;
    const struct sim_configuration *now = configuration_now(sim);
    out->count = 0;
    if (!now) {
        uint32_t founders = (1u << sim->plan.founders) - 1;
        add(out, (struct sim_electorate){founders, founders, 0});
        return;
    }
    for (size_t i = 0; i < ledger->configuration_count; i++) {
        const struct sim_configuration *it = &ledger->configurations[i];
        bool may = it == now || (it->index > now->index && it->term >= now->term);
        if (may) add_configuration(sim, &it->parsed, out);
    }
    uint32_t unpinned = next ? unpinned_by(next) : 0;
    for (size_t o = 0; o < sim->extra->operators.count; o++)
        unpinned |= unpinned_by(&sim->extra->operators.requests[o]);
    for (size_t i = 0; i < out->count; i++) {
        for (size_t o = 0; o < sim->extra->operators.count; o++) {
            const struct sim_admin_request *admin = &sim->extra->operators.requests[o];
            if (admin->until_us > sim->world.now_us) add(out, after(admin, out->items[i]));
        }
        if (next) add(out, after(next, out->items[i]));
        for (unsigned n = 0; n < sim->plan.nodes; n++) {
            struct sim_electorate grown = out->items[i];
            const bool is_unpinned = (unpinned & grown.named) >> n & 1;
            grown.voters |= 1u << n;
            grown.named |= 1u << n;
            if (is_unpinned || (sim->nodes[n].extra->spare && !sim->nodes[n].idle)) add(out, grown);
        }
    }
}

bool electorates_have(const struct sim_electorates *electorates, uint32_t nodes)
{
    for (size_t i = 0; i < electorates->count; i++) {
        const struct sim_electorate *it = &electorates->items[i];
        unsigned there = (unsigned)__builtin_popcount(it->voters & ~it->dead & nodes);
        if (there * 2 <= (unsigned)__builtin_popcount(it->voters)) return false;
    }
    return electorates->count < SIM_ELECTORATES; /* else some electorates were left out */
}
