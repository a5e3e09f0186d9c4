/*
 * Links with little bandwidth. Each direction between two nodes has its own rate, and carries one
 * packet after the other, as a connection does. Only payloads take time, so a heartbeat waits
 * behind data, but never fills a link. Urgent messages have another connection, and do not wait.
 *
 * The receiver learns that bytes are arriving as it does from the real transport: every half
 * heartbeat while the link is busy.
 *
 * One of eight seeds has such links. On them a large command takes up to three election timeouts.
 */
#include "tools/sim/internal.h"

#define SLOW_LINKS 120 /* permille of the seeds */
/* election timeouts that one packet takes at most, however large an app makes it */
#define PACKET_TIMEOUTS 3
/* election timeouts of data that a sender queues; it drops further data */
#define BACKLOG_TIMEOUTS 8
#define BYTES_MIN        600 /* what the slowest link carries in an election timeout */
/* more clients would overload the links, so that every request times out */
#define CLIENTS_MAX 6

/* All links are slow, or those from one node, or those to it, or some. A large command takes up to
 * a few timeouts. */
void links_draw(struct sim *sim)
{
    struct sim_plan *plan = &sim->plan;
    const struct sim_options *options = &sim->options;
    bool some = world_chance(sim, STREAM_LINKS, SLOW_LINKS) || options->slow_links;
    if (!some || options->manual || options->trim.disabled >> SIM_DISTURBANCE_bandwidth & 1) return;

    uint64_t shape = world_draw(sim, STREAM_LINKS, 4),
             node = world_draw(sim, STREAM_LINKS, plan->founders);
    for (unsigned from = 0; from < plan->nodes; from++) {
        for (unsigned to = 0; to < plan->nodes; to++) {
            bool slow[] = {true, from == node, to == node, world_chance(sim, STREAM_LINKS, 500)};
            uint64_t bytes = DRAW_ONE(sim, STREAM_LINKS, BYTES_MIN, 1000, 3000);
            sim->network.links[from][to].bytes_per_timeout = slow[shape] ? bytes : 0;
        }
    }

    plan->backlog_max_us = BACKLOG_TIMEOUTS * plan->election_us;
    plan->late_max_us += plan->backlog_max_us;
    plan->large = 50;
    if (!options->clients && plan->clients > CLIENTS_MAX) plan->clients = CLIENTS_MAX;
}

/* An app's requests may be too large for any progress on a slow link, so its links heal with the
 * other faults. */
static uint64_t transit_us(const struct sim *sim, const struct sim_link *link, size_t bytes)
{
    if (link->bytes_per_timeout == 0 || (sim->options.workload && sim->phase != PHASE_SAFETY))
        return 0;
    uint64_t us = bytes * sim->plan.election_us / link->bytes_per_timeout;
    return us < PACKET_TIMEOUTS * sim->plan.election_us ? us
                                                        : PACKET_TIMEOUTS * sim->plan.election_us;
}

uint64_t links_slowest_us(const struct sim *sim, size_t bytes)
{
    return sim->plan.backlog_max_us > 0 ? bytes * sim->plan.election_us / BYTES_MIN : 0;
}

static void report_later(struct sim *sim, unsigned from, unsigned to, uint64_t delay_us)
{
    sim->network.links[from][to].reporting = true;
    world_push(&sim->world, delay_us + sim->plan.settings.heartbeat_ms * 500, EVENT_ARRIVING, to)
        ->number = from;
}

bool links_carry(struct sim *sim, unsigned from, unsigned to, size_t bytes, uint64_t *delay_us)
{
    struct sim_link *link = &sim->network.links[from][to];
    if (link->bytes_per_timeout == 0) return true;
    uint64_t now_us = sim->world.now_us, takes_us = transit_us(sim, link, bytes);
    uint64_t waits_us = link->free_us > now_us + *delay_us ? link->free_us - now_us : *delay_us;
    if (takes_us > 0 && waits_us + takes_us > sim->plan.backlog_max_us) return false;
    if (takes_us > sim->plan.election_us) COVER(sim, slow_packets);
    if (takes_us > 0 && !link->reporting) report_later(sim, from, to, waits_us);
    *delay_us = waits_us + takes_us;
    link->free_us = now_us + *delay_us;
    if (takes_us > 0) link->busy_until_us = link->free_us;
    return true;
}

void links_reset(struct sim *sim, unsigned a, unsigned b)
{
    struct sim_link *there = &sim->network.links[a][b], *back = &sim->network.links[b][a];
    there->free_us = there->busy_until_us = back->free_us = back->busy_until_us = 0;
}

void links_on_arriving(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    const struct sim_node *sender = &sim->nodes[event->number];
    struct sim_link *link = &sim->network.links[sender->number][node->number];
    link->reporting = false;
    if (sim->world.now_us >= link->busy_until_us) return;
    report_later(sim, sender->number, node->number, 0);
    if (sim->network.blocked[sender->number][node->number]) return;
    if (!node_up(node) || node->accepted[sender->number] == 0) return;
    struct identity from = {.incarnation = node->accepted[sender->number],
                            .cluster = node->heard_cluster[sender->number]};
    memcpy(from.id, sender->id.text, sizeof from.id);
    TRACE(sim, node, "is still receiving from %s", sender->id.text);
    node_enter(node);
    host_peer_arriving(node->host, &from);
    node_leave(node);
}
