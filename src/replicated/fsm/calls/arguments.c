/*
 * The arguments and results that an app declares for its commands and queries:
 *
 *   fsm.declare.get = { arguments = { key = "string" }, result = "bytes?" }
 *
 * lua/moonclave/sandbox/signatures.lua checks the declarations and makes rules of them. This file
 * applies the rules to each call, whatever interface it comes from. Commands without declared
 * arguments take anything.
 */
#include "replicated/fsm/calls/calls.h"

#include "base/msgpack/mp.h"
#include "replicated/fsm/calls/arguments.h"
#include "replicated/fsm/core/app.h"
#include "replicated/fsm/handles/handles.h"
#include "replicated/vm/type_rules.h"
#include "replicated/vm/values.h"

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
    if (fsm_push_arguments(L, bytes, function->rule != NULL))
        return function->rule ? type_rule_check(L, function->rule, function->name) : NULL;
    lua_pushnil(L);
    return lua_pushliteral(L, "the arguments are malformed or nested too deep, or a key is not a "
                              "string or an integer");
}

void fsm_encode_result(lua_State *L, const struct fsm_function *function, int at,
                       struct buffer *out)
{
    struct fsm *fsm = fsm_of(L);
    buffer_clear(&fsm->scratch);
    fsm_encode_plain(L, at, &fsm->scratch);
    struct buffer unused = {0};
    struct type_shaping shaping = {.out = out ? out : &unused};
    const size_t before = shaping.out->size;
    shaping.bytes_max = before + fsm->budget.block_max;
    const bool fits = type_rule_shape(function->result, buffer_slice(&fsm->scratch), &shaping);
    const size_t written = shaping.out->size - before;
    buffer_deinit(&unused);
    budget_charge(L, shaping.visited);
    budget_charge_bytes(L, written);
    if (fits) return;
    lua_pushfstring(L, "the result of %s " TYPE_WRONG_RESULT ": %s",
                    value_push_text(L, function->name), shaping.error.text);
    lua_error(L);
}

int fsm_check_result(lua_State *L)
{
    const struct fsm_app *app = fsm_of(L)->app;
    const struct fsm_function *function =
        fsm_find(lua_toboolean(L, 1) ? &app->queries : &app->commands, sandbox_check_text(L, 2));
    lua_settop(L, 3);
    if (function && function->result) fsm_encode_result(L, function, 3, NULL);
    lua_settop(L, 3);
    return 1;
}

const struct type_rule *fsm_arguments_rule(const struct fsm *fsm, struct slice function)
{
    const struct fsm_function *found = fsm_find(&fsm->app->queries, function);
    if (!found) found = fsm_find(&fsm->app->commands, function);
    return found ? found->rule : NULL;
}

enum fsm_argument fsm_argument(const struct fsm *fsm, struct slice function, struct slice argument)
{
    const struct type_rule *rule = fsm_arguments_rule(fsm, function);
    for (uint64_t i = 0; rule && i < rule->count; i++) {
        const struct type_rule *field = &rule->inner[i];
        if (slice_equal(field->name, argument))
            return field->kind == TYPE_LIST ? FSM_ARGUMENT_LIST : FSM_ARGUMENT_OTHER;
    }
    return FSM_ARGUMENT_UNDECLARED;
}

/* ---- while the app loads ---- */

/* The node takes these parameters out of a query's URL, so the query would never receive them. */
static void reject_reserved(lua_State *L, const struct type_rule *rule)
{
    for (uint64_t i = 0; i < rule->count; i++) {
        const struct type_rule *argument = &rule->inner[i];
        if (slice_is_listed(argument->name, "consistency, timeout"))
            luaL_error(L, "%s: this name is reserved in the URL of a query: choose another",
                       value_push_text(L, argument->place));
    }
}

/* A declaration applies to both the command and the query of its name. */
static void assign_rule(lua_State *L, const struct type_rule *rule)
{
    struct fsm_function *command = fsm_find(&fsm_of(L)->app->commands, rule->name);
    struct fsm_function *query = fsm_find(&fsm_of(L)->app->queries, rule->name);
    if (command) *(rule->is_result ? &command->result : &command->rule) = rule;
    if (query) *(rule->is_result ? &query->result : &query->rule) = rule;
    if (query && !rule->is_result) reject_reserved(L, rule);
}

/* Columns are a valid record, although their options may be functions. */
static bool encode_as_null(lua_State *L, int index, struct buffer *out, int depth)
{
    (void)depth;
    if (lua_isfunction(L, index)) mp_write_nil(out);
    return lua_isfunction(L, index);
}

void fsm_take_declarations(lua_State *L, int module, struct mp_map *names)
{
    struct buffer *types = &fsm_of(L)->app->types;
    struct slice value;
    const int top = lua_gettop(L);
    const struct value_rules rules = {.foreign = encode_as_null,
                                      .depth = 1, /* for the map around it */
                                      .bytes_max = fsm_of(L)->budget.block_max};

    buffer_clear(types);
    struct mp_map map = mp_map_begin(types);
    if (lua_getfield(L, module, "declare") != LUA_TNIL)
        value_encode_with(L, lua_gettop(L), mp_put(&map, "declare"), &rules);
    lua_settop(L, top);
    budget_charge_bytes(L, types->size);

    if (map.count > 0 &&
        !fsm_convert(fsm_of(L), "moonclave/sandbox/signatures.lua", NULL, types, &value))
        luaL_error(L, "%s", value_push_text(L, value));

    if (mp_map_get(buffer_slice(types), "declare", &value))
        mp_write_raw(mp_put(names, "declare"), value);
    if (mp_map_get(buffer_slice(types), "access", &value))
        mp_write_raw(mp_put(names, "access"), value);
}

void fsm_assign_rules(lua_State *L)
{
    struct fsm_app *app = fsm_of(L)->app;
    struct slice name;
    struct mp_reader rows = mp_get_pairs(buffer_slice(&app->types), "declare");
    while (mp_read_string(&rows, &name) && mp_skip(&rows, NULL)) {
        if (!fsm_find(&app->commands, name) && !fsm_find(&app->queries, name))
            luaL_error(L, "fsm.lua: declare.%s: there is no command and no query of that name",
                       value_push_text(L, name));
    }

    uint64_t roots = 0;
    (void)mp_get_u64(buffer_slice(&app->types), "roots", &roots);
    const uint32_t count = mp_get_array(buffer_slice(&app->types), "rules", &rows);
    const struct type_rule blank = {.is_sandboxed = true};
    for (uint32_t i = 0; i < count; i++)
        buffer_append(&app->rules, &blank, sizeof blank);
    struct type_rule *rules = (void *)app->rules.data;
    type_rules_read(rules, count, rows);

    for (uint32_t i = 0; i < count; i++) {
        if (i < roots) assign_rule(L, &rules[i]);
        if (type_rule_check_default(L, &rules[i])) lua_error(L);
    }
}
