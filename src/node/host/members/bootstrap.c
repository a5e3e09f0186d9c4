/*
 * Founding and joining a cluster. An uninitialized node connects to every address of --peers and
 * waits until all have said hello, uninitialized and with the same list. Then each of them stores
 * the same sorted configuration with all incarnations at index 0. Its hash is the id of the
 * cluster.
 *
 * This survives crashes, because a node that has stored the configuration sends it in its hello. An
 * uninitialized node that finds itself there with its own incarnation stores the same
 * configuration, because the others had finished before it. With another incarnation it has lost
 * its data since, and must be removed and join again. Until a node has stored a configuration, the
 * newest hello of each peer counts. Each node stores only one configuration, and messages count
 * only within a cluster id, so two clusters can never both have a majority of the same list.
 *
 * An uninitialized node with --join asks a member, which names the leader. Once the leader has
 * added it, the node stores the first configuration of the cluster, which does not contain it, and
 * receives the log from there on. If it crashes before that and asks again, the leader answers that
 * it is a member already, or that it was removed meanwhile.
 *
 * With --auto-join, a node of --peers gathers as above, until it learns of a cluster that it has
 * not founded. From then on it behaves as with --join, and its hello has no list, so that the
 * others cannot found a cluster with it either. A node that is not in the list joins from the
 * start, and so does one that was removed. Founding always needs every node of the list,
 * uninitialized. All of them may have lost their data while later members are still running. So
 * --join may name such members in addition, and they get some time to answer before a cluster is
 * founded.
 */
#include "node/host/members/internal.h"

#include "base/hash.h"
#include "base/memory.h"
#include "node/host/entries/entries.h"
#include "node/host/snapshot/snapshot.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CANDIDATES_MAX 64
#define FOUND_TIMEOUTS 3 /* election timeouts that founders wait for the nodes of --join */

/* ---- the list of --peers or --join ---- */

static struct candidate *find_candidate(struct bootstrap *bootstrap, const char *address)
{
    for (size_t i = 0; i < bootstrap->count; i++) {
        if (strcmp(bootstrap->candidates[i].address, address) == 0)
            return &bootstrap->candidates[i];
    }
    return NULL;
}

/* Parses "address" or "id=address". */
static enum error_code parse_peer(const char *flag, struct candidate *candidate, const char *text,
                                  struct error *error)
{
    const char *address = strchr(text, '=') != NULL ? strchr(text, '=') + 1 : text;
    if (!address_valid(address))
        return error_set(error, ERROR_USAGE, "%s: '%s' is not host:port", flag, address);
    /* A valid address has at most ADDRESS_MAX bytes. */
    memcpy(candidate->address, address, strlen(address));
    if (address == text) return ERROR_OK;
    char id[ID_MAX + 1] = "";
    size_t length = (size_t)(address - 1 - text);
    if (length <= ID_MAX) snprintf(id, sizeof id, "%.*s", (int)length, text);
    if (!id_valid(id))
        return error_set(error, ERROR_USAGE,
                         "%s: '%.*s' is not an id: 1 to %d of letters, digits, - _ .", flag,
                         (int)length, text, ID_MAX);
    candidate->expected = raft_id_of(id);
    return ERROR_OK;
}

static int compare_candidates(const void *a, const void *b)
{
    return strcmp(((const struct candidate *)a)->address, ((const struct candidate *)b)->address);
}

/* Appends the list to the candidates, sorted. */
static enum error_code parse_peers(struct host *host, const char *flag, const char *const *list,
                                   size_t count)
{
    struct bootstrap *bootstrap = host->bootstrap;
    if (count == 0) return ERROR_OK;
    size_t before = bootstrap->count;
    bootstrap->candidates =
        memory_resize(bootstrap->candidates, before + count, sizeof *bootstrap->candidates);
    for (size_t i = 0; i < count; i++) {
        struct candidate *candidate = &bootstrap->candidates[bootstrap->count++];
        *candidate = (struct candidate){0};
        if (parse_peer(flag, candidate, list[i], &bootstrap->error) != ERROR_OK)
            return bootstrap->error.code;
    }
    qsort(bootstrap->candidates + before, count, sizeof *bootstrap->candidates, compare_candidates);
    return ERROR_OK;
}

static enum error_code check_peers(struct host *host)
{
    struct bootstrap *bootstrap = host->bootstrap;
    for (size_t i = 1; i < bootstrap->count; i++) {
        if (strcmp(bootstrap->candidates[i - 1].address, bootstrap->candidates[i].address) != 0)
            continue;
        return error_set(&bootstrap->error, ERROR_USAGE, "--peers names %s twice",
                         bootstrap->candidates[i].address);
    }

    struct candidate *own = find_candidate(bootstrap, host->address);
    if (own == NULL)
        return error_set(&bootstrap->error, ERROR_USAGE,
                         "--peers must name every first member, this node (%s) included, as it is "
                         "told to the others",
                         host->address);
    if (!raft_id_none(&own->expected) && !is_self(host, own->expected.text))
        return error_set(&bootstrap->error, ERROR_USAGE,
                         "--peers calls the node at %s %s, but this one is %s", own->address,
                         own->expected.text, host->identity.id);

    own->id = raft_id_of(host->identity.id);
    own->incarnation = host->identity.incarnation;
    return ERROR_OK;
}

static void describe_list(const struct bootstrap *bootstrap, struct buffer *out)
{
    for (size_t i = 0; i < bootstrap->founder_count; i++) {
        buffer_append_format(out, "%s%s", i > 0 ? "," : "", bootstrap->candidates[i].address);
    }
}

/* Hashes only the addresses, so that lists with and without ids are equal. */
static uint64_t hash_of_list(const struct bootstrap *bootstrap)
{
    struct buffer text = {0};
    describe_list(bootstrap, &text);
    uint64_t hash = hash_bytes(text.data, text.size);
    buffer_deinit(&text);
    return hash != 0 ? hash : 1;
}

/* Returns null if there are too many candidates. Invalidates pointers to the other candidates. */
static struct candidate *add_candidate(struct bootstrap *bootstrap, const char *address)
{
    if (bootstrap->count >= CANDIDATES_MAX) return NULL;
    bootstrap->candidates =
        memory_resize(bootstrap->candidates, bootstrap->count + 1, sizeof *bootstrap->candidates);
    struct candidate *candidate = &bootstrap->candidates[bootstrap->count++];
    *candidate = (struct candidate){0};
    snprintf(candidate->address, sizeof candidate->address, "%s", address);
    return candidate;
}

void bootstrap_init(struct host *host, const struct host_options *options)
{
    struct bootstrap *bootstrap = host->bootstrap;
    bootstrap->joining = options->join_count > 0 || options->auto_join; /* unused on a member */
    buffer_append_slice(&bootstrap->labels, options->labels);
    if (parse_peers(host, "--peers", options->peers, options->peer_count) != ERROR_OK) return;
    bootstrap->founder_count = bootstrap->count;
    bool may_found = options->auto_join && !options->was_removed &&
                     find_candidate(bootstrap, host->address) != NULL;
    if (bootstrap->count > 0 && (may_found || !bootstrap->joining)) {
        if (check_peers(host) != ERROR_OK) return;
        bootstrap->peers_hash = hash_of_list(bootstrap);
    }
    parse_peers(host, "--join", options->join, options->join_count);
}

void bootstrap_deinit(struct host *host)
{
    memory_free(host->bootstrap->candidates);
    buffer_deinit(&host->bootstrap->labels);
}

/* ---- the first configuration ---- */

static void store(struct host *host)
{
    assert(host->identity.cluster == 0); /* a node only ever joins one cluster */
    host->bootstrap->stage = BOOTSTRAP_STORING;
    host->bootstrap->cluster = host_cluster_of(buffer_slice(&host->first_configuration));
    host->ports.bootstrap(host->ports.context, buffer_slice(&host->first_configuration),
                          host->bootstrap->cluster);
}

void bootstrap_stored(struct host *host)
{
    host->bootstrap->stage = BOOTSTRAP_NONE;
    host->identity.cluster = host->bootstrap->cluster;
    host_log(host, LOG_LEVEL_INFO, "member of cluster %016" PRIx64, host->identity.cluster);
    struct raft_durable durable = {0};
    durable.snapshot.configuration = buffer_slice(&host->first_configuration);
    if (host->stop.stage == STOP_NONE && !host->wiped) core_start(host, &durable);
}

void core_start(struct host *host, const struct raft_durable *durable)
{
    assert(host->raft == NULL);
    const struct raft_settings settings = core_settings(host);
    host->raft = raft_new(host->identity.id, &settings);
    struct raft_event event = {.type = RAFT_EVENT_START};
    event.start.durable = durable;
    event.start.seed = random_next(&host->random);
    event.start.incarnation = host->identity.incarnation;
    event.start.is_last_choice = server_is_drained;
    event.start.own_flags = work_hold_core_flags;
    members_remember(host, durable);
    entries_start(host, durable);
    if (durable->snapshot.index > 0) restore_begin(host, &durable->snapshot);
    host_step(host, &event);
    /* The core has reported the configuration during that step. */
    assert(host->dead || host->member_count > 0);
}

/* ---- members without a leader ---- */

/* This node and the leader may both have moved, so that only other members know their addresses. A
 * member that is not the leader answers any admin request with the leader's address. The leader
 * rejects this request, and learns this node's address from its hello. */
void bootstrap_ask_leader(struct host *host)
{
    mp_write_array(scratch_clear(host), 2);
    mp_write_text(&host->scratch, "leader");
    mp_write_map(&host->scratch, 0);
    struct request request = {.kind = REQUEST_ADMIN,
                              .timeout_ms = (uint32_t)host->settings.election_timeout_ms,
                              .body = buffer_slice(&host->scratch)};
    host->bootstrap->request_id = ++host->request_id;
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (!member->greeted || is_self(host, member->id.text)) continue;
        host->ports.forward(host->ports.context, &member->id, host->bootstrap->request_id,
                            &request);
    }
}

static bool read_leader(struct slice body, char address[ADDRESS_MAX + 1])
{
    return mp_get_text(body, "leader_address", address, ADDRESS_MAX + 1) && address_valid(address);
}

static void add_leader_candidate(struct host *host, struct slice body)
{
    char address[ADDRESS_MAX + 1];
    if (!read_leader(body, address) || find_candidate(host->bootstrap, address) != NULL) return;
    if (add_candidate(host->bootstrap, address) != NULL) members_update_peers(host);
}

/* ---- joining ---- */

/* Connections and requests are retried often, but a warning is logged only if it differs from the
 * last one. */
static bool is_new_warning(uint64_t *last_hash, const struct error *error)
{
    uint64_t before = *last_hash;
    *last_hash = hash_bytes(error->text, strlen(error->text));
    return *last_hash != before;
}

/* The cluster exists already. The candidates that have answered so far were uninitialized, so none
 * of them is asked. */
static void stop_gathering(struct host *host, const char *by)
{
    struct bootstrap *bootstrap = host->bootstrap;
    if (bootstrap->stage != BOOTSTRAP_GATHERING) return;
    host_log(host, LOG_LEVEL_INFO, "%s belongs to a cluster already: this node asks to join it",
             by);
    bootstrap->stage = BOOTSTRAP_JOINING;
    bootstrap->peers_hash = 0;
    for (size_t i = 0; i < bootstrap->count; i++)
        bootstrap->candidates[i].id = raft_id_of("");
    members_update_peers(host);
}

/* A node that may join keeps asking: the node that had its id may be removed at any time. */
void bootstrap_on_wiped(struct host *host, const char *by)
{
    if (host->bootstrap->joining)
        stop_gathering(host, by);
    else
        host_lost_its_data(host, by);
}

/* Takes the hello of a member of the cluster to join. Its first configuration is stored once this
 * node has been added. `listed`: --peers or --join has the address of the sender, or of a founder
 * of its cluster. */
static enum error_code meet_member(struct host *host, const struct hello *hello, bool listed,
                                   struct error *error)
{
    struct bootstrap *bootstrap = host->bootstrap;

    /* A node that waits to join follows its cluster through `repair recover`, which changes the
     * cluster's id. */
    bool recovered = bootstrap->stage == BOOTSTRAP_JOINING &&
                     cluster_recovered_from(hello->configuration) == bootstrap->cluster;
    if (bootstrap->cluster != 0 && bootstrap->cluster != hello->identity.cluster && !recovered)
        return error_set(error, ERROR_ID_MISMATCH,
                         "%s belongs to cluster %016" PRIx64
                         ", another one of --join to %016" PRIx64,
                         hello->identity.id, hello->identity.cluster, bootstrap->cluster);
    stop_gathering(host, hello->identity.id);

    /* A node of another cluster with the same secret may connect, because one of its members had
     * this IP address before. */
    if (bootstrap->cluster == 0 && bootstrap->founder_count > 0 && !listed)
        return error_set(error, ERROR_ID_MISMATCH,
                         "the cluster of %s is not the cluster of --peers: to join it, add that "
                         "address to --join",
                         hello->address);

    bootstrap->cluster = hello->identity.cluster;
    buffer_clear(&host->first_configuration);
    buffer_append_slice(&host->first_configuration, hello->configuration);

    /* The sender may be the leader, which connects because it was asked about this node. It sends
     * its hello only once, so it is recorded as a candidate now. */
    struct candidate *candidate = find_candidate(bootstrap, hello->address);
    if (candidate == NULL && (candidate = add_candidate(bootstrap, hello->address)) != NULL)
        members_update_peers(host);
    bool leads = false;
    if (candidate != NULL) {
        candidate->id = raft_id_of(hello->identity.id);
        leads = candidate->leads;
        candidate->leads = false;
    }

    struct raft_id from = raft_id_of(hello->identity.id);
    if (raft_id_none(&bootstrap->target) || leads) {
        bootstrap->target = from;
        bootstrap->request_id = 0;
        bootstrap->ask_us = host_now(host);
    } else if (bootstrap->request_id != 0 && !bootstrap->asked_again &&
               raft_id_equal(&bootstrap->target, &from)) {
        /* The member answers on its own connection, which may only now have been opened. The
         * request is repeated only once, because a member that does not yet know that this node's
         * id was freed reconnects repeatedly and never answers. */
        uint64_t soon_us = host_now(host) + host->settings.heartbeat_ms * 1000;
        bootstrap->ask_again = true;
        if (soon_us < bootstrap->ask_us) bootstrap->ask_us = soon_us;
    }
    return ERROR_OK;
}

/* Chooses the next candidate that has said hello. */
static void try_another(struct bootstrap *bootstrap)
{
    size_t at = 0;
    while (at < bootstrap->count &&
           !raft_id_equal(&bootstrap->candidates[at].id, &bootstrap->target))
        at++;
    for (size_t i = 1; i <= bootstrap->count; i++) {
        const struct candidate *candidate = &bootstrap->candidates[(at + i) % bootstrap->count];
        if (raft_id_none(&candidate->id)) continue;
        bootstrap->target = candidate->id;
        return;
    }
}

void bootstrap_poll(struct host *host)
{
    struct bootstrap *bootstrap = host->bootstrap;
    bool due = bootstrap->stage == BOOTSTRAP_JOINING && !raft_id_none(&bootstrap->target) &&
               host->now_us >= bootstrap->ask_us;
    if (!due || host->stop.stage != STOP_NONE) return;

    bool unanswered = bootstrap->request_id != 0;
    if (unanswered && !bootstrap->ask_again) try_another(bootstrap);
    bootstrap->asked_again = unanswered && bootstrap->ask_again;
    bootstrap->ask_again = false;

    mp_write_array(scratch_clear(host), 2);
    mp_write_text(&host->scratch, "join");
    struct mp_map map = mp_map_begin(&host->scratch);
    mp_put_text(&map, "address", host->address);
    mp_put_text(&map, "id", host->identity.id);
    mp_put_u64(&map, "incarnation", host->identity.incarnation);
    if (bootstrap->labels.size > 0)
        mp_write_raw(mp_put(&map, "labels"), buffer_slice(&bootstrap->labels));

    uint64_t patience_ms = host->settings.election_timeout_ms * 4;
    struct request request = {.kind = REQUEST_ADMIN,
                              .timeout_ms = (uint32_t)patience_ms,
                              .body = buffer_slice(&host->scratch)};
    bootstrap->request_id = ++host->request_id;
    bootstrap->ask_us = host->now_us + patience_ms * 1000;
    host->ports.forward(host->ports.context, &bootstrap->target, bootstrap->request_id, &request);
}

uint64_t bootstrap_wakes_us(const struct host *host)
{
    const struct bootstrap *bootstrap = host->bootstrap;
    if (host->wiped) return 0;
    if (bootstrap->stage == BOOTSTRAP_REJECTED) return bootstrap->retry_us;
    if (bootstrap->stage == BOOTSTRAP_GATHERING) return bootstrap->found_us;
    return bootstrap->stage == BOOTSTRAP_JOINING && !raft_id_none(&bootstrap->target)
               ? bootstrap->ask_us
               : 0;
}

/* Redirects the request to the leader that the asked member named. Returns false if it named none,
 * or if that leader is a known candidate that has sent no hello yet. */
static bool follow_leader(struct host *host, struct slice body)
{
    struct bootstrap *bootstrap = host->bootstrap;
    char address[ADDRESS_MAX + 1];
    if (!read_leader(body, address)) return false;
    struct candidate *candidate = find_candidate(bootstrap, address);
    if (candidate != NULL) {
        candidate->leads = raft_id_none(&candidate->id); /* no hello yet */
        if (candidate->leads) return false;
        bootstrap->target = candidate->id;
        bootstrap->ask_us = host->now_us;
        return true;
    }
    candidate = add_candidate(bootstrap, address);
    if (candidate == NULL) return false;
    candidate->leads = true;
    members_update_peers(host);
    return true;
}

/* Temporary rejections are retried. Any other rejection ends the process with its reason. */
bool bootstrap_answered(struct host *host, const struct identity *from, uint64_t request_id,
                        const struct reply *reply)
{
    struct bootstrap *bootstrap = host->bootstrap;
    if (request_id != bootstrap->request_id || request_id == 0) return false;
    if (bootstrap->stage == BOOTSTRAP_NONE) {
        add_leader_candidate(host, reply->body);
        return true;
    }

    bool ours = bootstrap->stage == BOOTSTRAP_JOINING &&
                strcmp(from->id, bootstrap->target.text) == 0 &&
                from->cluster == bootstrap->cluster;
    if (!ours) return true;
    bootstrap->request_id = 0;

    if (reply->code == ERROR_OK) {
        uint64_t added_at;
        host_log(host, LOG_LEVEL_INFO, "%s has added this node", from->id);
        if (mp_get_u64(reply->body, "index", &added_at)) members_note_self_at(host, added_at);
        buffer_clear(&bootstrap->labels);
        store(host);
        return true;
    }
    if (reply->code == ERROR_REMOVED) {
        host_removed(host, from->id);
        return true;
    }

    struct error error;
    struct slice message = slice_text(error_help(reply->code));
    mp_get_string(reply->body, "message", &message);
    error_set(&error, reply->code, "the cluster does not accept %s: %.*s", host->identity.id,
              SLICE_PRINTF(message));

    bool for_now = reply->code == ERROR_NOT_LEADER || reply->code == ERROR_UNAVAILABLE ||
                   reply->code == ERROR_TIMEOUT || reply->code == ERROR_OVERLOADED ||
                   reply->code == ERROR_SHUTTING_DOWN || reply->code == ERROR_DISK_FULL ||
                   reply->code == ERROR_COMMIT_UNKNOWN;
    if (!for_now) {
        host_fatal(host, &error);
        return true;
    }

    bootstrap->ask_us = retry_at(host);
    bool redirected = follow_leader(host, reply->body);
    bool leads = reply->code == ERROR_OVERLOADED || reply->code == ERROR_DISK_FULL;
    /* The asked member may have lost contact with the cluster permanently. */
    if (!redirected && !leads) try_another(bootstrap);

    /* A redirection is the normal way to find the leader, so it is not logged as a warning. */
    if (redirected && reply->code == ERROR_NOT_LEADER)
        host_log(host, LOG_LEVEL_INFO,
                 "the member that was asked does not lead: asking the leader");
    else if (is_new_warning(&bootstrap->rejected, &error))
        host_log(host, LOG_LEVEL_WARN, "%s; asking again", error.text);
    return true;
}

/* ---- gathering the first members ---- */

static void store_when_complete(struct host *host)
{
    struct bootstrap *bootstrap = host->bootstrap;
    struct raft_configuration first;
    if (bootstrap->found_us != 0) return;
    for (size_t i = 0; i < bootstrap->founder_count; i++) {
        if (raft_id_none(&bootstrap->candidates[i].id)) return;
    }

    raft_configuration_init(&first);
    for (size_t i = 0; i < bootstrap->founder_count; i++) {
        const struct candidate *candidate = &bootstrap->candidates[i];
        enum error_code code =
            raft_configuration_add(&first, candidate->id.text, candidate->incarnation,
                                   candidate->address, RAFT_VOTER, NULL);
        assert(code == ERROR_OK); /* addresses and ids are valid, and ids differ */
    }

    buffer_clear(&host->first_configuration);
    raft_configuration_encode(&first, &host->first_configuration);
    raft_configuration_deinit(&first);
    store(host);
}

void bootstrap_write_awaited(const struct host *host, struct buffer *out)
{
    const struct bootstrap *bootstrap = host->bootstrap;
    const bool gathers = bootstrap->stage == BOOTSTRAP_GATHERING && !host->wiped;
    const size_t founder_count = gathers ? bootstrap->founder_count : 0;
    uint32_t count = 0;
    for (size_t i = 0; i < founder_count; i++)
        count += raft_id_none(&bootstrap->candidates[i].id);

    mp_write_array(out, count);
    for (size_t i = 0; i < founder_count; i++) {
        const struct candidate *candidate = &bootstrap->candidates[i];
        if (!raft_id_none(&candidate->id)) continue;
        struct mp_map map = mp_map_begin(out);
        mp_put_text(&map, "address", candidate->address);
        if (!raft_id_none(&candidate->expected)) mp_put_text(&map, "id", candidate->expected.text);
    }
}

void bootstrap_timer(struct host *host)
{
    struct bootstrap *bootstrap = host->bootstrap;
    if (host->wiped) return;
    if (bootstrap->stage == BOOTSTRAP_REJECTED && host_now(host) >= bootstrap->retry_us)
        store(host);
    if (bootstrap->stage != BOOTSTRAP_GATHERING || bootstrap->found_us == 0 ||
        host_now(host) < bootstrap->found_us)
        return;
    bootstrap->found_us = 0;
    store_when_complete(host);
}

void bootstrap_begin(struct host *host)
{
    struct bootstrap *bootstrap = host->bootstrap;
    if (bootstrap->count == 0)
        error_set(&bootstrap->error, ERROR_USAGE,
                  "the data folder is empty: --peers has to name the first members (this node "
                  "alone is one, too), or --join a member of the cluster it is to join");
    if (bootstrap->error.code != ERROR_OK) {
        host_fatal(host, &bootstrap->error);
        return;
    }

    bool founds = bootstrap->peers_hash != 0;
    bootstrap->stage = founds ? BOOTSTRAP_GATHERING : BOOTSTRAP_JOINING;
    if (!founds)
        host_log(host, LOG_LEVEL_INFO, "uninitialized: asks to join the cluster");
    else if (bootstrap->founder_count > 1)
        host_log(host, LOG_LEVEL_INFO, "uninitialized: waits for the %zu other nodes of --peers",
                 bootstrap->founder_count - 1);

    if (founds && bootstrap->count > bootstrap->founder_count)
        bootstrap->found_us = host_now(host) + timeouts_us(host, FOUND_TIMEOUTS);
    members_update_peers(host);
    if (founds) store_when_complete(host);
}

/* Takes the hello of a node that is a member already. */
static enum error_code adopt(struct host *host, const struct hello *hello, struct error *error)
{
    struct raft_configuration first = {0};
    const char *id = host->identity.id;
    if (host_cluster_of(hello->configuration) != hello->identity.cluster ||
        raft_configuration_decode(hello->configuration, &first, NULL) != ERROR_OK) {
        return error_set(error, ERROR_BAD_REQUEST,
                         "the first configuration in the hello of %s is not one",
                         hello->identity.id);
    }

    struct raft_id own = raft_id_of(id);
    const struct raft_server *found = raft_configuration_find(&first, &own);
    bool member = found != NULL;
    bool joins = host->bootstrap->joining;
    bool same = member && found->incarnation == host->identity.incarnation;

    bool listed = find_candidate(host->bootstrap, hello->address) != NULL;
    for (size_t i = 0; i < first.server_count; i++) {
        char at[ADDRESS_MAX + 1];
        listed |= raft_server_address(&first.servers[i], "node", at) &&
                  find_candidate(host->bootstrap, at) != NULL;
    }
    raft_configuration_deinit(&first);

    /* Only the leader knows the current members, so the node asks to join. */
    if (joins && !same) return meet_member(host, hello, listed, error);
    if (!member)
        return error_set(error, ERROR_ID_MISMATCH, "%s is not a member of the cluster of %s", id,
                         hello->identity.id);
    if (!same) {
        /* The code is not WIPED, which would mean that the other node has lost its data. */
        host_lost_its_data(host, hello->identity.id);
        return error_set(error, ERROR_ID_MISMATCH,
                         "%s lost its data: check its --data and its mount. If the data is gone, "
                         "remove it from the cluster and let it join again",
                         id);
    }

    bool uninitialized = host->bootstrap->stage == BOOTSTRAP_GATHERING ||
                         host->bootstrap->stage == BOOTSTRAP_JOINING;
    if (!uninitialized || host->wiped) return ERROR_OK;
    host_log(host, LOG_LEVEL_INFO, "takes over the first configuration from %s",
             hello->identity.id);
    buffer_clear(&host->first_configuration);
    buffer_append_slice(&host->first_configuration, hello->configuration);
    store(host);
    return ERROR_OK;
}

static enum error_code count_peer(struct host *host, const struct hello *hello, struct error *error)
{
    struct bootstrap *bootstrap = host->bootstrap;
    struct candidate *candidate = find_candidate(bootstrap, hello->address);
    struct error problem = {.code = ERROR_OK};
    if (hello->peers_hash != bootstrap->peers_hash || candidate == NULL) {
        describe_list(bootstrap, scratch_clear(host));
        error_set(&problem, ERROR_ID_MISMATCH,
                  "%s at %s and %s at %s were started with --peers that differ (%s has %.*s): "
                  "start all with the same "
                  "list",
                  hello->identity.id, hello->address, host->identity.id, host->address,
                  host->identity.id, SLICE_PRINTF(host->scratch));
    } else if (!raft_id_none(&candidate->expected) &&
               strcmp(candidate->expected.text, hello->identity.id) != 0) {
        error_set(&problem, ERROR_ID_MISMATCH,
                  "--peers of %s calls the node at %s %s, but it calls itself %s",
                  host->identity.id, candidate->address, candidate->expected.text,
                  hello->identity.id);
    }

    for (size_t i = 0; i < bootstrap->count && problem.code == ERROR_OK; i++) {
        const struct candidate *other = &bootstrap->candidates[i];
        if (other == candidate || strcmp(other->id.text, hello->identity.id) != 0) continue;
        error_set(&problem, ERROR_ID_MISMATCH,
                  "the nodes at %s and %s both call themselves %s: ids must differ", other->address,
                  candidate->address, hello->identity.id);
    }

    if (problem.code != ERROR_OK) {
        *error = problem;
        if (is_new_warning(candidate != NULL ? &candidate->warned : &bootstrap->warned, error))
            host_log(host, LOG_LEVEL_WARN, "%s", error->text);
        return error->code;
    }

    bool news = candidate->incarnation != hello->identity.incarnation;
    candidate->id = raft_id_of(hello->identity.id);
    candidate->incarnation = hello->identity.incarnation;
    if (news)
        host_log(host, LOG_LEVEL_INFO, "found %s at %s, uninitialized too", candidate->id.text,
                 candidate->address);
    store_when_complete(host);
    return ERROR_OK;
}

/* Takes a hello on an uninitialized node, after hello_check. */
enum error_code bootstrap_hello(struct host *host, const struct hello *hello, struct error *error)
{
    struct bootstrap *bootstrap = host->bootstrap;
    if (hello->identity.cluster != 0) return adopt(host, hello, error);
    if (bootstrap->joining && bootstrap->peers_hash != 0 && hello->joining &&
        hello->peers_hash == 0) {
        /* The sender now only joins, so its earlier hello no longer counts. It will send another
         * hello. */
        struct candidate *candidate = find_candidate(bootstrap, hello->address);
        if (candidate != NULL) candidate->id = raft_id_of("");
        return error_set(error, ERROR_UNAVAILABLE, "%s is not a member of a cluster yet",
                         host->identity.id);
    }
    if (host->wiped || bootstrap->stage != BOOTSTRAP_GATHERING) return ERROR_OK;
    return count_peer(host, hello, error);
}

/* ---- the app ---- */

/* Returns the id of a node that keeps the cluster from starting with the nodes' own app, or null.
 * Every voter counts, so that the outcome does not depend on which of them is elected. */
static const char *find_node_without_app(const struct host *host)
{
    if (host->bundle.size == 0) return host->identity.id;
    for (size_t i = 0; i < host->member_count; i++) {
        const struct member *member = &host->members[i];
        if (member->votes && member->info.lacks_app) return member->id.text;
    }
    return NULL;
}

/* A new leader proposes its own app once per term. */
void bootstrap_app(struct host *host)
{
    if (host->replica.system.initialised || host->replica.is_loading || !host_runs(host)) return;
    if (raft_id_none(&host->leader) || host->replica.applied_term != host->term) {
        host->awaits_app = false; /* The other nodes may get an app without this one. */
        return;
    }

    const char *without = find_node_without_app(host);
    if (without != NULL) {
        if (host->awaits_app || host->replica.applied < host->committed) return;
        host->awaits_app = true;
        if (host->bundle.size > 0)
            host_log(host, LOG_LEVEL_WARN, "%s has no app for a new cluster", without);
        resume_requests(host);
        return;
    }

    host->awaits_app = false;
    if (host->role != RAFT_LEADER || host->bootstrap->init_term == host->term ||
        host->stop.stage != STOP_NONE)
        return;
    deploy_write_init(host, buffer_slice(&host->bundle), false, scratch_clear(host));
    if (propose_one(host, RAFT_INIT, buffer_slice(&host->scratch)) == ERROR_OK)
        host->bootstrap->init_term = host->term;
}
