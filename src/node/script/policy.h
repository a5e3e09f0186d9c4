/*
 * The policy VM: runs an app's policy.lua, or the default policy
 * (lua/moonclave/node/policy/init.lua), which decides who may be a member and who votes. One call
 * turns a view of the cluster into a decision, both as bytes (node/host/members/policy.c).
 *
 * A policy knows only the view: it has no files, clock or network, and tables are walked in order,
 * so that equal views get equal decisions, in the simulator too. The default policy provides the
 * functions that policy.lua does not define. Steps are limited, so an endless loop ends with an
 * error that pcall cannot catch.
 */
#ifndef MOONCLAVE_NODE_SCRIPT_POLICY_H
#define MOONCLAVE_NODE_SCRIPT_POLICY_H

#include "base/buffer.h"
#include "base/error.h"

struct policy_vm;

/* `log` receives the lines of the script's log(...); may be null. Begins with the default
 * policy. */
struct policy_vm *policy_vm_new(void (*log)(void *context, const char *text), void *log_context);
void policy_vm_free(struct policy_vm *vm); /* null is allowed */

/* From the next load on, this module of the library replaces the default policy, such as
 * "moonclave.policy.statefulset". The name is borrowed for the life of the VM. Null means the
 * default. */
void policy_vm_choose(struct policy_vm *vm, const char *module);

/* Loads the policy of this bundle, or the default policy if the bundle is empty or has no
 * policy.lua. Fails with SCRIPT and the file, line and reason. Every decision then fails with that
 * error until another bundle is loaded. */
enum error_code policy_vm_load(struct policy_vm *vm, struct slice bundle, struct error *error);

/* Appends the decision for this view as one msgpack value. Fails with SCRIPT and the file, line and
 * reason if the policy raises an error, exceeds its budget or returns an invalid value. Nothing is
 * appended then. */
enum error_code policy_vm_decide(struct policy_vm *vm, struct slice view, struct buffer *decision,
                                 struct error *error);
/* Returns true if the last decision has read a field that no view has, or returned an invalid
 * value. Unlike other errors, these are mistakes whatever the members are. */
bool policy_vm_is_misused(const struct policy_vm *vm);

/* Loads the policy in a temporary VM: `start` does this before it opens anything. */
enum error_code policy_check(struct slice bundle, struct error *error);

#endif
