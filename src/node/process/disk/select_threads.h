/*
 * The threads that run SELECTs on the tables' file (host_ports.select). Only the event loop's
 * thread calls these functions, except for the two that the file's writer calls.
 */
#ifndef MOONCLAVE_NODE_PROCESS_DISK_SELECT_THREADS_H
#define MOONCLAVE_NODE_PROCESS_DISK_SELECT_THREADS_H

#include "node/host/host.h"
#include "node/net/net.h"

struct select_threads;

/* `folder` has the tables' file. The threads call net_wake when a SELECT has ended. */
struct select_threads *select_threads_new(uv_loop_t *loop, struct net *net, const char *folder);
/* Ends all SELECTs without a report, and closes their connections. The memory is freed when the
 * loop next runs. */
void select_threads_close(struct select_threads *threads);
/* For the writer: see exclude_readers and make_way in node/tables/tables.h. */
void select_threads_exclude(struct select_threads *threads, bool excluded);
bool select_threads_make_way(struct select_threads *threads);

void select_threads_submit(struct select_threads *threads, const struct host_select *select);
/* token 0: all SELECTs that are waiting */
void select_threads_cancel(struct select_threads *threads, uint64_t token);
/* Returns the last result of sql_reader_measure, or no bytes if there is none, and begins to
 * measure again if that is due. The bytes are valid until select_threads_collect. */
struct slice select_threads_sizes(struct select_threads *threads);
/* Reports the SELECTs that have ended to the host. */
void select_threads_collect(struct select_threads *threads, struct host *host);

#endif
