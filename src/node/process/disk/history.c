/* Decides which snapshots and entries are kept as the history. See history.h. */
#include "node/process/disk/history.h"

#include "base/log.h"
#include "node/store/store.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* This is twice the space that the journal leaves free, so that the history is deleted first. */
#define FREE_BYTES (512u << 20)
/* With larger snapshots, the log between three of them would outgrow the journal. */
#define SNAPSHOT_BYTES (256u << 20)

void history_check_space(struct history *history, raft_index newest, uint64_t rejections,
                         uint64_t free_bytes)
{
    const struct raft_snapshot_meta *meta = store_snapshot_from(history->snapshots, newest);
    if (history->folder == NULL || meta == NULL) return;
    bool rejected = rejections != history->rejections;
    history->rejections = rejections;
    history->has_space =
        !rejected && free_bytes >= FREE_BYTES + 2 * meta->size && meta->size <= SNAPSHOT_BYTES;
}

void history_shorten(struct history *history)
{
    if (history->released > history->cut) history->cut = history->released;
}

raft_index history_cut(struct history *history, raft_index released)
{
    if (history->folder == NULL) return released;
    if (released > history->released) history->released = released;
    raft_index cut = history->has_space && history->cut == 0 ? 0 : history->released;
    const struct raft_snapshot_meta *meta = store_snapshot_from(history->snapshots, history->cut);
    while (history->has_space && meta != NULL && meta->index <= history->released) {
        cut = meta->index;
        meta = store_snapshot_from(history->snapshots, cut + 1);
    }
    if (cut > history->cut) history->cut = cut;
    return history->cut;
}

/* While the log is complete from its first entry, the base is the empty state, which needs no
 * file. */
size_t history_kept(const struct history *history, raft_index *indexes)
{
    size_t count = 0, max = history->has_space ? HISTORY_KEPT - (history->cut == 0) : 0;
    const struct raft_snapshot_meta *meta = store_snapshot_from(history->snapshots, history->cut);
    for (; meta != NULL && count < max;
         meta = store_snapshot_from(history->snapshots, meta->index + 1))
        indexes[count++] = meta->index;
    return count;
}

/* ---- the end of a purge ---- */

static bool is_leftover(const char *name)
{
    return fnmatch("divergence-*", name, 0) == 0 || fnmatch("tables.salvaged*", name, 0) == 0;
}

/* The folder itself stays, because it tells the node never to found a cluster. A node that joins
 * again repeats the last purge, which its old folder may have completed. */
static bool empty_aside(struct history *history, raft_index index)
{
    char real[PATH_MAX], path[PATH_MAX + sizeof STORE_ASIDE], inside[sizeof path + sizeof "/."];
    if (realpath(history->folder, real) == NULL) return false;
    snprintf(path, sizeof path, "%s" STORE_ASIDE, real);
    snprintf(inside, sizeof inside, "%s/.", path);
    if (access(path, F_OK) != 0 || history_purge_finished(path) == index) return true;
    if (store_empty_folder(path) && store_sync_parent(inside)) return true;

    if (history->stuck_purge != index)
        log_write(LOG_LEVEL_WARN, "node", "%s cannot be emptied, so the purge cannot end: %s", path,
                  strerror(errno));
    history->stuck_purge = index;
    return false;
}

/* A salvage that was killed leaves a whole folder. The file `purged` is not synced, because without
 * it the next process only repeats the purge. */
bool history_purge_finish(struct history *history, raft_index index)
{
    const char *folder = history->folder;
    char path[PATH_MAX];
    DIR *files = opendir(folder);
    if (files == NULL) return false;

    bool deleted = empty_aside(history, index);
    for (const struct dirent *found; (errno = 0, found = readdir(files)) != NULL;) {
        snprintf(path, sizeof path, "%s/%s", folder, found->d_name);
        if (is_leftover(found->d_name)) deleted &= store_empty_folder(path) && remove(path) == 0;
    }
    if (errno != 0) deleted = false;
    closedir(files);

    snprintf(path, sizeof path, "%s/purged", folder);
    if (!deleted || !store_sync_parent(path)) return false;

    int file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (file >= 0) {
        dprintf(file, "%" PRIu64 "\n", index);
        close(file);
    }
    return true;
}

void history_purge_forget(const char *folder)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/purged", folder);
    if (unlink(path) == 0) (void)store_sync_parent(path);
}

raft_index history_purge_finished(const char *folder)
{
    char path[PATH_MAX];
    raft_index index = 0;
    snprintf(path, sizeof path, "%s/purged", folder);
    FILE *file = fopen(path, "re");
    if (file == NULL) return 0;
    if (fscanf(file, "%" SCNu64, &index) != 1) index = 0;
    fclose(file);
    return index;
}
