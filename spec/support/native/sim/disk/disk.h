/*
 * What the specs add to a node's disk: checks of the writes, the real store beside the model, and
 * damage to either.
 *
 * With the real store, the model says what must be there. Each write goes to the store first, and
 * into the model once the store reports it as done. After a crash the next start opens the store
 * again and compares.
 */
#ifndef MOONCLAVE_NATIVE_SIM_DISK_DISK_H
#define MOONCLAVE_NATIVE_SIM_DISK_DISK_H

#include "node/store/snapshot/snapshot.h"
#include "node/store/store.h"
#include "tools/sim/disk/internal.h"
#include "tools/sim/disk/vfs_lossy.h"

/* What the extension knows of one disk, in addition to struct sim_disk. */
struct extension_disk {
    struct sim_real *real; /* the real store; null: there is only the model */
    struct host_last_hash last_hash;
    /* the node has learned that its state is wrong, and may still have that state */
    bool knows_divergence;

    /* The log, in this process. */
    bool retries;      /* the next write repeats what a full disk has rejected */
    uint64_t sequence; /* of the last write queued */
    uint64_t asked_us; /* since when writes are under way without a report; 0: none is */
    /* when writes were last found to stall, or to be slow several times; 0: never */
    uint64_t stalled_us;
    unsigned slow_streak; /* how many writes in a row were slow */

    /* Snapshots, in this process. */
    bool switching;        /* an install is done, and the node does not know that yet */
    raft_index installing; /* the newest snapshot whose install the node has asked for */
    bool received;         /* the node has asked about an incoming snapshot */
    bool taking;           /* the node is taking a snapshot */
    bool damaged;          /* the snapshot being taken is of a damaged state */

    /* Small disks. */
    uint64_t capacity_bytes; /* 0: no limit */
    raft_index released;     /* the node has asked to delete its log up to here */

    /* Damage. */
    bool rotten;          /* the disk is damaged, and nobody has noticed yet */
    raft_index rot_index; /* in the model: the damaged entry; 0: the hard state */
    struct raft_position
        lost; /* the log ended here before damage took reported entries; index 0: it has not */
    /* in the model: the snapshot with a damaged byte at snapshot_rot_at; 0: none */
    raft_index snapshot_rot_index;
    uint64_t snapshot_rot_at;
    bool snapshot_lost; /* a snapshot's damage has been found, and is beyond repair */

    /* The SQL tables. */
    bool sql_harmed;       /* a fault has cost the node its file, and it has no copy yet */
    bool sql_flipped;      /* that fault is a flipped bit, and the node still has the file */
    bool sql_stale;        /* the same for a lost or misplaced write */
    bool sql_copy_flipped; /* the copy that it is receiving has a flipped bit */
    bool sql_scan_failed;  /* since the file was opened */
    raft_index sql_upload; /* of the backup whose file the node has checked */
};

/* ---- store.c, files.c ---- */

extern const struct sim_store extension_store;

void disk_extra_new(struct sim_node *node); /* for a disk that has just got its incarnation */
void disk_extra_free(struct extension_disk *extra);
/* Makes a write durable in the model, and checks it. */
void disk_carry_out(struct sim_node *node, const struct sim_disk_op *op);
/* Called before a write is queued, and before the host gets a report. */
void disk_see_persist(struct sim_node *node, const struct raft_persist *persist);
void disk_see_report(struct sim_node *node, const struct disk_report *report);
/* Returns whether the store allows this switch to a snapshot, and reports a violation if not. */
bool snapshot_switch_sound(struct sim_node *node, const struct sim_disk_op *op);
enum error_code files_run_job(struct sim_node *node, struct host_snapshot_job *job,
                              struct disk_report *report);
void files_crash(struct sim_node *node); /* in place of snapshots_crash, on the real store */

/* ---- faults: rot.c, capacity.c ---- */

/* Have writes lately been so slow that the node, as leader, may have transferred leadership? */
bool disk_has_stalled(const struct sim_node *node);
bool disk_lacks_lost(const struct sim_disk *disk); /* Is the log still short of `lost`? */
/* Faults. Those that return a bool return false if there is nothing to damage. */
bool disk_rot(struct sim_node *node); /* damages any durable data */
/* damages the newest batch in the journal of a node that is down */
bool disk_rot_last_batch(struct sim_node *node);
bool disk_lose_tail(struct sim_node *node);  /* a node that is down loses its last durable writes */
void disk_lose_power(struct sim_node *node); /* crashes a node with the real store by a power cut */
/* finds out whether damage is harmless or the node is lost */
void disk_settle(struct sim_node *node);
void disk_note_measure(void *context, const struct host_release *release);
/* in the log or under the snapshot; 0: missing */
raft_term disk_term(const struct sim_disk *disk, raft_index index);
/* The data is lost for good and the node stays down, as when an operator finds that its store does
 * not open. */
void disk_abandon(struct sim_node *node);
/* repeats a compaction that a full disk has rejected */
void disk_compact_again(struct sim_node *node);
/* Is a small disk too full for so many more bytes? */
bool capacity_rejects(struct sim_node *node, uint64_t bytes);
bool snapshots_rot(struct sim_node *node); /* false: there is no complete file to damage */
void disk_on_measured(struct sim *sim, struct sim_event *event);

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
