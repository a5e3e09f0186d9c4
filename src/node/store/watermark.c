/* Encodes and decodes the watermark. Its bytes are less than a sector, so a disk overwrites all of
 * them or none. */
#include "node/store/watermark.h"

#include "base/buffer.h"
#include "base/hash.h"

enum {
    AT_MAGIC = 0,
    AT_SEQUENCE = 4,
    AT_SALT = 8,
    AT_FRAMES = 16,
    AT_STOPPED = 20,
    AT_COMMITTED = 24,
    AT_LAST = 32,
    AT_FINGERPRINT = 40,
    AT_DROPPED_TERM = 48,
    AT_DROPPED_INDEX = 56,
    AT_CHECKSUM = 64,
    WATERMARK_SIZE = 72,
};

#define WATERMARK_MAGIC 0x3141636d /* "mcA1" */

bool store_generation_equal(const struct store_wal_generation *a,
                            const struct store_wal_generation *b)
{
    return a->sequence == b->sequence && a->salt[0] == b->salt[0] && a->salt[1] == b->salt[1];
}

static struct store_watermark decode(const uint8_t *bytes)
{
    if (get_u32(bytes + AT_MAGIC) != WATERMARK_MAGIC ||
        get_u64(bytes + AT_CHECKSUM) != hash_bytes(bytes, AT_CHECKSUM))
        return (struct store_watermark){.lost = true};
    return (struct store_watermark){
        .generation = {get_u32(bytes + AT_SEQUENCE),
                       {get_u32(bytes + AT_SALT), get_u32(bytes + AT_SALT + 4)}},
        .frames = get_u32(bytes + AT_FRAMES),
        .stopped = get_u32(bytes + AT_STOPPED) != 0,
        .committed = get_u64(bytes + AT_COMMITTED),
        .last = get_u64(bytes + AT_LAST),
        .fingerprint = get_u64(bytes + AT_FINGERPRINT),
        .dropped = {get_u64(bytes + AT_DROPPED_TERM), get_u64(bytes + AT_DROPPED_INDEX)},
    };
}

enum error_code store_watermark_open(struct store_file *file, sqlite3_vfs *vfs, const char *name,
                                     struct store_watermark *watermark, struct error *error)
{
    uint8_t bytes[WATERMARK_SIZE];
    enum error_code code = store_file_open(file, vfs, name, STORE_CREATE | STORE_PLAIN_FILE, error);
    if (!code) code = store_file_read(file, 0, bytes, sizeof bytes, error);
    if (!code) *watermark = decode(bytes);
    return code;
}

enum error_code store_watermark_write(struct store_file *file,
                                      const struct store_watermark *watermark, struct error *error)
{
    uint8_t bytes[WATERMARK_SIZE];
    put_u32(bytes + AT_MAGIC, WATERMARK_MAGIC);
    put_u32(bytes + AT_SEQUENCE, watermark->generation.sequence);
    put_u32(bytes + AT_SALT, watermark->generation.salt[0]);
    put_u32(bytes + AT_SALT + 4, watermark->generation.salt[1]);
    put_u32(bytes + AT_FRAMES, watermark->frames);
    put_u32(bytes + AT_STOPPED, watermark->stopped);
    put_u64(bytes + AT_COMMITTED, watermark->committed);
    put_u64(bytes + AT_LAST, watermark->last);
    put_u64(bytes + AT_FINGERPRINT, watermark->fingerprint);
    put_u64(bytes + AT_DROPPED_TERM, watermark->dropped.term);
    put_u64(bytes + AT_DROPPED_INDEX, watermark->dropped.index);
    put_u64(bytes + AT_CHECKSUM, hash_bytes(bytes, AT_CHECKSUM));
    return store_file_write(file, 0, bytes, sizeof bytes, error);
}

enum error_code store_watermark_save(struct store_file *file,
                                     const struct store_watermark *watermark, struct error *error)
{
    enum error_code code = store_watermark_write(file, watermark, error);
    return code ? code : store_file_sync(file, error);
}
