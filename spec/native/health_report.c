/* native.health_report: host/requests/health_report.h, from bytes to bytes. */
#include "host/requests/health_report.h"
#include "bindings/common/fields.h"

/* report(report, {code=, id=, text=, disables=, note=}, ...): reads the report, adds the problems,
 * and returns the bytes of the report; nothing if it is not a report. */
static int judge(lua_State *L)
{
    struct health_report report;
    struct buffer out = {0};
    if (!health_report_read(check_slice(L, 1), &report)) return 0;
    for (int i = 2, last = lua_gettop(L); i <= last; i++) {
        health_report_add(&report, field_text(L, i, "code"), field_text(L, i, "id"),
                          field_boolean(L, i, "disables"), field_boolean(L, i, "note"), "%s",
                          field_text(L, i, "text"));
    }
    health_report_evaluate(&report);
    health_report_write(&report, &out);
    return push_buffer(L, &out);
}

__attribute__((visibility("default"))) int luaopen_native_health_report(lua_State *L);

int luaopen_native_health_report(lua_State *L)
{
    lua_pushcfunction(L, judge);
    return 1;
}
