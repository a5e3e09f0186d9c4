/* The OpenAPI description of an app. */
#ifndef MOONCLAVE_SCRIPT_OPENAPI_H
#define MOONCLAVE_SCRIPT_OPENAPI_H

#include "script/api/api.h"
#include "script/fsm/fsm.h"

/* Appends the description as one msgpack value. `outline` is null without an api.lua. SCRIPT: nothing is appended. */
enum error_code openapi_write(struct fsm *fsm, struct slice bundle, const struct outline *outline, struct buffer *out,
                              struct error *error);

#endif
