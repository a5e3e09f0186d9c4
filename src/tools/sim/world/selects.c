/*
 * SELECTs on a node's SQL tables (host_ports.select). A SELECT is made at once, which is the
 * earliest that the host allows, and is reported later. Its tag (checks/machine.c) has the number
 * of its operation in the high half, and the index that the host had applied in the low half.
 */
#include "tools/sim/internal.h"

#include "node/tables/reading/reader.h"
#include "node/tables/tables.h"
#include "tools/sim/disk/vfs_lossy.h"

/* A client gets only the declared part of the rows. */
void selects_answered(struct sim_node *node, uint64_t tag, struct slice select,
                      const struct select_outcome *outcome)
{
    const struct machine *machine = &node->machine.inner;
    struct select_outcome shaped = {0};
    struct slice name;
    if (outcome->code == ERROR_OK && mp_get_string(select, "name", &name) &&
        machine->shape_select(machine->context, name, buffer_slice(&outcome->body),
                              host_settings(node->host)->value_bytes_max, &shaped))
        outcome = &shaped;
    clients_selected(node, tag, machine_reply_hash(outcome->code, buffer_slice(&outcome->body)));
    buffer_deinit(&shaped.body);
}

void selects_note(void *context, const struct host_select *select)
{
    struct sim_node *node = node_port(context);
    if (!node) return;

    struct sim *sim = node->sim;
    struct sim_sql *tables = &node->disk.tables;
    struct select_outcome outcome;
    vfs_lossy_seed_sqlite(tables->vfs);
    sql_select_on(tables_writer_connection(tables->store), select->bytes, select->bytes_max,
                  &outcome);
    vfs_lossy_seed_sqlite(NULL);

    TRACE(sim, node, "runs a SELECT at index %llu: %s", (unsigned long long)tables->index,
          error_name(outcome.code));
    selects_answered(node, select->tag, select->bytes, &outcome);

    outcome.took_us = 1 + world_draw(sim, STREAM_SELECTS, sim->plan.write_max_us + 1);
    struct blob *report = blob_new_empty(sizeof outcome + outcome.body.size);
    memcpy(report->data, &outcome, sizeof outcome);
    memcpy(report->data + sizeof outcome, outcome.body.data, outcome.body.size);
    world_push_to(node, outcome.took_us, EVENT_SELECTED, select->token)->data = report;
    buffer_deinit(&outcome.body);
}

/* The host ignores the report of a SELECT that it has cancelled. */
void selects_note_cancel(void *context, uint64_t token)
{
    (void)token;
    node_port(context);
}

void selects_on_event(struct sim *sim, struct sim_event *event)
{
    struct sim_node *node = &sim->nodes[event->node];
    struct blob *report = event->data;
    struct select_outcome outcome;
    memcpy(&outcome, report->data, sizeof outcome);
    outcome.body.data = report->data + sizeof outcome;
    node_enter(node);
    host_selected(node->host, event->number, &outcome);
    blob_unref(report);
    node_leave(node);
}
