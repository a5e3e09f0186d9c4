/*
 * The app's scripts: the machine that runs fsm.lua (the host calls it), the control VM with api.lua, and the VM of the
 * membership policy. What the host asks the policy is answered at the end of the turn.
 */
#include "base/memory.h"
#include "http/json.h"
#include "node/operations.h"
#include "script/bundle.h"
#include "script/policy.h"

/* ---- the control VM's ports ---- */

static void submit(void *context, uint64_t number, const struct request *request)
{
    struct node *node = context;
    struct ticket ticket = {.kind = TICKET_CONTROL, .id = number};
    host_submit(node->host, tickets_add(node->tickets, ticket, NULL), request);
}

static void log_line(void *context, enum log_level level, const char *text)
{
    (void)context;
    log_write(level, "app", "%s", text);
}

static void script_says(void *component, const char *text)
{
    log_write(LOG_LEVEL_INFO, component, "%s", text);
}

/* ---- the scripts' life ---- */

void app_open(struct node *node)
{
    const struct control_ports ports = {
        .context = node,
        .submit = submit,
        .respond = web_respond,
        .may_order = web_may_order,
        .tell = operation_tell,
        .json_decode = json_to_data,
        .log = log_line,
    };
    node->fsm = fsm_new(&node->options->settings, script_says, "fsm");
    node->control = control_new(&ports);
    node->policy = policy_vm_new(script_says, "policy");
}

void app_close(struct node *node)
{
    control_free(node->control);
    node->control = NULL;
    policy_vm_free(node->policy);
    node->policy = NULL;
}

static void warn_if_other(struct node *node)
{
    struct buffer local = {0};
    const char *path = node->options->app;
    if (path != NULL && bundle_read(path, &local, NULL) == ERROR_OK &&
        bundle_hash(buffer_slice(&local)) != bundle_hash(buffer_slice(&node->bundle))) {
        log_write(LOG_LEVEL_WARN, "app", "the app in %s is not the cluster's: the node runs the cluster's", path);
    }
    buffer_deinit(&local);
}

void app_load(struct node *node)
{
    struct error error;
    node->load_due = false;
    warn_if_other(node);
    /* A policy that does not load fails at every question until another version comes: the membership stays as it
     * is. */
    if (policy_vm_load(node->policy, buffer_slice(&node->bundle), &error) != ERROR_OK)
        log_write(LOG_LEVEL_ERROR, "policy", "%s: the membership stays as it is", error.text);
    node->api_failed = control_load(node->control, buffer_slice(&node->bundle), buffer_slice(&node->config), &error);
    if (!node->api_failed) {
        log_write(LOG_LEVEL_INFO, "app", "the app is loaded");
    } else {
        log_write(LOG_LEVEL_ERROR, "app", "%s: its routes are not served%s", error.text,
                  node->loaded ? "; those of the last app are, until a restart" : "");
    }
    node->loaded = true;
}

static void give_answer(void *context)
{
    struct later_bytes *answer = context;
    const struct reply reply = {answer->code, answer->bytes};
    if (answer->node->control != NULL) control_reply(answer->node->control, answer->number, &reply);
    memory_free(answer);
}

void app_reply(struct node *node, uint64_t number, const struct reply *reply)
{
    node_later_bytes(node, give_answer, number, reply->code, reply->body);
}

/* ---- the policy ---- */

static void decide(void *context)
{
    struct later_bytes *question = context;
    struct node *node = question->node;
    struct buffer actions = {0};
    struct error error;
    if (node->policy != NULL) {
        if (node->load_due) app_load(node); /* the app's policy may have come in this very turn */
        enum error_code code = policy_vm_decide(node->policy, question->bytes, &actions, &error);
        host_policy_decided(node->host, question->number, buffer_slice(&actions), code != ERROR_OK ? &error : NULL);
    }
    buffer_deinit(&actions);
    memory_free(question);
}

void policy_ask(void *node, uint64_t ticket, struct slice view)
{
    node_later_bytes(node, decide, ticket, ERROR_OK, view);
}
