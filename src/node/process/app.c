/*
 * Creates the parts of a node that run the app: the state machine for fsm.lua, the server, the
 * workers for api.lua, and the Lua state of the membership policy. Loads each new version of the
 * app into the workers and the policy. The host loads it into the state machine.
 */
#include "node/process/internal.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "node/process/monitor/monitor.h"
#include "node/script/monitor.h"
#include "node/script/policy.h"
#include "replicated/vm/library.h"

#include <limits.h>
#include <stdlib.h>

static void log_script_line(void *component, const char *text)
{
    const bool is_warning = library_take_warning(&text);
    log_write(is_warning ? LOG_LEVEL_WARN : LOG_LEVEL_INFO, component, "%s", text);
}

/* ---- the trial of a version that is not deployed yet ---- */

static void tried(void *node, uint64_t id, struct slice objection, struct slice api)
{
    host_app_tried(((struct node *)node)->host, id, objection, api);
}

/* Returns a string of a msgpack map, or an empty slice. */
static struct slice string_of(struct slice map, const char *key)
{
    struct slice value;
    return mp_get_string(map, key, &value) ? value : (struct slice){0};
}

static void continue_trial(void *context, const struct error *error)
{
    struct deferred_bytes *app = context;
    struct node *node = app->node;
    const bool is_current = node->workers != NULL && app->request_id == node->trial_id;
    if (is_current && error->code != ERROR_OK) {
        tried(node, app->request_id, slice_text(error->text), (struct slice){0});
    } else if (is_current) {
        workers_try(node->workers, app->request_id, string_of(app->bytes, "bundle"),
                    string_of(string_of(app->bytes, "declared"), "names"),
                    string_of(app->bytes, "config"));
    }
    if (is_current) net_request_iteration(node->net);
    memory_free(app);
}

/* A trial prepares the app's SELECTs, and then loads api.lua. */
static void begin_trial(void *context)
{
    struct deferred_bytes *app = context;
    const struct slice sql = string_of(string_of(app->bytes, "declared"), "sql");
    const enum forbidden_calls calls =
        mp_is_true(app->bytes, "is_backup") ? FORBIDDEN_CALLS_PASS : FORBIDDEN_CALLS_FAIL;
    select_check_start(&app->node->loop, sql, calls, continue_trial, app);
}

void app_try(void *context, uint64_t id, struct slice app)
{
    struct node *node = context;
    node->trial_id = id;
    node_defer_bytes(node, begin_trial, id, app);
}

/* ---- opening and loading ---- */

void app_open(struct node *node)
{
    node->fsm = fsm_new(&node->options->settings, log_script_line, "fsm");

    node->policy = policy_vm_new(log_script_line, "policy");
    const struct node_options *options = node->options;
    policy_vm_choose(node->policy, options->policy);
    policy_vm_load(node->policy, (struct slice){0}, NULL); /* for a cluster without an app */

    const struct server_options server = {
        .loop = &node->loop,
        .net = node->net,
        .fsm = node->fsm,
        .settings = &options->settings,
        .id = options->id,
        .address = options->address,
        .advertise = options->advertise,
        .http = options->http,
        .access_log = options->access_log,
        .secret_file = options->secret_file,
        .app_secrets = options->app_secrets,
        .policy = options->policy,
        .tls_cert = options->tls_cert,
        .tls_key = options->tls_key,
        .origins = options->origins.items,
        .origin_count = options->origins.count,
        .proxies = options->proxies.items,
        .proxy_count = options->proxies.count,
    };
    const struct server_ports ports = ports_for_server(node);
    node->server = server_new(&server, &ports);

    node->workers = workers_new(&(struct workers_options){&node->loop, node->net, node->server,
                                                          &options->settings, node->api_user,
                                                          node->api_group, tried, node});
}

void app_close(struct node *node)
{
    workers_free(node->workers);
    node->workers = NULL;
    policy_vm_free(node->policy);
    node->policy = NULL;
}

/* A wrong data folder looks like a new service or a loss of all data, so the log names it. */
static void explain_wait(struct node *node)
{
    const struct node_options *options = node->options;
    char folder[PATH_MAX];
    node->wait_explained = true;
    log_write(LOG_LEVEL_WARN, "app",
              "the cluster has no app and no data. If it had data, check that %s is the right "
              "folder and that its volume is mounted, or else run `moonclave restore`",
              realpath(options->data, folder) != NULL ? folder : options->data);
    log_write(LOG_LEVEL_WARN, "app", "if the service is new, run `moonclave deploy %s --first`%s",
              options->app != NULL ? options->app : "APP",
              options->app != NULL && options->awaits_app
                  ? ": with a secret, `start` does not deploy it"
                  : "");
}

void app_review(struct node *node)
{
    if (!node->wait_explained && host_awaits_app(node->host)) explain_wait(node);

    const struct slice bundle = buffer_slice(&server_app(node->server)->bundle);
    if (bundle.size == 0 || !host_ready(node->host)) return;
    const struct raft_status status = node_raft_status(node);
    if (raft_log_term(host_raft(node->host), status.applied_index) != status.term ||
        status.applied_index < node->leader_commit)
        return;
    node->app_reviewed = true;

    if (bundle.size > node->options->settings.entry_bytes_max) {
        log_write(LOG_LEVEL_WARN, "app",
                  "the app has %zu bytes, which is too large for a deploy: raise entry_bytes_max, "
                  "or see `moonclave check` for its largest parts",
                  bundle.size);
    }

    if (known_apps_review(node)) {
        log_write(LOG_LEVEL_WARN, "files",
                  "the app in %s is not the cluster's: the node runs the cluster's",
                  node->options->app);
    }
}

struct load {
    struct node *node;
    uint64_t number;
};

static void note_select_error(void *context, const struct error *error)
{
    struct load *load = context;
    if (load->number == load->node->app_loads && error->code != ERROR_OK) {
        load->node->select_error = *error;
        log_write(LOG_LEVEL_WARN, "app", "this node cannot prepare a SELECT: %s", error->text);
    }
    memory_free(load);
}

/* A node may have missed the trial of the deployed app, or have had another SQLite then. */
static void check_deployed_selects(struct node *node)
{
    struct load *load = memory_alloc(sizeof *load);
    *load = (struct load){node, ++node->app_loads};
    node->select_error = (struct error){0};
    select_check_start(&node->loop, fsm_sql(node->fsm), FORBIDDEN_CALLS_FAIL, note_select_error,
                       load);
}

void app_load(struct node *node)
{
    struct error error;
    const struct slice bundle = buffer_slice(&server_app(node->server)->bundle);
    server_api_loading(node->server);
    monitor_vm_set_app(node->monitor_vm, bundle);
    /* If the policy does not load, every decision fails until the next deploy, so the membership
     * stays unchanged. */
    if (policy_vm_load(node->policy, bundle, &error) != ERROR_OK)
        log_write(LOG_LEVEL_ERROR, "policy", "%s: the membership stays as it is", error.text);
    workers_load(node->workers, fsm_names(node->fsm), host_epoch_index(node->host));
    check_deployed_selects(node);
    invariants_load(node);
}

enum error_code app_check(const struct fsm *fsm, const char *id, struct slice bundle,
                          uint64_t level, enum forbidden_calls calls, struct buffer *declared,
                          struct error *error)
{
    struct buffer sql = {0}, names = {0};
    enum error_code code = fsm_declarations_of(fsm, bundle, level, &sql, &names, error);
    if (code == ERROR_OK) {
        struct mp_map map = mp_map_begin(declared);
        mp_write_string(mp_put(&map, "names"), buffer_slice(&names));
        mp_write_string(mp_put(&map, "sql"), buffer_slice(&sql));

        code = select_check_run(buffer_slice(&sql), calls, error);
        if (code == ERROR_SCRIPT && id != NULL) {
            const struct error why = *error;
            error_set(error, code, "%s cannot load it: %.400s", id, why.text);
        }
    } else if (code != ERROR_TIMEOUT) {
        code = ERROR_SCRIPT;
    }

    buffer_deinit(&sql);
    buffer_deinit(&names);
    return code;
}

enum error_code app_check_first(const struct node *node, struct slice bundle, struct error *error)
{
    const struct node_options *options = node->options;
    const bool may_join = options->join.count > 0 || options->auto_join;
    if (options->app == NULL || options->awaits_app || may_join ||
        store_identity(node->store)->cluster != 0)
        return ERROR_OK;
    struct buffer declared = {0};
    struct error why;
    struct fsm *fsm = fsm_new(&options->settings, NULL, NULL);
    const uint64_t initial = options->settings.initial_level;
    uint64_t level = initial != 0 && initial < level_newest() ? initial : level_newest();
    if (level < level_oldest()) level = level_oldest();
    enum error_code code =
        app_check(fsm, NULL, bundle, level, FORBIDDEN_CALLS_FAIL, &declared, &why);
    fsm_free(fsm);
    buffer_deinit(&declared);
    return code == ERROR_OK ? code : error_set(error, code, "%s: %s", options->app, why.text);
}

/* ---- the policy ---- */

static void decide(void *context)
{
    struct deferred_bytes *question = context;
    struct node *node = question->node;
    struct buffer decision = {0};
    struct error error;
    if (node->policy != NULL) {
        /* A new app may have arrived in this same iteration of the event loop. */
        if (server_app(node->server)->load_due) app_load(node);
        enum error_code code = policy_vm_decide(node->policy, question->bytes, &decision, &error);
        host_policy_decided(node->host, question->request_id, buffer_slice(&decision),
                            code != ERROR_OK ? &error : NULL);
    }
    buffer_deinit(&decision);
    memory_free(question);
}

void policy_ask(void *node, uint64_t request_id, struct slice view)
{
    node_defer_bytes(node, decide, request_id, view);
}
