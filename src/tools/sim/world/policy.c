/*
 * The membership policy of a simulated node. As on a real node, each process has its own policy VM,
 * which is loaded again with each version of the app. Only leaders are asked, so the VM is made
 * when it is first needed.
 */
#include "tools/sim/internal.h"

#include "base/hash.h"
#include "node/script/policy.h"

void sim_policy_reset(struct sim_node *node, struct slice bundle)
{
    policy_vm_free(node->policy.vm);
    node->policy.vm = NULL;
    buffer_deinit(&node->policy.bundle);
    buffer_append_slice(&node->policy.bundle, bundle);
}

static void write_log(void *context, const char *text)
{
    struct buffer *log = ((struct sim_node *)context)->policy.log;
    if (log) buffer_append_format(log, "%s\n", text);
}

enum error_code sim_policy_decide(struct sim *sim, unsigned number, struct slice view,
                                  struct buffer *decision, struct buffer *log, struct error *error)
{
    struct sim_node *node = &sim->nodes[number];
    node->policy.log = log;
    if (!node->policy.vm) {
        node->policy.vm = policy_vm_new(write_log, node);
        if (sim->options.statefulset)
            policy_vm_choose(node->policy.vm, "moonclave.policy.statefulset");
        /* If the policy does not load, the decision below reports the reason. */
        policy_vm_load(node->policy.vm, buffer_slice(&node->policy.bundle), NULL);
    }
    enum error_code code = policy_vm_decide(node->policy.vm, view, decision, error);
    node->policy.log = NULL;
    return code;
}

void sim_policy_note(void *context, uint64_t request_id, struct slice view)
{
    struct sim_node *node = node_port(context);
    if (!node) return;
    world_push_to(node, 0, EVENT_VIEW, request_id)->data = blob_new(view.data, view.size);
}

void sim_policy_on_view(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct blob *view = event->data;
    struct buffer decision = {0};
    sim->options.policy(sim->options.context, node->number, slice_of(view->data, view->size),
                        &decision);
    trace_event(sim, TRACE_POLICY, node->number, event->number,
                hash_bytes(decision.data, decision.size));
    node_enter(node);
    host_policy_decided(node->host, event->number, buffer_slice(&decision), NULL);
    node_leave(node);
    buffer_deinit(&decision);
    blob_unref(view);
}
