/*
 * Remembers what a connection has written to each frame of its WAL, so that a lost write is noticed
 * when the page is read back. It takes about 20 bytes for each frame, and does no I/O.
 */
#ifndef MOONCLAVE_NODE_TABLES_INTEGRITY_FRAMES_H
#define MOONCLAVE_NODE_TABLES_INTEGRITY_FRAMES_H

#include <stddef.h>
#include <stdint.h>

struct sql_frame {
    uint64_t summand; /* of the page's content (checksums.h) */
    uint32_t page;
    uint32_t earlier; /* the previous frame in the same bucket, counted from 1; 0: none */
};

/* All zero is an empty list. */
struct sql_frames {
    struct sql_frame *items; /* in the order of the WAL */
    uint32_t *buckets;       /* a hash table by page, with the newest frame of each bucket */
    size_t count, capacity;
    size_t committed; /* the frames after so many belong to an unfinished transaction */
    size_t copied;    /* so many frames are known to be in the database file too */
};

void sql_frames_deinit(struct sql_frames *frames);
void sql_frames_append(struct sql_frames *frames, uint32_t page, uint64_t summand);
void sql_frames_truncate(struct sql_frames *frames, size_t count); /* Keeps at most `count`. */
/* Returns the newest frame of a page among the first `count` frames, or null. The result is valid
 * until the next change. */
const struct sql_frame *sql_frames_find(const struct sql_frames *frames, uint32_t page,
                                        size_t count);

#endif
