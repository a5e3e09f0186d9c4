/*
 * moonclave.encoding: converts the text of an imported file to UTF-8, with iconv.
 *
 *   decoder(name) -> decoder
 *       Returns nil if iconv does not know the encoding.
 *   decoder:decode(bytes) -> text
 *       Converts the next piece, which may end within a character, or the end if `bytes` is nil.
 *       Returns nil and the number of the line if some bytes are not in the encoding.
 */
#include "tools/bindings/common/fields.h"
#include "tools/bindings/modules.h"

#include <errno.h>
#include <iconv.h>

#define DECODER "moonclave.encoding.decoder"

struct decoder {
    iconv_t iconv;
    struct buffer input, output;
    uint64_t line;
};

static int new_decoder(lua_State *L)
{
    const iconv_t opened = iconv_open("UTF-8", luaL_checkstring(L, 1));
    if ((intptr_t)opened == -1) return push_text(L, NULL);
    struct decoder *decoder = new_object(L, DECODER, sizeof *decoder, 0);
    *decoder = (struct decoder){.iconv = opened, .line = 1};
    return 1;
}

static int free_decoder(lua_State *L)
{
    struct decoder *decoder = luaL_checkudata(L, 1, DECODER);
    iconv_close(decoder->iconv);
    buffer_deinit(&decoder->input);
    buffer_deinit(&decoder->output);
    return 0;
}

/* Converts as much of the input as it can. Returns 0, or the errno at which iconv has stopped.
 * Without input, iconv writes the character that it may have held back for a combining mark. */
static int convert(struct decoder *decoder, bool flushes)
{
    struct buffer *input = &decoder->input, *output = &decoder->output;
    char *from = (char *)input->data;
    size_t from_left = input->size;
    int problem;
    do {
        buffer_reserve(output, from_left + 16);
        char *to = (char *)output->data + output->size;
        size_t to_left = output->capacity - output->size;
        const size_t result =
            iconv(decoder->iconv, flushes ? NULL : &from, &from_left, &to, &to_left);
        problem = result == (size_t)-1 ? errno : 0;
        output->size = output->capacity - to_left;
    } while (problem == E2BIG);
    buffer_consume(input, input->size - from_left);
    return problem;
}

static int decode(lua_State *L)
{
    struct decoder *decoder = luaL_checkudata(L, 1, DECODER);
    const bool is_end = lua_isnoneornil(L, 2);
    if (!is_end) buffer_append_slice(&decoder->input, check_slice(L, 2));
    buffer_clear(&decoder->output);

    const int problem = is_end || decoder->input.size > 0 ? convert(decoder, is_end) : 0;
    for (size_t i = 0; i < decoder->output.size; i++)
        decoder->line += decoder->output.data[i] == '\n';
    if (problem != EILSEQ && !(is_end && decoder->input.size > 0))
        return push_slice(L, buffer_slice(&decoder->output));
    lua_pushnil(L);
    return 1 + push_u64(L, decoder->line);
}

int luaopen_moonclave_encoding(lua_State *L)
{
    static const luaL_Reg methods[] = {{"decode", decode}, {"__gc", free_decoder}, {NULL, NULL}};
    static const luaL_Reg functions[] = {{"decoder", new_decoder}, {NULL, NULL}};
    define_type(L, DECODER, methods);
    luaL_newlib(L, functions);
    return 1;
}
