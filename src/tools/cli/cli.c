/*
 * The program: Lua reads the command line and runs the command (lua/moonclave/cli). A node runs
 * without that Lua state: it is started here, after the state is closed.
 */
#include "tools/cli/cli.h"

#include "base/msgpack/mp.h"
#include "node/process/node.h"
#include "node/tables/reading/reader.h"
#include "node/worker/pool.h"
#include "replicated/vm/library.h"
#include "replicated/vm/sandbox/numbers.h"
#include "tools/bindings/modules.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>

#define PROGRAM_MAX 200 /* a longer name would leave no space for the rest of a message */

#define STACK_KIB_MIN 1024u

static char program[PROGRAM_MAX] = "moonclave";

/* ---- the options of a node: one row for each field of struct node_options ---- */

enum kind { TEXT, BYTES, BOOLEAN, LIST, SETTINGS };
struct row {
    const char *name;
    enum kind kind;
    size_t offset;
};

/* clang-format off */
#define ROW(name, kind) {#name, kind, offsetof(struct node_options, name)}
/* clang-format on */
static const struct row rows[] = {
    ROW(id, TEXT),
    ROW(address, TEXT),
    ROW(advertise, TEXT),
    ROW(http, TEXT),
    ROW(public_http, TEXT),
    ROW(data, TEXT),
    ROW(app, TEXT),
    ROW(awaits_app, BOOLEAN),
    ROW(log_level, TEXT),
    ROW(peers, LIST),
    ROW(join, LIST),
    ROW(auto_join, BOOLEAN),
    ROW(policy, TEXT),
    ROW(labels, BYTES),
    ROW(config, BYTES),
    ROW(flags, BYTES),
    ROW(settings, SETTINGS),
    ROW(secret_file, TEXT),
    ROW(app_secrets, TEXT),
    ROW(tls_cert, TEXT),
    ROW(tls_key, TEXT),
    ROW(insecure, BOOLEAN),
    ROW(origins, LIST),
    ROW(proxies, LIST),
    ROW(api_user, TEXT),
    ROW(temporary_data, BOOLEAN),
    ROW(log_json, BOOLEAN),
    ROW(stop_with_stdin, BOOLEAN),
    ROW(access_log, BOOLEAN),
};

/* Reads a string as a C string, in place: moves it back by one byte, over its header, so that a
 * zero fits after it. */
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
    while (list->count < count && read_text(reader, &list->items[list->count]))
        list->count++;
    return list->count == count;
}

/* Reads { { name, value, is it from the command line? }, ... }. A later value replaces an earlier
 * one. */
static bool read_settings(struct mp_reader *reader, struct node_options *options)
{
    uint32_t count, three;
    const char *name;
    uint64_t value;
    bool flag;
    struct error error;
    if (!mp_read_array(reader, &count)) return false;
    for (uint32_t i = 0; i < count; i++) {
        if (!mp_read_array(reader, &three) || !read_text(reader, &name) ||
            !mp_read_u64(reader, &value) || !mp_read_boolean(reader, &flag) ||
            settings_set(&options->settings, name, value, &error) != ERROR_OK)
            return false;
        options->sources.of[settings_index(settings_find(name))] =
            flag ? SETTING_FLAG : SETTING_FILE;
    }
    return true;
}

static bool read_field(struct mp_reader *reader, const struct row *row,
                       struct node_options *options)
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

/* Runs a node with the options that the command `start` has checked. Modifies the bytes. Returns
 * the exit code. */
static int start_node(struct slice map)
{
    static const uint8_t no_config = 0x80;
    struct node_options options = {.config = slice_of(&no_config, 1)};
    struct mp_reader reader = mp_reader_of(map);
    uint32_t count;
    const char *name;
    settings_init(&options.settings);

    bool valid = mp_read_map(&reader, &count);
    for (uint32_t i = 0; valid && i < count; i++) {
        size_t at = 0;
        valid = read_text(&reader, &name);
        while (valid && at < sizeof rows / sizeof *rows && strcmp(rows[at].name, name) != 0)
            at++;
        valid =
            valid && at < sizeof rows / sizeof *rows && read_field(&reader, &rows[at], &options);
    }
    assert(valid);

    return (int)node_run(&options);
}

/* ---- commands ---- */

/* Stores the name by which the program was called ("build/moonclave"), quoted if a shell needs it.
 * Messages use it in the commands that they suggest, because in a source tree the program may not
 * be on PATH. */
static void note_program(const char *name)
{
    size_t size = strlen(name);
    bool plain =
        strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_./@%+=:,-") ==
        size;
    if (size == 0 || size + 2 >= sizeof program || strchr(name, '\'') != NULL) return;
    snprintf(program, sizeof program, plain ? "%s" : "'%s'", name);
}

/* The sandbox limits the depth of calls equally on all nodes, so the stack must hold the deepest
 * calls that it allows. Most commands run scripts, and workers inherit the limit of their node. */
static bool check_stack_limit(void)
{
    struct rlimit stack;
    if (getrlimit(RLIMIT_STACK, &stack) != 0 || stack.rlim_cur / 1024 >= STACK_KIB_MIN) return true;
    fprintf(stderr,
            "moonclave: the stack is limited to %u KiB, and scripts need %u KiB: raise the limit "
            "with `ulimit -s 8192`, or with LimitSTACK=8M in a systemd unit\n",
            (unsigned)(stack.rlim_cur / 1024), STACK_KIB_MIN);
    return false;
}

int cli_main(int argc, char **argv)
{
    static const struct library_module modules[] = {
#define X(name) {"moonclave." #name, luaopen_moonclave_##name},
        MODULE_TABLE(X)
#undef X
    };
    struct buffer options = {0}, next = {0};
    struct error error;
    int status = EXIT_DONE;

    if (argc == 2 && strcmp(argv[1], "worker") == 0) {
        worker_run();
        return EXIT_USAGE;
    }

    if (!check_stack_limit()) return EXIT_FAILED;
    numbers_verify();
    sql_reader_limit_memory();
    if (argc > 0) note_program(argv[0]);

    mp_write_map(&options, 1);
    mp_write_text(&options, "words");
    mp_write_array(&options, argc > 1 ? (uint32_t)argc - 1 : 0);
    for (int i = 1; i < argc; i++)
        mp_write_text(&options, argv[i]);

    const struct library_command command = {
        .module = "moonclave.cli.main",
        .program = program,
        .options = buffer_slice(&options),
        .modules = modules,
        .module_count = sizeof modules / sizeof *modules,
        .text = &next,
    };
    if (library_run(&command, &status, &error) != ERROR_OK) {
        fprintf(stderr, "moonclave: %s\n", error.text);
        status = (int)exit_status_of(error.code);
    }

    if (status == EXIT_DONE && (fflush(stdout) != 0 || ferror(stdout))) {
        fprintf(stderr, "moonclave: stdout cannot be written, so the output is not complete\n");
        status = (int)exit_status_of(ERROR_IO);
    }
    buffer_deinit(&options);

    /* The command `start` only returns a node's options, because a node runs without the command's
     * Lua state. */
    struct mp_reader reader = mp_reader_of(buffer_slice(&next));
    uint32_t one;
    struct slice what, rest;
    if (mp_read_map(&reader, &one) && mp_read_string(&reader, &what) && mp_skip(&reader, &rest))
        status = start_node(rest);
    buffer_deinit(&next);
    return status;
}
