/* native.verdict: host/requests/health_report.h, from bytes to bytes. */
#include "host/requests/health_report.h"
#include "bindings/common/fields.h"

/* verdict(report, {code=, id=, text=, disables=, note=}, ...): reads the report, adds the problems, and returns the
 * bytes of the verdict; nothing if it is not a report. */
static int judge(lua_State *L)
{
    struct verdict verdict;
    struct buffer out = {0};
    if (!verdict_read(check_slice(L, 1), &verdict)) return 0;
    for (int i = 2, last = lua_gettop(L); i <= last; i++) {
        verdict_add_problem(&verdict, field_text(L, i, "code"), field_text(L, i, "id"), field_boolean(L, i, "disables"),
                            field_boolean(L, i, "note"), "%s", field_text(L, i, "text"));
    }
    verdict_judge(&verdict);
    verdict_write(&verdict, &out);
    return push_buffer(L, &out);
}

__attribute__((visibility("default"))) int luaopen_native_verdict(lua_State *L);

int luaopen_native_verdict(lua_State *L)
{
    lua_pushcfunction(L, judge);
    return 1;
}
