/* msgpack-RPC: finding messages in a stream, and writing them. rpc.h has the formats. */
#include "node/protocol/wire/rpc.h"

/* One byte of msgpack can become a table slot of 16 bytes in Lua. */
#define ELEMENTS_MAX (1u << 20)

struct mp_limits rpc_limits(size_t bytes_max)
{
    /* The message itself and its params are two containers around the values. */
    return (struct mp_limits){
        .depth = VALUE_DEPTH_MAX + 2, .elements = ELEMENTS_MAX, .bytes = bytes_max};
}

static bool read_call(struct mp_reader *reader, struct rpc_message *message)
{
    if (!mp_read_string(reader, &message->method)) return false;
    uint32_t count;
    /* The params are the last element, so they are the rest of the message. */
    message->params = mp_rest(reader);
    return mp_read_array(reader, &count);
}

static bool read_id(struct mp_reader *reader, uint32_t *id)
{
    uint64_t value;
    if (!mp_read_u64(reader, &value) || value > UINT32_MAX) return false;
    *id = (uint32_t)value;
    return true;
}

static bool read_message(struct mp_reader *reader, struct rpc_message *message)
{
    uint32_t count;
    int64_t type;
    *message = (struct rpc_message){0};
    if (!mp_read_array(reader, &count) || !mp_read_integer(reader, &type)) return false;
    if (type < RPC_REQUEST || type > RPC_NOTIFICATION) return false;
    message->type = (enum rpc_type)type;
    if (count != (message->type == RPC_NOTIFICATION ? 3 : 4)) return false;
    switch (message->type) {
    case RPC_REQUEST: return read_id(reader, &message->id) && read_call(reader, message);
    case RPC_RESPONSE:
        return read_id(reader, &message->id) && mp_skip(reader, &message->error) &&
               mp_skip(reader, &message->result);
    case RPC_NOTIFICATION: return read_call(reader, message);
    }
    return false;
}

enum error_code rpc_next(struct rpc_parser *parser, struct slice bytes,
                         const struct mp_limits *limits, struct rpc_message *message, size_t *size,
                         struct error *error)
{
    *size = 0;
    if (bytes.size == 0) return ERROR_OK;

    /* A message is an array of 3 or 4. Other bytes are rejected at once, so that the parser does
     * not wait for more. */
    if (bytes.data[0] != 0x93 && bytes.data[0] != 0x94)
        return error_set(error, ERROR_BAD_REQUEST,
                         "rpc: 0x%02x does not begin a msgpack-RPC message", bytes.data[0]);

    /* The end of an unacceptable message is still found, so that only its own call fails. */
    if (!parser->rejects && mp_scan(&parser->scan, bytes, limits, size, NULL) != ERROR_OK)
        *parser = (struct rpc_parser){.rejects = true};
    if (parser->rejects) {
        if (mp_measure(&parser->scan, bytes, limits->bytes, size) && *size == 0) return ERROR_OK;
        *parser = (struct rpc_parser){0};
        /* The scan is repeated for its error. */
        enum error_code code = mp_scan(&(struct mp_scan){0}, bytes, limits, &(size_t){0}, error);
        if (code) return code;
    }
    if (*size == 0) return ERROR_OK;
    if (parser->scan.offset > 0) parser->scan = (struct mp_scan){0};

    struct mp_reader reader = mp_reader_of(slice_of(bytes.data, *size));
    if (!read_message(&reader, message)) {
        return error_set(error, ERROR_BAD_REQUEST,
                         "rpc: neither [0, msgid, method, params] nor [1, msgid, error, result] "
                         "nor [2, method, params]");
    }
    return ERROR_OK;
}

void rpc_write_request(struct buffer *out, uint32_t id, const char *method, struct slice params)
{
    mp_write_array(out, 4);
    mp_write_integer(out, RPC_REQUEST);
    mp_write_integer(out, id);
    mp_write_text(out, method);
    mp_write_raw(out, params);
}

static void write_response_head(struct buffer *out, uint32_t id)
{
    mp_write_array(out, 4);
    mp_write_integer(out, RPC_RESPONSE);
    mp_write_integer(out, id);
}

void rpc_write_result(struct buffer *out, uint32_t id, struct slice result)
{
    write_response_head(out, id);
    mp_write_nil(out);
    mp_write_raw(out, result);
}

void rpc_write_error(struct buffer *out, uint32_t id, struct slice error)
{
    write_response_head(out, id);
    mp_write_raw(out, error);
    mp_write_nil(out);
}
