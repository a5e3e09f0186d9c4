/*
 * The three trees of a snapshot or a backup (node/host/snapshot/restore.c), checked while they are
 * read: each is canonical, and has the hash given in the meta or in the tree before it. The whole
 * state is in memory then.
 */
#ifndef MOONCLAVE_TOOLS_BINDINGS_COMMON_TREES_H
#define MOONCLAVE_TOOLS_BINDINGS_COMMON_TREES_H

#include "raft/types/types.h"
#include "replicated/replica/system.h"
#include "replicated/state/state.h"
#include "tools/bindings/common/fields.h"

struct trees {
    const struct raft_snapshot_meta *meta; /* borrowed */
    enum { TREES_SYSTEM, TREES_SESSIONS, TREES_STATE, TREES_END } stage;
    struct state_restore *tree; /* The tree that is being read. */
    struct system system;
    struct system_restored restored;
    struct state *state; /* Stays empty if the app did not load. */
};

void trees_init(struct trees *trees, const struct raft_snapshot_meta *meta);
void trees_deinit(struct trees *trees);
/* Takes bytes in pieces of any size. Fails with CORRUPT or VERSION; the text says which tree is
 * wrong, and why. */
enum error_code trees_feed(struct trees *trees, struct slice bytes, struct error *error);
/* Must follow the last byte. Fails with CORRUPT if a tree is not complete. */
enum error_code trees_finish(const struct trees *trees, struct error *error);

/* Sets `servers` and `outgoing` in the table on top of the stack. A server is { id, incarnation,
 * role, address, labels = list of "name=text" }; `outgoing` is a list of ids. */
void set_configuration(lua_State *L, const struct raft_configuration *configuration);

#endif
