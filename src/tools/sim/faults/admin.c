/*
 * The requests of an operator: the requests that the test kit sends, and the deploy of
 * an app's next version (options.next). The next version is deployed at a drawn moment of the
 * safety phase, and again after each failure until it runs.
 */
#include "tools/sim/internal.h"

#include "base/msgpack/mp.h"

void admin_begin(struct sim *sim)
{
    uint64_t at_us = sim->plan.safety_us * world_draw(sim, STREAM_DEPLOYS, 900) / 1000 + 1;
    bool left_out = sim->options.trim.disabled >> SIM_DISTURBANCE_deploys & 1;
    sim->admin.wants_next = sim->options.next.size > 0 && !left_out;
    sim->admin.shortens_retention = sim->admin.wants_next;
    if (sim->admin.wants_next) world_push(&sim->world, at_us, EVENT_DEPLOY, 0);
}

void admin_on_deploy(struct sim *sim, struct sim_event *event)
{
    (void)event;
    uint64_t election_ms = sim->plan.election_us / 1000;
    uint64_t timeout_ms = world_draw_between(sim, STREAM_DEPLOYS, election_ms, election_ms * 8);
    const struct sim_node *node = node_draw(sim, STREAM_DEPLOYS, node_up);
    if (!node) {
        world_push(&sim->world, sim->plan.election_us, EVENT_DEPLOY, 0);
        return;
    }
    COVER(sim, deploys_asked);
    admin_ask(sim, node->number, sim->options.next, (uint32_t)timeout_ms);
}

static void begin_request(struct sim_admin *admin, unsigned node, uint32_t timeout_ms)
{
    admin->node = node;
    admin->timeout_ms = timeout_ms;
    admin->pending = true;
    buffer_clear(&admin->reply);
    buffer_clear(&admin->bundle);
    buffer_clear(&admin->body);
}

void admin_ask(struct sim *sim, unsigned node, struct slice bundle, uint32_t timeout_ms)
{
    begin_request(&sim->admin, node, timeout_ms);
    buffer_append_slice(&sim->admin.bundle, bundle);
    sim->extension->send_admin(sim);
}

void admin_operate(struct sim *sim, unsigned node, struct slice body, uint32_t timeout_ms)
{
    begin_request(&sim->admin, node, timeout_ms);
    buffer_append_slice(&sim->admin.body, body);
    admin_send(sim);
}

void admin_send(struct sim *sim)
{
    uint64_t delay_us = world_draw_between(sim, STREAM_DEPLOYS, 10, 500);
    world_push_to(&sim->nodes[sim->admin.node], delay_us, EVENT_ADMIN, 0);
}

/* Writes the request of admin_ask. */
static void write_body(const struct sim_node *node, struct buffer *body)
{
    struct sim *sim = node->sim;
    struct slice bundle = buffer_slice(&sim->admin.bundle);
    const char *action = bundle.size > 0 ? "deploy" : "snapshot";
    mp_write_array(body, 2);
    mp_write_text(body, action);
    struct mp_map arguments = mp_map_begin(body);
    if (bundle.size > 0) {
        mp_write_string(mp_put(&arguments, "bundle"), bundle);
        if (sim->admin.keeps_data) mp_put_boolean(&arguments, "keep_data", true);
        if (sim->admin.shortens_retention) mp_put_boolean(&arguments, "shorten_retention", true);
    }
    TRACE(sim, node, "an operator asks for a %s", action);
}

void admin_on_submit(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct buffer *body = &sim->admin.body;
    if (body->size == 0) write_body(node, body);
    node_enter(node);
    host_submit(node->host, SIM_ADMIN_IDS,
                &(struct request){REQUEST_ADMIN, .timeout_ms = sim->admin.timeout_ms,
                                  .body = buffer_slice(body)});
    node_leave(node);
}

void admin_finish(struct sim *sim, const struct reply *reply)
{
    struct sim_admin *admin = &sim->admin;
    admin->pending = false;
    admin->code = reply->code;
    buffer_append_slice(&admin->reply, reply->body);
    if (reply->code == ERROR_OK) admin->wants_next = false;
    /* The first attempt lacks this flag, which hides the data of a removed module from `migrate`.
     */
    if (admin->wants_next && reply->code == ERROR_SCRIPT) admin->keeps_data = true;
    if (admin->wants_next) world_push(&sim->world, 1 + sim->plan.election_us / 4, EVENT_DEPLOY, 0);
}

void admin_node_died(struct sim_node *node)
{
    if (node->sim->admin.pending && node->sim->admin.node == node->number)
        admin_finish(node->sim, &(struct reply){.code = ERROR_COMMIT_UNKNOWN});
}
