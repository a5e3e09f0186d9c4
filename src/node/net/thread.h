/*
 * Starts the threads without which a process cannot work. If the system has no thread to give,
 * these functions print the remedy, and end the process with exit code 1.
 */
#ifndef MOONCLAVE_NODE_NET_THREAD_H
#define MOONCLAVE_NODE_NET_THREAD_H

#include <uv.h>

/* Calls `run` in a new thread, which the caller must join. `purpose` completes the words "a thread
 * for" in the error message. */
uv_thread_t thread_start(const char *purpose, uv_thread_cb run, void *context);

/* Ends the process as thread_start does, for a thread that was to be started in another way.
 * `status` is an error code of libuv. */
_Noreturn void thread_fail(const char *purpose, int status);

/* Starts libuv's thread pool, unless an earlier call has. Call it on the main thread, before
 * anything uses the pool. The loop must run before it is closed. */
void thread_pool_start(uv_loop_t *loop);

#endif
