/* Entries as Lua tables, for the modules that show entries. */
#ifndef MOONCLAVE_NATIVE_TABLES_ENTRY_H
#define MOONCLAVE_NATIVE_TABLES_ENTRY_H

#include "raft/types/entry.h"
#include "tools/bindings/common/fields.h"

#define ENTRY_FIELD(field) \
    { \
        .name = #field, FIELD_PLAIN(struct raft_entry, field) \
    }
static const struct field entry_fields[] = {
    ENTRY_FIELD(type),
    ENTRY_FIELD(flags),
    ENTRY_FIELD(term),
    ENTRY_FIELD(index),
    ENTRY_FIELD(time_ms),
    ENTRY_FIELD(seed),
    ENTRY_FIELD(session),
    ENTRY_FIELD(sequence),
    ENTRY_FIELD(chain),
    {.name = "payload", FIELD_PLAIN(struct raft_entry, payload.bytes)},
    {0},
};

/* Only entries with RAFT_ENTRY_PROVENANCE have these fields. */
static const struct field provenance_fields[] = {
    {.name = "owner", FIELD_PLAIN(struct provenance, owner)},
    {.name = "request_hash", FIELD_PLAIN(struct provenance, request_hash)},
    {.name = "call_hash", FIELD_PLAIN(struct provenance, call_hash)},
    {0},
};

/* Only entries with RAFT_ENTRY_EPOCH have this field. */
static const struct field epoch_fields[] = {ENTRY_FIELD(epoch_index), {0}};

/* The payload is borrowed from the table's string. */
static inline struct raft_entry check_entry(lua_State *L, int table)
{
    struct raft_entry entry = {0};
    luaL_checktype(L, table, LUA_TTABLE);
    check_fields(L, table, entry_fields, &entry);
    if (entry.flags & RAFT_ENTRY_PROVENANCE)
        check_fields(L, table, provenance_fields, &entry.provenance);
    if (entry.flags & RAFT_ENTRY_EPOCH) check_fields(L, table, epoch_fields, &entry);
    return entry;
}

static inline void push_entry(lua_State *L, const struct raft_entry *entry)
{
    lua_createtable(L, 0, 10);
    push_fields(L, entry_fields, entry);
    if (entry->flags & RAFT_ENTRY_PROVENANCE) push_fields(L, provenance_fields, &entry->provenance);
    if (entry->flags & RAFT_ENTRY_EPOCH) push_fields(L, epoch_fields, entry);
}

#endif
