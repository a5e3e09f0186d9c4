/*
 * io_uring beside libuv's loop: one system call for many sockets, and a file write that needs no thread.
 *
 * Sockets never wait in a ring. libuv finds out which are ready, and a batch is complete when its system call returns.
 * So nothing has to be cancelled, and the connections of a killed process close at once. Receives that stay in the ring
 * (multishot) were measured, and were not cheaper. The file write has its own ring, which the loop polls.
 */
#include "net/internal.h"

#include "base/log.h"
#include "base/memory.h"

#include <assert.h>
#include <liburing.h>
#include <stdlib.h>
#include <string.h>

#define SOCKET_FLAGS (MSG_DONTWAIT | MSG_NOSIGNAL)

struct net_ring {
    struct io_uring sockets, file;
    uv_poll_t poll;
    bool writing;
};

/* Submits what is prepared, and waits until `count` results are there. */
static void submit(struct io_uring *ring, unsigned count)
{
    do {
        int status = io_uring_submit_and_wait(ring, count);
        if (status >= 0 || status == -EINTR) continue;
        log_write(LOG_LEVEL_ERROR, "net", "io_uring has failed: %s: start with --io-uring=false", strerror(-status));
        abort();
    } while (io_uring_sq_ready(ring) > 0 || io_uring_cq_ready(ring) < count);
}

/* ---- sockets ---- */

static void transfer_alone(struct net_transfer *transfer, enum net_direction direction)
{
    const uv_buf_t *bytes = &transfer->bytes;
    int socket = stream_descriptor(transfer->stream);
    transfer->result = direction == NET_SEND ? send(socket, bytes->base, bytes->len, SOCKET_FLAGS)
                                             : recv(socket, bytes->base, bytes->len, SOCKET_FLAGS);
    if (transfer->result < 0) transfer->result = -errno;
}

void net_transfer(struct net *net, enum net_direction direction, struct net_transfer *transfers, unsigned count)
{
    assert(count <= NET_BATCH);
    if (net->ring == NULL || count < 2) {
        for (unsigned i = 0; i < count; i++) transfer_alone(&transfers[i], direction);
        return;
    }
    struct io_uring *ring = &net->ring->sockets;
    for (struct net_transfer *transfer = transfers; transfer < transfers + count; transfer++) {
        struct io_uring_sqe *request = io_uring_get_sqe(ring);
        int socket = stream_descriptor(transfer->stream);
        if (direction == NET_SEND)
            io_uring_prep_send(request, socket, transfer->bytes.base, transfer->bytes.len, SOCKET_FLAGS);
        else
            io_uring_prep_recv(request, socket, transfer->bytes.base, transfer->bytes.len, SOCKET_FLAGS);
        io_uring_sqe_set_data(request, transfer);
    }
    submit(ring, count);
    unsigned head;
    struct io_uring_cqe *done;
    io_uring_for_each_cqe(ring, head, done) ((struct net_transfer *)io_uring_cqe_get_data(done))->result = done->res;
    io_uring_cq_advance(ring, count);
    net->counters.batches++;
}

/* ---- the file ---- */

void net_file_write(struct net *net, int descriptor, uint64_t offset, const void *data, size_t size)
{
    struct net_ring *ring = net->ring;
    assert(!ring->writing && size <= INT32_MAX);
    ring->writing = true;
    io_uring_prep_write(io_uring_get_sqe(&ring->file), descriptor, data, (unsigned)size, offset);
    submit(&ring->file, 0);
    net->counters.file_writes++;
}

void net_file_collect(struct net *net)
{
    struct net_ring *ring = net->ring;
    struct io_uring_cqe *done;
    if (ring == NULL || !ring->writing || io_uring_peek_cqe(&ring->file, &done) != 0) return;
    int result = done->res;
    io_uring_cqe_seen(&ring->file, done);
    ring->writing = false;
    net->hooks.written(net->hooks.context, result);
}

void net_file_wait(struct net *net)
{
    while (net->ring != NULL && net->ring->writing) {
        submit(&net->ring->file, 1);
        net_file_collect(net);
    }
}

static void file_ready(uv_poll_t *poll, int status, int events)
{
    (void)status, (void)events;
    net_file_collect(poll->data);
}

/* ---- opening and closing ---- */

/* Returns 0 or -errno. Before Linux 5.12, a request may wait for a socket in spite of MSG_DONTWAIT. */
static int open_queue(struct io_uring *ring, unsigned size)
{
    int status = io_uring_queue_init(size, ring, 0);
    if (status != 0 || ring->features & IORING_FEAT_NATIVE_WORKERS) return status;
    io_uring_queue_exit(ring);
    return -ENOSYS;
}

const char *net_ring_open(struct net *net)
{
    struct net_ring *ring = memory_zero(1, sizeof *ring);
    int status = open_queue(&ring->sockets, NET_BATCH);
    if (status == 0 && (status = open_queue(&ring->file, 2)) != 0) io_uring_queue_exit(&ring->sockets);
    if (status != 0) {
        memory_free(ring);
        return strerror(-status);
    }
    status = uv_poll_init(net->loop, &ring->poll, ring->file.ring_fd);
    assert(status == 0);
    ring->poll.data = net;
    uv_poll_start(&ring->poll, UV_READABLE, file_ready);
    net->ring = ring;
    return NULL;
}

bool net_has_ring(const struct net *net)
{
    return net->ring != NULL;
}

void net_ring_close(struct net *net)
{
    struct net_ring *ring = net->ring;
    if (ring == NULL) return;
    assert(!ring->writing);
    net->ring = NULL;
    ring->poll.data = ring;
    uv_close((uv_handle_t *)&ring->poll, net_free_data);
    io_uring_queue_exit(&ring->sockets);
    io_uring_queue_exit(&ring->file);
}
