/*
 * The arguments that an app declares for its commands and queries:
 *
 *   fsm.arguments = { range = { owner = "string", limit = { type = "integer", default = 10, min = 1
 *   } } }
 *
 * lua/moonclave/sandbox/arguments.lua checks the declarations and makes rules of them. This file
 * applies the rules to each call, whatever interface it comes from. Commands without a
 * declaration take anything.
 */
#include "script/fsm/calls/calls.h"

#include "base/msgpack/mp.h"
#include "script/fsm/core/app.h"
#include "script/fsm/handles/handles.h"
#include "script/type_rules.h"
#include "script/values.h"

bool fsm_push_arguments(lua_State *L, struct slice bytes, bool keep_nulls)
{
    struct mp_reader reader = mp_reader_of(bytes);
    if (bytes.size > 0) {
        if (!(keep_nulls ? value_push_data : value_push_arguments)(L, &reader) ||
            !mp_at_end(&reader))
            return false;
        if (!lua_isnil(L, -1)) return true;
        lua_pop(L, 1);
    }
    lua_newtable(L);
    return true;
}

const char *fsm_push_declared_arguments(lua_State *L, const struct fsm_function *function,
                                        struct slice bytes)
{
    if (!fsm_push_arguments(L, bytes, function->rule != NULL))
        return "the arguments are malformed or nested too deep, or a key is not a string or an "
               "integer";
    if (!function->rule) return NULL;
    if (lua_istable(L, -1)) return type_rule_check(L, function->rule, function->name);
    const char *type = luaL_typename(L, -1);
    return lua_pushfstring(L, "%s takes named arguments, in a table, not a %s",
                           value_push_text(L, function->name), type);
}

/* ---- while the app loads ---- */

/* The node takes these parameters out of a query's URL, so the query would never receive them. */
static void reject_reserved(lua_State *L, const struct type_rule *rule)
{
    for (uint64_t i = 0; i < rule->count; i++) {
        const struct type_rule *argument = &rule->inner[i];
        if (slice_is_listed(argument->name, "consistency, timeout"))
            luaL_error(L,
                       "fsm.lua: %s: this name is reserved in the URL of a query: choose another",
                       value_push_text(L, argument->place));
    }
}

/* A declaration applies to both the command and the query of its name. */
static void assign_rule(lua_State *L, const struct type_rule *rule)
{
    struct fsm_function *command = fsm_find(&fsm_of(L)->app->commands, rule->name);
    struct fsm_function *query = fsm_find(&fsm_of(L)->app->queries, rule->name);
    if (command) command->rule = rule;
    if (query) {
        query->rule = rule;
        reject_reserved(L, rule);
    }
    if (command || query) return;
    luaL_error(L, "fsm.lua: %s: there is no command and no query of that name",
               value_push_text(L, rule->place));
}

void fsm_take_arguments(lua_State *L, int module)
{
    struct fsm *fsm = fsm_of(L);
    if (lua_getfield(L, module, "arguments") == LUA_TNIL) return;
    buffer_clear(&fsm->app->types);
    fsm_encode_plain(L, lua_gettop(L), &fsm->app->types);
    struct mp_reader rows;
    struct slice row;
    if (!fsm_convert("moonclave/sandbox/arguments.lua", NULL, &fsm->app->types, &row))
        luaL_error(L, "%s", value_push_text(L, row));
    const uint32_t count = mp_get_array(buffer_slice(&fsm->app->types), "rules", &rows);
    const struct type_rule blank = {.is_sandboxed = true};
    for (uint32_t i = 0; i < count; i++)
        buffer_append(&fsm->app->arguments, &blank, sizeof blank);
    struct type_rule *rules = (void *)fsm->app->arguments.data;
    type_rules_read(rules, count, rows);
    for (uint32_t i = 0; i < count; i++) {
        const struct type_rule *rule = &rules[i];
        if (rule < rules->inner) assign_rule(L, rule);
        const char *wrong = type_rule_check_default(L, rule);
        if (wrong) luaL_error(L, "fsm.lua: %s", wrong);
    }
}
