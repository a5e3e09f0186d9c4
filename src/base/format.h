/*
 * The format version: the number that says how stored bytes are laid out.
 *
 * The database's rows, entries, configurations, bundles, snapshots and backups all carry it,
 * and a reader rejects a number that it does not know. It must fit into one byte.
 *
 * A format gets a new version only when its layout changes, and that version is written only from
 * a new compatibility level on (level.h).
 */
#ifndef MOONCLAVE_BASE_FORMAT_H
#define MOONCLAVE_BASE_FORMAT_H

#include "base/error.h"

#include <stdint.h>

#define FORMAT_VERSION 1

/* Returns OK if `found` is FORMAT_VERSION. Otherwise returns VERSION, with a text that begins with
 * `what` (a file's name, say), gives both numbers and says what to do. `error` may be null. */
enum error_code format_check(uint64_t found, const char *what, struct error *error);
/* Like format_check, for a format that has its own version. */
enum error_code format_check_version(uint64_t found, uint8_t expected, const char *what,
                                     struct error *error);

#endif
