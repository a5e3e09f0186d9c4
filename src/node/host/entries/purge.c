/*
 * Removes deleted data from the data folders of all nodes, for `moonclave purge`.
 *
 * The last PURGE entry records its index in the system tree (replicated/replica/cluster.c). A node
 * therefore learns of the purge from the log or from any later snapshot, however long it was down.
 *
 * While that index is not the one that the node has last completed, the node does this:
 *
 * 1. It takes a snapshot that includes the entry (snapshot/snapshot.c).
 * 2. The Raft core removes the log up to the entry (raft_settings.purge_index).
 * 3. It empties the WAL of the SQL tables, and deletes their spare files (sql_purge).
 * 4. With each measurement of the disk, it asks the owner to delete everything older than the
 *    entry (host_release.purge), until the owner calls host_purged.
 *
 * The steps wait for followers, backups and archivers that still need the old data. Each step may
 * be repeated, so after a crash the next process simply begins again. So does a node that is sent
 * the SQL tables of a member that has not completed the purge (sql/copies.c).
 */
#include "node/host/entries/internal.h"

#include "node/host/sql/sql.h"

#include <inttypes.h>

void purge_poll(struct host *host)
{
    raft_index index =
        host->replica.system.purge_index == host->purged ? 0 : host->replica.system.purge_index;
    if (index == host->purging) return;
    host->purging = index;
    core_adjust(host);
}

void host_purged(struct host *host, raft_index index)
{
    if (!sql_is_purged(host, index)) return; /* Other tables have begun to arrive meanwhile. */
    host->purged = index;
    host_log(host, LOG_LEVEL_INFO, "has purged the data that was deleted before index %" PRIu64,
             index);
}
