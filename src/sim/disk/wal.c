/*
 * Finds a WAL's committed frames, so that faults can aim at them. Written from SQLite's description of the format,
 * without store/walscan.c: a check must not share code with what it checks.
 */
#include "sim/disk/internal.h"

#include <string.h>

#define HEADER 32
#define FRAME  24

static uint32_t big(const uint8_t *at)
{
    return (uint32_t)at[0] << 24 | (uint32_t)at[1] << 16 | (uint32_t)at[2] << 8 | at[3];
}

/* Two running sums over pairs of words; the lowest bit of the file's first word gives their byte order. */
static void sum(const uint8_t *header, const uint8_t *bytes, size_t size, uint32_t *a, uint32_t *b)
{
    bool swapped = !(header[3] & 1);
    for (size_t i = 0; i < size; i += 8) {
        uint32_t x = big(bytes + i), y = big(bytes + i + 4);
        if (swapped) {
            x = __builtin_bswap32(x);
            y = __builtin_bswap32(y);
        }
        *a += x + *b;
        *b += y + *a;
    }
}

static bool continues(const uint8_t *header, const struct sim_wal *wal, const uint8_t *frame, const uint8_t *before)
{
    if (memcmp(frame + 8, wal->salt, sizeof wal->salt) != 0) return false;
    uint32_t a = big(before), b = big(before + 4);
    sum(header, frame, 8, &a, &b);
    sum(header, frame + FRAME, wal->page_size, &a, &b);
    return a == big(frame + 16) && b == big(frame + 20);
}

bool wal_read(struct slice bytes, struct sim_wal *wal)
{
    *wal = (struct sim_wal){0};
    if (bytes.size < HEADER || (big(bytes.data) & ~1U) != 0x377f0682U) return false;
    wal->page_size = big(bytes.data + 8);
    if (wal->page_size < 512 || wal->page_size > 65536) return false;
    memcpy(wal->salt, bytes.data + 16, sizeof wal->salt);
    const uint8_t *before = bytes.data + 24; /* the checksum that the first frame continues */
    for (uint32_t number = 1; wal_frame_at(wal, number + 1) <= bytes.size; number++) {
        const uint8_t *frame = bytes.data + wal_frame_at(wal, number);
        if (big(frame) == 0 || !continues(bytes.data, wal, frame, before)) break;
        if (big(frame + 4) != 0) wal->frames = number;
        before = frame + 16;
    }
    return true;
}

uint64_t wal_frame_at(const struct sim_wal *wal, uint32_t number)
{
    return HEADER + (uint64_t)(number - 1) * (FRAME + wal->page_size);
}
