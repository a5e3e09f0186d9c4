/* What the files of the disk share. */
#ifndef MOONCLAVE_TOOLS_SIM_DISK_INTERNAL_H
#define MOONCLAVE_TOOLS_SIM_DISK_INTERNAL_H

#include "tools/sim/internal.h"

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

/* Draws the duration of one operation. */
uint64_t disk_takes_us(struct sim_node *node, enum sim_stream stream);
/* Appends the entry, and takes a reference to its payload. */
void disk_log_push(struct sim_log *log, const struct raft_entry *entry);
void disk_log_cut(struct sim_log *log, size_t count); /* keeps at most `count` entries */
void disk_log_deinit(struct sim_log *log);
/* Takes an ADOPT, INSTALL or COMPACT job, and queues it behind the log's writes. */
void disk_note_switch(struct sim_node *node, enum sim_disk_op_kind kind,
                      struct host_snapshot_job *job);
/* Takes a report and sends it to the node. It arrives no earlier than *last_us, which is then set
 * to its arrival. */
void disk_send_report(struct sim_node *node, struct disk_report *report, enum sim_stream stream,
                      uint64_t *last_us);

/* ---- snapshot.c ---- */

const char *snapshot_job_name(enum host_snapshot_kind kind);
struct host_snapshot_job *snapshot_job_copy(const struct host_snapshot_job *job);
void snapshot_job_free(struct host_snapshot_job *job);
/* Takes a job on snapshot files, and queues it. */
void snapshot_job_push(struct sim_node *node, struct host_snapshot_job *job);
void snapshots_begin(struct sim_node *node); /* a process begins */
void snapshots_crash(struct sim_node *node);
void snapshots_drop_jobs(struct sim_snapshots *snapshots); /* empties the queue */
void snapshots_deinit(struct sim_snapshots *snapshots);
/* Returns the first file with this use, or null. */
struct sim_file *snapshot_file(struct sim_snapshots *snapshots, enum sim_file_use use);
/* Returns the complete snapshot with this index, or null. */
struct sim_file *snapshot_file_at(struct sim_snapshots *snapshots, raft_index index);
/* Returns the file in which this snapshot is received, which may be a new one. */
struct sim_file *snapshot_file_incoming(struct sim_snapshots *snapshots,
                                        const struct raft_snapshot_meta *meta);
void snapshot_file_free(struct sim_file *file);

/* The model's run_file_job, and the four steps that it is made of. */
enum error_code snapshot_job_run(struct sim_node *node, struct host_snapshot_job *job,
                                 struct disk_report *report);
/* Returns the error of a job whose file is missing, or ERROR_OK. */
enum error_code snapshot_job_check(struct sim_node *node, const struct host_snapshot_job *job);
/* Returns the error that the disk's faults cause, or ERROR_OK. */
enum error_code snapshot_job_fault(struct sim_node *node, const struct host_snapshot_job *job);
void snapshot_job_apply(struct sim_node *node, struct host_snapshot_job *job,
                        struct disk_report *report);
void snapshot_job_fail(struct sim_node *node, const struct host_snapshot_job *job,
                       enum error_code code);

#endif
