/* A node's disk, as the rest of the simulator sees it: what is durable, what is queued, and its
 * faults. */
#ifndef MOONCLAVE_SIM_DISK_DISK_H
#define MOONCLAVE_SIM_DISK_DISK_H

#include "host/host.h"
#include "raft/snapshot_meta.h"
#include "sim/world/world.h"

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
    DISK_ADOPT,    /* switches to a finished snapshot: switch.c */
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
    /* the node starts from it; index 0: none. Its configuration is owned */
    struct raft_snapshot_meta meta;
    raft_index base; /* the log begins after it; the model keeps earlier entries for the checks */
    struct sim_file files[SIM_FILES];
    /* of this process */
    struct host_snapshot_job **jobs; /* a queue beside the log's; owned */
    size_t count, capacity;
    bool busy;
    bool switching; /* an install is done, and the node does not know that yet */
    uint64_t report_us;
    raft_index installing; /* the newest snapshot whose install the node has asked for */
    bool received;         /* the node has asked about an incoming snapshot */
    bool taking;           /* the node is taking a snapshot */
    bool damaged;          /* the snapshot being taken is of a damaged state */
    /* faults */
    raft_index rot_index; /* in the model: the snapshot with a damaged byte at rot_at; 0: none */
    uint64_t rot_at;
    bool lost; /* the damage has been found, and is beyond repair */
};

/* The SQL tables (tables.c). */
#define SIM_TABLES_FOLDER "/tables"
struct sim_tables {
    struct vfs_lossy *vfs; /* null: the node has never had tables */
    char name[24];         /* of the VFS */
    bool harmed;       /* the extension's faults have cost it the file, and it has no copy yet */
    raft_index upload; /* of the backup whose file it has checked, for the extension */
    /* of this process */
    struct store_tables *store; /* null: it has given no job yet */
    struct tables_lane {
        struct tables_work *queue;
        size_t count, capacity;
    } lanes[2];       /* the second has the jobs on TABLES_QUEUE */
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
    struct sim_tables tables;
    enum host_consistency consistency; /* what the host has recorded about its state */
    /* the node has learned that its state is wrong, and may still have that state */
    bool knows_divergence;
    /* of this process */
    struct sim_disk_op *ops; /* a queue */
    size_t count, capacity;
    size_t batch;       /* how many operations are being carried out; 0: the disk is idle */
    bool retries;       /* the next write repeats what was refused */
    bool refusing;      /* a refusal is under way to the node; writes until then are refused, too */
    uint64_t sequence;  /* of the last write queued */
    uint64_t report_us; /* when the last report arrives: reports are in order */
    uint64_t asked_us;  /* since when writes are under way without a report; 0: none is */
    /* when writes were last found to stall, or to be slow several times; 0: never */
    uint64_t stalled_us;
    unsigned slow_streak; /* how many writes in a row were slow */
    /* What will be durable once the queue is done, which is what the core believes that it has
     * written. */
    struct raft_hard_state intended_hard_state;
    struct sim_log intended;
    struct host_release release; /* of the pending measurement */
    raft_index released;         /* the node has asked to delete its log up to here */
    /* faults */
    uint64_t capacity_bytes; /* 0: no limit */
    uint64_t full_until_us, slow_until_us, stalled_until_us;
    bool fail_next;
    bool rotten;          /* it is damaged, and nobody has noticed yet */
    raft_index rot_index; /* in the model: the damaged entry; 0: the hard state */
    /* the log ended here before it lost reported entries to damage; index 0: it has not */
    struct raft_position lost;
    struct sim_real *real; /* the real store; null: there is only the model */
};

void disk_init(struct sim *sim, struct sim_disk *disk, uint64_t incarnation);
void disk_deinit(struct sim_disk *disk);
bool disk_begin(struct sim_node *node); /* a process begins; false: the node cannot start now */
/* a prefix of the queued writes is done, and the rest is lost */
void disk_crash(struct sim_node *node);

/* These queue what the host's ports ask for. */
void disk_note_persist(struct sim_node *node, const struct raft_persist *persist);
void disk_note_bootstrap(struct sim_node *node, struct slice configuration, uint64_t cluster);
void disk_note_read(void *context, uint64_t token, raft_index first, raft_index last,
                    size_t bytes_max);
/* copies the job */
void disk_note_snapshot(struct sim_node *node, const struct host_snapshot_job *job);
void disk_note_measure(void *context, const struct host_release *release);
void tables_note(void *context, const struct tables_job *job);
void tables_end_process(struct sim_node *node);
void tables_deinit(struct sim_tables *tables);
void disk_report_free(void *report); /* the data of a DISK_REPORT */

/* calls host_start with what the real store or the model has durable */
void disk_start_host(struct sim_node *node);
/* in the log or under the snapshot; 0: missing */
raft_term disk_term(const struct sim_disk *disk, raft_index index);
struct slice disk_configuration(const struct sim_disk *disk); /* the first one; empty: none */
/* Have writes lately been so slow that the node, as leader, may have transferred leadership? */
bool disk_has_stalled(const struct sim_node *node);
bool disk_lacks_lost(const struct sim_disk *disk); /* Is the log still short of `lost`? */

/* Faults. Those that return a bool return false if there is nothing to damage. */
bool disk_rot(struct sim_node *node); /* damages any durable data */
/* damages the newest batch in the journal of a node that is down */
bool disk_rot_last_batch(struct sim_node *node);
bool disk_lose_tail(struct sim_node *node);  /* a node that is down loses its last durable writes */
void disk_lose_power(struct sim_node *node); /* crashes a node with the real store by a power cut */
void disk_heal(struct sim_node *node);       /* ends all faults except for damage */
/* finds out whether damage is harmless or the node is lost */
void disk_settle(struct sim_node *node);

/* takes a reference, or copies borrowed bytes */
struct raft_payload payload_keep(struct raft_payload payload);
void meta_free(struct raft_snapshot_meta *meta); /* frees what raft_snapshot_meta_copy returned */

#endif
