/*
 * Bit rot: durable data changes, and nobody is told.
 *
 * In the model an entry or the hard state is damaged; a read or the next start notices. With the
 * real store bytes of one of its files change. The store may notice at once, at a read or at the
 * next open, or the bytes may not matter; but it must not go on without data that it has reported
 * as durable. The exceptions that cannot be detected are listed in src/node/store/README.md, and
 * only those are accepted here. A node with such an undetected loss must not go on either, because
 * only the leader of its term could know of it, and counts as lost. A node whose store reports that
 * it has dropped its last batch does go on.
 *
 * Such a node counts as lost until its log has caught up. It stays down only if a leader that may
 * have counted the batch still leads. Nodes that have dropped a batch may need all voters for an
 * election. Then the healed majority need not make progress, but the whole cluster must, unless a
 * voter is lost for good (phases.c).
 */
#include "native/sim/extension.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define DATABASE  "/data/moonclave.db"
#define WAL       "/data/moonclave.db-wal"
#define WATERMARK "/data/acknowledged"
#define JOURNAL   "/data/journal-"

/* ---- a WAL's frames, for faults to aim at: by SQLite's description, without the store's own
 * reader ---- */

#define HEADER 32
#define FRAME  24

struct sim_wal {
    uint32_t page_size, frames; /* frames: the committed ones */
    uint8_t salt[8];
};

/* Returns the offset of a frame. Frames count from 1. */
static uint64_t wal_frame_at(const struct sim_wal *wal, uint32_t number)
{
    return HEADER + (uint64_t)(number - 1) * (FRAME + wal->page_size);
}

/* Two running sums over pairs of words; the lowest bit of the file's first word gives their byte
 * order. */
static void sum(const uint8_t *header, const uint8_t *bytes, size_t size, uint32_t *a, uint32_t *b)
{
    bool swapped = !(header[3] & 1);
    for (size_t i = 0; i < size; i += 8) {
        uint32_t x = get_u32_big(bytes + i), y = get_u32_big(bytes + i + 4);
        if (swapped) {
            x = __builtin_bswap32(x);
            y = __builtin_bswap32(y);
        }
        *a += x + *b;
        *b += y + *a;
    }
}

static bool continues(const uint8_t *header, const struct sim_wal *wal, const uint8_t *frame,
                      const uint8_t *before)
{
    if (memcmp(frame + 8, wal->salt, sizeof wal->salt) != 0) return false;
    uint32_t a = get_u32_big(before), b = get_u32_big(before + 4);
    sum(header, frame, 8, &a, &b);
    sum(header, frame + FRAME, wal->page_size, &a, &b);
    return a == get_u32_big(frame + 16) && b == get_u32_big(frame + 20);
}

/* Finds the committed frames. Returns false if the header is damaged. */
static bool wal_read(struct slice bytes, struct sim_wal *wal)
{
    *wal = (struct sim_wal){0};
    if (bytes.size < HEADER || (get_u32_big(bytes.data) & ~1U) != 0x377f0682U) return false;
    wal->page_size = get_u32_big(bytes.data + 8);
    if (wal->page_size < 512 || wal->page_size > 65536) return false;
    memcpy(wal->salt, bytes.data + 16, sizeof wal->salt);
    const uint8_t *before = bytes.data + 24; /* the checksum that the first frame continues */
    for (uint32_t number = 1; wal_frame_at(wal, number + 1) <= bytes.size; number++) {
        const uint8_t *frame = bytes.data + wal_frame_at(wal, number);
        if (get_u32_big(frame) == 0 || !continues(bytes.data, wal, frame, before)) break;
        if (get_u32_big(frame + 4) != 0) wal->frames = number;
        before = frame + 16;
    }
    return true;
}

/* ---- damage ---- */

/* Draws any snapshot's file: the node's own, an incoming one, or an obsolete one. Returns null if
 * there is none. */
static const char *any_snapshot(struct sim_node *node)
{
    static const char *const files[SIM_FILES] = {
        "/data/snapshot-0", "/data/snapshot-1", "/data/snapshot-2", "/data/snapshot-3",
        "/data/snapshot-4", "/data/snapshot-5", "/data/snapshot-6", "/data/snapshot-7",
    };
    const char *there[SIM_FILES] = {0};
    size_t count = 0;
    struct slice content;
    for (size_t i = 0; i < SIM_FILES; i++) {
        bool is = vfs_lossy_file_read(node->disk.extra->real->vfs, files[i], &content) &&
                  content.size > 0;
        if (is) there[count++] = files[i];
    }
    return count > 0 ? there[world_draw(node->sim, STREAM_SNAPSHOTS, count)] : NULL;
}

/* Draws any file of the journal, in use or not. Returns null if there is none. */
static const char *any_segment(struct sim_node *node)
{
    struct sim_real *real = node->disk.extra->real;
    const char *name;
    uint64_t count = 0;
    for (size_t i = 0; (name = vfs_lossy_file_name(real->vfs, i)); i++) {
        if (strncmp(name, JOURNAL, strlen(JOURNAL)) == 0 &&
            world_draw(node->sim, STREAM_FAULTS, ++count) == 0)
            snprintf(real->segment, sizeof real->segment, "%s", name);
    }
    return count > 0 ? real->segment : NULL;
}

/* Damages a file at or after `from`. Returns false if the content is empty, or the drawn damage
 * changes nothing. */
static bool damage_at(struct sim_node *node, const char *file, struct slice content, uint64_t from)
{
    struct sim *sim = node->sim;
    struct sim_damage damage = {.file = file};
    struct sim_wal wal = {0};
    uint8_t after[SIM_SECTOR];
    if (strcmp(file, WAL) == 0) wal_read(content, &wal);
    static const enum sim_damage_kind kinds[] = {DAMAGE_BIT, DAMAGE_BIT, DAMAGE_BYTE, DAMAGE_ZEROS,
                                                 DAMAGE_COPY};
    damage.kind = kinds[world_draw(sim, STREAM_FAULTS, sizeof kinds / sizeof *kinds)];
    if (content.size == 0) return false;
    damage.at = from + world_draw(sim, STREAM_FAULTS, content.size - from);
    if (wal.frames > 1) { /* most often near the end, where it matters most */
        uint64_t min =
            world_chance(sim, STREAM_FAULTS, 500) ? 0 : wal_frame_at(&wal, wal.frames - 1);
        damage.at =
            world_draw_between(sim, STREAM_FAULTS, min, wal_frame_at(&wal, wal.frames + 1) - 1);
    }
    /* the schema, the log's root page, and term and vote */
    uint64_t first_pages = 3 * (uint64_t)sim->plan.page_size;
    if (strcmp(file, DATABASE) == 0 && world_chance(sim, STREAM_FAULTS, 500))
        damage.at =
            world_draw(sim, STREAM_FAULTS, first_pages < content.size ? first_pages : content.size);
    damage.size = 1;
    if (damage.kind == DAMAGE_ZEROS || damage.kind == DAMAGE_COPY) {
        damage.at -= damage.at % SIM_SECTOR;
        uint64_t left = content.size - damage.at;
        damage.size = left < SIM_SECTOR ? (size_t)left : SIM_SECTOR;
    }
    memcpy(after, content.data + damage.at, damage.size);
    switch (damage.kind) {
    case DAMAGE_BIT:
        after[0] = (uint8_t)(after[0] ^ 1U << world_draw(sim, STREAM_FAULTS, 8));
        break;
    case DAMAGE_BYTE: after[0] = (uint8_t)world_draw(sim, STREAM_FAULTS, 256); break;
    case DAMAGE_ZEROS: memset(after, 0, damage.size); break;
    case DAMAGE_COPY: { /* a misdirected write */
        uint64_t other = world_draw(sim, STREAM_FAULTS, content.size / SIM_SECTOR + 1) * SIM_SECTOR;
        if (other + damage.size > content.size) return false;
        memcpy(after, content.data + other, damage.size);
        break;
    }
    case DAMAGE_NONE:
    case DAMAGE_TAIL: break;
    }
    if (memcmp(content.data + damage.at, after, damage.size) == 0) return false;
    vfs_lossy_damage(node->disk.extra->real->vfs, file, damage.at, slice_of(after, damage.size));
    node->disk.extra->real->damage = damage;
    trace_event(sim, TRACE_ROT, node->number, (uint64_t)damage.kind, damage.at);
    TRACE(sim, node, "its disk rots: %s, %zu bytes at %" PRIu64 " (kind %d)", file, damage.size,
          damage.at, (int)damage.kind);
    return true;
}

static bool damage_file(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_real *real = node->disk.extra->real;
    static const char *const files[] = {DATABASE, DATABASE, WAL, WAL, WAL, WATERMARK};
    const char *file = files[world_draw(sim, STREAM_FAULTS, sizeof files / sizeof *files)];
    struct slice content;
    const char *snapshot = any_snapshot(node), *segment = any_segment(node);
    if (segment && world_chance(sim, STREAM_FAULTS, 400)) file = segment;
    if (snapshot && world_chance(sim, STREAM_SNAPSHOTS, 300)) file = snapshot;
    return vfs_lossy_file_read(real->vfs, file, &content) && damage_at(node, file, content, 0);
}

bool disk_rot(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    if (disk->extra->real) {
        if (!damage_file(node)) return false;
    } else if (disk->snapshots.meta.index > 0 && world_chance(sim, STREAM_SNAPSHOTS, 400) &&
               snapshots_rot(node)) {
        disk->extra->rot_index = 0;
    } else {
        size_t base = disk->snapshots.base;
        bool hard_state = disk->log.count == base || world_chance(sim, STREAM_FAULTS, 200);
        disk->extra->rot_index =
            hard_state ? 0 : base + 1 + world_draw(sim, STREAM_FAULTS, disk->log.count - base);
        TRACE(sim, node, "its disk rots: entry %" PRIu64 " (0: the hard state)",
              disk->extra->rot_index);
    }
    disk->extra->rotten = true;
    trace_event(sim, TRACE_ROT, node->number, 0, disk->extra->rot_index);
    return true;
}

/* Finds the offset of the batch that ends with this entry, and shortens *content to the end of that
 * batch. The bytes are those of node/store/journal/format.c. */
static bool find_batch(struct slice *content, raft_index last, uint64_t *at)
{
    for (*at = 0; *at + SIM_SECTOR <= content->size; *at += SIM_SECTOR) {
        const uint8_t *head = content->data + *at;
        if (memcmp(head, "mcJ1", 4) != 0 || get_u64(head + 24) + get_u32(head + 12) != last + 1)
            continue;
        if (get_u32(head + 8) == 0 || *at + get_u32(head + 8) > content->size) continue;
        content->size = *at + get_u32(head + 8);
        return true;
    }
    return false;
}

bool disk_rot_last_batch(struct sim_node *node)
{
    struct sim_real *real = node->disk.extra->real;
    struct slice content;
    const char *name;
    uint64_t at;
    for (size_t i = 0; (name = vfs_lossy_file_name(real->vfs, i)); i++) {
        if (strncmp(name, JOURNAL, strlen(JOURNAL)) != 0 ||
            !vfs_lossy_file_read(real->vfs, name, &content))
            continue;
        if (!find_batch(&content, node->disk.log.count, &at)) continue;
        snprintf(real->segment, sizeof real->segment, "%s", name);
        if (!damage_at(node, real->segment, content, at)) return false;
        node->disk.extra->rotten = true;
        return true;
    }
    return false;
}

void disk_lose_power(struct sim_node *node)
{
    node->disk.extra->real->loses_power = true;
    node_crash(node);
    node->disk.extra->real->loses_power = false;
}

/* The watermark reveals the loss: a store whose watermark covers more than is there does not
 * open. */
bool disk_lose_tail(struct sim_node *node)
{
    struct sim *sim = node->sim;
    struct sim_disk *disk = &node->disk;
    struct sim_real *real = disk->extra->real;
    if (real) {
        struct slice content;
        struct sim_wal wal;
        if (!vfs_lossy_file_read(real->vfs, WAL, &content) || !wal_read(content, &wal) ||
            wal.frames == 0)
            return false;
        uint32_t lost =
            1 + (uint32_t)world_draw(sim, STREAM_FAULTS, wal.frames < 8 ? wal.frames : 8);
        real->damage = (struct sim_damage){
            .kind = DAMAGE_TAIL, .file = WAL, .at = wal_frame_at(&wal, wal.frames + 1 - lost)};
        struct buffer left = {0};
        buffer_append(&left, content.data, real->damage.at);
        /* the node is down, so nothing is under way */
        vfs_lossy_file_write(real->vfs, WAL, buffer_slice(&left));
        buffer_deinit(&left);
        TRACE(sim, node, "its disk loses the last %u frames of the WAL", lost);
    } else if (disk->log.count == disk->snapshots.base) {
        return false;
    }
    disk->extra->rotten = true;
    disk->extra->rot_index = disk->log.count;
    trace_event(sim, TRACE_ROT, node->number, DAMAGE_TAIL, disk->extra->rot_index);
    return true;
}

void disk_settle(struct sim_node *node)
{
    struct sim_disk *disk = &node->disk;
    if (!disk->extra->rotten) return;
    node_crash(node);
    disk_heal(node);
    if (disk->extra->real) real_heal(node);
    if (!disk->extra->real) {
        disk_abandon(node);
    } else if (real_begin(node, false)) {
        real_crash(node, 0);
        if (disk->extra->snapshot_lost) disk_abandon(node);
    }
}

/* ---- what damage may do to the real store ---- */

bool disk_lacks_lost(const struct sim_disk *disk)
{
    const struct raft_position end = {disk_term(disk, disk->log.count), disk->log.count};
    return !raft_position_reaches(end, disk->extra->lost);
}

bool rot_took_last_batch(const struct sim_real *real, const struct sim_fingerprint *found)
{
    if (real->damage.file != real->segment || real->synced || real->damage.at < real->sealed)
        return false;
    return real->fingerprint_count >= 2 &&
           fingerprint_equal(found, &real->fingerprints[real->fingerprint_count - 2]);
}

/* An old but intact page may replace the one that was written. Entries are chained, so only the
 * hard state can be old. */
static bool undetectable_in_database(const struct sim_real *real,
                                     const struct sim_fingerprint *found)
{
    if (real->damage.kind != DAMAGE_COPY || real->fingerprint_count == 0) return false;
    struct sim_fingerprint now = real->fingerprints[real->fingerprint_count - 1];
    for (size_t i = 0; i < real->fingerprint_count; i++) {
        now.hard_state = real->fingerprints[i].hard_state;
        if (fingerprint_equal(found, &now)) return true;
    }
    return false;
}

/* A batch leaves no trace only if its head and the copy of it were in the one sector that was
 * replaced. */
bool rot_undetectable(const struct sim_real *real, const struct sim_fingerprint *found)
{
    if (strcmp(real->damage.file, DATABASE) == 0) return undetectable_in_database(real, found);
    return real->damage.size == SIM_SECTOR && rot_took_last_batch(real, found);
}

uint32_t rot_sealed(const struct sim_real *real)
{
    struct slice bytes;
    return vfs_lossy_file_read(real->vfs, WATERMARK, &bytes) && bytes.size >= 80
               ? get_u32(bytes.data + 72)
               : 0;
}
