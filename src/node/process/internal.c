/* Helpers for all files of node/. They call nothing else in this folder. */
#include "node/process/internal.h"

#include "base/memory.h"
#include "base/stderr.h"

#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

struct raft_status node_raft_status(const struct node *node)
{
    struct raft_status status = {0};
    if (host_raft(node->host) != NULL) raft_status(host_raft(node->host), &status);
    return status;
}

void node_defer_bytes(struct node *node, void (*run)(void *bytes), uint64_t request_id,
                      struct slice bytes)
{
    struct deferred_bytes *copy = memory_alloc(sizeof *copy + bytes.size);
    if (bytes.size > 0) memcpy(copy + 1, bytes.data, bytes.size);
    *copy = (struct deferred_bytes){
        {.run = run, .context = copy}, node, request_id, slice_of(copy + 1, bytes.size)};
    net_defer(node->net, &copy->deferred);
}

enum exit_status exit_status_of(enum error_code code)
{
    switch (code) {
    case ERROR_OK: return EXIT_DONE;
    case ERROR_USAGE: return EXIT_USAGE;
    case ERROR_IO: return EXIT_IO;
    case ERROR_CORRUPT:
    case ERROR_INTERNAL: return EXIT_INTERNAL;
    default: return EXIT_FAILED;
    }
}

void node_print_failure(const char *format, ...)
{
    char text[LOG_TEXT_MAX], line[LOG_TEXT_MAX + sizeof "moonclave: \n"];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    log_blank_controls(text, strlen(text));
    log_redact(text);
    stderr_prepare_exit();
    stderr_write(line, (size_t)snprintf(line, sizeof line, "moonclave: %s\n", text));
}

void node_suggest_doctor(const struct node *node)
{
    node_print_failure("`moonclave repair doctor %s` says what is damaged and what to do",
                       node->options->data);
}

void node_fatal(void *context, const struct error *error)
{
    const struct node *node = context;
    stderr_prepare_exit();
    log_write(LOG_LEVEL_ERROR, "node", "%s: stops at once: %s", node->options->id, error->text);
    if (error->code == ERROR_CORRUPT) node_suggest_doctor(node);
    _exit((int)exit_status_of(error->code == ERROR_OK ? ERROR_INTERNAL : error->code));
}
