/*
 * A node's identity, and the first message between two nodes.
 *
 * An incarnation is drawn at random when a data folder is first used. If a known id returns with
 * another incarnation, the node has lost its disk, and with it its votes and promises.
 */
#ifndef MOONCLAVE_RAFT_TYPES_IDENTITY_H
#define MOONCLAVE_RAFT_TYPES_IDENTITY_H

#include "base/buffer.h"
#include "base/format.h"
#include "base/level.h"

#include <stdint.h>

#define ID_MAX      64  /* an id is 1 to 64 letters, digits, - _ . */
#define ADDRESS_MAX 271 /* host:port, brackets around an IPv6 host */

bool id_valid(const char *id);

struct identity {
    char id[ID_MAX + 1];
    uint64_t incarnation; /* never 0 */
    uint64_t cluster;     /* hash of the first configuration; 0 while the node is uninitialized */
};

/* The releases that a node runs. */
struct platform {
    /* "5.4.4". A peer with another minor version is rejected; another patch level gives a
     * warning */
    char lua[16];
    char version[32];              /* of the program */
    char sqlite[16];               /* "3.40.1" */
    uint32_t level_min, level_max; /* the compatibility levels that the program runs */
};

/* The first message on every connection between nodes, in both directions. Slices are borrowed for
 * the call. */
struct hello {
    struct identity identity;
    char address[ADDRESS_MAX + 1]; /* advertised */
    struct platform platform;
    uint64_t peers_hash; /* hash of the sorted list of addresses given at the start; 0: none */
    bool joining;        /* the node is uninitialized, and wants to join the cluster */
    /* 1 + the index of the newest configuration in the node's log that lists the node; 0 if
     * none. */
    uint64_t member_until;
    uint64_t boot_id;      /* random, drawn at each start of the process; never 0 */
    uint64_t memory_bytes; /* the memory that the node may use; 0: unknown */
    uint64_t term; /* its present term; 0, like the next three, while uninitialized or unknown */
    uint64_t committed;      /* its log is committed at least up to this index */
    uint64_t committed_term; /* of the entry there */
    uint64_t leads_until;    /* its last index if it is the leader of that term, otherwise 0 */
    bool lacks_app;          /* the node has no app with which a new cluster may begin */
    /* The configuration at index 0, encoded (raft/types/configuration.h); empty while uninitialized
     */
    struct slice configuration;
};

#endif
