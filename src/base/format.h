/*
 * The format level: the one number that says which bytes this program reads and writes.
 *
 * The database and its rows, entries, configurations, bundles, snapshots, backups and the hello
 * between nodes all carry it, and a reader rejects any other number, lower or higher. It must fit
 * into one byte.
 *
 * A release may add an element at the end of a frame without raising the level, because readers
 * skip the elements that they do not know (protocol/wire/wire.h). Nodes of both releases can then
 * run in one cluster. A change that the previous release would misread needs a new level.
 */
#ifndef MOONCLAVE_BASE_FORMAT_H
#define MOONCLAVE_BASE_FORMAT_H

#include "base/error.h"

#include <stdint.h>

#define FORMAT_LEVEL 1

/* Returns OK if `found` is FORMAT_LEVEL. Otherwise returns VERSION, with a text that begins with
 * `what` (a file's name, say), gives both numbers and says what to do. `error` may be null. */
enum error_code format_check(uint64_t found, const char *what, struct error *error);

#endif
