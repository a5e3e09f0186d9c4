/*
 * The disk of one node: what is durable, and which writes are under way.
 *
 * Writes are queued and carried out in order, some of them together, as the log thread does it: a
 * batch becomes durable as a whole at one moment, and the node learns of it later. A crash keeps a
 * prefix of the queue (each write whole or not at all) and loses the rest. So a durable write may
 * never have been reported, and a queued one may be lost.
 */
#include "tools/sim/disk/internal.h"

#include "base/memory.h"
#include "raft/types/entry.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

static void op_free(struct sim_disk_op *op)
{
    blob_unref(op->configuration);
    snapshot_job_free(op->job);
}

static void forget_ops(struct sim_disk *disk)
{
    while (disk->count > 0)
        op_free(&disk->ops[--disk->count]);
}

void disk_deinit(struct sim_disk *disk)
{
    forget_ops(disk);
    disk_log_deinit(&disk->log);
    disk_log_deinit(&disk->intended);
    memory_free(disk->ops);
    blob_unref(disk->configuration);
    snapshots_deinit(&disk->snapshots);
    sql_deinit(&disk->tables);
}

static void intend_log(struct sim_disk *disk)
{
    disk_log_cut(&disk->intended, 0);
    for (size_t i = 0; i < disk->log.count; i++)
        disk_log_push(&disk->intended, &disk->log.entries[i]);
}

static void intend_durable(struct sim_disk *disk)
{
    disk->intended_hard_state = disk->hard_state;
    intend_log(disk);
}

static bool model_open(struct sim_node *node)
{
    struct sim_disk *disk = &node->disk;
    assert(disk->count == 0);
    assert(disk->batch == 0 && !disk->rejecting);
    snapshots_begin(node);
    disk->report_us = 0;
    disk->fail_next = false;
    intend_durable(disk);
    return true;
}

static void model_crash(struct sim_node *node, size_t keep)
{
    struct sim *sim = node->sim;
    for (size_t i = 0; i < node->disk.count; i++) {
        const struct sim_disk_op *op = &node->disk.ops[i];
        if (op->kind == DISK_READ) continue;
        if (i >= keep) {
            COVER(sim, lost_writes);
            continue;
        }
        COVER(sim, kept_writes);
        sim->extension->store->make_durable(node, op);
    }
    snapshots_crash(node);
}

void disk_heal(struct sim_node *node)
{
    node->disk.full_until_us = 0;
    node->disk.slow_until_us = node->disk.stalled_until_us = 0;
    node->disk.fail_next = false;
}

/* The draw is weighted towards the extremes: a crash often keeps none of the queue, or all of
 * it. */
void disk_crash(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    size_t keep = 0;
    uint64_t kind = world_draw(sim, STREAM_DISK, 4);
    if (kind == 2) keep = disk->count;
    if (kind == 3) keep = world_draw(sim, STREAM_DISK, disk->count + 1);
    if (disk->rejecting) keep = 0;
    sim->extension->store->crash(node, keep);
    RECORD(node->sim, node, kept, .values = {keep, disk->count - keep});
    trace_event(sim, TRACE_DISK_CRASH, node->number, keep, disk->log.count);
    forget_ops(disk);
    disk->batch = 0;
    disk->rejecting = false;
}

/* ---- queueing ---- */

static struct sim_disk_op *note(struct sim_disk *disk, enum sim_disk_op_kind kind)
{
    disk->ops = memory_grow(disk->ops, disk->count, &disk->capacity, sizeof *disk->ops);
    struct sim_disk_op *op = &disk->ops[disk->count++];
    *op = (struct sim_disk_op){.kind = kind};
    return op;
}

static uint64_t seal_of(const struct raft_persist *persist)
{
    uint64_t seal = persist->entry_count;
    for (size_t i = 0; i < persist->entry_count; i++) {
        const struct raft_entry *entry = &persist->entries[i];
        seal =
            (seal ^ entry->chain) * 0x9e3779b97f4a7c15 + entry->index + entry->payload.bytes.size;
    }
    return seal;
}

uint64_t disk_takes_us(struct sim_node *node, enum sim_stream stream)
{
    struct sim *sim = node->sim;
    uint64_t delay =
        world_draw_between(sim, stream, sim->plan.write_min_us, sim->plan.write_max_us);
    if (world_chance(sim, stream, sim->plan.slow_write))
        delay += world_draw(sim, stream, sim->plan.election_us);
    if (sim->world.now_us < node->disk.slow_until_us)
        delay += world_draw(sim, stream, sim->plan.election_us / 2);
    return delay;
}

/* An idle disk starts on the queue: several writes together, anything else alone. */
static void kick(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    if (disk->batch > 0 || disk->count == 0) return;
    size_t together = 0;
    while (together < disk->count && disk->ops[together].kind == DISK_PERSIST)
        together++;
    disk->batch = together > 1 ? 1 + (size_t)world_draw(sim, STREAM_DISK, together) : 1;
    uint64_t delay = disk_takes_us(node, STREAM_DISK);
    if (disk->ops[0].kind != DISK_READ) delay += disk->latency_us;
    if (sim->phase == PHASE_SAFETY && (sim->plan.sluggish >> node->number & 1))
        delay += sim->plan.sluggish_us;
    if (sim->world.now_us < disk->stalled_until_us)
        delay += disk->stalled_until_us - sim->world.now_us;
    world_push_to(node, delay, EVENT_DISK_DONE, 0);
}

void disk_note_persist(struct sim_node *node, const struct raft_persist *persist)
{
    struct sim_disk *disk = &node->disk;
    COVER(node->sim, persists);
    node->sim->result.coverage.persisted_entries += persist->entry_count;
    if (persist->truncate_from > 0 && persist->truncate_from <= disk->intended.count)
        COVER(node->sim, truncations);
    if (disk->rejecting) return; /* rejected with the write before it */
    if (persist->has_hard_state) disk->intended_hard_state = persist->hard_state;
    if (persist->truncate_from > 0) disk_log_cut(&disk->intended, persist->truncate_from - 1);
    for (size_t i = 0; i < persist->entry_count; i++)
        disk_log_push(&disk->intended, &persist->entries[i]);
    struct sim_disk_op *op = note(disk, DISK_PERSIST);
    op->persist = *persist;
    op->seal = seal_of(persist);
    kick(node);
}

void disk_note_bootstrap(struct sim_node *node, struct slice configuration, uint64_t cluster)
{
    struct sim_disk_op *op = note(&node->disk, DISK_BOOTSTRAP);
    op->configuration = blob_new(configuration.data, configuration.size);
    op->cluster = cluster;
    kick(node);
}

void disk_note_read(void *context, uint64_t token, raft_index first, raft_index last,
                    size_t bytes_max)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    COVER(node->sim, log_reads);
    struct sim_disk_op *op = note(&node->disk, DISK_READ);
    op->token = token;
    op->first = first;
    op->last = last;
    op->bytes_max = bytes_max;
    kick(node);
}

void disk_note_switch(struct sim_node *node, enum sim_disk_op_kind kind,
                      struct host_snapshot_job *job)
{
    note(&node->disk, kind)->job = job;
    kick(node);
}

/* ---- carrying out ---- */

/* Returns how many operations of the batch are done. */
static size_t model_batch(struct sim_node *node, struct disk_report *report)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    bool writes = report->kind != DISK_READ;
    if (writes && sim->world.now_us < disk->full_until_us) {
        report->code = ERROR_DISK_FULL;
        if (report->kind < DISK_MAINTAIN)
            COVER(sim, rejections);
        else
            COVER(sim, snapshot_rejections);
        return 0;
    }

    if (disk->fail_next) {
        report->code = ERROR_IO; /* a failed transaction may be durable or not */
        node->expects_fatal = true;
        COVER(sim, disk_errors);
        return !writes || world_chance(sim, STREAM_DISK, 500) ? 0 : disk->batch;
    }
    return disk->batch;
}

static void read_log(struct sim_node *node, const struct sim_disk_op *op,
                     struct disk_report *report)
{
    const struct sim_log *log = &node->disk.log;
    size_t bytes = 0;
    if (op->first <= node->disk.snapshots.base) return; /* compacted away */
    for (raft_index i = op->first; i <= op->last && i <= log->count; i++) {
        const struct raft_entry *entry = &log->entries[i - 1];
        bytes += raft_entry_size(entry);
        if (report->entries.count > 0 && bytes > op->bytes_max) break;
        disk_log_push(&report->entries, entry);
    }
}

static void finish(struct sim_node *node, const struct sim_disk_op *op, struct disk_report *report)
{
    if (op->kind == DISK_READ) {
        read_log(node, op, report);
        return;
    }
    node->sim->extension->store->make_durable(node, op);
    if (op->kind == DISK_ADOPT || op->kind == DISK_INSTALL) report->offset = op->job->meta.size;
    if (op->kind == DISK_INSTALL) intend_log(&node->disk);
    if (op->kind != DISK_PERSIST) return;
    if (report->code == ERROR_OK) report->number = op->persist.sequence;
    if (op->seal == seal_of(&op->persist)) return;
    violation_report(node->sim, node, "persist_memory",
                     "what persist %" PRIu64 " gave was changed before it was reported",
                     op->persist.sequence);
}

/* All queued writes, and those that follow until the node knows of the rejection, are dropped. */
static void drop_writes(struct sim_disk *disk)
{
    size_t kept = 0;
    for (size_t i = 0; i < disk->count; i++) {
        struct sim_disk_op op = disk->ops[i];
        if (op.kind != DISK_PERSIST) disk->ops[kept++] = op;
    }
    disk->count = kept;
    disk->batch = 0;
    disk->rejecting = true;
}

static void take_batch(struct sim_node *node)
{
    struct sim_disk *disk = &node->disk;
    struct sim_disk_op *first = disk->ops;
    struct disk_report *report = memory_zero(1, sizeof *report);
    bool writes = first->kind == DISK_PERSIST || first->kind == DISK_BOOTSTRAP;
    report->kind = first->kind;
    report->number = first->kind == DISK_READ ? first->token : first->persist.sequence;
    if (first->job) report->job = first->job->kind;
    if (first->job) report->number = first->job->token;

    const struct sim_store *store = node->sim->extension->store;
    size_t done = store->run_batch(node, report);
    const struct disk_report result = *report;
    for (size_t i = 0; i < done; i++)
        finish(node, &disk->ops[i], report);

    struct host_snapshot_job *files = NULL;
    if (first->kind == DISK_COMPACT) {
        files = first->job;
        first->job = NULL;
    }

    for (size_t i = 0; i < disk->batch; i++)
        op_free(&disk->ops[i]);
    disk->count -= disk->batch;
    memmove(disk->ops, disk->ops + disk->batch, disk->count * sizeof *disk->ops);
    disk->batch = 0;
    if (writes && report->code != ERROR_OK) drop_writes(disk);

    bool full = report->code == ERROR_DISK_FULL;
    if (files && (report->code == ERROR_OK || full)) {
        /* on a full disk the log keeps its beginning for now */
        disk_report_free(report);
        snapshot_job_push(node, files);
    } else {
        snapshot_job_free(files);
        disk_send_report(node, report, STREAM_DISK, &node->disk.report_us);
    }
    if (store->maintain) store->maintain(node, result.kind, result.code);
}

void disk_on_done(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    if (node->disk.batch > 0) take_batch(node); /* else a rejection came first */
    kick(node);
}

void disk_on_report(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct disk_report *report = event->data;
    struct error error = {.code = report->code};
    if (report->code != ERROR_OK)
        error_set(&error, report->code, "simulated: %s", error_help(report->code));

    trace_event(sim, TRACE_DISK_REPORT, node->number, report->number,
                (uint64_t)report->kind << 32 | (uint64_t)report->code);
    TRACE(sim, node, "disk: %s %" PRIu64 " %s, log %zu",
          report->kind == DISK_READ    ? "read"
          : report->kind >= DISK_ADOPT ? snapshot_job_name(report->job)
                                       : "persisted",
          report->number, error_name(report->code), node->disk.log.count);
    if (report->kind < DISK_MAINTAIN) /* snapshots have their own moments */
        RECORD(node->sim, node, reported, .number = report->number, .values = {report->kind},
               .text = error_name(report->code));

    node_enter(node);
    bool of_job =
        report->kind == DISK_FILE || report->kind == DISK_ADOPT || report->kind == DISK_INSTALL;
    if (report->kind == DISK_MAINTAIN || report->kind == DISK_COMPACT) {
        node->dying =
            true; /* as in src/node/process: the process ends, whatever the host decides */
    } else if (report->code == ERROR_DISK_FULL &&
               (report->kind == DISK_PERSIST || report->kind == DISK_BOOTSTRAP)) {
        node->disk.rejecting = false;
        intend_durable(&node->disk);
    }

    if (report->kind == DISK_PERSIST) {
        host_persisted(node->host, report->number, report->code, &error);
    } else if (report->kind == DISK_BOOTSTRAP) {
        host_bootstrapped(node->host, report->code, &error);
    } else if (report->kind == DISK_READ) {
        host_log_read(node->host, report->number, report->entries.entries, report->entries.count,
                      report->code, &error);
    } else if (of_job) {
        const struct host_snapshot_report done = {report->job, report->number, report->code,
                                                  &error,      report->offset, report->bytes};
        host_snapshot_done(node->host, &done);
    }

    node_leave(node);
    disk_report_free(report);
}

void disk_report_free(void *memory)
{
    struct disk_report *report = memory;
    disk_log_deinit(&report->entries);
    blob_unref(report->bytes.blob);
    memory_free(report);
}

/* ---- what a start finds ---- */

static void push_entry(struct raft_entry **entries, size_t *count, const struct raft_entry *entry)
{
    *entries = memory_resize(*entries, *count + 1, sizeof **entries);
    (*entries)[(*count)++] = *entry;
}

static void model_start_host(struct sim_node *node)
{
    const struct sim_disk *disk = &node->disk;
    const struct sim_log *log = &disk->log;
    struct raft_term_run *runs = NULL;
    struct raft_entry *configurations = NULL, *skips = NULL;
    size_t run_count = 0, configuration_count = 0, skip_count = 0;
    const struct sim_snapshots *snapshots = &disk->snapshots;
    raft_index base = snapshots->base;

    for (size_t i = base; i < log->count; i++) {
        const struct raft_entry *entry = &log->entries[i];
        if (run_count == 0 || runs[run_count - 1].term != entry->term) {
            runs = memory_resize(runs, run_count + 1, sizeof *runs);
            runs[run_count++] = (struct raft_term_run){entry->index, entry->term};
        }
        if (entry->type == RAFT_CONFIGURATION)
            push_entry(&configurations, &configuration_count, entry);
        if (entry->type == RAFT_SKIP) push_entry(&skips, &skip_count, entry);
    }

    const struct raft_entry *last = log->count ? &log->entries[log->count - 1] : NULL;
    struct raft_durable durable = {
        .hard_state = disk->hard_state,
        .last_index = log->count,
        .last_chain = last ? last->chain : 0,
        .last_time_ms = log->count > base ? last->time_ms : 0,
        .runs = runs,
        .run_count = run_count,
        .configurations = configurations,
        .configuration_count = configuration_count,
        .skips = skips,
        .skip_count = skip_count,
        .committed =
            disk->committed > snapshots->meta.index ? disk->committed : snapshots->meta.index,
    };

    if (base > 0)
        durable.base =
            (struct raft_log_base){base, log->entries[base - 1].term, log->entries[base - 1].chain};
    if (snapshots->meta.index > 0)
        durable.snapshot = snapshots->meta;
    else
        durable.snapshot.configuration = disk_configuration(disk);

    host_start(node->host, &durable);
    memory_free(runs);
    memory_free(configurations);
    memory_free(skips);
}

/* ---- helpers ---- */

static void carry_out(struct sim_node *node, const struct raft_persist *persist)
{
    struct sim_disk *disk = &node->disk;
    if (persist->has_hard_state) disk->hard_state = persist->hard_state;
    if (persist->truncate_from > 0) disk_log_cut(&disk->log, persist->truncate_from - 1);
    for (size_t i = 0; i < persist->entry_count; i++)
        disk_log_push(&disk->log, &persist->entries[i]);
    if (persist->committed > disk->committed) disk->committed = persist->committed;
}

/* Switches to a snapshot that was taken or installed, or deletes the beginning of the log. */
static void switch_snapshot(struct sim_node *node, const struct sim_disk_op *op)
{
    struct sim *sim = node->sim;
    struct sim_snapshots *snapshots = &node->disk.snapshots;
    const struct raft_snapshot_meta *meta = &op->job->meta;
    if (op->kind == DISK_COMPACT) {
        if (op->job->up_to <= snapshots->base) return;
        COVER(sim, compactions);
        snapshots->base = op->job->up_to;
        RECORD(sim, node, compacted, .number = snapshots->base);
        return;
    }

    meta_free(&snapshots->meta);
    snapshots->meta = raft_snapshot_meta_copy(meta);
    RECORD(sim, node, snapshot, .number = meta->index,
           .text = op->kind == DISK_ADOPT ? "taken" : "installed");
    TRACE(sim, node, "starts from the snapshot at %" PRIu64 " from now on", meta->index);
    if (op->kind == DISK_ADOPT) {
        COVER(sim, snapshots_taken);
        return;
    }

    COVER(sim, snapshots_installed);
    snapshots->base = meta->index;
    /* The log now ends with the snapshot. Placeholders stand for the entries that it lacks. */
    struct sim_log *log = &node->disk.log;
    disk_log_cut(log, meta->index - 1);
    while (log->count < meta->index)
        disk_log_push(log, &(struct raft_entry){.term = meta->term, .chain = meta->chain});
}

static void model_make_durable(struct sim_node *node, const struct sim_disk_op *op)
{
    if (op->kind == DISK_PERSIST) {
        carry_out(node, &op->persist);
    } else if (op->kind == DISK_BOOTSTRAP) {
        node->disk.configuration = blob_ref(op->configuration);
        node->disk.cluster = op->cluster;
    } else {
        switch_snapshot(node, op);
    }
}

const struct sim_store disk_model = {
    .open = model_open,
    .start_host = model_start_host,
    .run_batch = model_batch,
    .make_durable = model_make_durable,
    .run_file_job = snapshot_job_run,
    .crash = model_crash,
};

void disk_send_report(struct sim_node *node, struct disk_report *report, enum sim_stream stream,
                      uint64_t *last_us)
{
    struct sim *sim = node->sim;
    if (report->kind < DISK_MAINTAIN)
        RECORD(node->sim, node, written, .number = report->number, .values = {report->kind},
               .text = error_name(report->code));
    uint64_t at = sim->world.now_us + world_draw(sim, stream, sim->plan.report_max_us + 1);
    if (at < *last_us) at = *last_us;
    *last_us = at;
    world_push_to(node, at - sim->world.now_us, EVENT_DISK_REPORT, 0)->data = report;
}

void disk_log_push(struct sim_log *log, const struct raft_entry *entry)
{
    log->entries = memory_grow(log->entries, log->count, &log->capacity, sizeof *log->entries);
    assert(entry->payload.blob || entry->payload.bytes.size == 0);
    raft_entry_take(entry);
    log->entries[log->count++] = *entry;
}

void disk_log_cut(struct sim_log *log, size_t count)
{
    while (log->count > count)
        raft_entry_drop(&log->entries[--log->count]);
}

void disk_log_deinit(struct sim_log *log)
{
    disk_log_cut(log, 0);
    memory_free(log->entries);
}

struct slice disk_configuration(const struct sim_disk *disk)
{
    return disk->configuration ? blob_slice(disk->configuration) : (struct slice){0};
}

struct raft_payload payload_keep(struct raft_payload payload)
{
    if (payload.blob || payload.bytes.size == 0)
        return (struct raft_payload){blob_ref(payload.blob), payload.bytes};
    struct blob *copy = blob_new(payload.bytes.data, payload.bytes.size);
    return (struct raft_payload){copy, blob_slice(copy)};
}
