/*
 * The state of backup/.
 */
#ifndef MOONCLAVE_HOST_BACKUP_INTERNAL_H
#define MOONCLAVE_HOST_BACKUP_INTERNAL_H

#include "host/backup/backup.h"
#include "host/replica/system.h"

/* ---- restore_log.c ---- */
/* A backup that is being restored through the log, as far as its entries are applied. It is equal
 * on all nodes. Its id is host->staged_id. */
struct staged {
    bool sweeps; /* the state that the last restore has replaced is being freed */
    uint64_t nonce;
    uint64_t active_ms; /* replicated time of its newest entry */
    uint64_t cluster;   /* the cluster that the backup comes from */
    /* the backup's meta; its configuration is not kept, and must not be read */
    struct raft_snapshot_meta meta;
    struct settings_change change; /* the replicated settings that the commit changes */
    uint64_t offset;               /* bytes received */
    struct system_intake intake;   /* takes the first two trees; the machine takes the rest */
    struct system system;
};

#endif
