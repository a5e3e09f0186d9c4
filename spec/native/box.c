/*
 * native.box: net/box.h between two threads.
 *
 *   box(received, wait_us, action ...)  -> what the receiver got, then what each put returned
 * An action is bytes to put, a number to write over the box's state, or true: the receiver begins to watch, and the
 * next action waits until it does or has ended.
 */
#include "net/box.h"

#include <lauxlib.h>
#include <pthread.h>
#include <sched.h>

struct receiver {
    struct box box;
    uint64_t received, wait_us;
    struct buffer in;
    atomic_bool ended;
};

static void *receive(void *context)
{
    struct receiver *receiver = context;
    box_watch(&receiver->box, receiver->received, receiver->wait_us, &receiver->in);
    receiver->ended = true;
    return NULL;
}

static int play(lua_State *L)
{
    struct receiver receiver = {.received = (uint64_t)lua_tointeger(L, 1), .wait_us = (uint64_t)lua_tointeger(L, 2)};
    pthread_t thread = pthread_self();
    int actions = lua_gettop(L);
    for (int i = 3; i <= actions; i++) {
        if (lua_isboolean(L, i)) {
            if (pthread_create(&thread, NULL, receive, &receiver) != 0) return luaL_error(L, "no thread");
            while (receiver.box.state == 0 && !receiver.ended) sched_yield();
        } else if (lua_isinteger(L, i)) {
            receiver.box.state = (uint64_t)lua_tointeger(L, i);
        } else {
            lua_pushboolean(L, box_put(&receiver.box, slice_text(lua_tostring(L, i))));
        }
    }
    pthread_join(thread, NULL);
    lua_pushlstring(L, (const char *)receiver.in.data, receiver.in.size);
    lua_insert(L, actions + 1);
    buffer_deinit(&receiver.in);
    return lua_gettop(L) - actions;
}

__attribute__((visibility("default"))) int luaopen_native_box(lua_State *L);
int luaopen_native_box(lua_State *L)
{
    lua_pushcfunction(L, play);
    return 1;
}
