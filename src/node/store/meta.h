/*
 * The bytes of the rows in `meta`. Each row has its own checksum, seeded with its key, so that a
 * row's bytes under another key are detected too. Little-endian:
 *
 *   identity    u8 format version, u8 id size, id, u64 incarnation, u64 cluster, u64 checksum
 *   hard state  u8 format version, u8 vote size, vote, u64 term, u64 promise in us, u64 checksum
 *   snapshot    raft/types/snapshot_meta.h, u64 checksum
 *   base        u8 format version, u8 0, u64 index, u64 term, u64 chain, u64 checksum
 *   first       the first configuration (raft/types/configuration.h; empty while uninitialized),
 *               u64 checksum
 */
#ifndef MOONCLAVE_NODE_STORE_META_H
#define MOONCLAVE_NODE_STORE_META_H

#include "base/error.h"
#include "raft/types/identity.h"
#include "raft/types/types.h"

/* These numbers are stored, and must not change. */
enum store_meta_key {
    STORE_META_IDENTITY = 1,
    STORE_META_HARD_STATE = 2,
    STORE_META_SNAPSHOT = 3,
    STORE_META_BASE = 4,
    STORE_META_FIRST = 5,
};
#define STORE_META_ROWS 6 /* for arrays by key */

/* The content of the rows. */
struct store_meta {
    struct identity identity;
    struct raft_hard_state hard_state;
    struct raft_snapshot_meta snapshot;
    struct raft_log_base base;
    struct slice first;
};

const char *store_meta_name(enum store_meta_key key); /* "hard state" */
/* Appends one row's bytes. */
void store_meta_encode(const struct store_meta *meta, enum store_meta_key key, struct buffer *out);
/* Reads one row. Configurations point into `bytes`, and are not decoded. OK, CORRUPT or VERSION
 * with a text. */
enum error_code store_meta_decode(struct slice bytes, enum store_meta_key key,
                                  struct store_meta *meta, struct error *error);

#endif
