/* Scanning the WAL: walscan.h has the format and the rule. One frame is in memory at a time. */
#include "node/store/walscan.h"

#include "base/buffer.h"
#include "base/memory.h"

#include <assert.h>

#define FRAME_HEADER_SIZE 24
/* checksums over little-endian words; the lowest bit set: big-endian */
#define MAGIC_LITTLE 0x377f0682U
#define WAL_VERSION  3007000U

/* The previous frame's checksums, stored and computed: the next frame may continue either. */
struct link {
    struct wal_sum stored, computed;
    bool commit;
};

struct scanner {
    struct store_file *wal;
    struct store_walscan *scan;
    bool big_endian;
    uint8_t *frame; /* header and page */
    size_t frame_size;
    uint32_t valid;  /* frames in the unbroken chain from the start */
    uint32_t salted; /* the last frame with a salt of this generation */
    struct link before;
};

/* ---- SQLite's checksum ---- */

static uint32_t word_at(const uint8_t *at, bool big_endian)
{
    return big_endian ? get_u32_big(at) : get_u32(at);
}

struct wal_sum wal_sum_forward(bool big_endian, struct wal_sum sum, const uint8_t *bytes,
                               size_t size)
{
    for (size_t i = 0; i < size; i += 8) {
        sum.a += word_at(bytes + i, big_endian) + sum.b;
        sum.b += word_at(bytes + i + 4, big_endian) + sum.a;
    }
    return sum;
}

static struct wal_sum frame_sum(const struct scanner *scanner, struct wal_sum seed)
{
    struct wal_sum sum = wal_sum_forward(scanner->big_endian, seed, scanner->frame, 8);
    return wal_sum_forward(scanner->big_endian, sum, scanner->frame + FRAME_HEADER_SIZE,
                           scanner->scan->page_size);
}

static struct wal_sum sum_backward(bool big_endian, struct wal_sum sum, const uint8_t *bytes,
                                   size_t size)
{
    for (size_t i = size; i > 0; i -= 8) {
        sum.b -= word_at(bytes + i - 4, big_endian) + sum.a;
        sum.a -= word_at(bytes + i - 8, big_endian) + sum.b;
    }
    return sum;
}

/* The seed with which the frame was written, if the frame and its stored checksum are undamaged. */
static struct wal_sum frame_seed(const struct scanner *scanner, struct wal_sum end)
{
    struct wal_sum sum = sum_backward(scanner->big_endian, end, scanner->frame + FRAME_HEADER_SIZE,
                                      scanner->scan->page_size);
    return sum_backward(scanner->big_endian, sum, scanner->frame, 8);
}

static bool sum_equal(struct wal_sum x, struct wal_sum y)
{
    return x.a == y.a && x.b == y.b;
}

static struct wal_sum stored_sum(const uint8_t *at)
{
    return (struct wal_sum){get_u32_big(at), get_u32_big(at + 4)};
}

/* ---- frames ---- */

static uint64_t frame_at(const struct store_walscan *scan, uint32_t number)
{
    return STORE_WAL_HEADER_SIZE + (uint64_t)(number - 1) * (FRAME_HEADER_SIZE + scan->page_size);
}

/* Checks one frame. Returns false if it proves that an earlier commit is damaged. */
static bool scan_frame(struct scanner *scanner, uint32_t number)
{
    const uint8_t *frame = scanner->frame;
    const struct link before = scanner->before;
    struct wal_sum stored = stored_sum(frame + 16);
    struct link link = {stored, frame_sum(scanner, before.stored), get_u32_big(frame + 4) != 0};
    const uint32_t *salt = scanner->scan->generation.salt;
    bool ours = get_u32_big(frame + 8) == salt[0] && get_u32_big(frame + 12) == salt[1];
    if (get_u32_big(frame + 8) == salt[0] || get_u32_big(frame + 12) == salt[1])
        scanner->salted = number;
    bool continues = sum_equal(link.computed, stored);
    scanner->before = link;

    if (scanner->valid == number - 1 && ours && continues && get_u32_big(frame) != 0) {
        scanner->valid = number;
        if (link.commit) scanner->scan->frames = number;
        return true;
    }
    if (scanner->valid >= number - 1 || !ours || !before.commit) return true;
    return !continues && !sum_equal(frame_seed(scanner, stored), before.computed);
}

static enum error_code reject(const struct store_file *wal, struct store_walscan *scan, uint64_t at,
                              const char *what, struct error *error)
{
    scan->damaged_at = at;
    return error_set(error, ERROR_CORRUPT,
                     "%s: offset %llu: %s. Acknowledged data is lost here: " STORE_REBUILD
                     "; do not start it without this file",
                     wal->name, (unsigned long long)at, what);
}

static enum error_code scan_frames(struct scanner *scanner, uint64_t size, struct error *error)
{
    for (uint32_t number = 1; frame_at(scanner->scan, number + 1) <= size; number++) {
        uint64_t at = frame_at(scanner->scan, number);
        enum error_code code =
            store_file_read(scanner->wal, at, scanner->frame, scanner->frame_size, error);
        if (code) return code;
        if (!scan_frame(scanner, number)) {
            return reject(
                scanner->wal, scanner->scan, frame_at(scanner->scan, scanner->valid + 1),
                "the file is damaged there: a later commit follows, so this is not a torn write",
                error);
        }
    }
    return ERROR_OK;
}

static enum error_code check_watermark(const struct scanner *scanner,
                                       const struct store_watermark *watermark, struct error *error)
{
    struct store_walscan *scan = scanner->scan;

    /* Without the watermark, an incomplete transaction cannot be dropped: it may hold a vote. */
    if (watermark->lost && scanner->salted > scan->frames) {
        return reject(scanner->wal, scan, frame_at(scan, scanner->valid + 1),
                      "the file is torn or damaged there, and the file `acknowledged`, which would "
                      "tell, is lost too",
                      error);
    }

    if (watermark->frames == 0) return ERROR_OK;
    if (store_generation_equal(&scan->generation, &watermark->generation)) {
        if (scan->frames >= watermark->frames) return ERROR_OK;
        return reject(scanner->wal, scan, frame_at(scan, scanner->valid + 1),
                      "the file is damaged there: what follows was acknowledged", error);
    }

    /* Sequences wrap around: a later one is less than half the range ahead. */
    uint32_t ahead = scan->generation.sequence - watermark->generation.sequence;
    if (ahead != 0 && ahead < UINT32_MAX / 2) return ERROR_OK;
    return reject(scanner->wal, scan, 0, "the file is older than what was acknowledged", error);
}

/* ---- the scan ---- */

enum error_code store_walscan(struct store_file *wal, const struct store_watermark *watermark,
                              struct store_walscan *scan, struct error *error)
{
    *scan = (struct store_walscan){0};
    uint8_t header[STORE_WAL_HEADER_SIZE];
    uint64_t size;
    enum error_code code = store_file_size(wal, &size, error);
    if (!code) code = store_file_read(wal, 0, header, sizeof header, error);
    if (code) return code;

    scan->valid = store_wal_header(header, &scan->generation, &scan->page_size);
    /* SQLite ignores such a WAL, and it is not needed */
    if (watermark->stopped && !scan->valid) return ERROR_OK;
    scan->stray =
        watermark->stopped && !store_generation_equal(&scan->generation, &watermark->generation);
    if (scan->stray) {
        return error_set(error, ERROR_CORRUPT,
                         "%s: " STORE_STRAY_WAL ": move this file away, then start the node again",
                         wal->name);
    }

    if (!scan->valid) {
        /* The header is synced before the first frame is written: without frames it may be torn. */
        if (size <= STORE_WAL_HEADER_SIZE && watermark->frames == 0) return ERROR_OK;
        return reject(wal, scan, 0, "its header is damaged", error);
    }

    struct scanner scanner = {
        .wal = wal,
        .scan = scan,
        .big_endian = get_u32_big(header) & 1,
        .frame_size = FRAME_HEADER_SIZE + scan->page_size,
        .before = {stored_sum(header + 24), stored_sum(header + 24), false},
    };
    scanner.frame = memory_alloc(scanner.frame_size);
    code = scan_frames(&scanner, size, error);
    if (!code) code = check_watermark(&scanner, watermark, error);
    memory_free(scanner.frame);
    return code;
}

enum error_code store_wal_adopt(struct store_file *wal, const struct store_walscan *scan,
                                const struct store_watermark *watermark, struct error *error)
{
    assert(scan->valid && scan->page_size > 0);
    bool same = store_generation_equal(&scan->generation, &watermark->generation);
    uint64_t from = same ? frame_at(scan, watermark->frames + 1) : 0;
    uint64_t end = frame_at(scan, scan->frames + 1);
    uint8_t *bytes = memory_alloc(scan->page_size);
    enum error_code code = ERROR_OK;
    while (from < end && !code) {
        size_t size = end - from < scan->page_size ? (size_t)(end - from) : scan->page_size;
        code = store_file_read(wal, from, bytes, size, error);
        if (!code) code = store_file_write(wal, from, bytes, size, error);
        from += size;
    }
    memory_free(bytes);
    return code ? code : store_file_sync(wal, error);
}

bool store_wal_matches_watermark(const struct store_walscan *scan,
                                 const struct store_watermark *watermark)
{
    return scan->frames > 0 && scan->frames == watermark->frames &&
           store_generation_equal(&scan->generation, &watermark->generation);
}

bool store_wal_header(const uint8_t *header, struct store_wal_generation *generation,
                      uint32_t *page_size)
{
    if ((get_u32_big(header) & ~1U) != MAGIC_LITTLE || get_u32_big(header + 4) != WAL_VERSION)
        return false;
    struct wal_sum sum =
        wal_sum_forward(get_u32_big(header) & 1, (struct wal_sum){0, 0}, header, 24);
    if (!sum_equal(sum, stored_sum(header + 24))) return false;
    *page_size = get_u32_big(header + 8);
    if (*page_size < 512 || *page_size > 65536 || (*page_size & (*page_size - 1))) return false;
    generation->sequence = get_u32_big(header + 12);
    generation->salt[0] = get_u32_big(header + 16);
    generation->salt[1] = get_u32_big(header + 20);
    return true;
}
