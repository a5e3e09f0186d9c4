/* Collects the data from which lua/moonclave/worker/openapi.lua writes the OpenAPI description. The
 * call is protected, because the outline comes from a worker. */
#include "node/script/api/internal.h"

#include "replicated/fsm/fsm.h"
#include "replicated/vm/bundle.h"
#include "replicated/vm/library.h"
#include "replicated/vm/values.h"

#include <inttypes.h>
#include <stdio.h>

static void write_errors(struct buffer *out)
{
#define X(name, ...) ERROR_##name,
    static const enum error_code codes[] = {ERROR_TABLE(X)};
#undef X
    mp_write_array(out, sizeof codes / sizeof *codes);
    for (size_t i = 0; i < sizeof codes / sizeof *codes; i++) {
        mp_write_array(out, 3);
        mp_write_text(out, error_name(codes[i]));
        mp_write_integer(out, error_http_status(codes[i]));
        mp_write_text(out, error_help(codes[i]));
    }
}

/* Replaces the collected data in the buffer with the description. */
static int describe(lua_State *L)
{
    struct buffer *bytes = lua_touserdata(L, 1);
    struct mp_reader facts = mp_reader_of(buffer_slice(bytes));
    library_open_pure(L, true);
    library_push(L, "moonclave/worker/openapi.lua");
    value_push_object_function(L);
    value_push_null(L);
    library_push(L, "moonclave/worker/about.lua");
    library_push(L, "moonclave/sandbox/declaration.lua");
    for (int i = 0; i < 5; i++)
        value_push(L, &facts);
    lua_call(L, lua_gettop(L) - 2, 1);
    buffer_clear(bytes);
    value_encode(L, -1, bytes);
    return 0;
}

enum error_code openapi_write(struct fsm *fsm, struct slice bundle, const struct outline *outline,
                              struct buffer *out, struct error *error)
{
    struct buffer bytes = {0};
    struct slice files = {0};
    struct heap heap = {0};
    char hash[17];
    snprintf(hash, sizeof hash, "%016" PRIx64, bundle_hash(bundle));
    (void)mp_map_get(bundle, "files", &files);
    mp_write_string(&bytes, slice_text(hash));
    fsm_about(fsm, bundle, outline_report(outline), &bytes);
    mp_write_raw(&bytes, files);
    mp_write_raw(&bytes, outline_report(outline));
    write_errors(&bytes);

    lua_State *L = lua_newstate(heap_allocate, &heap);
    lua_pushcfunction(L, describe);
    lua_pushlightuserdata(L, &bytes);
    enum error_code code = lua_pcall(L, 1, 0, 0) == LUA_OK ? ERROR_OK : ERROR_SCRIPT;
    if (code == ERROR_OK)
        buffer_append_slice(out, buffer_slice(&bytes));
    else
        error_set(error, code, "the app cannot be described: %s", lua_tostring(L, -1));
    lua_close(L);
    buffer_deinit(&bytes);
    return code;
}
