/* Finding, reading, writing and deleting snapshot files. file.h has the format. */
#include "node/store/snapshot/file.h"

#include "base/hash.h"
#include "base/memory.h"
#include "node/store/internal.h"
#include "raft/types/snapshot_meta.h"

#include <assert.h>

enum {
    AT_MAGIC = 0,
    AT_FORMAT = 4,
    AT_KIND = 5,
    AT_BLOCK = 8,
    AT_META_SIZE = 12,
    AT_CHECKSUM = 16
};

#define META_SIZE_MAX (16u << 20) /* the most that a damaged header can make us read */

struct store_snapshots {
    sqlite3_vfs *vfs;
    uint32_t block; /* the block size of new snapshots */
    struct snapshot_slot slots[STORE_SNAPSHOT_SLOTS];
    struct buffer scratch;
    struct error failure; /* code OK: none */
};

struct store_snapshots *store_snapshots(struct store *store)
{
    return store->snapshots;
}

/* ---- failing ---- */

/* IO and CORRUPT break the handle. Returns the code, with the text in *error. */
static enum error_code fail(struct store_snapshots *snapshots, const struct error *failure,
                            struct error *error)
{
    bool final = failure->code != ERROR_DISK_FULL && failure->code != ERROR_UNAVAILABLE;
    if (final && snapshots->failure.code == ERROR_OK) snapshots->failure = *failure;
    return error_set(error, failure->code, "%s", failure->text);
}

static enum error_code check_handle(const struct store_snapshots *snapshots, struct error *error)
{
    if (snapshots->failure.code == ERROR_OK) return ERROR_OK;
    return error_set(error, snapshots->failure.code, "%s", snapshots->failure.text);
}

/* ---- headers and offsets ---- */

static uint64_t header_checksum(const uint8_t *header, struct slice meta)
{
    return hash_seeded(meta.data, meta.size, hash_bytes(header, AT_CHECKSUM));
}

static void encode_header(struct snapshot_slot *slot, const struct raft_snapshot_meta *meta,
                          enum snapshot_kind kind)
{
    struct buffer header = {0};
    uint8_t fixed[STORE_SNAPSHOT_HEADER_SIZE] = {0};
    buffer_append(&header, fixed, sizeof fixed);
    raft_snapshot_meta_encode(meta, &header);
    struct slice bytes = buffer_from(&header, sizeof fixed);
    put_u32(header.data + AT_MAGIC, STORE_SNAPSHOT_MAGIC);
    header.data[AT_FORMAT] = FORMAT_VERSION;
    header.data[AT_KIND] = (uint8_t)kind;
    put_u32(header.data + AT_BLOCK, slot->block);
    put_u32(header.data + AT_META_SIZE, (uint32_t)bytes.size);
    put_u64(header.data + AT_CHECKSUM, header_checksum(header.data, bytes));
    buffer_deinit(&slot->header);
    slot->header = header;
    enum error_code code = raft_snapshot_meta_decode(bytes, &slot->meta, NULL);
    assert(code == ERROR_OK);
}

uint64_t snapshot_block_at(const struct snapshot_slot *slot, uint64_t number)
{
    return slot->header.size + number * (slot->block + 8u);
}

static uint64_t file_size_of(const struct snapshot_slot *slot)
{
    uint64_t blocks = slot->meta.size / slot->block + (slot->meta.size % slot->block > 0);
    return slot->header.size + slot->meta.size + 8 * blocks;
}

/* ---- slots ---- */

static struct snapshot_slot *find_slot(struct store_snapshots *snapshots, enum snapshot_use use)
{
    for (int i = 0; i < STORE_SNAPSHOT_SLOTS; i++) {
        if (snapshots->slots[i].use == use) return &snapshots->slots[i];
    }
    return NULL;
}

struct snapshot_slot *snapshots_from(struct store_snapshots *snapshots, raft_index index)
{
    struct snapshot_slot *oldest = NULL;
    for (int i = 0; i < STORE_SNAPSHOT_SLOTS; i++) {
        struct snapshot_slot *slot = &snapshots->slots[i];
        if (slot->use != SLOT_COMPLETE || slot->meta.index < index) continue;
        if (!oldest || slot->meta.index <= oldest->meta.index) oldest = slot;
    }
    return oldest;
}

const struct raft_snapshot_meta *store_snapshot_from(struct store_snapshots *snapshots,
                                                     raft_index index)
{
    const struct snapshot_slot *slot = snapshots_from(snapshots, index);
    return slot ? &slot->meta : NULL;
}

/* Creates the file of a free slot, with its header in memory. UNAVAILABLE: no slot is free. */
static enum error_code take_slot(struct store_snapshots *snapshots, enum snapshot_use use,
                                 const struct raft_snapshot_meta *meta, struct snapshot_slot **out,
                                 struct error *error)
{
    assert(use == SLOT_TAKING || use == SLOT_INCOMING);
    assert(!find_slot(snapshots, use)); /* one of each at a time */
    struct snapshot_slot *slot = find_slot(snapshots, SLOT_FREE);
    if (!slot) {
        return error_set(error, ERROR_UNAVAILABLE,
                         "%d snapshots are kept for others: no file is free for one more",
                         STORE_SNAPSHOT_SLOTS);
    }

    assert(!slot->file.handle);
    struct error failure;
    enum error_code code = store_file_open(&slot->file, snapshots->vfs, slot->name,
                                           STORE_CREATE | STORE_PLAIN_FILE, &failure);
    if (code) return fail(snapshots, &failure, error);

    slot->use = use;
    slot->block = snapshots->block;
    slot->size = slot->unsynced = 0;
    slot->verified = true;
    encode_header(slot, meta, use == SLOT_TAKING ? SNAPSHOT_TAKEN : SNAPSHOT_RECEIVED);
    *out = slot;
    return ERROR_OK;
}

static void close_slot(struct snapshot_slot *slot)
{
    store_file_close(&slot->file);
    buffer_deinit(&slot->header);
    buffer_deinit(&slot->rest);
    *slot = (struct snapshot_slot){.name = slot->name};
}

static enum error_code free_slot(struct store_snapshots *snapshots, struct snapshot_slot *slot,
                                 struct error *error)
{
    assert(slot->use != SLOT_FREE);
    close_slot(slot);
    struct error failure;
    enum error_code code = store_file_delete(snapshots->vfs, slot->name, &failure);
    return code ? fail(snapshots, &failure, error) : ERROR_OK;
}

/* ---- at open ---- */

/* Reads a file's header. VERSION: complete, but of another version. A damaged or missing header
 * only means *whole = false: the caller decides whether the file was needed. */
static enum error_code read_header(struct snapshot_slot *slot, enum snapshot_kind *kind,
                                   bool *whole, struct error *error)
{
    struct buffer *header = &slot->header;
    *whole = false;
    buffer_reserve(header, STORE_SNAPSHOT_HEADER_SIZE);
    enum error_code code =
        store_file_read(&slot->file, 0, header->data, STORE_SNAPSHOT_HEADER_SIZE, error);
    if (code || get_u32(header->data + AT_MAGIC) != STORE_SNAPSHOT_MAGIC) return code;
    if (format_check(header->data[AT_FORMAT], slot->name, error) != ERROR_OK) return ERROR_VERSION;

    uint32_t size = get_u32(header->data + AT_META_SIZE);
    if (size > META_SIZE_MAX || header->data[AT_KIND] > SNAPSHOT_RECEIVED) return ERROR_OK;
    buffer_reserve(header, STORE_SNAPSHOT_HEADER_SIZE + size);
    header->size = STORE_SNAPSHOT_HEADER_SIZE + size;
    code = store_file_read(&slot->file, STORE_SNAPSHOT_HEADER_SIZE,
                           header->data + STORE_SNAPSHOT_HEADER_SIZE, size, error);
    if (code) return code;

    struct slice meta = slice_of(header->data + STORE_SNAPSHOT_HEADER_SIZE, size);
    *kind = (enum snapshot_kind)header->data[AT_KIND];
    slot->block = get_u32(header->data + AT_BLOCK);
    if (slot->block == 0 ||
        get_u64(header->data + AT_CHECKSUM) != header_checksum(header->data, meta))
        return ERROR_OK;

    struct error failure;
    code = raft_snapshot_meta_decode(meta, &slot->meta, &failure);
    if (code == ERROR_VERSION) return error_set(error, code, "%s: %s", slot->name, failure.text);
    *whole = code == ERROR_OK;
    return ERROR_OK;
}

/* Adopts the file if it has the snapshot that the node starts from. Its blocks are verified when
 * they are read. */
static enum error_code adopt_found(struct store *store, struct snapshot_slot *slot, bool *found,
                                   struct error *error)
{
    uint64_t size;
    if (*found || !raft_snapshot_meta_equal(&slot->meta, &store->durable.snapshot)) return ERROR_OK;
    enum error_code code = store_file_size(&slot->file, &size, error);
    if (code || size < file_size_of(slot)) return code;
    slot->use = SLOT_COMPLETE;
    slot->size = slot->meta.size;
    *found = true;
    return ERROR_OK;
}

/* Keeps an older snapshot that the log continues. Only a valid header has given the slot a meta. */
static void keep_history(struct store *store, struct snapshot_slot *slot)
{
    uint64_t size;
    raft_index index = slot->meta.index;
    if (index == 0 || index < store->durable.base.index || index >= store->durable.snapshot.index)
        return;
    if (store_file_size(&slot->file, &size, NULL) || size < file_size_of(slot)) return;
    slot->use = SLOT_COMPLETE;
    slot->size = slot->meta.size;
}

static enum error_code scan_slot(struct store *store, struct snapshot_slot *slot, bool *found,
                                 struct error *error)
{
    struct store_snapshots *snapshots = store->snapshots;
    bool exists, whole;
    enum snapshot_kind kind;
    enum error_code code = store_file_exists(store->vfs, slot->name, &exists, error);
    if (code || !exists) return code;
    code = store_file_open(&slot->file, store->vfs, slot->name, STORE_CREATE | STORE_PLAIN_FILE,
                           error);
    if (code) return code;
    slot->use = SLOT_TAKING; /* an orphan, unless the following finds otherwise */
    if ((code = read_header(slot, &kind, &whole, error))) return code;
    if (whole && (code = adopt_found(store, slot, found, error))) return code;
    bool newer = whole && slot->use == SLOT_TAKING && kind == SNAPSHOT_RECEIVED &&
                 slot->meta.index > store->durable.snapshot.index;
    if (newer && !find_slot(snapshots, SLOT_INCOMING)) slot->use = SLOT_INCOMING;
    return ERROR_OK;
}

/* This runs only after the node's snapshot was found, so that nothing is deleted from a damaged
 * folder. */
static enum error_code delete_orphans(struct store_snapshots *snapshots, struct error *error)
{
    struct snapshot_slot *orphan;
    enum error_code code = ERROR_OK;
    while (!code && (orphan = find_slot(snapshots, SLOT_TAKING)))
        code = free_slot(snapshots, orphan, error);
    return code;
}

enum error_code store_snapshots_open(struct store *store, const struct store_options *options,
                                     struct error *error)
{
    struct store_snapshots *snapshots = memory_zero(1, sizeof *snapshots);
    store->snapshots = snapshots;
    snapshots->vfs = store->vfs;
    snapshots->block = options->snapshot_block ? options->snapshot_block : STORE_SNAPSHOT_BLOCK;
    bool found = store->durable.snapshot.index == 0;
    for (int i = 0; i < STORE_SNAPSHOT_SLOTS; i++) {
        snapshots->slots[i].name = store->names.snapshots[i];
        enum error_code code = scan_slot(store, &snapshots->slots[i], &found, error);
        if (code) return code;
        if (options->history) keep_history(store, &snapshots->slots[i]);
    }
    if (found) return delete_orphans(snapshots, error);
    return error_set(error, ERROR_CORRUPT,
                     "%s: the snapshot at %" PRIu64 " is missing or cut short, and the log begins "
                     "after it: " STORE_REBUILD,
                     store->names.folder, store->durable.snapshot.index);
}

void store_snapshots_close(struct store_snapshots *snapshots)
{
    if (!snapshots) return;
    for (int i = 0; i < STORE_SNAPSHOT_SLOTS; i++)
        close_slot(&snapshots->slots[i]);
    buffer_deinit(&snapshots->scratch);
    memory_free(snapshots);
}

/* ---- reading ---- */

enum error_code store_snapshot_read(struct store_snapshots *snapshots, raft_index index,
                                    uint64_t offset, size_t max_bytes, struct buffer *out,
                                    struct error *error)
{
    enum error_code code = check_handle(snapshots, error);
    if (code) return code;
    struct snapshot_slot *slot = snapshots_from(snapshots, index);
    if (!slot || slot->meta.index != index)
        return error_set(error, ERROR_NOT_FOUND, "there is no snapshot at %" PRIu64, index);

    while (max_bytes > 0 && offset < slot->meta.size) {
        struct buffer *block = &snapshots->scratch;
        struct error failure;
        code = snapshot_read_block(slot, offset / slot->block, block, &failure);
        if (code) return fail(snapshots, &failure, error);

        size_t skip = (size_t)(offset % slot->block);
        size_t taken = block->size - skip < max_bytes ? block->size - skip : max_bytes;
        buffer_append(out, block->data + skip, taken);
        offset += taken;
        max_bytes -= taken;
    }
    return ERROR_OK;
}

enum error_code snapshot_read_block(struct snapshot_slot *slot, uint64_t number, struct buffer *out,
                                    struct error *error)
{
    uint8_t checksum[8];
    uint64_t at = snapshot_block_at(slot, number), offset = number * slot->block,
             left = slot->meta.size - offset;
    assert(offset < slot->meta.size);
    buffer_clear(out);
    buffer_reserve(out, slot->block);
    out->size = left < slot->block ? (size_t)left : slot->block;
    enum error_code code = store_file_read(&slot->file, at, checksum, sizeof checksum, error);
    if (!code)
        code = store_file_read(&slot->file, at + sizeof checksum, out->data, out->size, error);
    if (code || raft_chunk_checksum(offset, buffer_slice(out)) == get_u64(checksum)) return code;
    return error_set(error, ERROR_CORRUPT,
                     "%s: offset %" PRIu64 ": its checksum does not match: " STORE_REBUILD,
                     slot->name, at);
}

/* Deletes complete snapshots with an index from `from` to before `to`, except the ones in
 * `kept`. */
static enum error_code delete_complete(struct store_snapshots *snapshots, raft_index from,
                                       raft_index to, const raft_index *kept, size_t count,
                                       struct error *error)
{
    enum error_code code = check_handle(snapshots, error);
    for (int i = 0; i < STORE_SNAPSHOT_SLOTS && !code; i++) {
        struct snapshot_slot *slot = &snapshots->slots[i];
        bool meant =
            slot->use == SLOT_COMPLETE && slot->meta.index >= from && slot->meta.index < to;
        for (size_t k = 0; k < count; k++)
            meant = meant && slot->meta.index != kept[k];
        if (meant) code = free_slot(snapshots, slot, error);
    }
    return code;
}

enum error_code store_snapshot_discard(struct store_snapshots *snapshots, raft_index index,
                                       struct error *error)
{
    return delete_complete(snapshots, index, index + 1, NULL, 0, error);
}

enum error_code store_snapshots_forget(struct store_snapshots *snapshots, raft_index from,
                                       const raft_index *kept, size_t count, struct error *error)
{
    return delete_complete(snapshots, 0, from, kept, count, error);
}

/* ---- writing blocks ---- */

/* Writes one block with its checksum. Both kinds of snapshot, taken and received, gather their
 * bytes into whole blocks first, so that each block is written once. */
static enum error_code write_block(struct snapshot_slot *slot, uint64_t number, struct slice data,
                                   struct error *failure)
{
    assert(slot->use != SLOT_COMPLETE);
    assert(data.size > 0);
    assert(data.size <= slot->block);
    uint8_t checksum[8];
    uint64_t at = snapshot_block_at(slot, number);
    put_u64(checksum, raft_chunk_checksum(number * slot->block, data));
    slot->unsynced += data.size;
    enum error_code code = store_file_write(&slot->file, at, checksum, sizeof checksum, failure);
    if (code) return code;
    return store_file_write(&slot->file, at + sizeof checksum, data.data, data.size, failure);
}

static enum error_code sync_if_due(struct snapshot_slot *slot, struct error *failure)
{
    if (slot->unsynced < STORE_SNAPSHOT_SYNC_BYTES) return ERROR_OK;
    slot->unsynced = 0;
    return store_file_sync(&slot->file, failure);
}

static enum error_code gather(struct snapshot_slot *slot, struct slice bytes, struct error *failure)
{
    while (bytes.size > 0) {
        assert(slot->rest.size == slot->size % slot->block);
        size_t size = slot->block - slot->rest.size;
        size_t taken = bytes.size < size ? bytes.size : size;
        uint64_t number = slot->size / slot->block;
        buffer_append(&slot->rest, bytes.data, taken);
        if (slot->rest.size == slot->block) {
            enum error_code code = write_block(slot, number, buffer_slice(&slot->rest), failure);
            buffer_clear(&slot->rest);
            if (code) return code;
        }
        slot->size += taken;
        bytes = slice_from(bytes, taken);
    }
    return sync_if_due(slot, failure);
}

static enum error_code finish(struct snapshot_slot *slot, struct error *failure)
{
    assert(slot->size == slot->meta.size);
    enum error_code code = ERROR_OK;
    if (slot->rest.size > 0) {
        uint64_t number = slot->size / slot->block;
        code = write_block(slot, number, buffer_slice(&slot->rest), failure);
    }
    if (!code) code = store_file_sync(&slot->file, failure);
    if (code) return code;
    buffer_deinit(&slot->rest);
    slot->use = SLOT_COMPLETE;
    return ERROR_OK;
}

/* Finds the valid blocks that an earlier process has received, and rewrites each of them. If that
 * process died of a failed sync, the page cache may consider the blocks clean, and the final sync
 * would not cover them. */
static enum error_code verify_partial(struct store_snapshots *snapshots, struct snapshot_slot *slot,
                                      struct error *failure)
{
    assert(slot->use == SLOT_INCOMING);
    assert(slot->rest.size == 0);
    enum error_code code =
        store_file_write(&slot->file, 0, slot->header.data, slot->header.size, failure);

    struct buffer *block = &snapshots->scratch;
    slot->size = 0;
    while (!code && slot->size < slot->meta.size) {
        uint64_t number = slot->size / slot->block;
        code = snapshot_read_block(slot, number, block, failure);
        if (code == ERROR_CORRUPT) { /* the valid part ends here */
            code = ERROR_OK;
            break;
        }
        if (!code) code = write_block(slot, number, buffer_slice(block), failure);
        if (!code) code = sync_if_due(slot, failure);
        slot->size += block->size;
    }

    slot->verified = code == ERROR_OK;
    return code;
}

static enum error_code give_up_taking(struct store_snapshots *snapshots,
                                      const struct error *failure, struct error *error)
{
    if (failure->code == ERROR_DISK_FULL) store_snapshot_abort(snapshots);
    return fail(snapshots, failure, error);
}

/* The next store_incoming_begin finds the valid part of the file. */
static enum error_code forget_progress(struct store_snapshots *snapshots,
                                       struct snapshot_slot *slot, const struct error *failure,
                                       struct error *error)
{
    slot->verified = false;
    slot->size = 0;
    buffer_clear(&slot->rest);
    return fail(snapshots, failure, error);
}

/* ---- taken here ---- */

enum error_code store_snapshot_begin(struct store_snapshots *snapshots,
                                     const struct raft_snapshot_meta *meta, struct error *error)
{
    enum error_code code = check_handle(snapshots, error);
    if (code) return code;
    struct snapshot_slot *slot;
    return take_slot(snapshots, SLOT_TAKING, meta, &slot, error);
}

enum error_code store_snapshot_write(struct store_snapshots *snapshots, struct slice bytes,
                                     struct error *error)
{
    enum error_code code = check_handle(snapshots, error);
    if (code) return code;
    struct snapshot_slot *slot = find_slot(snapshots, SLOT_TAKING);
    assert(slot);
    struct error failure;
    code = gather(slot, bytes, &failure);
    return code ? give_up_taking(snapshots, &failure, error) : ERROR_OK;
}

/* The header is written last, because it contains the size. */
enum error_code store_snapshot_finish(struct store_snapshots *snapshots,
                                      struct raft_snapshot_meta *meta, struct error *error)
{
    enum error_code code = check_handle(snapshots, error);
    if (code) return code;
    struct snapshot_slot *slot = find_slot(snapshots, SLOT_TAKING);
    assert(slot);
    struct error failure;
    meta->size = slot->size;
    size_t header_size = slot->header.size;
    encode_header(slot, meta, SNAPSHOT_TAKEN);
    assert(slot->header.size == header_size);
    code = store_file_write(&slot->file, 0, slot->header.data, slot->header.size, &failure);
    if (!code) code = finish(slot, &failure);
    return code ? give_up_taking(snapshots, &failure, error) : ERROR_OK;
}

void store_snapshot_abort(struct store_snapshots *snapshots)
{
    struct snapshot_slot *slot = find_slot(snapshots, SLOT_TAKING);
    if (slot) free_slot(snapshots, slot, NULL);
}

/* ---- received ---- */

/* Finds this snapshot if it was received completely but not installed, and makes it the incoming
 * one again. */
static struct snapshot_slot *complete_of(struct store_snapshots *snapshots,
                                         const struct raft_snapshot_meta *meta)
{
    for (int i = 0; i < STORE_SNAPSHOT_SLOTS; i++) {
        struct snapshot_slot *slot = &snapshots->slots[i];
        if (slot->use != SLOT_COMPLETE || !raft_snapshot_meta_equal(&slot->meta, meta)) continue;
        slot->use = SLOT_INCOMING;
        return slot;
    }
    return NULL;
}

enum error_code store_incoming_begin(struct store_snapshots *snapshots,
                                     const struct raft_snapshot_meta *meta, uint64_t *have,
                                     struct error *error)
{
    *have = 0;
    enum error_code code = check_handle(snapshots, error);
    if (code) return code;

    struct error failure;
    struct snapshot_slot *slot = find_slot(snapshots, SLOT_INCOMING);
    if (slot && !raft_snapshot_meta_equal(&slot->meta, meta)) {
        if ((code = free_slot(snapshots, slot, error))) return code;
        slot = NULL;
    }

    if (!slot) slot = complete_of(snapshots, meta);
    if (!slot) {
        code = take_slot(snapshots, SLOT_INCOMING, meta, &slot, error);
        if (code) return code;
        code = store_file_write(&slot->file, 0, slot->header.data, slot->header.size, &failure);
    } else if (!slot->verified) {
        code = verify_partial(snapshots, slot, &failure);
    }
    if (code) return forget_progress(snapshots, slot, &failure, error);

    *have = slot->size;
    return ERROR_OK;
}

enum error_code store_incoming_write(struct store_snapshots *snapshots, uint64_t offset,
                                     struct slice bytes, uint64_t *have, struct error *error)
{
    *have = 0;
    enum error_code code = check_handle(snapshots, error);
    if (code) return code;
    struct snapshot_slot *slot = find_slot(snapshots, SLOT_INCOMING);
    if (!slot || !slot->verified) return ERROR_OK; /* store_incoming_begin has not succeeded */
    *have = slot->size;
    if (offset != slot->size || bytes.size > slot->meta.size - slot->size) return ERROR_OK;
    struct error failure;
    code = gather(slot, bytes, &failure);
    if (code) {
        *have = 0;
        return forget_progress(snapshots, slot, &failure, error);
    }
    *have = slot->size;
    return ERROR_OK;
}

enum error_code store_incoming_discard(struct store_snapshots *snapshots, raft_index up_to,
                                       struct error *error)
{
    enum error_code code = check_handle(snapshots, error);
    struct snapshot_slot *slot = find_slot(snapshots, SLOT_INCOMING);
    return code || !slot || slot->meta.index > up_to ? code : free_slot(snapshots, slot, error);
}

enum error_code store_incoming_finish(struct store_snapshots *snapshots, struct error *error)
{
    enum error_code code = check_handle(snapshots, error);
    if (code) return code;
    struct snapshot_slot *slot = find_slot(snapshots, SLOT_INCOMING);
    assert(slot && slot->verified && slot->size == slot->meta.size);
    struct error failure;
    code = finish(slot, &failure);
    return code ? forget_progress(snapshots, slot, &failure, error) : ERROR_OK;
}
