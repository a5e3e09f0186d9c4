/*
 * The journal's bytes; no other file knows them. Little-endian.
 *
 * A segment is a row of batches from offset 0, followed by zeros or by the file's earlier content.
 * A batch fills whole blocks of 4096 bytes, so that no write touches a sector with acknowledged
 * data:
 *
 *    0  u32  "mcJ1"               24  u64  index of the first entry
 *    4  u32  its offset           32  u64  committed index
 *    8  u32  its size             40  u64  term of the last entry
 *   12  u32  number of entries    48  u64  XXH3(bytes 0..47), seeded with the segment's salt
 *   16  u64  their bytes          56  the entries (raft/types/entry.h), then zeros
 *
 * These 56 bytes are the header. The batch ends with a copy of the header, and u64 XXH3(all bytes
 * before), seeded likewise. The copy says what was lost if the header of the last batch is damaged.
 *
 * The map is row 6 of `meta`: u8 1 if the last segment is open, the segments, u64 XXH3 seeded with
 * 6. A segment:
 *
 *    0  u64  salt     16  u64  last    28  u32  size     36  u32  end        44  u32  bytes
 *    8  u64  first    24  u32  slot    32  u32  start    40  u32  entries
 *
 * The seal, in the watermark's file, says up to where the open segment is acknowledged: u32 offset,
 * u32 the lower half of XXH3(salt, offset). It is one word, so that a killed process never leaves
 * half of it.
 */
#include "node/store/journal/journal.h"

#include "base/hash.h"

#include <string.h>

#define MAGIC         0x314a636d /* "mcJ1" */
#define CHECKSUM_SIZE 8
#define TRAILER_SIZE  (JOURNAL_HEADER_SIZE + CHECKSUM_SIZE)
#define SEGMENT_SIZE  48

static void put_checksum(uint8_t *bytes, size_t size, uint64_t seed)
{
    put_u64(bytes + size - CHECKSUM_SIZE, hash_seeded(bytes, size - CHECKSUM_SIZE, seed));
}

static bool has_checksum(const uint8_t *bytes, size_t size, uint64_t seed)
{
    return get_u64(bytes + size - CHECKSUM_SIZE) == hash_seeded(bytes, size - CHECKSUM_SIZE, seed);
}

/* ---- batches ---- */

uint64_t journal_batch_size(uint64_t entry_bytes, uint32_t block)
{
    return (JOURNAL_HEADER_SIZE + entry_bytes + TRAILER_SIZE + block - 1) / block * block;
}

void journal_batch_encode(const struct journal_batch *batch, uint64_t salt, uint8_t *bytes)
{
    put_u32(bytes, MAGIC);
    put_u32(bytes + 4, batch->offset);
    put_u32(bytes + 8, batch->size);
    put_u32(bytes + 12, batch->entries);
    put_u64(bytes + 16, batch->bytes);
    put_u64(bytes + 24, batch->first);
    put_u64(bytes + 32, batch->committed);
    put_u64(bytes + 40, batch->last_term);
    put_checksum(bytes, JOURNAL_HEADER_SIZE, salt);
    memset(bytes + JOURNAL_HEADER_SIZE + batch->bytes, 0,
           batch->size - JOURNAL_HEADER_SIZE - batch->bytes);
    memcpy(bytes + batch->size - TRAILER_SIZE, bytes, JOURNAL_HEADER_SIZE);
    put_checksum(bytes, batch->size, salt);
}

static bool decode_header(const uint8_t *bytes, const struct journal_segment *segment,
                          struct journal_batch *batch)
{
    if (get_u32(bytes) != MAGIC || !has_checksum(bytes, JOURNAL_HEADER_SIZE, segment->salt))
        return false;
    *batch = (struct journal_batch){get_u32(bytes + 4),  get_u32(bytes + 8),  get_u32(bytes + 12),
                                    get_u32(bytes + 16), get_u64(bytes + 24), get_u64(bytes + 32),
                                    get_u64(bytes + 40)};
    return batch->size % JOURNAL_SECTOR == 0 &&
           (uint64_t)batch->offset + batch->size <= segment->size &&
           batch->size >= journal_batch_size(batch->bytes, JOURNAL_SECTOR);
}

bool journal_header_decode(const uint8_t *sector, const struct journal_segment *segment,
                           uint32_t offset, struct journal_batch *batch)
{
    if (decode_header(sector, segment, batch) && batch->offset == offset) return true;
    return decode_header(sector + JOURNAL_SECTOR - TRAILER_SIZE, segment, batch) &&
           batch->offset + batch->size == offset + JOURNAL_SECTOR;
}

bool journal_batch_is_whole(const struct journal_batch *batch, uint64_t salt, const uint8_t *bytes)
{
    return has_checksum(bytes, batch->size, salt);
}

/* ---- the map ---- */

void journal_map_encode(const struct journal_map *map, struct buffer *out)
{
    size_t size = 1 + map->count * SEGMENT_SIZE + CHECKSUM_SIZE;
    buffer_reserve(out, size);
    uint8_t *bytes = out->data + out->size;

    bytes[0] = map->open;
    for (size_t i = 0; i < map->count; i++) {
        const struct journal_segment *segment = &map->segments[i];
        uint8_t *at = bytes + 1 + i * SEGMENT_SIZE;
        put_u64(at, segment->salt);
        put_u64(at + 8, segment->first);
        put_u64(at + 16, segment->last);
        put_u32(at + 24, segment->slot);
        put_u32(at + 28, segment->size);
        put_u32(at + 32, segment->start);
        put_u32(at + 36, segment->end);
        put_u32(at + 40, segment->entries);
        put_u32(at + 44, segment->bytes);
    }

    put_checksum(bytes, size, JOURNAL_MAP_KEY);
    out->size += size;
}

bool journal_map_decode(struct slice bytes, struct journal_map *map)
{
    size_t count = bytes.size / SEGMENT_SIZE;
    if (count > JOURNAL_SLOTS || bytes.size % SEGMENT_SIZE != 1 + CHECKSUM_SIZE) return false;
    if (!has_checksum(bytes.data, bytes.size, JOURNAL_MAP_KEY)) return false;

    for (size_t i = 0; i < count; i++) {
        const uint8_t *at = bytes.data + 1 + i * SEGMENT_SIZE;
        const struct journal_segment segment = {get_u64(at),      get_u64(at + 8),
                                                get_u64(at + 16), get_u32(at + 24),
                                                get_u32(at + 28), get_u32(at + 32),
                                                get_u32(at + 36), get_u32(at + 40),
                                                get_u32(at + 44), 0};
        if (segment.slot >= JOURNAL_SLOTS || segment.size > INT32_MAX || segment.end > segment.size)
            return false;
        if ((segment.size | segment.start | segment.end) % JOURNAL_SECTOR != 0) return false;
        map->segments[i] = segment;
    }

    map->count = count;
    map->open = count > 0 && bytes.data[0] != 0;
    return true;
}

/* ---- the seal ---- */

uint64_t journal_seal_encode(const struct journal_segment *segment)
{
    uint64_t seal;
    put_u64((uint8_t *)&seal, hash_pair(segment->salt, segment->end) << 32 | segment->end);
    return seal;
}

uint32_t journal_seal_decode(const uint8_t *bytes, uint64_t salt)
{
    uint32_t end = get_u32(bytes);
    return get_u32(bytes + 4) == (uint32_t)hash_pair(salt, end) ? end : 0;
}
