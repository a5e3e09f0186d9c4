/* Gives the node the declared arguments of a command or query, so that it can read them from a
 * URL. */
#ifndef MOONCLAVE_REPLICATED_FSM_CALLS_ARGUMENTS_H
#define MOONCLAVE_REPLICATED_FSM_CALLS_ARGUMENTS_H

#include "base/buffer.h"

struct fsm;
struct type_rule;

/* Returns the rule of the arguments' record, or null if none is declared. It is borrowed until the
 * next app is loaded. */
const struct type_rule *fsm_arguments_rule(const struct fsm *fsm, struct slice function);

#endif
