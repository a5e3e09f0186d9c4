/*
 * native.policyvm: the policy VM (node/script/policy.h), for specs.
 *
 *   new([log]) -> vm; log(text) gets what the policy logs
 *   vm:load(bundle) -> true; or nil, code, text
 *   vm:decide(view) -> answer, both as bytes; or nil, code, text
 *   check(bundle) -> true; or nil, code, text
 */
#include "tools/bindings/common/fields.h"
#include "node/script/policy.h"

#define VM_TYPE "native.policyvm"

struct policy {
    struct policy_vm *vm;
    lua_State *L; /* of the current call */
    int log;
};

static void write_log(void *context, const char *text)
{
    struct policy *policy = context;
    if (policy->log == LUA_NOREF || !policy->L) return;
    lua_rawgeti(policy->L, LUA_REGISTRYINDEX, policy->log);
    lua_pushstring(policy->L, text);
    if (lua_pcall(policy->L, 1, 0, 0) != LUA_OK) lua_pop(policy->L, 1);
}

static struct policy *check_policy(lua_State *L)
{
    struct policy *policy = luaL_checkudata(L, 1, VM_TYPE);
    policy->L = L;
    return policy;
}

static int new_policy(lua_State *L)
{
    lua_settop(L, 1);
    struct policy *policy = lua_newuserdatauv(L, sizeof *policy, 0);
    *policy = (struct policy){.log = LUA_NOREF};
    luaL_setmetatable(L, VM_TYPE);
    lua_pushvalue(L, 1);
    if (lua_isfunction(L, 1))
        policy->log = luaL_ref(L, LUA_REGISTRYINDEX);
    else
        lua_pop(L, 1);
    policy->vm = policy_vm_new(write_log, policy);
    return 1;
}

static int close(lua_State *L)
{
    struct policy *policy = luaL_checkudata(L, 1, VM_TYPE);
    policy->L = NULL;
    policy_vm_free(policy->vm);
    policy->vm = NULL;
    luaL_unref(L, LUA_REGISTRYINDEX, policy->log);
    policy->log = LUA_NOREF;
    return 0;
}

static int load(lua_State *L)
{
    struct policy *policy = check_policy(L);
    struct error error;
    if (policy_vm_load(policy->vm, check_slice(L, 2), &error)) return push_failure(L, &error);
    return push_boolean(L, true);
}

static int decide(lua_State *L)
{
    struct policy *policy = check_policy(L);
    struct buffer answer = {0};
    struct error error;
    if (policy_vm_decide(policy->vm, check_slice(L, 2), &answer, &error))
        return push_failure(L, &error);
    return push_buffer(L, &answer);
}

static int check(lua_State *L)
{
    struct error error;
    if (policy_check(check_slice(L, 1), &error)) return push_failure(L, &error);
    return push_boolean(L, true);
}

__attribute__((visibility("default"))) int luaopen_native_policyvm(lua_State *L);

int luaopen_native_policyvm(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"load", load}, {"decide", decide}, {"close", close}, {"__gc", close}, {NULL, NULL},
    };
    static const luaL_Reg functions[] = {{"new", new_policy}, {"check", check}, {NULL, NULL}};
    define_type(L, VM_TYPE, methods);
    luaL_newlib(L, functions);
    return 1;
}
