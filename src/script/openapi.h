/* The OpenAPI description of an app. */
#ifndef MOONCLAVE_SCRIPT_OPENAPI_H
#define MOONCLAVE_SCRIPT_OPENAPI_H

#include "script/api/api.h"
#include "script/fsm/fsm.h"

/* Appends it as one msgpack value. `outline` is null if the app has no api.lua. SCRIPT: nothing was appended. */
enum error_code openapi_write(struct fsm *fsm, struct slice bundle, const struct outline *outline, struct buffer *out,
                              struct error *error);

#endif
