/*
 * What the disk's files share: the model, the real store beside it, and damage to either.
 *
 * With the real store, the model says what must be there. Each write goes to the store first, and
 * into the model once the store reports it as done. After a crash the next start opens the store
 * again and compares.
 */
#ifndef MOONCLAVE_SIM_DISK_INTERNAL_H
#define MOONCLAVE_SIM_DISK_INTERNAL_H

#include "sim/disk/vfs_lossy.h"
#include "sim/internal.h"
#include "store/snapshot/snapshot.h"
#include "store/store.h"

/* The result of an operation, on its way to the node. */
struct disk_report {
    enum sim_disk_op_kind kind;
    enum error_code code;
    uint64_t number; /* the sequence of a write, or the token of a read or a job */
    struct sim_log entries;
    enum host_snapshot_kind job;
    uint64_t offset;
    struct raft_payload bytes; /* owned */
};

/* ---- disk.c ---- */

/* makes a write durable in the model */
void disk_carry_out(struct sim_node *node, const struct sim_disk_op *op);
/* draws the duration of one operation */
uint64_t disk_takes_us(struct sim_node *node, enum sim_stream stream);
/* takes a reference to the payload */
void disk_log_push(struct sim_log *log, const struct raft_entry *entry);
void disk_log_cut(struct sim_log *log, size_t count); /* keeps at most `count` entries */
void disk_log_deinit(struct sim_log *log);
/* takes it */
void disk_note_switch(struct sim_node *node, enum sim_disk_op_kind kind,
                      struct host_snapshot_job *job);
/* Takes a report and sends it to the node. It arrives no earlier than *last_us, which is then set
 * to its arrival. */
void disk_send_report(struct sim_node *node, struct disk_report *report, enum sim_stream stream,
                      uint64_t *last_us);
/* The data is lost for good and the node stays down, as when an operator finds that its store does
 * not open. */
void disk_abandon(struct sim_node *node);
/* repeats a compaction that a full disk has refused */
void disk_compact_again(struct sim_node *node);

/* ---- capacity.c ---- */

/* Is a small disk too full for so many more bytes? */
bool capacity_refuses(struct sim_node *node, uint64_t bytes);

/* ---- snapshot.c ---- */

const char *snapshot_job_name(enum host_snapshot_kind kind);
struct host_snapshot_job *snapshot_job_copy(const struct host_snapshot_job *job);
void snapshot_job_free(struct host_snapshot_job *job);
/* takes it, and queues it */
void snapshot_job_push(struct sim_node *node, struct host_snapshot_job *job);
void snapshots_begin(struct sim_node *node); /* a process begins */
void snapshots_discard_incoming(struct sim_node *node);
void snapshots_crash(struct sim_node *node);
void snapshots_deinit(struct sim_snapshots *snapshots);
bool snapshots_rot(struct sim_node *node); /* false: there is no complete file to damage */

/* ---- switch.c ---- */

/* Does the store allow this switch? If not, this reports a violation. */
bool snapshot_switch_sound(struct sim_node *node, const struct sim_disk_op *op);
/* makes it durable in the model */
void snapshot_switch(struct sim_node *node, const struct sim_disk_op *op);

/* ---- real.c, real_snapshot.c ---- */

/* A summary of what a node has durable. The chain covers every entry. */
struct sim_fingerprint {
    struct raft_hard_state hard_state;
    uint64_t cluster;
    raft_index last;
    uint64_t chain;
    raft_index snapshot, base;
    uint64_t meta; /* a hash of the snapshot's meta; 0: none */
};

#define SIM_FINGERPRINTS 64
#define SIM_SECTOR       512

enum sim_damage_kind {
    DAMAGE_NONE,
    DAMAGE_BIT,
    DAMAGE_BYTE,
    DAMAGE_ZEROS,
    DAMAGE_COPY,
    DAMAGE_TAIL
};

struct sim_damage {
    enum sim_damage_kind kind;
    const char *file;
    uint64_t at;
    size_t size;
};

struct sim_real {
    struct vfs_lossy *vfs;
    char name[40];      /* of the VFS */
    struct store *open; /* null: closed */
    bool failed;        /* the store has reported a fatal error, and does nothing any more */
    bool limited;       /* the disk is full */
    bool armed;         /* a fault is due, or has struck */
    bool struck_before; /* an earlier fault has struck, which the store may not have reported yet */
    enum vfs_lossy_fault fault;
    uint64_t strikes_at;
    struct sim_disk_op *doubt; /* a transaction that may be durable or not; owned */
    size_t doubt_count;
    /* after the last transactions reported, oldest first */
    struct sim_fingerprint fingerprints[SIM_FINGERPRINTS];
    size_t fingerprint_count;
    struct sim_damage damage;
    bool loses_power; /* the next crash is a power cut */
    bool synced;      /* the watermark was synced after the last write that was reported */
    uint32_t sealed; /* bytes of the open segment that the watermark covered before the last open */
    struct raft_position dropped; /* what the store reported at the last open */
    char segment[24];             /* the name of a damaged file of the journal */
};

struct sim_real *real_new(uint64_t seed);
void real_free(struct sim_real *real);
/* Opens the store and compares it with the model. false: the process does not start now, or never
 * again. */
bool real_begin(struct sim_node *node, bool faults);
/* Carries out the batch, and returns how many writes are done. For a read the report gets the
 * entries. */
size_t real_batch(struct sim_node *node, struct disk_report *report);
/* before a call of the store: sets the quota, arms a fault */
void real_prepare(struct sim_node *node, bool reading);
/* Checks that a failure has a cause, and returns its code. Except for a full disk, a failure ends
 * the process. */
enum error_code real_failing(struct sim_node *node, enum error_code code,
                             const struct error *error);
/* Carries out a job on snapshot files. The report gets bytes and offset. */
enum error_code real_file_job(struct sim_node *node, const struct host_snapshot_job *job,
                              struct disk_report *report);
/* Does the node start from the bytes that were taken? */
bool real_own_snapshot(struct sim_node *node);
/* notes the model's fingerprint as reported by the store */
void real_remember(struct sim_node *node);
enum error_code real_maintain(struct sim_node *node);
bool real_dead(const struct sim_real *real); /* Has the machine died during a call? */
/* The first `keep` of the queued operations are still done; then the process or the machine
 * dies. */
void real_crash(struct sim_node *node, size_t keep);
void real_heal(struct sim_node *node);
void real_forget_doubt(struct sim_real *real);
bool fingerprint_equal(const struct sim_fingerprint *a, const struct sim_fingerprint *b);

/* ---- rot.c ---- */

/* Does the damage explain that the store opens with `found`, which lacks the last batch that it has
 * reported? */
bool rot_took_last_batch(const struct sim_real *real, const struct sim_fingerprint *found);
/* Does the damage explain that the store opens with `found` and reports nothing? */
bool rot_undetectable(const struct sim_real *real, const struct sim_fingerprint *found);
/* the bytes of the open segment that the watermark covers now */
uint32_t rot_sealed(const struct sim_real *real);

#endif
