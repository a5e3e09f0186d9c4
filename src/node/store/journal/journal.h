/*
 * The journal makes appends cheaper than a transaction of SQLite. It is private to src/node/store.
 *
 * A plain append is a write without a vote, a truncation or a configuration. It becomes a "batch":
 * one synced write of whole 4 KiB blocks to a "segment". A segment is a file that was prepared in
 * advance, and is opened with O_DSYNC and, where the file system allows it, with O_DIRECT. Every
 * other write is a transaction, and so is an append for which no segment is ready.
 *
 * Each entry of the log is either a row of the database or in one segment. The "map", a row of the
 * table `meta`, says which segment holds which entries, and changes in the same transaction as the
 * rows. Only the last segment may be open, which means that the log continues in it beyond what the
 * map says. A transaction that changes the end of the log closes the open segment. A closed segment
 * is never written again, but its file is reused under a new salt.
 *
 * After each batch, the end of the segment is written to the watermark's file as the "seal". That
 * write is not synced at once, but it survives if only the process is killed.
 *
 *   format.c   the bytes of batches, of the map and of the seal
 *   append.c   writing a batch
 *   read.c     reading entries, and finding the end after a crash
 *   journal.c  preparing, opening and closing segments, and moving entries into the database
 *   file.c     the system calls
 */
#ifndef MOONCLAVE_NODE_STORE_JOURNAL_JOURNAL_H
#define MOONCLAVE_NODE_STORE_JOURNAL_JOURNAL_H

#include "node/store/file.h"
#include "node/store/inspect/inspect.h"
#include "node/store/store.h"

#define JOURNAL_SLOTS         64          /* files: journal-0 ... */
#define JOURNAL_SEGMENT_BYTES (16u << 20) /* the largest segment */
#define JOURNAL_AFTER_BYTES   (128u << 10)
#define JOURNAL_ALIGNMENT     4096u /* of memory, offsets and sizes under O_DIRECT */
#define JOURNAL_SECTOR        512u  /* every batch begins at a multiple of this */
#define JOURNAL_SEEK_POINTS   256
#define JOURNAL_HEADER_SIZE   56
#define JOURNAL_MAP_KEY       6 /* of its row in `meta` */

struct journal_segment {
    uint64_t salt; /* random; seeds the checksums, so that the file's earlier content is invalid */
    raft_index first, last; /* the entries that count. Only the open segment may have none */
    uint32_t slot, size;    /* its file */
    uint32_t start, end;    /* offsets: of a batch at or before `first`, and after the last batch */
    uint32_t entries, bytes;   /* ever written to it; bytes: without headers and padding */
    uint32_t seek_point_count; /* not stored */
};

struct journal_map {
    struct journal_segment segments[JOURNAL_SLOTS]; /* by ascending index */
    size_t count;
    bool open; /* the last one */
};

/* A batch's header. */
struct journal_batch {
    uint32_t offset, size; /* in its file, with header and padding */
    uint32_t entries, bytes;
    raft_index first, committed;
    raft_term last_term; /* of its last entry */
};

/* A batch at which a search may begin. */
struct journal_seek_point {
    raft_index first;
    uint32_t offset;
};

struct journal_slot {
    const char *name; /* made on first use, like the seek points */
    struct journal_seek_point *seek_points;
    uint32_t size; /* written or reserved, and synced; 0: there is no file */
    struct store_file_number number;
};

/* An open file of the journal: a descriptor on the real file system, and otherwise a file of the
 * VFS. It is closed if `file.name` is null. */
struct journal_file {
    struct store_file file;
    int descriptor;
};

/* The state for appending to the open segment. */
struct journal_writer {
    struct journal_file file; /* not open: no batch can be written */
    raft_index first;         /* the segment's first index when it was opened */
    raft_index committed;     /* as recorded in the last batch */
    struct buffer memory;     /* for the bytes of a batch */
};

struct journal {
    bool system;   /* the system's own file system */
    bool buffered; /* that file system has rejected O_DIRECT */
    uint32_t block, segment_bytes, after_bytes;
    struct journal_map map, before; /* before: when the transaction began */
    struct journal_slot slots[JOURNAL_SLOTS];
    struct journal_writer writer;
    uint64_t demand; /* bytes of batches since the open, or since the disk was full */
    uint32_t wanted; /* the next segment's size; 0: none is prepared */
    uint32_t step;   /* bytes to prepare at a time */
    bool reserves;   /* batches are large: space for them is reserved, and not filled with zeros */
    struct journal_batch dropped;  /* found at open, torn or damaged; size 0: none */
    struct journal_batch unsealed; /* found at open, and perhaps not synced; size 0: none */
    struct {
        struct buffer memory;
        const uint8_t *data;
        uint64_t salt;
        uint32_t from, to;
    } window; /* the bytes last read */
};

/* ---- bytes (format.c) ---- */

uint64_t journal_batch_size(uint64_t entry_bytes, uint32_t block);
/* Fills in everything around the entries, which are at `bytes` + JOURNAL_HEADER_SIZE. */
void journal_batch_encode(const struct journal_batch *batch, uint64_t salt, uint8_t *bytes);
/* Reads the header of a batch, or its copy at the end of the batch, from the sector at this offset.
 * Returns false if no batch of this segment begins or ends in that sector. */
bool journal_header_decode(const uint8_t *sector, const struct journal_segment *segment,
                           uint32_t offset, struct journal_batch *batch);
bool journal_batch_is_whole(const struct journal_batch *batch, uint64_t salt, const uint8_t *bytes);
void journal_map_encode(const struct journal_map *map, struct buffer *out);
bool journal_map_decode(struct slice bytes, struct journal_map *map);
/* Returns the seal for the end of a segment, as a word whose bytes are in the order of the file. */
uint64_t journal_seal_encode(const struct journal_segment *segment);
/* Returns the offset in a seal, or 0 if the seal is damaged or belongs to another segment. */
uint32_t journal_seal_decode(const uint8_t *bytes, uint64_t salt);

/* ---- files (file.c). Errors name the file, and do not break the store ---- */

struct journal_slot *journal_slot(struct store *store, uint32_t slot);
/* Clears the buffer, and returns `size` bytes in it that are aligned for O_DIRECT. They begin at
 * the offset memory->size. */
uint8_t *journal_aligned(struct buffer *memory, size_t size);
/* Opens a slot's file. A new file is created for writing. CORRUPT: a file for reading is
 * missing. */
enum error_code journal_file_open(struct store *store, uint32_t slot, bool writing,
                                  struct journal_file *file, struct error *error);
void journal_file_close(struct journal_file *file); /* allowed when not open */
/* Bytes past the end read as zeros. */
enum error_code journal_file_read(struct store *store, struct journal_file *file, uint32_t at,
                                  uint8_t *data, size_t size, struct error *error);
/* Writes and syncs. Returns 0 or an errno; a short write is ENOSPC. */
int journal_file_write(struct store *store, struct journal_file *file, uint32_t at,
                       struct slice bytes);
/* Converts an errno to DISK_FULL or IO, with the text "NAME: DOING: reason". Returns OK if `reason`
 * is 0. */
enum error_code journal_file_error(const char *name, const char *doing, int reason,
                                   struct error *error);
/* Makes sure that bytes which were read from this file are on the disk, and not only in the page
 * cache. */
enum error_code journal_file_adopt(struct store *store, uint32_t slot, uint32_t at,
                                   struct slice bytes, struct error *error);
enum error_code journal_file_grow(struct store *store, uint32_t slot, uint32_t size,
                                  struct error *error);
enum error_code journal_file_delete(struct store *store, uint32_t slot, struct error *error);
/* Records the open segment's end in the watermark, without a sync. A failure breaks the store. */
void journal_seal(struct store *store);
void journal_deinit(struct journal *journal);

/* ---- reading (read.c) ---- */

/* A range of indexes whose entries are all in one segment, or all in the database if `segment` is
 * null. */
struct journal_span {
    struct journal_segment *segment;
    raft_index first, last;
    const char *file;
};
/* Returns the longest span that contains this index. */
struct journal_span journal_span(struct store *store, raft_index index);
void journal_add_seek_point(struct journal_segment *segment, struct journal_seek_point *seek_points,
                            const struct journal_batch *batch);
uint32_t journal_seek(struct store *store, const struct journal_segment *segment, raft_index index);
/* Visits entries of one segment in ascending order, as store_inspect_rows does. An unreadable file
 * counts as damage. Returns false if `row` did. */
bool journal_walk(struct store *store, struct journal_segment *segment, raft_index first,
                  raft_index last, store_inspect_row *row, void *context);
/* Reads the map. The text of an error names the row, not the file. */
enum error_code journal_load_map(struct store *store, struct error *error);
/* Finds where the open segment ends, if there is one, and notes a dropped batch in the watermark's
 * fields. The text of an error does not name the file. */
enum error_code journal_find_end(struct store *store, struct error *error);
/* Makes what journal_find_end has found durable. */
enum error_code journal_adopt(struct store *store, struct error *error);
/* Returns true if a batch of the open segment can be read although its write has failed, or if a
 * read error makes it impossible to tell. */
bool journal_has_failed_batch(struct store *store, const struct journal_batch *batch);

/* ---- appending (append.c) ---- */

/* Appends the writes as one batch, and sets *done. OK without *done means that the writes need a
 * transaction. */
enum error_code journal_persist(struct store *store, const struct raft_persist *const *writes,
                                size_t count, bool *done, struct error *error);

/* ---- the map, and work in the background (journal.c) ---- */

void journal_init(struct journal *journal, const struct store_options *options);
struct journal_segment *journal_open_segment(struct journal *journal); /* null: none */
/* Call journal_end_at, journal_begin_at and journal_write_map only within a transaction. */
/* Closes the open segment, and drops the entries after `last` from the map. */
void journal_end_at(struct journal *journal, raft_index last);
/* Drops the entries before `first` from the map, and returns their number. */
uint64_t journal_begin_at(struct journal *journal, raft_index first);
/* Writes the map's row, and returns SQLite's result. */
int journal_write_map(struct store *store);
/* Opens the next segment for a batch of this size, if a file is ready for it. */
enum error_code journal_advance(struct store *store, uint64_t size, struct error *error);
bool journal_is_maintained(const struct journal *journal);
enum error_code journal_maintain(struct store *store, struct error *error);
/* Closes the open segment, and moves the oldest entries of the journal into the database. */
enum error_code journal_drain(struct store *store, struct error *error);
enum error_code journal_delete_unused(struct store *store, struct error *error);
/* Deletes unused files, because on a full disk the database needs the space more. The journal
 * restarts small. */
enum error_code journal_free_space(struct store *store, struct error *error);
/* Checks the free space. If the disk is nearly full, journal_maintain deletes the unused files and
 * prepares no more. */
void journal_check_space(struct store *store);
void journal_stop(struct store *store); /* at a clean stop */

#endif
