/* Measures the free space and a node's own files, for the disk plan (host/core/space.h). */
#include "store/store.h"

#include <dirent.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

/* Other files in the folder are not the node's to delete, so they count like those of another
 * program. */
static uint64_t *counter_of(struct store_space *space, const char *name)
{
    static const char snapshot[] = "snapshot-", journal[] = "journal-", database[] = "moonclave.db";
    if (strncmp(name, snapshot, sizeof snapshot - 1) == 0) return &space->snapshot_bytes;
    bool of_log = strncmp(name, journal, sizeof journal - 1) == 0 ||
                  strncmp(name, database, sizeof database - 1) == 0;
    return of_log ? &space->log_bytes : NULL;
}

bool store_measure(const char *folder, struct store_space *space)
{
    struct statvfs volume;
    if (statvfs(folder, &volume) != 0 || volume.f_blocks == 0) return false;
    *space = (struct store_space){.free_bytes = (uint64_t)volume.f_bavail * volume.f_frsize};
    DIR *listing = opendir(folder);
    if (listing == NULL) return false;
    for (const struct dirent *entry; (entry = readdir(listing)) != NULL;) {
        uint64_t *counter = counter_of(space, entry->d_name);
        struct stat file;
        if (counter == NULL || fstatat(dirfd(listing), entry->d_name, &file, 0) != 0) continue;
        *counter += (uint64_t)file.st_size;
    }
    closedir(listing);
    return true;
}
