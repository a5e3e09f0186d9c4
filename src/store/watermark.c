/* The mark's bytes: mark.h. They are less than a sector and overwritten in place: a disk writes all or none. */
#include "store/watermark.h"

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
    AT_PRINT = 40,
    AT_DROPPED_TERM = 48,
    AT_DROPPED_INDEX = 56,
    AT_CHECKSUM = 64,
    MARK_SIZE = 72,
};

#define MARK_MAGIC 0x3141636d /* "mcA1" */

bool store_generation_equal(const struct store_wal_generation *a, const struct store_wal_generation *b)
{
    return a->sequence == b->sequence && a->salt[0] == b->salt[0] && a->salt[1] == b->salt[1];
}

static struct store_mark decode(const uint8_t *bytes)
{
    if (get_u32(bytes + AT_MAGIC) != MARK_MAGIC || get_u64(bytes + AT_CHECKSUM) != hash_bytes(bytes, AT_CHECKSUM))
        return (struct store_mark){.lost = true};
    return (struct store_mark){
        .generation = {get_u32(bytes + AT_SEQUENCE), {get_u32(bytes + AT_SALT), get_u32(bytes + AT_SALT + 4)}},
        .frames = get_u32(bytes + AT_FRAMES),
        .stopped = get_u32(bytes + AT_STOPPED) != 0,
        .committed = get_u64(bytes + AT_COMMITTED),
        .last = get_u64(bytes + AT_LAST),
        .print = get_u64(bytes + AT_PRINT),
        .dropped = {get_u64(bytes + AT_DROPPED_TERM), get_u64(bytes + AT_DROPPED_INDEX)},
    };
}

enum error_code store_mark_open(struct store_file *file, sqlite3_vfs *vfs, const char *name, struct store_mark *mark,
                                struct error *error)
{
    uint8_t bytes[MARK_SIZE];
    enum error_code code = store_file_open(file, vfs, name, STORE_MADE | STORE_PLAIN_FILE, error);
    if (!code) code = store_file_read(file, 0, bytes, sizeof bytes, error);
    if (!code) *mark = decode(bytes);
    return code;
}

enum error_code store_mark_write(struct store_file *file, const struct store_mark *mark, struct error *error)
{
    uint8_t bytes[MARK_SIZE];
    put_u32(bytes + AT_MAGIC, MARK_MAGIC);
    put_u32(bytes + AT_SEQUENCE, mark->generation.sequence);
    put_u32(bytes + AT_SALT, mark->generation.salt[0]);
    put_u32(bytes + AT_SALT + 4, mark->generation.salt[1]);
    put_u32(bytes + AT_FRAMES, mark->frames);
    put_u32(bytes + AT_STOPPED, mark->stopped);
    put_u64(bytes + AT_COMMITTED, mark->committed);
    put_u64(bytes + AT_LAST, mark->last);
    put_u64(bytes + AT_PRINT, mark->print);
    put_u64(bytes + AT_DROPPED_TERM, mark->dropped.term);
    put_u64(bytes + AT_DROPPED_INDEX, mark->dropped.index);
    put_u64(bytes + AT_CHECKSUM, hash_bytes(bytes, AT_CHECKSUM));
    return store_file_write(file, 0, bytes, sizeof bytes, error);
}

enum error_code store_mark_save(struct store_file *file, const struct store_mark *mark, struct error *error)
{
    enum error_code code = store_mark_write(file, mark, error);
    return code ? code : store_file_sync(file, error);
}
