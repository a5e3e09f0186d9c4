/*
 * The encoding of a snapshot's metadata: a little-endian header of 80 bytes, followed by the
 * configuration:
 *
 *    0  u8   format version          40  u64  state_hash
 *    1  u24  1: has_sql_tables, or 0   48  u64  size of the data
 *    4  u32  0                     56  u64  configuration_index
 *    8  u64  index                 64  u32  configuration size
 *   16  u64  term                  68  u32  0
 *   24  u64  chain                 72  u64  checksum
 *   32  u64  system_hash           80  configuration (raft/types/configuration.h)
 *
 * checksum = XXH3(bytes 0..71, XXH3(configuration)), so that every byte is covered.
 */
#ifndef MOONCLAVE_RAFT_TYPES_SNAPSHOT_META_H
#define MOONCLAVE_RAFT_TYPES_SNAPSHOT_META_H

#include "base/error.h"
#include "raft/types/types.h"

#define RAFT_SNAPSHOT_META_HEADER_SIZE 80

/* Appends the encoded metadata to `out`. */
void raft_snapshot_meta_encode(const struct raft_snapshot_meta *meta, struct buffer *out);

/* Decodes `bytes`, which must be exactly one encoded value. meta->configuration points into
 * `bytes`. Returns CORRUPT if the input is damaged, truncated or too long, and VERSION if it has
 * another format version. */
enum error_code raft_snapshot_meta_decode(struct slice bytes, struct raft_snapshot_meta *meta,
                                          struct error *error);

/* Returns a copy that owns its configuration's bytes. Free these with memory_free. */
struct raft_snapshot_meta raft_snapshot_meta_copy(const struct raft_snapshot_meta *meta);

/* Returns true if all fields are equal. Then a partial copy of one snapshot may be continued with
 * bytes of the other. */
bool raft_snapshot_meta_equal(const struct raft_snapshot_meta *a,
                              const struct raft_snapshot_meta *b);

/* Returns the checksum of a snapshot's bytes at `offset`. It covers the offset, to detect misplaced
 * chunks too. */
uint64_t raft_chunk_checksum(uint64_t offset, struct slice bytes);

#endif
