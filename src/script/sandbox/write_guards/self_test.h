/* The self-test of the write guards. A node runs it when it starts, and every state machine before
 * it loads an app. */
#ifndef MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_SELF_TEST_H
#define MOONCLAVE_SCRIPT_SANDBOX_WRITE_GUARDS_SELF_TEST_H

#include "base/error.h"

/* Checks in a temporary Lua state that the guards catch writes. INTERNAL: they do not, and no app
 * may run. */
enum error_code write_guards_verify(struct error *error);

#endif
