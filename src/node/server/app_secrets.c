/* See app_secrets.h. */
#include "node/server/app_secrets.h"

#include "base/msgpack/mp.h"
#include "base/text.h"
#include "node/server/internal.h"
#include "replicated/vm/library.h"

#include <limits.h>
#include <stdlib.h>

#define NAME_BYTES_MAX   64
#define SECRET_BYTES_MAX 65536

/* A worker chooses the name. So it must not lead out of the folder, or to a variable that workers
 * do not get. */
static bool is_allowed(const char *name)
{
    return name[strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_")] == 0 &&
           strstr(name, "MOONCLAVE_") != name && strcmp(name, "CREDENTIALS_DIRECTORY") != 0;
}

static bool read_file(const char *folder, const char *name, struct buffer *out)
{
    char path[PATH_MAX];
    if (folder == NULL) return false;
    snprintf(path, sizeof path, "%s/%s", folder, name);
    return library_read_path(path, SECRET_BYTES_MAX, out) && out->size <= SECRET_BYTES_MAX;
}

static bool is_text(struct slice bytes)
{
    for (size_t i = 0; i < bytes.size; i++) {
        if (bytes.data[i] < ' ' && !isspace(bytes.data[i])) return false;
    }
    return utf8_valid(bytes);
}

/* Editors and `echo` add a final newline to a file, which is not part of the secret. */
static struct slice without_newline(struct slice text)
{
    if (text.size > 0 && text.data[text.size - 1] == '\n') text.size--;
    return text;
}

/* Appends the secret as level 7 reads it. A shell leaves a CR without its LF at the end of a
 * variable. */
static void append_clean(struct slice saved, bool is_file, struct buffer *out)
{
    if (!is_text(saved)) {
        buffer_append_slice(out, saved);
        return;
    }

    slice_take_prefix(&saved, TEXT_BYTE_ORDER_MARK);
    if (is_file) saved = without_newline(saved);
    for (size_t i = 0; i < saved.size; i++) {
        const bool ends_line = i + 1 == saved.size || saved.data[i + 1] == '\n';
        if (saved.data[i] != '\r' || !ends_line) buffer_append_byte(out, saved.data[i]);
    }
}

/* Returns the reason why level 7 and the earlier levels read a secret differently. */
static const char *describe_change(struct slice saved)
{
    if (text_is_utf16(saved)) return "is saved as UTF-16, which level 7 rejects";
    return is_text(saved)
               ? "has a carriage return or a byte order mark, which the app gets only below level 7"
               : "is binary and ends in the byte 10, which the app gets only from level 7 on";
}

static enum app_secret_state interpret(struct server *server, const char *name, struct slice saved,
                                       bool is_file, struct buffer *out, const char **change)
{
    const bool is_utf16 = text_is_utf16(saved);
    const struct slice earlier = is_file ? without_newline(saved) : saved;
    append_clean(saved, is_file, out);
    *change = is_utf16 || !slice_equal(earlier, buffer_slice(out)) ? describe_change(saved) : NULL;
    if (server->host != NULL && host_settings(server->host)->level < LEVEL_1_2) {
        if (*change != NULL) {
            struct error *reported = &server->auth.app_secret_change;
            error_set(reported, ERROR_CONFLICT, "the secret %s %s", name, *change);
            log_write(LOG_LEVEL_WARN, "node", "%s", reported->text);
        }
        buffer_clear(out);
        buffer_append_slice(out, earlier);
    } else if (is_utf16) {
        log_write(LOG_LEVEL_ERROR, "node", "the secret %s is saved as UTF-16: save it as UTF-8",
                  name);
        return APP_SECRET_UTF16;
    }
    return out->size > 0 ? APP_SECRET_FOUND : APP_SECRET_MISSING;
}

enum app_secret_state app_secret_read(struct server *server, struct slice name, struct buffer *out,
                                      const char **change)
{
    char text[NAME_BYTES_MAX + 1];
    buffer_clear(out);
    if (!slice_to_text(name, text, sizeof text) || !is_allowed(text)) return APP_SECRET_MISSING;

    /* A variable that is blank does not hide the file. */
    const char *variable = getenv(text);
    enum app_secret_state state = APP_SECRET_MISSING;
    if (variable != NULL) state = interpret(server, text, slice_text(variable), false, out, change);

    struct buffer file = {0};
    if (state == APP_SECRET_MISSING && read_file(server->options.app_secrets, text, &file))
        state = interpret(server, text, buffer_slice(&file), true, out, change);
    buffer_deinit(&file);
    return state;
}

enum error_code app_secrets_check_finalize(const struct server *server, struct error *error)
{
    const struct error *change = &server->auth.app_secret_change;
    if (change->code == ERROR_OK || host_settings(server->host)->level != LEVEL_1_1)
        return ERROR_OK;
    return error_set(error, ERROR_CONFLICT,
                     "the level is unchanged, because %.200s. Save the secret as you want the app "
                     "to get it, on every node, and restart the nodes",
                     change->text);
}
