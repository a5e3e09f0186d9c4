/*
 * The journal's files. SQLite's VFS knows neither O_DIRECT nor O_DSYNC, so the system's own file
 * system is called directly. With any other VFS (the lossy disk, the overlay) each write is
 * followed by a sync.
 */
#include "node/store/internal.h"

#include "base/memory.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define ZEROS_SIZE (1u << 20)

struct journal_slot *journal_slot(struct store *store, uint32_t number)
{
    struct journal_slot *slot = &store->journal.slots[number];
    if (slot->name) return slot;
    char name[24];
    snprintf(name, sizeof name, "journal-%u", number);
    slot->name = store_name_in(store->names.folder, name);
    slot->seek_points = memory_alloc(JOURNAL_SEEK_POINTS * sizeof *slot->seek_points);
    return slot;
}

uint8_t *journal_aligned(struct buffer *memory, size_t size)
{
    buffer_clear(memory);
    buffer_reserve(memory, size + JOURNAL_ALIGNMENT);
    memory->size = -(uintptr_t)memory->data % JOURNAL_ALIGNMENT;
    return memory->data + memory->size;
}

enum error_code journal_file_error(const char *name, const char *doing, int reason,
                                   struct error *error)
{
    if (reason == 0) return ERROR_OK;
    enum error_code code = reason == ENOSPC || reason == EDQUOT ? ERROR_DISK_FULL : ERROR_IO;
    return error_set(error, code, "%s: %s: %s", name, doing, strerror(reason));
}

/* ---- an open file ---- */

static enum error_code open_descriptor(struct store *store, int flags, struct journal_file *file,
                                       struct error *error)
{
    file->descriptor = open(file->file.name, flags | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (file->descriptor < 0)
        return journal_file_error(file->file.name, "cannot be opened", errno, error);
    if (!store->journal.buffered)
        store->journal.buffered = fcntl(file->descriptor, F_SETFL, O_DIRECT) != 0;
    return ERROR_OK;
}

/* Files are opened by name, so the folder must still be this node's. */
enum error_code journal_file_open(struct store *store, uint32_t number, bool writing,
                                  struct journal_file *file, struct error *error)
{
    const struct journal_slot *slot = journal_slot(store, number);
    bool exists = true, create = slot->size == 0;
    *file = (struct journal_file){{NULL, slot->name}, -1};

    enum error_code code =
        writing ? ERROR_OK : store_file_exists(store->vfs, slot->name, &exists, error);
    if (!code && (writing || !exists)) code = store_check_files(store, error);
    if (!code && !exists)
        code = error_set(error, ERROR_CORRUPT, "%s: the file is missing or empty", slot->name);

    if (!code && store->journal.system) {
        code = open_descriptor(
            store, writing ? O_WRONLY | O_DSYNC | (create ? O_CREAT : 0) : O_RDONLY, file, error);
    } else if (!code) {
        int flags = STORE_PLAIN_FILE | (create ? STORE_CREATE : SQLITE_OPEN_READWRITE);
        code = store_file_open(&file->file, store->vfs, slot->name, flags, error);
    }
    if (code) file->file.name = NULL;
    return code;
}

void journal_file_close(struct journal_file *file)
{
    if (file->file.name && file->descriptor >= 0) close(file->descriptor);
    store_file_close(&file->file);
    file->file.name = NULL;
}

/* Some file systems accept O_DIRECT, and then reject the call without doing any of it. */
static bool may_repeat(struct store *store, const struct journal_file *file)
{
    if (errno != EINVAL || !(fcntl(file->descriptor, F_GETFL) & O_DIRECT)) return errno == EINTR;
    store->journal.buffered = true;
    return fcntl(file->descriptor, F_SETFL, 0) == 0;
}

enum error_code journal_file_read(struct store *store, struct journal_file *file, uint32_t at,
                                  uint8_t *data, size_t size, struct error *error)
{
    assert(at % JOURNAL_SECTOR == 0);
    if (file->file.handle) return store_file_read(&file->file, at, data, size, error);
    size_t done = 0;
    for (ssize_t got = -1; got != 0 && done < size;) {
        got = pread(file->descriptor, data + done, size - done, (off_t)(at + done));
        if (got > 0) done += (size_t)got;
        if (got < 0 && !may_repeat(store, file))
            return error_set(error, ERROR_IO, "%s: cannot be read: %s", file->file.name,
                             strerror(errno));
    }
    memset(data + done, 0, size - done);
    return ERROR_OK;
}

int journal_file_write(struct store *store, struct journal_file *file, uint32_t at,
                       struct slice bytes)
{
    if (file->file.handle) {
        enum error_code code = store_file_write(&file->file, at, bytes.data, bytes.size, NULL);
        if (code) return code == ERROR_DISK_FULL ? ENOSPC : EIO;
        return store_file_sync(&file->file, NULL) ? EIO : 0;
    }
    for (;;) {
        ssize_t put = pwrite(file->descriptor, bytes.data, bytes.size, at);
        if (put >= 0) return (size_t)put == bytes.size ? 0 : ENOSPC;
        if (!may_repeat(store, file)) return errno;
    }
}

/* ---- whole files ---- */

static enum error_code write_all(struct store *store, struct journal_file *file, uint32_t at,
                                 struct slice bytes, struct error *error)
{
    int reason = journal_file_write(store, file, at, bytes);
    return journal_file_error(file->file.name, "cannot be written", reason, error);
}

/* With O_DIRECT the bytes came from the device. Otherwise they may be only in the page cache: see
 * store_wal_adopt. */
enum error_code journal_file_adopt(struct store *store, uint32_t slot, uint32_t at,
                                   struct slice bytes, struct error *error)
{
    assert(at + bytes.size <= store->journal.slots[slot].size);
    struct journal_file file;
    enum error_code code = journal_file_open(store, slot, true, &file, error);
    if (code) return code;
    if (!store->journal.system || store->journal.buffered)
        code = write_all(store, &file, at, bytes, error);
    else if (fdatasync(file.descriptor) != 0)
        code = journal_file_error(file.file.name, "cannot be synced", errno, error);
    journal_file_close(&file);
    return code;
}

/* Reserved space reads as zeros. If none can be reserved, the caller writes zeros, and so notices a
 * full disk. */
static enum error_code reserve(struct journal_slot *slot, struct journal_file *file, uint32_t size,
                               struct error *error)
{
    if (fallocate(file->descriptor, 0, slot->size, size - slot->size) != 0) return ERROR_OK;
    if (fsync(file->descriptor) != 0)
        return journal_file_error(slot->name, "cannot be synced", errno, error);
    slot->size = size;
    return ERROR_OK;
}

/* For small batches zeros are really written: the first write into reserved space must sync the
 * file system's metadata too, which takes as long again as writing a small batch. */
enum error_code journal_file_grow(struct store *store, uint32_t number, uint32_t size,
                                  struct error *error)
{
    /* never written, so it takes no memory */
    static alignas(JOURNAL_ALIGNMENT) uint8_t zeros[ZEROS_SIZE];
    struct journal_slot *slot = journal_slot(store, number);
    assert(size > slot->size);

    struct journal_file file;
    enum error_code code = journal_file_open(store, number, true, &file, error);
    if (!code && slot->size == 0 && store->journal.system) {
        slot->number = store_file_number(slot->name);
        if (!store_sync_parent(slot->name))
            code = error_set(error, ERROR_IO, "%s: its folder cannot be synced: %s", slot->name,
                             strerror(errno));
    }

    if (!code && store->journal.reserves) code = reserve(slot, &file, size, error);
    while (!code && slot->size < size) {
        uint32_t part = size - slot->size < ZEROS_SIZE ? size - slot->size : ZEROS_SIZE;
        code = write_all(store, &file, slot->size, slice_of(zeros, part), error);
        if (!code) slot->size += part;
    }
    journal_file_close(&file);
    return code;
}

enum error_code journal_file_delete(struct store *store, uint32_t number, struct error *error)
{
    store->journal.slots[number].size = 0;
    store->journal.slots[number].number = (struct store_file_number){0};
    buffer_clear(&store->scratch);
    buffer_append_format(&store->scratch, "%s/journal-%u%c", store->names.folder, number, 0);
    return store_file_delete(store->vfs, (const char *)store->scratch.data, error);
}

/* ---- the seal ---- */

void journal_seal(struct store *store)
{
    struct error failure;
    uint64_t seal = journal_seal_encode(journal_open_segment(&store->journal));
    if (store_file_write(&store->watermark_file, STORE_WATERMARK_SEAL_AT, &seal, sizeof seal,
                         &failure))
        store_fail(store, &failure, NULL);
}

void journal_deinit(struct journal *journal)
{
    journal_file_close(&journal->writer.file);
    buffer_deinit(&journal->writer.memory);
    buffer_deinit(&journal->window.memory);
    for (size_t i = 0; i < JOURNAL_SLOTS; i++) {
        sqlite3_free_filename((char *)(uintptr_t)journal->slots[i].name);
        memory_free(journal->slots[i].seek_points);
    }
}
