/* Snapshots' metas as Lua tables, for the modules that show them. Fields have their names in
 * raft/types/types.h. */
#ifndef MOONCLAVE_NATIVE_TABLES_SNAPSHOT_H
#define MOONCLAVE_NATIVE_TABLES_SNAPSHOT_H

#include "raft/types/snapshot_meta.h"
#include "tools/bindings/common/fields.h"

#define META_FIELD(field) \
    { \
        .name = #field, FIELD_PLAIN(struct raft_snapshot_meta, field) \
    }
static const struct field meta_fields[] = {
    META_FIELD(index),
    META_FIELD(term),
    META_FIELD(chain),
    META_FIELD(system_hash),
    META_FIELD(state_hash),
    META_FIELD(size),
    META_FIELD(configuration_index),
    META_FIELD(configuration),
    {0},
};

/* The configuration is borrowed from the table's string. */
static inline struct raft_snapshot_meta check_meta(lua_State *L, int table)
{
    struct raft_snapshot_meta meta = {0};
    luaL_checktype(L, table, LUA_TTABLE);
    check_fields(L, table, meta_fields, &meta);
    meta.has_sql_tables = field_boolean(L, table, "has_tables");
    return meta;
}

static inline void push_meta(lua_State *L, const struct raft_snapshot_meta *meta)
{
    lua_createtable(L, 0, 9);
    push_fields(L, meta_fields, meta);
    if (meta->has_sql_tables) set_boolean(L, "has_tables", true);
}

#endif
