/*
 * Writes to stderr without waiting for its reader, so that a stalled pipe, socket or terminal
 * cannot stop a node. The logger drops and counts the lines that are rejected here.
 *
 * Ordinary lines may fill only a part of the kernel's buffer for a pipe or a socket. The rest is a
 * reserve for the message of a fatal error or a failed assertion, which the reader can then fetch
 * even after the process has ended.
 */
#ifndef MOONCLAVE_BASE_STDERR_H
#define MOONCLAVE_BASE_STDERR_H

#include <stddef.h>

/* From now on, stderr_write does not wait. Call it once, before threads start. Programs that do not
 * call it, such as the commands of the CLI, wait for their reader as usual. */
void stderr_stop_waiting(void);
/* Returns a descriptor for the stderr that the process was started with, for child processes. */
int stderr_inherited(void);
/* Writes one line, which ends in a newline. Returns false if the line was not written completely.
 * Any thread may call it. */
bool stderr_write(const char *line, size_t size);
/* Lets the following lines use the reserve, because the process is about to end. If stderr is full,
 * waits up to a second for the reader. */
void stderr_prepare_exit(void);

#endif
