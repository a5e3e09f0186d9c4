/* Log lines: formats and cleans them, and writes them. Nothing is allocated, so it works when
 * memory is out. */
#include "base/log.h"

#include "base/hash.h"
#include "base/msgpack/mp.h"
#include "base/stderr.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <unistd.h>

/* The text, with the time, the level and the component before it. */
#define LINE_MAX_SIZE  (LOG_TEXT_MAX + 128)
#define JSON_LINE_SIZE (2 * LOG_TEXT_MAX + 1024)

static const char *const names[] = {"debug", "info", "warn", "error"};
static const char *const columns[] = {"DEBUG", "INFO ", "WARN ", "ERROR"};

enum log_level log_threshold = LOG_LEVEL_INFO;
void (*log_sink)(enum log_level level, const char *component, const char *text);
void (*log_copy)(const char *line, size_t size);

bool log_as_json;
const char *log_node;
static _Atomic(const char *) current_role;
static _Atomic uint64_t current_term;
static _Atomic uint64_t dropped_lines, unreported_lines;

void log_set_role(const char *role, uint64_t term)
{
    atomic_store_explicit(&current_term, term, memory_order_relaxed);
    atomic_store_explicit(&current_role, role, memory_order_release);
}

static void stamp_now(char *out, size_t size)
{
    struct timespec now;
    struct tm parts;
    clock_gettime(CLOCK_REALTIME, &now);
    gmtime_r(&now.tv_sec, &parts);
    size_t used = strftime(out, size, "%Y-%m-%dT%H:%M:%S", &parts);
    snprintf(out + used, size - used, ".%03dZ", (int)(now.tv_nsec / 1000000));
}

/* Components and roles are fixed words, and an id has no quotes: none needs escaping. */
static size_t json_head(char *line, size_t size, enum log_level level, const char *component)
{
    char stamp[40];
    stamp_now(stamp, sizeof stamp);
    const char *role = atomic_load_explicit(&current_role, memory_order_acquire);
    int used = snprintf(line, size, "{\"time\":\"%s\",\"level\":\"%s\"", stamp, names[level]);
    if (log_node != NULL)
        used += snprintf(line + used, size - (size_t)used, ",\"node\":\"%.64s\"", log_node);
    if (role != NULL)
        used += snprintf(line + used, size - (size_t)used, ",\"role\":\"%s\",\"term\":%" PRIu64,
                         role, atomic_load_explicit(&current_term, memory_order_relaxed));
    used += snprintf(line + used, size - (size_t)used, ",\"component\":\"%.24s\"", component);
    return (size_t)used;
}

/* Writes a line whose "data" may come from a client. */
static bool write_json_line(char *line, size_t size)
{
    log_blank_controls(line, size);
    return stderr_write(line, size);
}

/* Writes the text with quotes. Control characters were removed before (clean). If the text is not
 * valid UTF-8, which truncation may cause, other characters than ASCII become '?'. The line is
 * large enough for every text of LOG_TEXT_MAX. */
static size_t json_text(char *line, size_t size, const char *text)
{
    bool valid = utf8_valid(slice_text(text));
    size_t used = 0;
    line[used++] = '"';
    for (; *text != 0 && used + 3 < size; text++) {
        if (*text == '"' || *text == '\\') line[used++] = '\\';
        bool plain = valid || (unsigned char)*text < 0x80;
        line[used++] = plain ? *text : '?';
    }
    line[used++] = '"';
    return used;
}

static bool write_as_json(enum log_level level, const char *component, const char *request_id,
                          const char *text, const char *fields)
{
    char line[JSON_LINE_SIZE + LOG_FIELDS_MAX];
    size_t size = json_head(line, sizeof line, level, component);
    if (*request_id != 0)
        size += (size_t)snprintf(line + size, sizeof line - size, ",\"request_id\":\"%.*s\"",
                                 LOG_ID_SIZE - 1, request_id);
    if (*fields != 0) {
        size += (size_t)snprintf(line + size, sizeof line - size, ",\"data\":%s", fields);
        log_redact(line);
    }
    size += (size_t)snprintf(line + size, sizeof line - size, ",\"text\":");
    size += json_text(line + size, sizeof line - size - 2, text);
    memcpy(line + size, "}\n", 2);
    return write_json_line(line, size + 2);
}

static size_t plain_line(char line[LINE_MAX_SIZE], enum log_level level, const char *component,
                         const char *text)
{
    char stamp[40];
    stamp_now(stamp, sizeof stamp);
    return (size_t)snprintf(line, LINE_MAX_SIZE, "%s %s %-6.24s %.*s\n", stamp, columns[level],
                            component, LOG_TEXT_MAX, text);
}

/* A busy node's access log would push all other lines out of a copy within seconds. */
static bool is_copied(const char *component)
{
    return log_copy != NULL && strcmp(component, "access") != 0;
}

static bool write_line(enum log_level level, const char *component, const char *text, bool copies)
{
    char line[LINE_MAX_SIZE];
    const size_t size = plain_line(line, level, component, text);
    if (copies) log_copy(line, size);
    return log_as_json ? write_as_json(level, component, "", text, "") : stderr_write(line, size);
}

static void count_dropped_line(void)
{
    dropped_lines++;
    unreported_lines++;
}

struct log_dropped log_dropped(void)
{
    return (struct log_dropped){dropped_lines, unreported_lines};
}

void log_report_dropped(void)
{
    char text[96];
    uint64_t count = atomic_exchange(&unreported_lines, 0);
    if (count == 0) return;
    snprintf(text, sizeof text, "%" PRIu64 " lines were dropped, because stderr was not read",
             count);
    if (!write_line(LOG_LEVEL_WARN, "node", text, false)) unreported_lines += count;
}

void log_write_event(const char *type, const char *data, size_t size)
{
    char line[JSON_LINE_SIZE];
    if (!log_as_json || log_threshold > LOG_LEVEL_INFO) return;
    size_t used = json_head(line, sizeof line, LOG_LEVEL_INFO, "event");
    used += (size_t)snprintf(line + used, sizeof line - used, ",\"text\":\"%s\",\"event\":\"%s\"",
                             type, type);
    if (size < sizeof line - used - 16)
        used +=
            (size_t)snprintf(line + used, sizeof line - used, ",\"data\":%.*s", (int)size, data);
    memcpy(line + used, "}\n", 3);
    log_redact(line);
    log_report_dropped();
    if (!write_json_line(line, used + 2)) count_dropped_line();
}

/* Replaces control characters. Removes newlines at the end, which would leave empty lines. */
static void clean(char *text)
{
    size_t size = strlen(text);
    while (size && text[size - 1] == '\n')
        text[--size] = 0;
    log_blank_controls(text, size);
    for (char *at = text; (at = strchr(at, '\n')) != NULL;)
        *at = ' ';
}

/* Makes a formatted text safe to write. `size` is the result of snprintf. */
static void finish_text(char text[LOG_TEXT_MAX], int size)
{
    if (size >= LOG_TEXT_MAX) memcpy(text + LOG_TEXT_MAX - 4, "...", 4);
    clean(text);
    log_redact(text);
}

const char *log_level_name(enum log_level level)
{
    return names[level];
}

bool log_level_from_name(const char *name, enum log_level *level)
{
    for (int i = LOG_LEVEL_DEBUG; i <= LOG_LEVEL_ERROR; i++) {
        if (strcasecmp(names[i], name) == 0) {
            *level = (enum log_level)i;
            return true;
        }
    }
    return false;
}

void log_new_id(char id[LOG_ID_SIZE])
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    snprintf(id, LOG_ID_SIZE, "%016" PRIx64, hash_seeded(&now, sizeof now, (uint64_t)getpid()));
}

void log_write(enum log_level level, const char *component, const char *format, ...)
{
    if (level < log_threshold) return;
    int kept = errno;
    char text[LOG_TEXT_MAX];
    va_list arguments;
    va_start(arguments, format);
    int size = vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    finish_text(text, size);
    log_report_dropped();
    if (log_sink != NULL)
        log_sink(level, component, text);
    else if (!write_line(level, component, text, is_copied(component)))
        count_dropped_line();
    errno = kept;
}

/* Writes the text of a plain line that has these parts. Returns the result of snprintf. */
static int join_fields(char *out, size_t size, const char *request_id, const char *text,
                       const char *fields)
{
    const char *space = *fields != 0 ? " " : "";
    if (strstr(text, request_id) != NULL) return snprintf(out, size, "%s%s%s", text, space, fields);
    return snprintf(out, size, "id %s: %s%s%s", request_id, text, space, fields);
}

void log_write_fields(enum log_level level, const char *component, const char *request_id,
                      const char *text, const char *fields)
{
    if (level < log_threshold) return;

    if (!log_as_json || log_sink != NULL) {
        char whole[LOG_TEXT_MAX + 1]; /* One byte more lets log_write mark a truncation. */
        join_fields(whole, sizeof whole, request_id, text, fields);
        log_write(level, component, "%s", whole);
        return;
    }

    const bool in_text = strlen(fields) > LOG_FIELDS_MAX;
    int kept = errno;
    char whole[LOG_TEXT_MAX];
    if (is_copied(component)) {
        char line[LINE_MAX_SIZE];
        const int joined = join_fields(whole, sizeof whole, request_id, text, fields);
        finish_text(whole, joined);
        log_copy(line, plain_line(line, level, component, whole));
    }

    int size =
        snprintf(whole, sizeof whole, "%s%s%s", text, in_text ? " " : "", in_text ? fields : "");
    finish_text(whole, size);

    log_report_dropped();
    if (!write_as_json(level, component, request_id, whole, in_text ? "" : fields))
        count_dropped_line();
    errno = kept;
}

void log_blank_controls(char *text, size_t size)
{
    uint8_t *bytes = (uint8_t *)text;
    for (size_t at = 0; at < size; at++) {
        const size_t valid_end = at + utf8_valid_size(slice_of(bytes + at, size - at));
        for (; at < valid_end; at++) {
            if (bytes[at] == 0xc2 && bytes[at + 1] < 0xa0) memset(bytes + at, ' ', 2);
            if ((bytes[at] < ' ' && bytes[at] != '\n') || bytes[at] == 0x7f) bytes[at] = ' ';
        }
        /* Outside of UTF-8, a C1 control is a single byte. */
        if (at < size && bytes[at] < 0xa0) bytes[at] = ' ';
    }
}

void log_redact(char *text)
{
    for (char *at = text; (at = strstr(at, "mc")) != NULL;) {
        at += 2;
        if (strncmp(at, "s1.", 3) != 0 && strncmp(at, "t1.", 3) != 0) continue;
        for (at += 3; isalnum((unsigned char)*at) || *at == '.' || *at == '-' || *at == '_'; at++)
            *at = '*';
    }
}
