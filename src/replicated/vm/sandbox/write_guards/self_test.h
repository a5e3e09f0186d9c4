/* The self-test of the write guards. A node runs it when it starts, and every state machine before
 * it loads an app. */
#ifndef MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_SELF_TEST_H
#define MOONCLAVE_REPLICATED_VM_SANDBOX_WRITE_GUARDS_SELF_TEST_H

#include "base/error.h"

/* Checks in a temporary Lua state that the guards catch writes. Fails with INTERNAL if they do not,
 * and then no app may run. */
enum error_code write_guards_verify(struct error *error);

#endif
