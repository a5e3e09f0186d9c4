/*
 * Runs a node with the options that lua/moonclave/cli/command/start.lua has checked: a row for each field of struct
 * node_options. The Lua state is closed by then.
 */
#include "base/msgpack/mp.h"
#include "cli/cli.h"
#include "node/node.h"

#include <assert.h>
#include <string.h>

enum kind { TEXT, BYTES, BOOLEAN, LIST, SETTINGS };
struct row {
    const char *name;
    enum kind kind;
    size_t offset;
};

#define ROW(name, kind) \
    { \
#name, kind, offsetof(struct node_options, name) \
    }
static const struct row rows[] = {
    ROW(id, TEXT),          ROW(address, TEXT),     ROW(advertise, TEXT),
    ROW(http, TEXT),        ROW(data, TEXT),        ROW(app, TEXT),
    ROW(log_level, TEXT),   ROW(peers, LIST),       ROW(join, LIST),
    ROW(labels, BYTES),     ROW(config, BYTES),     ROW(settings, SETTINGS),
    ROW(secret_file, TEXT), ROW(tls_cert, TEXT),    ROW(tls_key, TEXT),
    ROW(insecure, BOOLEAN), ROW(origins, LIST),     ROW(api_user, TEXT),
    ROW(redis, TEXT),       ROW(log_json, BOOLEAN), ROW(stop_with_stdin, BOOLEAN),
};

/* The next string, moved by a byte so that a zero fits after it. Its first byte overwrites the msgpack header. */
static bool read_text(struct mp_reader *reader, const char **text)
{
    struct slice value;
    if (!mp_read_string(reader, &value)) return false;
    char *at = (char *)(uintptr_t)value.data - 1;
    memmove(at, value.data, value.size);
    at[value.size] = 0;
    *text = at;
    return true;
}

static bool read_list(struct mp_reader *reader, struct node_list *list)
{
    uint32_t count;
    if (!mp_read_array(reader, &count) || count > NODE_LIST_MAX) return false;
    while (list->count < count && read_text(reader, &list->items[list->count])) list->count++;
    return list->count == count;
}

/* { { name, value, is it from the command line? }, ... }. A later value replaces an earlier one. */
static bool read_settings(struct mp_reader *reader, struct node_options *options)
{
    uint32_t count, three;
    const char *name;
    uint64_t value;
    bool flag;
    struct error error;
    if (!mp_read_array(reader, &count)) return false;
    for (uint32_t i = 0; i < count; i++) {
        if (!mp_read_array(reader, &three) || !read_text(reader, &name) || !mp_read_u64(reader, &value) ||
            !mp_read_boolean(reader, &flag) || settings_set(&options->settings, name, value, &error) != ERROR_OK)
            return false;
        options->sources.of[settings_index(settings_find(name))] = flag ? SETTING_FLAG : SETTING_FILE;
    }
    return true;
}

static bool read_field(struct mp_reader *reader, const struct row *row, struct node_options *options)
{
    void *field = (char *)options + row->offset;
    switch (row->kind) {
    case TEXT: return read_text(reader, field);
    case BYTES: return mp_read_string(reader, field);
    case BOOLEAN: return mp_read_boolean(reader, field);
    case LIST: return read_list(reader, field);
    case SETTINGS: return read_settings(reader, options);
    }
    return false;
}

int cli_start(struct slice map)
{
    static const uint8_t no_config = 0x80;
    struct node_options options = {.config = slice_of(&no_config, 1)};
    struct mp_reader reader = mp_reader_of(map);
    uint32_t count;
    const char *name;
    settings_init(&options.settings);
    bool sound = mp_read_map(&reader, &count);
    for (uint32_t i = 0; sound && i < count; i++) {
        size_t at = 0;
        sound = read_text(&reader, &name);
        while (sound && at < sizeof rows / sizeof *rows && strcmp(rows[at].name, name) != 0) at++;
        sound = sound && at < sizeof rows / sizeof *rows && read_field(&reader, &rows[at], &options);
    }
    assert(sound);
    return (int)node_run(&options);
}
