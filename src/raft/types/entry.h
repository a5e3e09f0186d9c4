/*
 * The encoding of a log entry, which is the same on disk, on the wire and in the hash chain. It is
 * a little-endian header of 72 bytes, followed by the payload:
 *
 *    0  u8   format version        24  u64  time_ms
 *    1  u8   type                32  u64  seed
 *    2  u16  flags               40  u64  session
 *    4  u32  payload size        48  u64  sequence
 *    8  u64  term                56  u64  chain
 *   16  u64  index               64  u64  checksum
 *   72  payload
 *
 * With RAFT_ENTRY_PROVENANCE three u64 come before the payload, and count in its size: owner,
 * request_hash and call_hash. With RAFT_ENTRY_EPOCH, so does the u64 epoch_index, after those. The
 * digest of an entry with such a prefix is XXH3(the prefix, XXH3(payload)).
 *
 * digest = XXH3(payload); chain = XXH3(previous chain, bytes 0..55, digest); checksum = XXH3(bytes
 * 0..63, digest). So the payload is hashed once, the checksum covers every byte, and the chain
 * binds the whole log before it.
 */
#ifndef MOONCLAVE_RAFT_TYPES_ENTRY_H
#define MOONCLAVE_RAFT_TYPES_ENTRY_H

#include "base/error.h"
#include "raft/types/types.h"

#define RAFT_ENTRY_HEADER_SIZE     72
#define RAFT_ENTRY_PROVENANCE_SIZE 24
#define RAFT_ENTRY_EPOCH_SIZE      8

/* Returns the chain value of `entry` after an entry with chain `previous` (0 before the first entry
 * of a log). */
uint64_t raft_entry_chain(const struct raft_entry *entry, uint64_t previous);
/* Sets the chain value and the digest of a new entry. */
void raft_entry_link(struct raft_entry *entry, uint64_t previous);
/* Returns true if entry->chain is correct after an entry with chain `previous`. Uses the cached
 * digest if there is one, whereas raft_entry_chain always hashes the payload. */
bool raft_entry_follows(const struct raft_entry *entry, uint64_t previous);

/* Returns the number of bytes between the header and the payload. */
static inline size_t raft_entry_prefix_size(const struct raft_entry *entry)
{
    size_t provenance = entry->flags & RAFT_ENTRY_PROVENANCE ? RAFT_ENTRY_PROVENANCE_SIZE : 0;
    return provenance + (entry->flags & RAFT_ENTRY_EPOCH ? RAFT_ENTRY_EPOCH_SIZE : 0);
}
/* the encoded size, in bytes */
static inline size_t raft_entry_size(const struct raft_entry *entry)
{
    return RAFT_ENTRY_HEADER_SIZE + raft_entry_prefix_size(entry) + entry->payload.bytes.size;
}
/* Appends the encoded entry to `out`. */
void raft_entry_encode(const struct raft_entry *entry, struct buffer *out);

/* Decodes one entry from the start of `bytes`, and sets *size to its encoded size. The payload
 * points into `bytes`, and its blob is null. Returns CORRUPT if the checksum or the length is
 * wrong, and VERSION if the format version or the type is unknown (the message says which). */
enum error_code raft_entry_decode(struct slice bytes, struct raft_entry *entry, size_t *size,
                                  struct error *error);

const char *raft_entry_type_name(unsigned type); /* "command"; "?" if unknown */

#endif
