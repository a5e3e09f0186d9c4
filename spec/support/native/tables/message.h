/* Messages between cores as Lua tables, both ways, by the rows of raft/types/types.c. */
#ifndef MOONCLAVE_NATIVE_TABLES_MESSAGE_H
#define MOONCLAVE_NATIVE_TABLES_MESSAGE_H

#include "native/tables/entry.h"
#include "native/tables/snapshot.h"
#include "raft/types/types.h"
#include "tools/bindings/common/fields.h"

#include <string.h>

/* Reads the entries of the field into a userdata that stays on the stack. Their payloads are
 * borrowed from the tables. */
static inline struct raft_entry *check_entries(lua_State *L, int table, const char *name,
                                               size_t *count)
{
    *count = 0;
    if (lua_getfield(L, table, name) == LUA_TNIL) return NULL;
    int list = lua_gettop(L);
    *count = (size_t)luaL_len(L, list);
    struct raft_entry *entries = lua_newuserdatauv(L, *count * sizeof *entries + 1, 0);
    for (size_t i = 0; i < *count; i++) {
        lua_geti(L, list, (lua_Integer)i + 1);
        entries[i] = check_entry(L, lua_gettop(L));
        lua_pop(L, 1);
    }
    return entries;
}

static inline void push_entries(lua_State *L, const struct raft_entry *entries, size_t count)
{
    lua_createtable(L, (int)count, 0);
    for (size_t i = 0; i < count; i++) {
        push_entry(L, &entries[i]);
        lua_seti(L, -2, (lua_Integer)i + 1);
    }
    lua_setfield(L, -2, "entries");
}

/* Computes the checksum unless it is given, and likewise `last`, from the meta's size. */
static inline void check_install(lua_State *L, int table, struct raft_install_snapshot *install)
{
    lua_getfield(L, table, "meta");
    install->meta = check_meta(L, lua_gettop(L));
    if (lua_getfield(L, table, "checksum") == LUA_TNIL)
        install->checksum = raft_chunk_checksum(install->offset, install->chunk.bytes);
    if (lua_getfield(L, table, "last") == LUA_TNIL)
        install->last = install->offset + install->chunk.bytes.size == install->meta.size;
    lua_pop(L, 3);
}

/* Reads a table into a message whose type is set. The entries are in a userdata that stays on the
 * stack. */
static inline void check_message(lua_State *L, int table, struct raft_message *message)
{
    check_fields(L, table, raft_message_fields(message->type), message);
    if (message->type == RAFT_APPEND)
        message->append.entries = check_entries(L, table, "entries", &message->append.entry_count);
    if (message->type == RAFT_INSTALL_SNAPSHOT) check_install(L, table, &message->install_snapshot);
}

/* Sets the message's fields in the table on top of the stack. */
static inline void push_message(lua_State *L, const struct raft_message *message)
{
    set_text(L, "type", raft_message_name(message->type));
    push_fields(L, raft_message_fields(message->type), message);
    if (message->type == RAFT_APPEND)
        push_entries(L, message->append.entries, message->append.entry_count);
    if (message->type != RAFT_INSTALL_SNAPSHOT) return;
    push_meta(L, &message->install_snapshot.meta);
    lua_setfield(L, -2, "meta");
}

#endif
