/*
 * What the disk's files share: the model (disk.c), the real store beside it (disk_real.c), and damage to either
 * (disk_rot.c, disk_wal.c). The rest of the simulator needs internal.h only.
 *
 * With the real store, the model says what must be there. Each write goes to the store first, and into the model once
 * the store reports it as done. After a crash the next start opens the store again and compares.
 */
#ifndef MOONCLAVE_SIM_DISK_DISK_H
#define MOONCLAVE_SIM_DISK_DISK_H

#include "sim/internal.h"
#include "sim/disk/vfs_lossy.h"
#include "store/snapshot/snapshot.h"
#include "store/store.h"

struct disk_report {
    enum sim_disk_op_kind kind;
    enum error_code code;
    uint64_t number; /* sequence, or token */
    struct sim_log entries;
    enum host_snapshot_kind job; /* of a snapshot */
    uint64_t offset;
    struct raft_payload bytes; /* owned */
};

/* ---- disk.c ---- */

void disk_carry_out(struct sim_node *node, const struct sim_disk_op *op); /* makes a write durable in the model */
uint64_t disk_takes_us(struct sim_node *node, enum sim_stream stream);    /* for one operation */
/* Room for one more at the end of a queue: head ... head + count. */
void *disk_queue_room(void *items, size_t *head, size_t count, size_t *capacity, size_t size);
void disk_log_push(struct sim_log *log, const struct raft_entry *entry); /* takes a reference */
void disk_log_cut(struct sim_log *log, size_t count);
void disk_note_switch(struct sim_node *node, enum sim_disk_op_kind kind, struct host_snapshot_job *job); /* takes it */
/* Sends a report to the node; reports are in order, which *last_us remembers. */
void disk_tell(struct sim_node *node, struct disk_report *told, enum sim_stream stream, uint64_t *last_us);
/* The data is lost for good, and the node stays down, as when an operator finds that its store does not open. */
void disk_wreck(struct sim_node *node);

/* ---- disk_snapshot.c ---- */

const char *snapshot_job_name(enum host_snapshot_kind kind);
struct host_snapshot_job *snapshot_job_copy(const struct host_snapshot_job *job);
void snapshot_job_free(struct host_snapshot_job *job);
void snapshot_job_push(struct sim_node *node, struct host_snapshot_job *job); /* work on files; takes it */
void snapshots_begin(struct sim_node *node);                                  /* a lifetime begins */
void snapshots_crash(struct sim_node *node);
void snapshots_deinit(struct sim_snapshots *snapshots);
bool snapshots_rot(struct sim_node *node);
struct sim_file *snapshot_file(struct sim_snapshots *snapshots, enum sim_file_use use); /* the first; null: none */
struct sim_file *snapshot_file_at(struct sim_snapshots *snapshots, raft_index index);   /* complete; null: none */

/* ---- disk_switch.c ---- */

/* Is it allowed? Otherwise that is a violation. */
bool snapshot_switch_sound(struct sim_node *node, const struct sim_disk_op *op);
void snapshot_switch(struct sim_node *node, const struct sim_disk_op *op); /* durable, in the model */

/* ---- disk_wal.c: a WAL's bytes, read by nobody's code but our own ---- */

struct sim_wal {
    uint32_t page_size, frames; /* frames: the committed ones */
    uint8_t salt[8];
};

/* Finds the committed frames; false: the header is damaged. */
bool wal_read(struct slice bytes, struct sim_wal *wal);
uint64_t wal_frame_at(const struct sim_wal *wal, uint32_t number); /* from 1 */

/* ---- disk_real.c ---- */

/* A fingerprint of what a node has durable; the chain covers every entry. */
struct sim_print {
    struct raft_hard_state hard_state;
    uint64_t cluster;
    raft_index last;
    uint64_t chain;
    raft_index snapshot, base;
    uint64_t meta; /* hash of the snapshot's meta; 0: none */
};

#define SIM_PRINTS 64
#define SIM_SECTOR 512

enum sim_damage_kind { DAMAGE_NONE, DAMAGE_BIT, DAMAGE_BYTE, DAMAGE_ZEROS, DAMAGE_COPY, DAMAGE_TAIL };

struct sim_damage {
    enum sim_damage_kind kind;
    const char *file;
    uint64_t at;
    size_t size;
    uint8_t before[SIM_SECTOR], after[SIM_SECTOR];
    struct sim_wal wal; /* before the damage, if that is in the WAL */
};

struct sim_real {
    struct vfs_lossy *vfs;
    char name[40];      /* of the VFS */
    struct store *open; /* null: closed */
    bool failed;        /* has reported a fatal error, and does nothing any more */
    bool limited;       /* the disk is full */
    bool armed;         /* a fault is due, or has struck */
    bool hurt;          /* an earlier fault has struck, which the store may not have reported yet */
    enum vfs_lossy_fault fault;
    uint64_t strikes_at;
    struct sim_disk_op *doubt; /* a transaction that may be durable or not; owned */
    size_t doubt_count;
    struct sim_print prints[SIM_PRINTS]; /* after each of the last transactions reported as done, the newest last */
    size_t print_count;
    struct sim_damage damage;
    bool powerless;               /* the next crash is a power cut */
    bool synced;                  /* the mark was synced after the last write that was reported */
    uint32_t sealed;              /* bytes of the journal's open segment that the mark covered before the last open */
    struct raft_position dropped; /* what the store reported at the last open */
    char segment[24];             /* the name of a damaged file of the journal */
};

struct sim_real *real_new(uint64_t seed);
void real_free(struct sim_real *real);
/* Opens the store and compares. false: the process does not start now, or (wrecked) never again. */
bool real_begin(struct sim_node *node, bool faults);
/* Carries out the batch; returns how many writes are done. For a read the report gets the entries. */
size_t real_batch(struct sim_node *node, struct disk_report *told);
/* Before a call of the store: sets the room on the disk, and a fault that is due. */
void real_prepare(struct sim_node *node, bool reading);
/* A failure needs a cause, and except for a full disk it ends the process. Returns the code. */
enum error_code real_failing(struct sim_node *node, enum error_code code, const struct error *error);
bool real_own_snapshot(struct sim_node *node); /* disk_real_snapshot.c, as the next */
/* One job on snapshots' files; *told gets bytes and offset. */
enum error_code real_file_job(struct sim_node *node, const struct host_snapshot_job *job, struct disk_report *told);
void real_said(struct sim_node *node); /* the model is up to date: remembers it as reported */
enum error_code real_tidy(struct sim_node *node);
bool real_dead(const struct sim_real *real); /* the machine has died during a call */
/* The first `keep` of the outstanding operations are still done, then the process or the machine dies. */
void real_crash(struct sim_node *node, size_t keep);
/* The faults of the disk are over. */
void real_heal(struct sim_node *node);
void real_forget_doubt(struct sim_real *real); /* the transaction in doubt at the last crash */

/* ---- disk_rot.c ---- */

/* Does the damage explain that the store opens with `found`, which lacks the last batch that it has reported? */
bool rot_took_last_batch(const struct sim_real *real, const struct sim_print *found);
/* Does the damage explain that the store opens with `found` and reports nothing? */
bool rot_untold(const struct sim_real *real, const struct sim_print *found);
uint32_t rot_sealed(const struct sim_real *real); /* the bytes of the open segment that the mark covers now */
bool print_equal(const struct sim_print *a, const struct sim_print *b);

#endif
