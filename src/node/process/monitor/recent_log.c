/*
 * The newest lines of this process's log, for `moonclave log`. They are copies of the plain lines,
 * which base/log.c has already cleaned of secrets, newlines and control characters. Like the log,
 * the ring belongs to the process, and any thread writes to it.
 */
#include "node/process/monitor/monitor.h"

#include "base/msgpack/mp.h"
#include "node/protocol/wire/wire.h"

#include <assert.h>
#include <pthread.h>
#include <string.h>

static constexpr size_t RING_BYTES = 256 << 10;
static_assert(RING_BYTES <= WIRE_REPORT_MAX / 2, "the lines must fit in a reply to another node");

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static char ring[RING_BYTES];
static uint64_t written; /* the bytes since the start, including those that are overwritten */

static void keep(const char *line, size_t size)
{
    assert(size <= RING_BYTES);
    pthread_mutex_lock(&mutex);
    const size_t at = written % RING_BYTES, first = size < RING_BYTES - at ? size : RING_BYTES - at;
    memcpy(ring + at, line, first);
    memcpy(ring, line + first, size - first);
    written += size;
    pthread_mutex_unlock(&mutex);
}

void recent_log_start(void)
{
    log_copy = keep;
}

bool recent_log_write(void *, struct buffer *out)
{
    /* A failed allocation logs, so none may happen under the mutex. */
    struct buffer copy = {0};
    buffer_reserve(&copy, RING_BYTES);

    pthread_mutex_lock(&mutex);
    const size_t at = written % RING_BYTES;
    const bool is_full = written >= RING_BYTES;
    if (is_full) buffer_append(&copy, ring + at, RING_BYTES - at);
    buffer_append(&copy, ring, at);
    pthread_mutex_unlock(&mutex);

    /* The rest of an overwritten line may be a client's text that looks like a whole line. */
    struct slice lines = buffer_slice(&copy);
    if (is_full) (void)slice_split(&lines, '\n');
    mp_write_string(out, lines);
    buffer_deinit(&copy);
    return true;
}
