/*
 * Periodic work of a running store, besides its writes: deferred work, and checking its files.
 *
 * A deleted file, or one moved with its folder, still accepts writes and syncs, but all of that is
 * lost with the process. So the names must still lead to the open files.
 */
#include "node/store/internal.h"

#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

/* SQLite's automatic checkpoints hide failures, and run before the commit is reported. So the store
 * checkpoints itself: after the report, where the caller wishes. */
enum error_code store_maintain(struct store *store, struct error *error)
{
    enum error_code code = store_check(store, error);
    if (!code) code = journal_maintain(store, error);
    if (!code) code = store_trim(store, error);
    if (!code) code = store_purge_step(store, error);
    if (!code) code = store_shrink(store, error);
    if (code || store->frames < store->checkpoint_pages) return code;
    store_checkpoint(store);
    return store_check(store, error);
}

bool store_is_maintained(const struct store *store)
{
    return store->garbage == 0 && !store->shrinking && store->purge_stage == PURGE_NONE &&
           journal_is_maintained(&store->journal);
}

/* ---- checking the files ---- */

static const char *name_of(const struct store *store, size_t i)
{
    const char *const names[STORE_CHECKED_FILES] = {store->names.database, store->names.wal,
                                                    store->names.lock, store->names.watermark};
    return i < STORE_CHECKED_FILES ? names[i] : store->journal.slots[i - STORE_CHECKED_FILES].name;
}

void store_remember_files(struct store *store)
{
    for (size_t i = 0; i < STORE_CHECKED_FILES; i++)
        store->files[i] = store_file_number(name_of(store, i));
    for (size_t i = 0; i < JOURNAL_SLOTS; i++) {
        struct journal_slot *slot = &store->journal.slots[i];
        struct stat found;
        if (slot->size == 0 || stat(slot->name, &found) != 0) continue;
        slot->number = store_file_number(slot->name);
        /* A closed segment may have lost its unused end. */
        if ((uint64_t)found.st_size < slot->size)
            slot->size = (uint32_t)found.st_size / JOURNAL_ALIGNMENT * JOURNAL_ALIGNMENT;
    }
}

static enum error_code gone(struct store *store, const char *name, const char *what,
                            struct error *error)
{
    struct error failure;
    error_set(&failure, ERROR_IO,
              "%s: %s while the node was running: it stops, because its writes would be lost. If "
              "the data folder was "
              "moved, move it back; if it was deleted or replaced, " STORE_REBUILD,
              name, what);
    return store_fail(store, &failure, error);
}

/* A file that cannot be checked now (a slow network file system, a missing permission) is not an
 * error. */
enum error_code store_check_files(struct store *store, struct error *error)
{
    enum error_code code = store_check(store, error);
    for (size_t i = 0; i < STORE_CHECKED_FILES + JOURNAL_SLOTS && !code; i++) {
        const struct journal_slot *slot =
            i < STORE_CHECKED_FILES ? NULL : &store->journal.slots[i - STORE_CHECKED_FILES];
        const struct store_file_number *file = slot ? &slot->number : &store->files[i];
        const char *name = name_of(store, i);
        struct stat found;
        if (file->number == 0) continue;

        if (stat(name, &found) == 0) {
            if ((uint64_t)found.st_dev != file->device || (uint64_t)found.st_ino != file->number)
                code = gone(store, name, "another file has taken its place", error);
            else if (slot && (uint64_t)found.st_size < slot->size)
                code = gone(store, name, "the file was truncated", error);
        } else if (errno == ENOENT || errno == ENOTDIR || errno == ESTALE) {
            code = gone(store, name, "the file was deleted, or its folder was moved or unmounted",
                        error);
        }
    }

    if (code || store->files[0].number == 0) return code;
    journal_check_space(store);
    if (access(store->names.database, W_OK) == 0 || errno != EROFS) return ERROR_OK;
    struct error failure;
    error_set(&failure, ERROR_IO,
              "%s: its file system has become read-only: check the system log, and start "
              "the node again once it can be written",
              store->names.database);
    return store_fail(store, &failure, error);
}
