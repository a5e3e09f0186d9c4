/* See key_set.h. */
#include "tools/bindings/import/key_set.h"

#include "base/hash.h"
#include "base/memory.h"
#include "tools/bindings/common/fields.h"

#include <errno.h>

#define KEY_SET     "moonclave.lines.key_set"
#define PARTS       256
#define BLOCK_BYTES 16000              /* A part is written in blocks of about this size. */
#define HEAD_BYTES  12                 /* of an entry: its number, and the size of its id */
#define PASSED_MAX  (INT64_C(1) << 51) /* Passing a higher key would leave too few ids. */
#define ID_LIMIT    (INT64_C(1) << 53) /* No id ever reaches this value. */

struct block {
    off_t offset;
    size_t size;
};

struct part {
    struct buffer blocks;  /* a struct block for each that is in the file */
    struct buffer pending; /* the entries after them */
    size_t count;
};

struct key_set {
    FILE *file; /* null until the first block is written */
    off_t file_size;
    int failure; /* the first errno */
    int64_t largest, too_large;
    struct part parts[PARTS];
};

/* ---- adding ---- */

static void write_block(struct key_set *set, struct part *part)
{
    const struct block block = {set->file_size, part->pending.size};
    buffer_clear(&part->pending);
    if (set->failure != 0) return;
    if (set->file == NULL) set->file = tmpfile();
    if (set->file == NULL || fwrite(part->pending.data, block.size, 1, set->file) != 1)
        set->failure = errno;
    set->file_size += (off_t)block.size;
    buffer_append(&part->blocks, &block, sizeof block);
}

void key_set_add(struct key_set *set, struct slice id, int64_t number)
{
    struct part *part = &set->parts[hash_bytes(id.data, id.size) % PARTS];
    uint8_t head[HEAD_BYTES];
    put_u64(head, (uint64_t)number);
    put_u32(head + 8, (uint32_t)id.size);
    buffer_append(&part->pending, head, sizeof head);
    buffer_append_slice(&part->pending, id);
    part->count++;
    if (part->pending.size >= BLOCK_BYTES) write_block(set, part);
}

/* Returns 0 unless the text has only digits. A larger number than ID_LIMIT stays above that. */
static int64_t integer_of(struct slice text)
{
    int64_t integer = 0;
    for (size_t i = 0; i < text.size && integer < ID_LIMIT; i++) {
        if (text.data[i] < '0' || text.data[i] > '9') return 0;
        integer = 10 * integer + (text.data[i] - '0');
    }
    return integer;
}

void key_set_note(struct key_set *set, struct mp_item key)
{
    if (key.type != MP_INTEGER && key.type != MP_STRING) return;
    const int64_t integer = key.type == MP_INTEGER ? key.integer : integer_of(key.string);
    if (integer <= PASSED_MAX && integer > set->largest) set->largest = integer;
    if (integer > PASSED_MAX && integer < set->too_large) set->too_large = integer;
}

/* ---- searching ---- */

struct entry {
    int64_t number;
    struct slice id;
};

/* The search of one part. */
struct search {
    struct buffer entries; /* those that have been read */
    size_t searched;       /* the offset of the first entry that is not in `slots` */
    size_t *slots;         /* a hash table of offsets plus 1, which is at most half full */
    size_t slot_count;
};

static struct entry entry_at(const struct search *search, size_t offset)
{
    const uint8_t *head = search->entries.data + offset;
    return (struct entry){(int64_t)get_u64(head), slice_of(head + HEAD_BYTES, get_u32(head + 8))};
}

/* Continues with the entries that have been read. If the one at search->searched repeats an id,
 * returns true and sets *earlier to the number of its line. */
static bool search_entries(struct search *search, int64_t *earlier)
{
    while (search->searched < search->entries.size) {
        const struct slice id = entry_at(search, search->searched).id;
        size_t slot = hash_bytes(id.data, id.size) / PARTS % search->slot_count;
        for (; search->slots[slot] != 0; slot = (slot + 1) % search->slot_count) {
            const struct entry other = entry_at(search, search->slots[slot] - 1);
            *earlier = other.number;
            if (slice_equal(other.id, id)) return true;
        }
        search->slots[slot] = search->searched + 1;
        search->searched += HEAD_BYTES + id.size;
    }
    return false;
}

static bool read_block(struct key_set *set, struct block block, struct buffer *out)
{
    buffer_reserve(out, block.size);
    errno = EIO; /* if the file is too short */
    if (fseeko(set->file, block.offset, SEEK_SET) != 0 ||
        fread(out->data + out->size, block.size, 1, set->file) != 1) {
        set->failure = errno;
        return false;
    }
    out->size += block.size;
    return true;
}

/* Works like search_entries. It stops reading at a duplicate, because a file with few different
 * keys has huge parts. */
static bool search_part(struct key_set *set, const struct part *part, struct search *search,
                        int64_t *earlier)
{
    const struct block *blocks = (const void *)part->blocks.data;
    for (size_t i = 0; i < part->blocks.size / sizeof *blocks; i++) {
        if (!read_block(set, blocks[i], &search->entries)) return false;
        if (search_entries(search, earlier)) return true;
    }
    buffer_append_slice(&search->entries, buffer_slice(&part->pending));
    return search_entries(search, earlier);
}

static int find_duplicate(lua_State *L)
{
    struct key_set *set = luaL_checkudata(L, 1, KEY_SET);
    struct buffer id = {0};
    int64_t first = INT64_MAX, first_earlier = 0;

    for (struct part *part = set->parts; part < set->parts + PARTS && set->failure == 0; part++) {
        struct search search = {.slot_count = 2 * part->count + 1};
        search.slots = memory_zero(search.slot_count, sizeof *search.slots);
        int64_t earlier = 0;
        if (search_part(set, part, &search, &earlier) &&
            entry_at(&search, search.searched).number < first) {
            const struct entry found = entry_at(&search, search.searched);
            first = found.number;
            first_earlier = earlier;
            buffer_clear(&id);
            buffer_append_slice(&id, found.id);
        }
        memory_free(search.slots);
        buffer_deinit(&search.entries);
    }

    if (first == INT64_MAX) return set->failure != 0 ? push_reason(L, strerror(set->failure)) : 0;
    lua_pushinteger(L, first);
    lua_pushinteger(L, first_earlier);
    return 2 + push_buffer(L, &id);
}

/* ---- the userdata ---- */

static int add(lua_State *L)
{
    key_set_add(luaL_checkudata(L, 1, KEY_SET), check_slice(L, 2), luaL_checkinteger(L, 3));
    return 0;
}

static int note(lua_State *L)
{
    struct key_set *set = luaL_checkudata(L, 1, KEY_SET);
    if (lua_isinteger(L, 2))
        key_set_note(set, (struct mp_item){.type = MP_INTEGER, .integer = lua_tointeger(L, 2)});
    else
        key_set_note(set, (struct mp_item){.type = MP_STRING, .string = check_slice(L, 2)});
    return 0;
}

static int integers(lua_State *L)
{
    const struct key_set *set = luaL_checkudata(L, 1, KEY_SET);
    lua_pushinteger(L, set->largest);
    if (set->too_large == ID_LIMIT) return 1;
    lua_pushinteger(L, set->too_large);
    return 2;
}

static int free_set(lua_State *L)
{
    struct key_set *set = luaL_checkudata(L, 1, KEY_SET);
    if (set->file != NULL) fclose(set->file);
    for (size_t i = 0; i < PARTS; i++) {
        buffer_deinit(&set->parts[i].blocks);
        buffer_deinit(&set->parts[i].pending);
    }
    return 0;
}

void key_set_define(lua_State *L)
{
    static const luaL_Reg methods[] = {{"add", add},           {"note", note},
                                       {"integers", integers}, {"find_duplicate", find_duplicate},
                                       {"__gc", free_set},     {NULL, NULL}};
    define_type(L, KEY_SET, methods);
}

int key_set_new(lua_State *L)
{
    struct key_set *set = new_object(L, KEY_SET, sizeof *set, 0);
    set->too_large = ID_LIMIT;
    return 1;
}

struct key_set *key_set_optional(lua_State *L, int at)
{
    return lua_isnoneornil(L, at) ? NULL : luaL_checkudata(L, at, KEY_SET);
}
