/* A node's disk, as the rest of the simulator sees it: what is durable, what is queued, and its
 * faults. */
#ifndef MOONCLAVE_TOOLS_SIM_DISK_DISK_H
#define MOONCLAVE_TOOLS_SIM_DISK_DISK_H

#include "node/host/host.h"
#include "raft/types/snapshot_meta.h"
#include "tools/sim/world/world.h"

/* In a node's log, entry i has index i + 1. The references to the payloads are owned. */
struct sim_log {
    struct raft_entry *entries;
    size_t count, capacity;
};

enum sim_disk_op_kind {
    DISK_PERSIST,
    DISK_BOOTSTRAP,
    DISK_READ,
    DISK_MAINTAIN, /* the store's own maintenance */
    DISK_ADOPT,    /* switches to a snapshot that the node has taken */
    DISK_INSTALL,
    DISK_COMPACT,
    DISK_FILE, /* only in reports: work on snapshot files */
};

struct sim_disk_op {
    enum sim_disk_op_kind kind;
    struct raft_persist persist; /* its entries are the core's, borrowed until the report */
    uint64_t seal; /* a hash of those entries: the core must not change them meanwhile */
    struct blob *configuration; /* BOOTSTRAP */
    uint64_t cluster;
    uint64_t token; /* READ */
    raft_index first, last;
    size_t bytes_max;
    struct host_snapshot_job *job; /* ADOPT, INSTALL, COMPACT; owned */
};

enum sim_file_use { FILE_FREE, FILE_TAKING, FILE_INCOMING, FILE_COMPLETE };

/* The file of one snapshot. */
struct sim_file {
    enum sim_file_use use;
    bool came_in;                   /* it was received from a leader */
    bool size_queried;              /* it is incoming, and this process has asked for its size */
    struct raft_snapshot_meta meta; /* its configuration is owned */
    struct buffer bytes;
};
#define SIM_FILES 8 /* as many as the store has */

struct sim_snapshots {
    /* durable */
    /* the snapshot that the node starts from, whose configuration is owned; index 0: none */
    struct raft_snapshot_meta meta;
    /* the log begins after this index; earlier entries, or placeholders, stay in the array */
    raft_index base;
    struct sim_file files[SIM_FILES];
    /* of this process */
    struct host_snapshot_job **jobs; /* a queue beside the log's; owned */
    size_t count, capacity;
    bool busy;
    uint64_t report_us;
};

#define SIM_SQL_FOLDER "/tables"

/* A queued job on the SQL tables. */
struct sql_work {
    struct sql_job job;
    struct buffer bytes; /* a copy of the job's */
    struct sql_report report;
};

/* A node's SQL tables (tables.c). */
struct sim_sql {
    struct vfs_lossy *vfs; /* null: the node has never had tables */
    char name[24];         /* of the VFS */
    /* of this process */
    struct tables_writer *store; /* null: it has given no job yet */
    struct sql_lane {
        struct sql_work *queue;
        size_t count, capacity;
    } lanes[2];       /* the second has the jobs on SQL_QUEUE */
    raft_index index; /* that the file has reached */
};

struct sim_disk {
    /* durable */
    uint64_t incarnation, cluster;
    struct blob *configuration; /* the first one; null: the node is uninitialized */
    struct raft_hard_state hard_state;
    struct sim_log log;
    raft_index committed; /* as noted along with the writes */
    struct sim_snapshots snapshots;
    struct sim_sql tables;
    enum host_consistency consistency; /* what the host has recorded about its state */
    /* of this process */
    struct sim_disk_op *ops; /* a queue */
    size_t count, capacity;
    size_t batch;       /* how many operations are being carried out; 0: the disk is idle */
    bool rejecting;     /* a write has failed, and later ones are dropped until the node knows */
    uint64_t report_us; /* when the last report arrives: reports are in order */
    /* What will be durable once the queue is done, which is what the core believes that it has
     * written. */
    struct raft_hard_state intended_hard_state;
    struct sim_log intended;
    /* faults */
    uint64_t full_until_us, slow_until_us, stalled_until_us;
    uint64_t latency_us; /* added to every write to the log, also after a restart */
    bool fail_next;
    struct extension_disk *extra; /* the extension's data */
};

struct disk_report;

/* What carries out the operations that a disk has queued. The simulator has a model of the store in
 * memory. An extension may put the real store beside it. */
struct sim_store {
    bool (*open)(struct sim_node *node);       /* a process begins; false: it cannot start now */
    void (*start_host)(struct sim_node *node); /* calls host_start with what is durable */
    /* Decides the result of the first `batch` operations in the queue, and puts it in the report.
     * Returns how many of them take effect. */
    size_t (*run_batch)(struct sim_node *node, struct disk_report *report);
    /* Changes the durable fields of the disk by a write that takes effect. */
    void (*make_durable)(struct sim_node *node, const struct sim_disk_op *op);
    /* Carries out a job on snapshot files. The report gets its bytes and offset. */
    enum error_code (*run_file_job)(struct sim_node *node, struct host_snapshot_job *job,
                                    struct disk_report *report);
    /* Called after a batch or a job has been reported. It may crash the node. May be null. */
    void (*maintain)(struct sim_node *node, enum sim_disk_op_kind kind, enum error_code code);
    /* The process ends, and only the first `keep` operations in the queue are carried out. */
    void (*crash)(struct sim_node *node, size_t keep);
};

extern const struct sim_store disk_model;

void disk_deinit(struct sim_disk *disk);
void disk_heal(struct sim_node *node); /* ends the disk's faults */
/* Makes a prefix of the queued writes durable, and loses the rest. */
void disk_crash(struct sim_node *node);

/* These queue the work that the host gives to its ports. Jobs are copied. */
void disk_note_persist(struct sim_node *node, const struct raft_persist *persist);
void disk_note_bootstrap(struct sim_node *node, struct slice configuration, uint64_t cluster);
void disk_note_read(void *context, uint64_t token, raft_index first, raft_index last,
                    size_t bytes_max);

void disk_note_snapshot(struct sim_node *node, const struct host_snapshot_job *job);
void sql_note(void *context, const struct sql_job *job);
row_reader sql_read_rows; /* host_ports.look_up */
void sql_end_process(struct sim_node *node);
void sql_deinit(struct sim_sql *tables);
void disk_report_free(void *report); /* the data of a DISK_REPORT */

struct slice disk_configuration(const struct sim_disk *disk); /* the first one; empty: none */

/* Returns a payload that the caller owns: a new reference, or a copy of borrowed bytes. */
struct raft_payload payload_keep(struct raft_payload payload);
void meta_free(struct raft_snapshot_meta *meta); /* frees what raft_snapshot_meta_copy returned */

#endif
