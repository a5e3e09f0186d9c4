/* The steps of a run without an extension. */
#include "tools/sim/internal.h"

const struct sim_extension sim_defaults = {
    .faults = faults_kinds,
    .store = &disk_model,
    .plan = plan_draw,
    .begin = sim_begin,
    .handle = sim_handle,
    .end = sim_end,
    .new_host = node_new_host,
    .receive = network_receive,
    .check = history_check_host,
    .check_indexes = agreement_check_indexes,
    .heal = faults_heal_node,
    .free_host = node_free_host,
    .new_disk = node_new_disk,
    .serves = clients_may_ask,
    .client_acts = clients_act,
    .judge = judge_reply,
    .send_admin = admin_send,
};
