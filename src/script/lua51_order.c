/*
 * The order in which Lua 5.1 visits the keys of a table. Scripts store JSON and msgpack in that order, so it is a part
 * of their results. It follows from the order in which the keys were set, by placing them as Lua 5.1 would.
 *
 * The array part comes first, then the hash part slot by slot. A key that finds its slot taken moves to the last free
 * one, unless the key that is there is a guest itself: then that one moves.
 *
 * Three things are not known here, and the order may then differ from Redis': when a key was deleted, when a positive
 * integer key was set, and the address of a table or function that is a key.
 */
#include "script/lua51.h"

#include <stdlib.h>
#include <string.h>

struct slot {
    lua_Integer key; /* its place in the list; below 0: an integer key, negated; 0: the slot is free */
    uint32_t next;   /* 1 + the next slot of its chain; 0: none */
    uint32_t hash;
    bool is_number;
    bool is_set; /* false: its value is nil, and another key may take the slot */
};

struct layout {
    lua_State *L;
    int list;
    struct slot *slots;  /* a userdata on top */
    uint32_t size, free; /* there is no free slot from `free` on */
};

/* ---- the hash part ---- */

static int push_key(const struct layout *layout, lua_Integer key)
{
    if (key > 0) return lua_rawgeti(layout->L, layout->list, key);
    lua51_push_whole(layout->L, -key);
    return LUA_TNUMBER;
}

static struct slot slot_for(const struct layout *layout, lua_Integer key, bool is_set)
{
    lua_State *L = layout->L;
    int type = push_key(layout, key);
    struct slot slot = {.key = key, .is_number = type == LUA_TNUMBER, .is_set = is_set};
    if (type == LUA_TNUMBER) {
        uint64_t bits;
        memcpy(&bits, &(double){lua_tonumber(L, -1) + 0.0}, sizeof bits);
        slot.hash = (uint32_t)bits + (uint32_t)(bits >> 32);
    } else if (type == LUA_TSTRING) {
        struct slice text = value_text(L, -1);
        budget_charge(L, text.size / 2);
        slot.hash = (uint32_t)text.size;
        while (text.size > 0) slot.hash ^= (slot.hash << 5) + (slot.hash >> 2) + text.data[--text.size];
    } else {
        slot.hash = (uint32_t)lua_toboolean(L, -1);
    }
    lua_pop(L, 1);
    return slot;
}

static struct slot *home_of(const struct layout *layout, struct slot slot)
{
    return &layout->slots[slot.is_number ? slot.hash % ((layout->size - 1) | 1) : slot.hash & (layout->size - 1)];
}

static struct slot *follow(const struct layout *layout, const struct slot *slot)
{
    budget_charge(layout->L, 1);
    return slot->next ? &layout->slots[slot->next - 1] : NULL;
}

/* A key that was nil and is set again is twice in the list. */
static struct slot *find(const struct layout *layout, struct slot new)
{
    for (struct slot *old = home_of(layout, new); old && old->key; old = follow(layout, old)) {
        if (old->hash != new.hash) continue;
        push_key(layout, old->key);
        if (push_key(layout, new.key) == LUA_TSTRING) budget_charge_bytes(layout->L, lua_rawlen(layout->L, -1));
        bool same = lua_rawequal(layout->L, -1, -2);
        lua_pop(layout->L, 2);
        if (same) return old;
    }
    return NULL;
}

/* false: no slot is free. */
static bool place(struct layout *layout, struct slot new)
{
    struct slot *home = home_of(layout, new);
    new.next = home->next;
    if (home->is_set) {
        while (layout->free > 0 && layout->slots[layout->free - 1].key) layout->free--;
        if (layout->free == 0) return false;
        struct slot *spare = &layout->slots[layout->free - 1], *before = home_of(layout, *home);
        if (before == home) {
            home = spare;
        } else {
            while (follow(layout, before) != home) before = follow(layout, before);
            *spare = *home;
            new.next = 0;
        }
        before->next = layout->free;
    }
    *home = new;
    return true;
}

/* Makes room for `more` keys besides those that are set, which move from the last slot to the first. */
static void resize(struct layout *layout, uint32_t more)
{
    struct layout old = *layout;
    uint32_t size = 1;
    for (uint32_t i = 0; i < old.size; i++) more += old.slots[i].is_set;
    while (size < more) size *= 2;
    budget_charge(old.L, old.size + size);
    layout->slots = memset(lua_newuserdatauv(old.L, size * sizeof *old.slots, 0), 0, size * sizeof *old.slots);
    layout->size = layout->free = size;
    while (old.size-- > 0) {
        if (old.slots[old.size].is_set) place(layout, old.slots[old.size]);
    }
    lua_replace(old.L, -2);
}

static void insert(struct layout *layout, lua_Integer key, bool is_set)
{
    struct slot new = slot_for(layout, key, is_set), *old = find(layout, new);
    budget_charge(layout->L, 8);
    if (old) {
        old->is_set = is_set;
    } else if (!place(layout, new)) {
        resize(layout, 1);
        place(layout, new);
    }
}

/* ---- the array part ---- */

static bool is_place(lua_State *L, int at)
{
    return lua_isinteger(L, at) && lua_tointeger(L, at) > 0;
}

static int compare_places(const void *a, const void *b)
{
    return (*(const lua_Integer *)a > *(const lua_Integer *)b) - (*(const lua_Integer *)a < *(const lua_Integer *)b);
}

/* Pushes the positive integer keys as a sorted userdata, and returns their number. */
static lua_Integer push_places(lua_State *L, int at)
{
    size_t count = 0, all = 0;
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1), all++) count += is_place(L, -2);
    budget_charge(L, 8 + 4 * all + 8 * count);
    lua_Integer *places = lua_newuserdatauv(L, count * sizeof *places, 0);
    if (count == 0) return 0;
    count = 0;
    for (lua_pushnil(L); lua_next(L, at); lua_pop(L, 1)) {
        if (is_place(L, -2)) places[count++] = lua_tointeger(L, -2);
    }
    qsort(places, count, sizeof *places, compare_places);
    return (lua_Integer)count;
}

/* The array has the keys up to the highest power of two of which more than half are used. */
static lua_Integer count_in_array(const lua_Integer *places, lua_Integer count)
{
    lua_Integer in_array = 0, below = 0;
    for (lua_Integer size = 1; size / 2 < count; size *= 2) {
        while (below < count && places[below] <= size) below++;
        if (below > size / 2) in_array = below;
    }
    return in_array;
}

/* ---- both ---- */

lua_Integer lua51_order(lua_State *L, int at, uint32_t room)
{
    struct layout layout = {.L = L, .list = lua_gettop(L)};
    int keys = layout.list + 1;
    lua_newtable(L);
    lua_Integer places = push_places(L, at);
    const lua_Integer *sorted = lua_touserdata(L, -1);
    lua_Integer count = count_in_array(sorted, places), listed = (lua_Integer)lua_rawlen(L, layout.list);
    lua_pushnil(L);
    resize(&layout, room);
    for (lua_Integer i = 0; i < count; i++) {
        lua51_push_whole(L, sorted[i]);
        lua_rawseti(L, keys, i + 1);
    }
    for (lua_Integer i = count; i < places; i++) insert(&layout, -sorted[i], true);
    for (lua_Integer i = 1; i <= listed; i++) {
        lua_rawgeti(L, layout.list, i);
        bool is_nil = lua_rawequal(L, -1, layout.list);
        lua_pop(L, 1);
        insert(&layout, i += is_nil, !is_nil);
    }
    for (const struct slot *slot = layout.slots; slot < layout.slots + layout.size; slot++) {
        if (!slot->is_set) continue;
        push_key(&layout, slot->key);
        lua_rawseti(L, keys, ++count);
    }
    lua_settop(L, keys);
    return count;
}
