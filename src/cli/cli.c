/*
 * The program: Lua reads the command line and runs the command (lua/moonclave/cli). A node runs without that Lua state:
 * it is started here, after the state is closed.
 */
#include "cli/cli.h"

#include "base/msgpack/mp.h"
#include "bindings/modules.h"
#include "node/node.h"
#include "script/library.h"
#include "script/sandbox/math.h"
#include "worker/pool.h"

#include <stdio.h>
#include <string.h>

#define PROGRAM_MAX 200 /* a longer name would leave no room for the rest of a message */

static char program[PROGRAM_MAX] = "moonclave";

/* As it was called ("build/moonclave"), quoted if a shell needs it: for commands that the user is told to type. In a
 * source tree the program may not be on PATH. */
static void note_program(const char *name)
{
    size_t size = strlen(name);
    bool plain = strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_./@%+=:,-") == size;
    if (size == 0 || size + 2 >= sizeof program || strchr(name, '\'') != NULL) return;
    snprintf(program, sizeof program, plain ? "%s" : "'%s'", name);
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
    numbers_verify();
    if (argc > 0) note_program(argv[0]);
    mp_write_map(&options, 1);
    mp_write_text(&options, "words");
    mp_write_array(&options, argc > 1 ? (uint32_t)argc - 1 : 0);
    for (int i = 1; i < argc; i++) mp_write_text(&options, argv[i]);
    const struct library_command command = {
        .module = "moonclave.cli.shell",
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
    struct mp_reader reader = mp_reader_of(buffer_slice(&next));
    uint32_t one;
    struct slice what, rest;
    if (mp_read_map(&reader, &one) && mp_read_string(&reader, &what) && mp_skip(&reader, &rest))
        status = cli_start(rest);
    buffer_deinit(&next);
    return status;
}
