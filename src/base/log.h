/*
 * Log lines with levels, written to stderr.
 *
 * A line looks like this:
 *
 *   2026-11-23T10:04:53.123Z INFO  raft   became leader of term 4
 *
 * Each line is written with one call, so lines of two threads do not mix. A node drops the lines
 * that stderr cannot take at once (base/stderr.h). They are counted, and a later line reports them.
 */
#ifndef MOONCLAVE_BASE_LOG_H
#define MOONCLAVE_BASE_LOG_H

#include <stddef.h>
#include <stdint.h>

enum log_level { LOG_LEVEL_DEBUG, LOG_LEVEL_INFO, LOG_LEVEL_WARN, LOG_LEVEL_ERROR };

const char *log_level_name(enum log_level level); /* "debug", "info", "warn", "error" */
bool log_level_from_name(const char *name, enum log_level *level);

#define LOG_TEXT_MAX 2048 /* a longer text is truncated, and ends in "..." */

/* Lines below this level are dropped before formatting. Initially INFO. */
extern enum log_level log_threshold;

/* If not null, receives the lines instead of stderr; set it before threads start. `text` is
 * borrowed for the call. It has no newline and no control characters, so text from clients cannot
 * forge a line. */
extern void (*log_sink)(enum log_level level, const char *component, const char *text);

/* If not null, also receives each line except those of the access log and the events, in the plain
 * form and with its newline, even if stderr drops it. Set it before threads start. Any thread may
 * call it, and it must not log. */
extern void (*log_copy)(const char *line, size_t size);

/* If true, each line is a JSON object with "time", "level", "node", "role", "term", "component" and
 * "text". Set it before threads start. */
extern bool log_as_json;
extern const char *log_node; /* this node's id; null: none */
/* Sets the role and term of later JSON lines. `role` must be a literal. Any thread may call it. */
void log_set_role(const char *role, uint64_t term);
/* If log_as_json is set, logs an event. `data` is a JSON value, which is omitted if it is too
 * long. */
void log_write_event(const char *type, const char *data, size_t size);

/* Overwrites each secret and token in the text with asterisks, after its prefix
 * (node/secure/secret.h). */
void log_redact(char *text);
/* Overwrites the control characters of ASCII and C1 with spaces, except for newlines. */
void log_blank_controls(char *text, size_t size);

struct log_dropped {
    uint64_t total;      /* lines since the start of the process */
    uint64_t unreported; /* lines that log_report_dropped has not reported yet */
};
struct log_dropped log_dropped(void);
/* Logs how many lines were dropped, if there are any to report and stderr takes lines again. This
 * happens before every line; call it from time to time so that a quiet node reports them too. */
void log_report_dropped(void);

#define LOG_ID_SIZE 17
/* Writes an id by which a client's error can be found in the log. */
void log_new_id(char id[LOG_ID_SIZE]);

/* Logs one line. `component` names its source, such as "raft" or "net". Preserves errno. */
void log_write(enum log_level level, const char *component, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

#define LOG_FIELDS_MAX 1024
/* Like log_write, for a line with more than a text. `request_id` has only hexadecimal digits, and
 * `fields` is a JSON object without line breaks. Either may be "". A JSON line has them as
 * "request_id" and "data". They become part of the text in a plain line, and so do fields of more
 * than LOG_FIELDS_MAX bytes. */
void log_write_fields(enum log_level level, const char *component, const char *request_id,
                      const char *text, const char *fields);

#endif
