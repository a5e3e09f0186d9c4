/*
 * The files that a node keeps in its data folder about a state that differed
 * (node/host/snapshot/divergence.h):
 *
 *   disputed, diverged             an empty marker file, so that the next process knows the state's
 *                                  consistency
 *   divergence-first.backup        the wrong state, as a backup; stays until an operator deletes it
 *   divergence-first.json          the last commands in the log when the difference was found
 *   divergence-last.backup, .json  the state and the commands of the newest later divergence
 *
 * A thread writes the dump, because it may be large. The repair does not depend on it.
 */
#include "node/process/internal.h"

#include "base/memory.h"
#include "node/store/snapshot/backup.h"
#include "replicated/codecs/json.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

struct divergence_dump {
    uv_thread_t thread;
    const char *folder, *name;
    struct backup_writer writer;
    struct buffer out, state, commands;
};

static const char *path_in(char path[PATH_MAX], const char *folder, const char *name,
                           const char *ending)
{
    snprintf(path, PATH_MAX, "%s/%s%s", folder, name, ending);
    return path;
}

bool divergence_marker_exists(const struct node *node, const char *name)
{
    char path[PATH_MAX];
    return access(path_in(path, node->options->data, name, ""), F_OK) == 0;
}

bool divergence_marker_create(const struct node *node, const char *name)
{
    char path[PATH_MAX];
    int file =
        open(path_in(path, node->options->data, name, ""), O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0) return false;
    bool synced = fsync(file) == 0;
    close(file);
    return synced && store_sync_parent(path);
}

void divergence_marker_delete(const struct node *node, const char *name)
{
    char path[PATH_MAX];
    unlink(path_in(path, node->options->data, name, ""));
}

enum host_consistency divergence_marker_read(const struct node *node)
{
    if (divergence_marker_exists(node, "diverged")) return HOST_DIVERGED;
    return divergence_marker_exists(node, "disputed") ? HOST_DISPUTED : HOST_CONSISTENT;
}

/* A marker that outlives its deletion only costs another comparison or repair. */
void divergence_marker_write(void *context, enum host_consistency consistency)
{
    if (consistency != HOST_CONSISTENT &&
        !divergence_marker_create(context, host_consistency_name(consistency))) {
        struct error error;
        error_set(
            &error, ERROR_IO,
            "its state differs from another node's, and the file `%s` cannot be written (%s): "
            "repair the disk, and create that file in the data folder before the next start",
            host_consistency_name(consistency), strerror(errno));
        node_fatal(context, &error);
    }
    if (consistency != HOST_DIVERGED) divergence_marker_delete(context, "diverged");
    if (consistency != HOST_DISPUTED) divergence_marker_delete(context, "disputed");
}

/* Writes `out`, then `state` as the blocks of a backup. */
static void write_file(struct divergence_dump *dump, const char *ending, struct buffer *out,
                       struct slice state)
{
    char path[PATH_MAX];
    path_in(path, dump->folder, dump->name, ending);
    int file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    bool written = file >= 0;

    for (size_t at = 0; written && out->size > 0; at += BACKUP_BLOCK) {
        written = write(file, out->data, out->size) == (ssize_t)out->size;
        buffer_clear(out);
        if (at >= state.size) break;
        size_t size = state.size - at < BACKUP_BLOCK ? state.size - at : BACKUP_BLOCK;
        backup_write(&dump->writer, slice_of(state.data + at, size), out);
    }

    if (written && fsync(file) == 0) {
        log_write(LOG_LEVEL_INFO, "node", "evidence of the divergence is in %s", path);
    } else {
        log_write(LOG_LEVEL_WARN, "node", "%s cannot be written: is the disk full?", path);
        unlink(path);
    }

    if (file >= 0) close(file);
    buffer_deinit(out);
}

static void write_files(void *context)
{
    struct divergence_dump *dump = context;
    write_file(dump, ".json", &dump->commands, (struct slice){0});
    write_file(dump, ".backup", &dump->out, buffer_slice(&dump->state));
    buffer_deinit(&dump->state);
}

void divergence_dump_wait(struct node *node)
{
    if (node->dump != NULL) uv_thread_join(&node->dump->thread);
    memory_free(node->dump);
    node->dump = NULL;
}

/* Appends the result of host_last_commands as JSON. A client chooses the arguments, so each field
 * is converted separately. A call that JSON cannot hold is written as a string of its msgpack. */
static void print_commands(struct slice commands, struct buffer *out)
{
    struct mp_reader reader = mp_reader_of(commands);
    struct buffer packed = {0};
    struct error error;
    struct slice field;

    buffer_append_byte(out, '[');
    uint32_t count = 0, fields;
    (void)mp_read_array(&reader, &count);
    for (uint32_t i = 0; i < count && mp_read_array(&reader, &fields); i++) {
        buffer_append_text(out, i == 0 ? "[" : ",[");
        for (uint32_t j = 0; j < fields && mp_skip(&reader, &field); j++) {
            if (j > 0) buffer_append_byte(out, ',');
            if (json_from_value(field, out, &error) == ERROR_OK) continue;
            buffer_clear(&packed);
            mp_write_string(&packed, field);
            json_from_value(buffer_slice(&packed), out, &error);
        }
        buffer_append_byte(out, ']');
    }
    buffer_append_byte(out, ']');

    buffer_deinit(&packed);
}

void divergence_dump_begin(void *context, const struct host_divergence_dump *given)
{
    struct node *node = context;
    struct backup_head head = {given->cluster, given->time_ms, given->app_hash, 0, given->meta};
    divergence_dump_wait(node);

    struct divergence_dump *dump = memory_zero(1, sizeof *dump);
    dump->folder = node->options->data;
    dump->name = divergence_marker_exists(node, "divergence-first.backup") ? "divergence-last"
                                                                           : "divergence-first";

    dump->state = *given->state;
    *given->state = (struct buffer){0};
    backup_write_begin(&dump->writer, &head, &dump->out);
    print_commands(given->commands, &dump->commands);

    if (uv_thread_create(&dump->thread, write_files, dump) == 0) {
        node->dump = dump;
        return;
    }

    write_files(dump);
    memory_free(dump);
}
