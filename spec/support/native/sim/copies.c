/*
 * Data folders that go back to an older copy. With the option `copies` an operator copies the
 * folders of a majority, and later replaces the folders by the copies. Each copy is intact, but
 * lacks what was promised and acknowledged since. No rule of Raft holds any more, so all other
 * checks end there. What must hold:
 *
 *   committed_kept   no node cuts off what its own disk marks as committed (invariants.c, in every
 *                    run)
 *   loss_named       a node that has committed entries which the leader lacks declines to follow it
 *                    (it stops after every start), and the leader reports the loss
 */
#include "native/sim/extension.h"

#include "base/memory.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#define PATIENCE 60                  /* election timeouts, for all nodes to connect */
#define NEVER    (UINT64_C(1) << 40) /* bytes of log, before a snapshot is taken */

/* A folder at one moment. */
struct sim_copy {
    struct raft_hard_state hard_state;
    struct sim_log log;
    raft_index committed;
    struct copied_file {
        char name[64];
        struct buffer content;
    } * files; /* of the real store */
    size_t file_count;
};

/* Leaves out what would hide the loss: other lost disks, snapshots, membership changes. */
void copies_plan(struct sim *sim)
{
    static const unsigned without[] = {FAULT_wipe,     FAULT_bit_rot, FAULT_lost_tail,
                                       FAULT_blackout, FAULT_forget,  FAULT_snapshot};
    struct sim_plan *plan = &sim->plan;
    plan->nodes = plan->founders;
    for (unsigned i = 0; i < sizeof without / sizeof *without; i++)
        plan->weight[without[i]] = 0;
    for (unsigned i = FAULT_join; i <= FAULT_order; i++)
        plan->weight[i] = 0;
    plan->settings.snapshot_log_bytes = NEVER;
    plan->settings.snapshot_idle_entries = 1000000000;
    plan->settings.lease_reads = plan->settings.follower_reads = 0;
    sim->extra->drawn.settings_us = sim->extra->drawn.deploys_us = 0;
    sim->extra->drawn.policy = SIM_POLICY_NONE;
    sim->extra->plan.retrying_clients = 0;
}

static void schedule(struct sim *sim, uint64_t delay_us)
{
    world_push(&sim->world, delay_us, EVENT_EXTENSION, 0)->number = EXTENSION_COPIES;
}

void copies_begin(struct sim *sim)
{
    uint64_t max_us = sim->plan.safety_us;
    if (sim->extra->options.copies)
        schedule(sim, world_draw_between(sim, STREAM_COPIES, max_us / 10, max_us / 2));
}

static void copy_free(struct sim_copy *copy)
{
    if (!copy) return;
    disk_log_deinit(&copy->log);
    for (size_t i = 0; i < copy->file_count; i++)
        buffer_deinit(&copy->files[i].content);
    memory_free(copy->files);
    memory_free(copy);
}

void copies_end(struct sim *sim)
{
    for (unsigned n = 0; n < SIM_NODES_MAX; n++)
        copy_free(sim->extra->copies.copies[n]);
}

/* At least one node keeps its folder, and knows what is lost. */
static uint32_t draw_majority(struct sim *sim)
{
    unsigned nodes = sim->plan.nodes, min = nodes / 2 + 1;
    unsigned left = (unsigned)world_draw_between(sim, STREAM_COPIES, min, nodes - 1);
    uint32_t chosen = 0;
    while (left > 0) {
        uint32_t bit = 1u << world_draw(sim, STREAM_COPIES, nodes);
        left -= !(chosen & bit);
        chosen |= bit;
    }
    return chosen;
}

static struct sim_copy *copy_of(struct sim_node *node)
{
    const struct sim_disk *disk = &node->disk;
    struct sim_copy *copy = memory_zero(1, sizeof *copy);
    copy->hard_state = disk->hard_state;
    copy->committed = disk->committed;
    for (size_t i = 0; i < disk->log.count; i++)
        disk_log_push(&copy->log, &disk->log.entries[i]);
    if (!disk->extra->real) return copy;
    struct vfs_lossy *vfs = disk->extra->real->vfs;
    const char *name;
    while ((name = vfs_lossy_file_name(vfs, copy->file_count))) {
        struct slice content = {0};
        copy->files = memory_resize(copy->files, copy->file_count + 1, sizeof *copy->files);
        struct copied_file *file = &copy->files[copy->file_count++];
        *file = (struct copied_file){0};
        snprintf(file->name, sizeof file->name, "%s", name);
        if (vfs_lossy_file_read(vfs, name, &content)) buffer_append_slice(&file->content, content);
    }
    return copy;
}

/* Copies the folders of running nodes at one moment, as a crash would leave them. */
static void take(struct sim *sim)
{
    struct sim_copies *copies = &sim->extra->copies;
    uint32_t chosen = draw_majority(sim);
    uint64_t pause_us = sim->plan.election_us;
    bool ready = true;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        const struct sim_node *node = &sim->nodes[n];
        const struct sim_real *real = node->disk.extra->real;
        if (!(chosen >> n & 1)) continue;
        ready = ready && node_up(node) && node->disk.configuration && !node->expects_fatal;
        ready = ready && (!real || (!real->failed && real->doubt_count == 0));
    }
    for (unsigned n = 0; n < sim->plan.nodes && ready; n++) {
        if (chosen >> n & 1) copies->copies[n] = copy_of(&sim->nodes[n]);
    }
    if (ready) {
        copies->taken = true;
        pause_us = world_draw_between(sim, STREAM_COPIES, pause_us, sim->plan.safety_us / 2);
        TRACE(sim, NULL, "--- data folders are copied: %x", (unsigned)chosen);
    }
    schedule(sim, pause_us);
}

static void replace(struct sim_node *node, const struct sim_copy *copy)
{
    struct sim_disk *disk = &node->disk;
    assert(!node->host && disk->snapshots.meta.index == 0);
    disk->hard_state = copy->hard_state;
    disk->committed = copy->committed;
    disk_log_cut(&disk->log, 0);
    for (size_t i = 0; i < copy->log.count; i++)
        disk_log_push(&disk->log, &copy->log.entries[i]);
    if (!disk->extra->real) return;
    struct vfs_lossy *vfs = disk->extra->real->vfs;
    const char *name;
    while ((name = vfs_lossy_file_name(vfs, 0)))
        vfs_lossy_file_remove(vfs, name);
    for (size_t i = 0; i < copy->file_count; i++)
        vfs_lossy_file_write(vfs, copy->files[i].name, buffer_slice(&copy->files[i].content));
    real_forget_doubt(disk->extra->real);
    disk->extra->real->fingerprint_count = 0;
}

/* Some of the other nodes are restarted at the same time, so that they know only what their disks
 * say. */
static void put_back(struct sim *sim)
{
    struct sim_copies *copies = &sim->extra->copies;
    sim->checks_off = true;
    COUNT(sim, copies_back);
    sim->network.stranded = SIM_NOBODY;
    for (unsigned n = 0; n < sim->plan.nodes; n++) {
        struct sim_node *node = &sim->nodes[n];
        bool restarts = copies->copies[n] || world_chance(sim, STREAM_COPIES, 700);
        for (unsigned other = 0; other < sim->plan.nodes; other++)
            network_heal(sim, n, other);
        if (restarts) node_crash(node);
        if (copies->copies[n]) replace(node, copies->copies[n]);
        sim->extension->heal(node);
        node->extra->rejected = false;
        TRACE(sim, node, "--- %s, committed %" PRIu64 " of %zu",
              copies->copies[n] ? "its folder goes back" : "keeps its folder", node->disk.committed,
              node->disk.log.count);
    }
    schedule(sim, PATIENCE * sim->plan.election_us + 2 * sim->plan.late_max_us);
}

/* The last entry that a node's disk marks as committed stands for all before it. */
static bool lacks_entry(const struct sim_node *leader, const struct sim_node *node)
{
    raft_index index = node->disk.committed;
    struct raft_status status = node_status(leader);
    if (index == 0) return false;
    return index > status.last_index ||
           raft_log_term(host_raft(leader->host), index) != disk_term(&node->disk, index);
}

/* Votes were lost, too, so two leaders of one term may have written different entries, which the
 * leader cannot detect. */
static bool has_another(const struct sim_node *leader, const struct sim_node *node)
{
    raft_index index = node->disk.committed;
    if (index == 0 || index > leader->disk.log.count) return false;
    return leader->disk.log.entries[index - 1].chain != node->disk.log.entries[index - 1].chain;
}

/* By now all nodes have been connected several times. */
static void judge(struct sim *sim)
{
    const struct sim_node *leader = node_leading(sim);
    const char *by;
    bool lost = false;
    for (unsigned n = 0; n < sim->plan.nodes && leader; n++) {
        const struct sim_node *node = &sim->nodes[n];
        bool lacks = lacks_entry(leader, node);
        if (node == leader || (!lacks && !has_another(leader, node))) continue;
        lost = lost || lacks;
        if (node->extra->rejected) continue;
        sim->checks_off = false; /* this violation counts */
        violation_report(sim, node, "loss_named",
                         "holds committed entries up to %" PRIu64
                         " that the leader %s lacks, and follows it",
                         node->disk.committed, leader->id.text);
    }
    if (lost) COUNT(sim, copies_lost);
    if (!leader) COUNT(sim, copies_leaderless);
    if (lost && host_lost(leader->host, &by) == 0) {
        sim->checks_off = false;
        violation_report(sim, leader, "loss_named",
                         "leads without committed entries that others hold, and does not say so");
    }
    sim->over = true;
}

void copies_on_event(struct sim *sim)
{
    if (sim->checks_off)
        judge(sim);
    else if (sim->extra->copies.taken)
        put_back(sim);
    else
        take(sim);
}
