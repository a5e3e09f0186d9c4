/*
 * The real store (src/node/store) as a node's disk, on its own lossy VFS: only its data folder
 * survives a crash.
 *
 * The model (disk.c) says what must be there. A write that the store reports as done is done in the
 * model at once. A write that failed, or during which the process died, is in doubt: that
 * transaction is there as a whole or not at all. The next start opens the folder again, and what
 * the store then reports as durable must equal the model, with or without the transaction in doubt.
 * Anything else breaks the contract (store.h), unless data has rotted: then the store may reject to
 * open, or may have lost the end of the log in the cases listed in rot.c.
 *
 * Draws come from STREAM_DISK; SQLite's own randomness comes from the VFS.
 *
 * A batch of writes is one store_persist, at the virtual moment at which the model's batch would be
 * durable, and store_maintain follows. Pages and checkpoints are small. A crash is a kill or a
 * power cut, before, between or during the VFS calls of a write, a checkpoint, a clean close or an
 * open. The fault disk_full is a quota, and disk_error makes one VFS call fail. A failure without a
 * fault as its cause violates `store_contract`.
 */
#include "native/sim/extension.h"

#include "base/hash.h"
#include "base/memory.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define FOLDER          "/data"
#define WATERMARK_SYNCS 100 /* permille of the writes: the watermark is synced after them */

/* The VFS's name must be unique in this process; nothing depends on it. */
struct sim_real *real_new(uint64_t seed)
{
    struct sim_real *real = memory_zero(1, sizeof *real);
    snprintf(real->name, sizeof real->name, "lossy-%p", (void *)real);
    real->vfs = vfs_lossy_new(real->name, seed);
    return real;
}

void real_free(struct sim_real *real)
{
    if (!real) return;
    assert(!real->open);
    real_forget_doubt(real);
    vfs_lossy_free(real->vfs);
    memory_free(real);
    vfs_lossy_seed_sqlite(NULL);
}

/* ---- a start ---- */

/* While the fault lasts the disk has space for its present files and a little more. */
static void limit(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_real *real = node->disk.extra->real;
    bool full = sim->world.now_us < node->disk.full_until_us;
    if (full && !real->limited)
        vfs_lossy_quota(real->vfs,
                        vfs_lossy_size(real->vfs) + 1 + world_draw(sim, STREAM_DISK, 4096));
    if (!full) vfs_lossy_quota(real->vfs, 0);
    real->limited = full;
}

static uint64_t counted(const struct sim_real *real)
{
    return real->fault == VFS_LOSSY_READ_ERROR ? vfs_lossy_counts(real->vfs).reads
                                               : vfs_lossy_counts(real->vfs).calls;
}

static bool struck(const struct sim_real *real)
{
    return real->armed && counted(real) >= real->strikes_at;
}

static void arm(struct sim_real *real, enum vfs_lossy_fault fault, uint64_t nth)
{
    real->struck_before = real->struck_before || struck(real);
    vfs_lossy_fail(real->vfs, fault, nth);
    real->armed = true;
    real->fault = fault;
    real->strikes_at = nth + counted(real);
}

/* An open may fail only because of a fault that has struck, a full disk, or damage. */
static bool check_open(struct sim_node *node, enum error_code code, const struct error *error)
{
    struct sim *sim = node->sim;
    struct sim_real *real = node->disk.extra->real;
    if (code == ERROR_OK) return true;
    TRACE(sim, node, "its store: %s", error->text);
    if (struck(real)) {
        COUNT(sim, store_failed_opens);
    } else if (code == ERROR_DISK_FULL && real->limited) {
        COVER(sim, rejections);
    } else if (node->disk.extra->rotten) {
        COUNT(sim, store_rots_rejected);
        disk_abandon(node);
    } else {
        violation_report(sim, node, "store_contract", "its store does not open: %s", error->text);
    }
    return false;
}

/* The process has died, or the whole machine. After that the store closes its files, which writes
 * nothing any more. */
static void cut_power(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_real *real = node->disk.extra->real;
    /* 0: only the process is killed; 1: all unsynced writes are lost; 2: some of them are lost */
    uint64_t loss = world_draw_between(sim, STREAM_DISK, real->loses_power ? 1 : 0, 2);
    if (real_dead(real)) COUNT(sim, store_crashes);
    if (loss == 0) {
        vfs_lossy_kill(real->vfs);
    } else {
        COUNT(sim, store_power_cuts);
        vfs_lossy_power_cut(real->vfs, loss == 1 ? VFS_LOSSY_LOSE_ALL : VFS_LOSSY_LOSE_SOME);
    }
    trace_event(sim, TRACE_STORE, node->number, loss, vfs_lossy_counts(real->vfs).calls);
    TRACE(sim, node, "its disk: %s, after %" PRIu64 " calls", loss == 0 ? "killed" : "power cut",
          vfs_lossy_counts(real->vfs).calls);
    store_close(real->open);
    real->open = NULL;
    real->armed = false;
}

static void disarm(struct sim_real *real)
{
    vfs_lossy_fail(real->vfs, VFS_LOSSY_ERROR, 0);
    real->armed = false;
}

static uint64_t fingerprint_meta(const struct raft_snapshot_meta *meta)
{
    if (meta->index == 0) return 0;
    struct buffer bytes = {0};
    raft_snapshot_meta_encode(meta, &bytes);
    uint64_t hash = hash_bytes(bytes.data, bytes.size);
    buffer_deinit(&bytes);
    return hash;
}

static struct sim_fingerprint fingerprint_found(const struct sim_real *real)
{
    const struct raft_durable *durable = store_durable(real->open);
    return (struct sim_fingerprint){
        .hard_state = durable->hard_state,
        .cluster = store_identity(real->open)->cluster,
        .last = durable->last_index,
        .chain = durable->last_chain,
        .snapshot = durable->snapshot.index,
        .base = durable->base.index,
        .meta = fingerprint_meta(&durable->snapshot),
    };
}

static struct sim_fingerprint fingerprint_model(const struct sim_disk *disk)
{
    size_t count = disk->log.count;
    return (struct sim_fingerprint){
        .hard_state = disk->hard_state,
        .cluster = disk->cluster,
        .last = count,
        .chain = count ? disk->log.entries[count - 1].chain : 0,
        .snapshot = disk->snapshots.meta.index,
        .base = disk->snapshots.base,
        .meta = fingerprint_meta(&disk->snapshots.meta),
    };
}

static void fingerprint_switch(struct sim_fingerprint *fingerprint, const struct sim_disk_op *op,
                               uint64_t *chains)
{
    const struct raft_snapshot_meta *meta = &op->job->meta;
    if (op->kind == DISK_COMPACT) {
        if (op->job->up_to > fingerprint->base) fingerprint->base = op->job->up_to;
        return;
    }
    fingerprint->snapshot = meta->index;
    fingerprint->meta = fingerprint_meta(meta);
    if (op->kind == DISK_ADOPT) return;
    fingerprint->last = fingerprint->base = meta->index;
    chains[meta->index] = meta->chain;
}

/* Returns the fingerprint of the model with the transaction in doubt. */
static struct sim_fingerprint fingerprint_doubt(const struct sim_disk *disk)
{
    const struct sim_real *real = disk->extra->real;
    struct sim_fingerprint fingerprint = fingerprint_model(disk);
    size_t max = disk->log.count;
    for (size_t i = 0; i < real->doubt_count; i++) {
        const struct sim_disk_op *op = &real->doubt[i];
        max += op->persist.entry_count;
        if (op->kind == DISK_INSTALL && op->job->meta.index > max) max = op->job->meta.index;
    }
    uint64_t *chains = memory_zero(max + 1, sizeof *chains);
    for (size_t i = 0; i < disk->log.count; i++)
        chains[i + 1] = disk->log.entries[i].chain;
    for (size_t i = 0; i < real->doubt_count; i++) {
        const struct sim_disk_op *op = &real->doubt[i];
        const struct raft_persist *persist = &op->persist;
        if (op->kind == DISK_BOOTSTRAP) fingerprint.cluster = op->cluster;
        if (op->job) fingerprint_switch(&fingerprint, op, chains);
        if (persist->has_hard_state) fingerprint.hard_state = persist->hard_state;
        if (persist->truncate_from && persist->truncate_from <= fingerprint.last)
            fingerprint.last = persist->truncate_from - 1;
        for (size_t j = 0; j < persist->entry_count; j++)
            chains[++fingerprint.last] = persist->entries[j].chain;
    }
    fingerprint.chain = chains[fingerprint.last];
    memory_free(chains);
    return fingerprint;
}

static bool rest_agrees(const struct sim_node *node)
{
    const struct sim_disk *disk = &node->disk;
    const struct raft_durable *durable = store_durable(disk->extra->real->open);
    const struct identity *identity = store_identity(disk->extra->real->open);

    bool empty = disk->log.count == disk->snapshots.base;
    uint64_t time_ms = empty ? 0 : disk->log.entries[disk->log.count - 1].time_ms;
    return identity->incarnation == disk->incarnation && strcmp(identity->id, node->id.text) == 0 &&
           slice_equal(store_first_configuration(disk->extra->real->open),
                       disk_configuration(disk)) &&
           durable->last_time_ms == time_ms;
}

/* A leader that has counted the lost entries notices the loss (raft/leader.c), which the checks do
 * not follow. */
static bool may_have_counted(struct sim_node *node)
{
    for (unsigned n = 0; n < node->sim->plan.nodes; n++) {
        const struct sim_node *other = &node->sim->nodes[n];
        if (other->role == RAFT_LEADER && other->term <= node->disk.hard_state.term) return true;
    }
    return false;
}

/* Has the store dropped its last batch because of damage, and reported that? */
static bool reported_rot(const struct sim_disk *disk, const struct sim_fingerprint *found)
{
    const struct raft_position end = {disk_term(disk, disk->log.count), disk->log.count};
    return disk->extra->rotten && rot_took_last_batch(disk->extra->real, found) &&
           raft_position_reaches(store_durable(disk->extra->real->open)->dropped, end);
}

/* The node counts as lost until its log has reached its previous end again. */
static void follow_loss(struct sim_node *node, raft_index last)
{
    struct sim_disk *disk = &node->disk;
    const struct raft_position end = {disk_term(disk, disk->log.count), disk->log.count};
    COUNT(node->sim, store_rots_dropped);
    TRACE(node->sim, node, "has lost entries %" PRIu64 " to %" PRIu64 ", and goes on", last + 1,
          end.index);
    if (raft_position_reaches(end, disk->extra->lost)) disk->extra->lost = end;
    disk_log_cut(&disk->log, last);
}

/* The store reports dropped entries for as long as they are missing, and never without a cause. */
static void judge_dropped(struct sim_node *node)
{
    struct sim_disk *disk = &node->disk;
    struct sim_real *real = disk->extra->real;
    struct raft_position dropped = store_durable(real->open)->dropped;
    bool news = !raft_position_reaches(real->dropped, dropped);
    if (news && !disk->extra->rotten) COUNT(node->sim, store_tears_dropped);
    if (news && !disk->extra->rotten && real->doubt_count == 0)
        violation_report(node->sim, node, "store_contract",
                         "its store drops entry %" PRIu64 " without a cause", dropped.index);
    if (disk_lacks_lost(disk) && !raft_position_reaches(dropped, disk->extra->lost))
        violation_report(node->sim, node, "store_contract",
                         "its store forgets that it lacks entry %" PRIu64, disk->extra->lost.index);
    real->dropped = dropped;
}

/* Compares the open store with the model. Returns false if data is lost, so that the node must not
 * go on. */
static bool judge(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    struct sim_real *real = disk->extra->real;
    struct sim_fingerprint found = fingerprint_found(real), model = fingerprint_model(disk),
                           doubt = fingerprint_doubt(disk);
    trace_mix(sim, found.chain ^ found.last);
    trace_mix(sim, found.hard_state.term);
    bool with = real->doubt_count > 0 && fingerprint_equal(&found, &doubt);
    if (with && !fingerprint_equal(&found, &model)) {
        COUNT(sim, store_kept_doubts);
        for (size_t i = 0; i < real->doubt_count; i++)
            disk_carry_out(node, &real->doubt[i]);
    } else if (reported_rot(disk, &found)) {
        if (may_have_counted(node)) {
            disk_abandon(node);
            return false;
        }
        follow_loss(node, found.last);
    } else if (!fingerprint_equal(&found, &model)) {
        if (disk->extra->rotten && rot_undetectable(real, &found)) {
            COUNT(sim, store_rots_undetectable);
            disk_abandon(node);
        } else {
            violation_report(sim, node, "store_contract",
                             "its store opens with term %" PRIu64 " '%s' log %" PRIu64
                             " cluster %" PRIx64 "; it had reported term "
                             "%" PRIu64 " '%s' log %" PRIu64 " cluster %" PRIx64
                             " (%zu writes in doubt)",
                             found.hard_state.term, found.hard_state.vote.text, found.last,
                             found.cluster, model.hard_state.term, model.hard_state.vote.text,
                             model.last, model.cluster, real->doubt_count);
        }
        return false;
    }
    judge_dropped(node);
    if (!rest_agrees(node))
        violation_report(sim, node, "store_contract",
                         "its store opens with another identity or first configuration");
    if (!real_own_snapshot(node))
        violation_report(sim, node, "store_contract",
                         "the snapshot that it starts from is not the one that was taken");
    if (!disk->extra->snapshot_lost) {
        if (disk->extra->rotten) COUNT(sim, store_rots_harmless);
        disk->extra->rotten = false; /* every row has been read, so the damage is harmless */
        real->damage.kind = DAMAGE_NONE;
    }
    real_forget_doubt(real);
    /* may be less than before, after a power cut */
    disk->committed = store_durable(real->open)->committed;
    real_remember(node);
    real->synced = true;
    return true;
}

bool real_begin(struct sim_node *node, bool faults)
{
    struct sim *sim = node->sim;
    struct sim_real *real = node->disk.extra->real;
    assert(!real->open);
    const struct store_options options = {
        .folder = FOLDER,
        .vfs = real->name,
        .id = node->id.text,
        .incarnation = node->disk.incarnation,
        .page_size = sim->plan.page_size,
        .checkpoint_pages = sim->plan.checkpoint_pages,
        .snapshot_block = sim->plan.snapshot_block,
        /* Some nodes have a journal from their first append, others never. */
        .segment_bytes = sim->plan.page_size * (4u << (node->disk.incarnation >> 1) % 4),
        .journal_after_bytes = (node->disk.incarnation >> 3) % 3 ? 1 : UINT32_MAX,
    };
    limit(node);
    if (faults && world_chance(sim, STREAM_DISK, sim->plan.open_fails)) {
        static const enum vfs_lossy_fault kinds[] = {VFS_LOSSY_CRASH, VFS_LOSSY_CRASH,
                                                     VFS_LOSSY_ERROR, VFS_LOSSY_READ_ERROR};
        enum vfs_lossy_fault kind = kinds[world_draw(sim, STREAM_DISK, 4)];
        arm(real, kind,
            1 + world_draw(sim, STREAM_DISK, world_chance(sim, STREAM_DISK, 500) ? 4 : 60));
    }
    struct error error;
    real->failed = real->struck_before = false;
    real->sealed = rot_sealed(real);
    vfs_lossy_seed_sqlite(real->vfs);
    enum error_code code = store_open(&options, &real->open, &error);
    trace_event(sim, TRACE_STORE, node->number, (uint64_t)code, vfs_lossy_counts(real->vfs).calls);
    trace_mix(sim, vfs_lossy_counts(real->vfs).reads);
    if (check_open(node, code, &error)) {
        if (!struck(real)) disarm(real);
        if (judge(node)) return true;
    }
    cut_power(node);
    return false;
}

bool fingerprint_equal(const struct sim_fingerprint *a, const struct sim_fingerprint *b)
{
    return a->hard_state.term == b->hard_state.term &&
           raft_id_equal(&a->hard_state.vote, &b->hard_state.vote) &&
           a->hard_state.promise_us == b->hard_state.promise_us && a->cluster == b->cluster &&
           a->last == b->last && a->chain == b->chain && a->snapshot == b->snapshot &&
           a->base == b->base && a->meta == b->meta;
}

/* ---- what is in doubt ---- */

void real_forget_doubt(struct sim_real *real)
{
    for (size_t i = 0; i < real->doubt_count; i++) {
        struct sim_disk_op *op = &real->doubt[i];
        for (size_t j = 0; j < op->persist.entry_count; j++)
            raft_entry_drop(&op->persist.entries[j]);
        memory_free((void *)(uintptr_t)op->persist.entries);
        blob_unref(op->configuration);
        snapshot_job_free(op->job);
    }
    memory_free(real->doubt);
    real->doubt = NULL;
    real->doubt_count = 0;
}

/* Copies the operations, because the host's memory ends with its process. */
static void keep_doubt(struct sim_real *real, const struct sim_disk_op *ops, size_t count)
{
    assert(real->doubt_count == 0);
    real->doubt = memory_zero(count, sizeof *real->doubt);
    for (size_t i = 0; i < count; i++) {
        struct sim_disk_op *op = &real->doubt[i];
        *op = ops[i];
        op->configuration = blob_ref(op->configuration);
        if (op->job) op->job = snapshot_job_copy(op->job);
        struct sim_log copy = {0};
        for (size_t j = 0; j < op->persist.entry_count; j++)
            disk_log_push(&copy, &op->persist.entries[j]);
        op->persist.entries = copy.entries;
    }
    real->doubt_count = count;
}

/* ---- carrying out ---- */

static enum error_code read_entries(struct sim_node *node, const struct sim_disk_op *op,
                                    struct disk_report *report)
{
    struct sim_real *real = node->disk.extra->real;
    const struct sim_log *log = &node->disk.log;
    struct store_entries found;
    struct error error;
    vfs_lossy_seed_sqlite(real->vfs);
    enum error_code code =
        store_read(real->open, op->first, op->last, op->bytes_max, &found, &error);
    code = real_failing(node, code, &error);
    if (code != ERROR_OK) return code;
    /* A read can be queued behind the installation of a snapshot that replaces its entries. */
    const bool is_in_log = op->first > node->disk.snapshots.base && op->first <= log->count;
    bool same = found.count > 0 || !is_in_log || op->first > op->last;
    for (size_t i = 0; i < found.count; i++) {
        raft_index index = op->first + i;
        same = same && index <= log->count && found.entries[i].index == index &&
               found.entries[i].chain == log->entries[index - 1].chain;
        disk_log_push(&report->entries, &found.entries[i]);
    }
    store_entries_free(&found);
    if (!same && !node->disk.extra->rotten)
        violation_report(node->sim, node, "store_contract",
                         "entries read from %" PRIu64 " are not those written", op->first);
    if (!same) node->expects_fatal = true; /* the host must notice */
    return code;
}

/* Runs one transaction: several writes, a bootstrap, a switch to a snapshot, or a compaction. */
static enum error_code transact(struct sim_node *node, const struct sim_disk_op *ops, size_t count)
{
    struct sim_real *real = node->disk.extra->real;
    struct error error;
    enum error_code code;
    bool had_failed = real->failed;
    vfs_lossy_seed_sqlite(real->vfs);
    if (ops->kind == DISK_BOOTSTRAP) {
        struct slice configuration = slice_of(ops->configuration->data, ops->configuration->size);
        code = store_bootstrap(real->open, configuration, ops->cluster, &error);
    } else if (ops->job) {
        const struct raft_snapshot_meta *meta = &ops->job->meta;
        if (!snapshot_switch_sound(node, ops)) return ERROR_OK; /* the store would assert */
        code = ops->kind == DISK_ADOPT     ? store_adopt(real->open, meta, &error)
               : ops->kind == DISK_INSTALL ? store_install(real->open, meta, &error)
                                           : store_compact(real->open, ops->job->up_to, &error);
    } else {
        const struct raft_persist **writes = memory_zero(count, sizeof *writes);
        for (size_t i = 0; i < count; i++)
            writes[i] = &ops[i].persist;
        code = store_persist(real->open, writes, count, &error);
        memory_free(writes);
    }
    code = real_failing(node, code, &error);
    if (code != ERROR_OK && code != ERROR_DISK_FULL && !had_failed) keep_doubt(real, ops, count);
    return code;
}

size_t real_batch(struct sim_node *node, struct disk_report *report)
{
    struct sim_disk *disk = &node->disk;
    const struct sim_disk_op *ops = disk->ops;
    real_prepare(node, report->kind == DISK_READ);
    if (report->kind == DISK_READ) {
        report->code = read_entries(node, ops, report);
        return 0;
    }
    report->code = transact(node, ops, disk->batch);
    return report->code == ERROR_OK ? disk->batch : 0;
}

void real_prepare(struct sim_node *node, bool reading)
{
    struct sim *sim = node->sim;
    struct sim_real *real = node->disk.extra->real;
    limit(node);
    if (node->disk.fail_next) {
        node->disk.fail_next = false;
        reading = reading || world_chance(sim, STREAM_DISK, 200);
        arm(real, reading ? VFS_LOSSY_READ_ERROR : VFS_LOSSY_ERROR,
            1 + world_draw(sim, STREAM_DISK, 12));
    }
    bool may_die = sim->phase == PHASE_SAFETY && !sim->options.manual && !real->armed;
    if (may_die && world_chance(sim, STREAM_DISK, sim->plan.store_dies))
        arm(real, VFS_LOSSY_CRASH, 1 + world_draw(sim, STREAM_DISK, 12));
}

void real_remember(struct sim_node *node)
{
    struct sim_real *real = node->disk.extra->real;
    struct sim_fingerprint fingerprint = fingerprint_model(&node->disk);
    if (real->fingerprint_count > 0 &&
        fingerprint_equal(&fingerprint, &real->fingerprints[real->fingerprint_count - 1]))
        return;
    if (real->fingerprint_count == SIM_FINGERPRINTS) {
        memmove(real->fingerprints, real->fingerprints + 1,
                (SIM_FINGERPRINTS - 1) * sizeof *real->fingerprints);
        real->fingerprint_count--;
    }
    real->fingerprints[real->fingerprint_count++] = fingerprint;
    real->synced = false;
}

enum error_code real_failing(struct sim_node *node, enum error_code code, const struct error *error)
{
    struct sim *sim = node->sim;
    struct sim_real *real = node->disk.extra->real;
    if (code == ERROR_OK) return code;
    TRACE(sim, node, "its store: %s", error->text);
    if (code == ERROR_DISK_FULL) COVER(sim, rejections);
    bool explained = struck(real) || real->struck_before || node->disk.extra->rotten ||
                     (code == ERROR_DISK_FULL && real->limited);
    if (!explained)
        violation_report(sim, node, "store_contract", "its store fails without a cause: %s",
                         error->text);
    if (code == ERROR_DISK_FULL) return code;
    if (!real->failed) COVER(sim, disk_errors);
    if (!real->failed && node->disk.extra->rotten) COUNT(sim, rots_read);
    real->failed = true;
    node->expects_fatal = true;
    return code;
}

enum error_code real_maintain(struct sim_node *node)
{
    struct sim_real *real = node->disk.extra->real;
    struct error error;
    if (real->failed) return ERROR_OK; /* the failure has been reported */
    uint64_t before = store_counters(real->open).checkpoints;
    vfs_lossy_seed_sqlite(real->vfs);
    enum error_code code = real_failing(node, store_maintain(real->open, &error), &error);
    node->sim->extra->counts.store_checkpoints += store_counters(real->open).checkpoints - before;
    if (code != ERROR_OK || !world_chance(node->sim, STREAM_DISK, WATERMARK_SYNCS)) return code;
    code =
        real_failing(node, store_sync_watermark(real->open, node->disk.committed, &error), &error);
    if (code == ERROR_OK) real->synced = true;
    return code;
}

/* ---- crashes ---- */

/* Returns how many operations from `at` on, and before `max`, form one transaction. */
static size_t writes_from(const struct sim_disk *disk, size_t at, size_t max)
{
    size_t count = 0;
    while (at + count < max && disk->ops[at + count].kind == DISK_PERSIST)
        count++;
    return count == 0 && at < max && disk->ops[at].kind != DISK_READ ? 1 : count;
}

/* Carries out the first `keep` operations. Returns false if the store has failed or rejects. */
static bool finish_kept(struct sim_node *node, size_t keep)
{
    struct sim_disk *disk = &node->disk;
    for (size_t at = 0; at < keep;) {
        const struct sim_disk_op *ops = &disk->ops[at];
        size_t count = writes_from(disk, at, keep);
        if (count == 0) {
            at++; /* a read, which nobody waits for any more */
            continue;
        }
        if (disk->extra->real->failed || transact(node, ops, count) != ERROR_OK) return false;
        for (size_t i = 0; i < count; i++) {
            COVER(node->sim, kept_writes);
            disk_carry_out(node, &ops[i]);
        }
        real_remember(node);
        at += count;
    }
    return !disk->extra->real->failed;
}

/* The machine dies during the next transaction or the maintenance after it. */
static void die_midway(struct sim_node *node, size_t from)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    struct sim_real *real = disk->extra->real;
    while (from < disk->count && disk->ops[from].kind == DISK_READ)
        from++;
    arm(real, VFS_LOSSY_CRASH, 1 + world_draw(sim, STREAM_DISK, 12));
    size_t count = writes_from(disk, from, disk->count);
    const struct sim_disk_op *ops = &disk->ops[from];
    if (count > 0 && transact(node, ops, count) == ERROR_OK) {
        for (size_t i = 0; i < count; i++)
            disk_carry_out(node, &ops[i]);
        real_remember(node);
    }
    real_maintain(node);
}

void real_crash(struct sim_node *node, size_t keep)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    struct sim_real *real = disk->extra->real;
    if (!real->open) return;
    limit(node);
    bool alive = finish_kept(node, keep);
    for (size_t i = keep; i < disk->count; i++) {
        if (disk->ops[i].kind != DISK_READ) COVER(sim, lost_writes); /* except for those in doubt */
    }
    if (alive && !node->stopped && world_chance(sim, STREAM_DISK, 600))
        die_midway(node, disk->rejecting ? disk->count : keep);
    if (alive && node->stopped) {
        if (world_chance(sim, STREAM_DISK, 300))
            arm(real, VFS_LOSSY_CRASH, 1 + world_draw(sim, STREAM_DISK, 40));
        vfs_lossy_seed_sqlite(real->vfs);
        store_close(real->open);
        real->open = NULL;
    }
    cut_power(node);
}

/* ---- faults ---- */

void real_heal(struct sim_node *node)
{
    struct sim_real *real = node->disk.extra->real;
    if (!struck(real)) disarm(real);
    limit(node);
}

bool real_dead(const struct sim_real *real)
{
    return struck(real) && real->fault == VFS_LOSSY_CRASH;
}
