/*
 * native.wire: frames and msgpack-RPC, for the specs. A frame is a table with `type` (its name)
 * and its fields by their names in wire.h. Functions that can fail answer nil, the error's code and
 * its text.
 */
#include "node/protocol/wire/wire.h"

#include "base/msgpack/mp.h"
#include "native/tables/message.h"
#include "node/protocol/wire/rpc.h"

#include <string.h>

/* ---- tables to frames ---- */

static unsigned check_type(lua_State *L, int table)
{
    const char *name = field_text(L, table, "type");
    for (unsigned type = 0; type < 256; type++) {
        if (strcmp(wire_type_name(type), name) == 0) return type;
    }
    return (unsigned)luaL_error(L, "no frame type %s", name);
}

/* encode(frame, [bytes before]) -> those bytes and the frame's after them */
static int encode(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    struct wire_frame frame = {.type = (enum wire_type)check_type(L, 1)};
    struct buffer out = {0};
    if (!lua_isnoneornil(L, 2)) buffer_append_slice(&out, check_slice(L, 2));
    if (wire_is_message(frame.type)) {
        frame.message.type = (enum raft_message_type)frame.type;
        check_message(L, 1, &frame.message);
    } else {
        check_fields(L, 1, wire_fields(frame.type), &frame.message);
    }
    wire_encode(&frame, &out);
    return push_buffer(L, &out);
}

/* ---- frames to tables ---- */

static void check_payloads(lua_State *L, const struct raft_append *append, const struct blob *blob)
{
    for (size_t i = 0; i < append->entry_count; i++) {
        const struct raft_payload *payload = &append->entries[i].payload;
        bool inside = payload->bytes.data >= blob->data &&
                      payload->bytes.data + payload->bytes.size <= blob->data + blob->size;
        if (!inside || payload->blob != (payload->bytes.size ? blob : NULL))
            luaL_error(L, "a payload left its blob");
    }
}

static void push_frame(lua_State *L, const struct wire_frame *frame, const struct blob *blob)
{
    lua_newtable(L);
    set_text(L, "type", wire_type_name(frame->type));
    if (frame->type == WIRE_APPEND) check_payloads(L, &frame->message.append, blob);
    if (wire_is_message(frame->type))
        push_message(L, &frame->message);
    else
        push_fields(L, wire_fields(frame->type), &frame->message);
}

/* decode(bytes, [offset in the blob]) -> frame, the capacity for entries. The bytes are decoded
 * from a blob of exactly their size (and offset), so that a sanitizer sees a step past either end.
 * After a failure the capacity is the fourth value. */
static int decode(lua_State *L)
{
    struct slice bytes = check_slice(L, 1);
    size_t offset = (size_t)luaL_optinteger(L, 2, 0);
    struct blob *blob = blob_new_empty(offset + bytes.size);
    memset(blob->data, 0xee, offset);
    memcpy(blob->data + offset, bytes.data, bytes.size);
    struct wire_entries entries = {0};
    struct wire_frame frame;
    struct error error;
    enum error_code code =
        wire_decode(blob, slice_of(blob->data + offset, bytes.size), &entries, &frame, &error);
    int results = 1;
    if (code) {
        results = push_failure(L, &error);
    } else {
        push_frame(L, &frame, blob);
    }
    lua_pushinteger(L, (lua_Integer)entries.capacity);
    wire_entries_deinit(&entries);
    blob_unref(blob);
    return results + 1;
}

/* frame_size(bytes, max) -> size, 0 when more is needed */
static int frame_size(lua_State *L)
{
    struct error error;
    size_t size;
    if (wire_frame_size(check_slice(L, 1), (size_t)luaL_checkinteger(L, 2), &size, &error)) {
        return push_failure(L, &error);
    }
    lua_pushinteger(L, (lua_Integer)size);
    return 1;
}

static int language(lua_State *L)
{
    static const char *const names[] = {"unknown", "node", "rpc", "tls"};
    lua_pushstring(L, names[wire_protocol_of((uint8_t)luaL_checkinteger(L, 1))]);
    return 1;
}

static int type_name(lua_State *L)
{
    unsigned type = (unsigned)luaL_checkinteger(L, 1);
    lua_pushstring(L, wire_type_name(type));
    lua_pushboolean(L, wire_is_message(type));
    return 2;
}

/* blobs() -> how many are alive in this module */
static int blobs(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)blob_count());
    return 1;
}

/* ---- msgpack-RPC ---- */

static void push_rpc(lua_State *L, const struct rpc_message *message)
{
    static const char *const names[] = {"request", "response", "notification"};
    lua_newtable(L);
    set_text(L, "type", names[message->type]);
    set_u64(L, "id", message->id);
    set_slice(L, "method", message->method);
    set_slice(L, "params", message->params);
    set_slice(L, "error", message->error);
    set_slice(L, "result", message->result);
}

/* rpc_parse(bytes, step, max) -> the messages found when the stream comes `step` bytes at a time,
 * how many bytes are left over; after a failure: nil, code, text, the messages before it */
static int rpc_parse(lua_State *L)
{
    struct slice stream = check_slice(L, 1);
    size_t step = (size_t)luaL_checkinteger(L, 2);
    struct mp_limits limits = rpc_limits((size_t)luaL_optinteger(L, 3, 1 << 20));
    struct rpc_parser parser = {0};
    struct buffer received = {0};
    lua_newtable(L);
    for (size_t at = 0; at < stream.size; at += step) {
        buffer_append(&received, stream.data + at,
                      stream.size - at < step ? stream.size - at : step);
        size_t size;
        do {
            struct rpc_message message;
            struct error error;
            if (rpc_next(&parser, buffer_slice(&received), &limits, &message, &size, &error)) {
                buffer_deinit(&received);
                push_failure(L, &error);
                lua_pushvalue(L, -4);
                return 4;
            }
            if (size == 0) break;
            push_rpc(L, &message);
            lua_seti(L, -2, luaL_len(L, -2) + 1);
            buffer_consume(&received, size);
        } while (received.size);
    }
    lua_pushinteger(L, (lua_Integer)received.size);
    buffer_deinit(&received);
    return 2;
}

static int rpc_request(lua_State *L)
{
    struct buffer out = {0};
    rpc_write_request(&out, (uint32_t)luaL_checkinteger(L, 1), luaL_checkstring(L, 2),
                      check_slice(L, 3));
    return push_buffer(L, &out);
}

static int rpc_notification(lua_State *L)
{
    struct buffer out = {0};
    mp_write_array(&out, 3);
    mp_write_integer(&out, RPC_NOTIFICATION);
    mp_write_text(&out, luaL_checkstring(L, 1));
    mp_write_raw(&out, check_slice(L, 2));
    return push_buffer(L, &out);
}

static int rpc_result(lua_State *L)
{
    struct buffer out = {0};
    rpc_write_result(&out, (uint32_t)luaL_checkinteger(L, 1), check_slice(L, 2));
    return push_buffer(L, &out);
}

static int rpc_error(lua_State *L)
{
    struct buffer out = {0};
    rpc_write_error(&out, (uint32_t)luaL_checkinteger(L, 1), check_slice(L, 2));
    return push_buffer(L, &out);
}

/* rpc_error_code(id, number, [text]) */
static int rpc_error_code(lua_State *L)
{
    struct buffer body = {0}, out = {0};
    reply_write_error(&body, (enum error_code)luaL_checkinteger(L, 2), luaL_optstring(L, 3, NULL));
    rpc_write_error(&out, (uint32_t)luaL_checkinteger(L, 1), buffer_slice(&body));
    buffer_deinit(&body);
    return push_buffer(L, &out);
}

static const luaL_Reg functions[] = {
    {"encode", encode},
    {"decode", decode},
    {"frame_size", frame_size},
    {"language", language},
    {"type_name", type_name},
    {"blobs", blobs},
    {"rpc_parse", rpc_parse},
    {"rpc_request", rpc_request},
    {"rpc_notification", rpc_notification},
    {"rpc_result", rpc_result},
    {"rpc_error", rpc_error},
    {"rpc_error_code", rpc_error_code},
    {NULL, NULL},
};

__attribute__((visibility("default"))) int luaopen_native_wire(lua_State *L);
int luaopen_native_wire(lua_State *L)
{
    luaL_newlib(L, functions);
    lua_pushliteral(L, WIRE_MAGIC);
    lua_setfield(L, -2, "magic");
    return 1;
}
