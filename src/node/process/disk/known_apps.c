/*
 * Finds out whether the app on the command line has never been deployed. A node runs the cluster's
 * app, so an operator who edits those files and restarts the node has changed nothing.
 *
 * Files that merely differ from the running app are normal: they may be any earlier version. The
 * cluster keeps only its last two versions, so the file `known-apps` in the data folder has the
 * hashes of those that this node has run. It is a memory-mapped page, and may be lost or deleted.
 */
#include "node/process/internal.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"
#include "replicated/vm/bundle.h"

#include <assert.h>
#include <string.h>

#define HASHES_MAX     509
#define SHIPPED_FOLDER ROCKS_FOLDER "moonclave/"

struct known_apps {
    uint64_t started_with; /* the hash of the files at the last start that had any; 0: none */
    /* the index of the app that ran when those files were found to be undeployed; 0: they were not
     */
    raft_index undeployed_at;
    uint64_t count; /* of the hashes ever added; the oldest are overwritten */
    uint64_t hashes[HASHES_MAX];
};
static_assert(sizeof(struct known_apps) == 4096, "the layout is a stored format");

/* The shipped modules and time zones are left out, because they change with the program and the
 * machine, while nobody has edited the app. So is what only the bundles of earlier releases have.
 */
static uint64_t hash_own_files(struct slice bundle)
{
    struct slice files = {0}, path, contents;
    uint32_t count;
    uint64_t hash = 0;
    mp_map_get(bundle, "files", &files);
    struct mp_reader reader = mp_reader_of(files);
    if (!mp_read_map(&reader, &count)) return 0;

    while (mp_read_string(&reader, &path) && mp_read_string(&reader, &contents)) {
        const size_t size = strlen(SHIPPED_FOLDER);
        if (path.size >= size && memcmp(path.data, SHIPPED_FOLDER, size) == 0) continue;
        if (bundle_is_editor_copy(path)) continue;
        contents = bundle_kept_part(path, contents);
        hash = hash_seeded(contents.data, contents.size, hash_seeded(path.data, path.size, hash));
    }
    return hash;
}

static bool is_known(const struct known_apps *known, uint64_t hash)
{
    for (size_t i = 0; i < HASHES_MAX; i++) {
        if (known->hashes[i] == hash) return true;
    }
    return false;
}

static void add(struct known_apps *known, uint64_t hash)
{
    if (!is_known(known, hash)) known->hashes[known->count++ % HASHES_MAX] = hash;
}

void known_apps_open(struct node *node, struct slice bundle)
{
    node->known_apps = mapped_page_open(node, "known-apps");
    node->own_app = hash_own_files(bundle);
}

void known_apps_add(struct node *node, struct slice bundle)
{
    if (node->known_apps != NULL) add(node->known_apps, hash_own_files(bundle));
}

bool known_apps_review(struct node *node)
{
    struct known_apps *known = node->known_apps;
    if (node->own_app == 0) return false;
    struct buffer bundles = {0};
    struct slice bundle;
    host_bundles(node->host, &bundles);
    if (mp_get_string(buffer_slice(&bundles), "previous", &bundle)) known_apps_add(node, bundle);
    buffer_deinit(&bundles);

    if (known != NULL && known->started_with != node->own_app) {
        /* Without an earlier start to compare with, the files may be a version that was deployed
         * before the snapshot. */
        if (known->started_with == 0 && node_raft_status(node).snapshot_index != 0)
            add(known, node->own_app);
        known->undeployed_at = is_known(known, node->own_app) ? 0 : host_app_index(node->host);
        known->started_with = node->own_app;
    }
    node->undeployed_at = known != NULL ? known->undeployed_at : 0;
    return node->own_app != hash_own_files(buffer_slice(&server_app(node->server)->bundle));
}
