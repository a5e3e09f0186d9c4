/* See box.h. A state is WATCHED plus what the receiver has taken from the socket, or the size of the bytes. */
#include "net/box.h"

#include <sched.h>
#include <string.h>
#include <uv.h>

#define WATCHED (UINT64_C(1) << 63)

bool box_put(struct box *box, struct slice bytes)
{
    uint64_t watched = WATCHED | box->streamed;
    if (box->state == watched && bytes.size <= BOX_BYTES) {
        memcpy(box->bytes, bytes.data, bytes.size);
        if (atomic_compare_exchange_strong(&box->state, &watched, bytes.size)) return true;
    }
    box->streamed += bytes.size;
    return false;
}

/* Yields, because the sender may need this processor. */
void box_watch(struct box *box, uint64_t received, uint64_t wait_us, struct buffer *in)
{
    uint64_t until_ns = uv_hrtime() + wait_us * 1000;
    box->state = WATCHED | received;
    while (box->state >= WATCHED && box->streamed == received && uv_hrtime() < until_ns) sched_yield();
    uint64_t size = atomic_exchange(&box->state, 0);
    if (size <= BOX_BYTES) buffer_append(in, box->bytes, size);
}
