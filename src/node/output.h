/* The stderr and stdout of a node and its workers: writing to them never waits for their reader. */
#ifndef MOONCLAVE_NODE_OUTPUT_H
#define MOONCLAVE_NODE_OUTPUT_H

#include <stdint.h>

/* Takes over both descriptors until the process ends. `folder` is the data folder; the text is
 * copied. */
void output_start(const char *folder);
/* Waits at most a second for the reader, and saves what it has not taken as unread.log in the data
 * folder. `exit`, crashes and the reports of a sanitizer do that by themselves: call it before
 * `_exit`. */
void output_finish(void);
uint64_t output_dropped_lines(void); /* since the start */

#endif
