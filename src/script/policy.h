/*
 * The policy VM: runs an app's policy.lua, or the default policy (lua/moonclave/policy.lua), which
 * decides who may be a member and who votes. One call turns a view of the cluster into actions,
 * both as bytes (host/members/policy.c).
 *
 * A policy knows only the view: it has no files, clock or network, and tables are walked in order,
 * so that equal views get equal answers, in the simulator too. The default policy provides the
 * functions that policy.lua does not define. Budgets are counted: an endless loop is ended, and a
 * pcall cannot catch that.
 */
#ifndef MOONCLAVE_SCRIPT_POLICY_H
#define MOONCLAVE_SCRIPT_POLICY_H

#include "base/buffer.h"
#include "base/error.h"

struct policy_vm;

/* `log` receives the lines of the script's log(...); may be null. Begins with the default
 * policy. */
struct policy_vm *policy_vm_new(void (*log)(void *context, const char *text), void *log_context);
void policy_vm_free(struct policy_vm *vm); /* null is allowed */

/* From the next load on, this module of the library stands in for the default policy, such as
 * "moonclave.policy.statefulset". The name is borrowed for the life of the VM. Null means the
 * default. */
void policy_vm_choose(struct policy_vm *vm, const char *module);

/* Loads the policy of this bundle; the default policy if the bundle is empty or has no policy.lua.
 * SCRIPT with file, line and reason: every decision fails with this error until another bundle is
 * loaded. */
enum error_code policy_vm_load(struct policy_vm *vm, struct slice bundle, struct error *error);

/* Appends the actions for this view as one msgpack array. SCRIPT with file, line and reason: the
 * policy raised an error, spent its budget or returned a wrong value, and nothing was appended. */
enum error_code policy_vm_decide(struct policy_vm *vm, struct slice view, struct buffer *actions,
                                 struct error *error);

/* Loads the policy in a temporary VM: `start` does this before it opens anything. */
enum error_code policy_check(struct slice bundle, struct error *error);

#endif
