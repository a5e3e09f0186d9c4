/*
 * Looks up host names. The system's resolver blocks, perhaps for many seconds, and cannot be
 * interrupted. Each lookup therefore gets a thread of its own, which nothing ever waits for. In
 * libuv's pool, two slow lookups would hold up all others, and any would delay the process's exit.
 */
#include "node/net/internal.h"

#include "base/memory.h"

#include <assert.h>
#include <errno.h>
#include <netdb.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

#define STACK_BYTES (512u << 10)

/* The thread and the loop share a lookup, and the last of them to release it frees it. */
struct net_lookup {
    uv_async_t ended;
    net_lookup_done done;
    void *context;
    char *host;
    uint16_t port;

    pthread_mutex_t mutex; /* for the next two fields */
    int reference_count;
    bool is_closed; /* `ended` must no longer be signalled */

    /* The thread writes these before it signals `ended`. */
    int status;
    struct net_addresses addresses;
};

/* A hosts file may list an address twice. */
static void copy_distinct(struct net_addresses *addresses, const struct addrinfo *found)
{
    for (; found != NULL && addresses->count < NET_ADDRESSES_MAX; found = found->ai_next) {
        struct sockaddr_storage *address = &addresses->items[addresses->count];
        memset(address, 0, sizeof *address);
        memcpy(address, found->ai_addr, found->ai_addrlen);
        size_t same = 0;
        while (memcmp(&addresses->items[same], address, sizeof *address) != 0)
            same++;
        if (same == addresses->count) addresses->count++;
    }
}

int net_resolve(const char *host, uint16_t port, struct net_addresses *addresses)
{
    char service[8];
    snprintf(service, sizeof service, "%u", (unsigned)port);
    addresses->count = 0;

    struct addrinfo *found;
    switch (getaddrinfo(host, service, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found)) {
    case 0: break;
    case EAI_AGAIN: return UV_EAI_AGAIN;
    case EAI_NODATA: return UV_EAI_NODATA;
    case EAI_NONAME: return UV_EAI_NONAME;
    case EAI_SYSTEM: return errno != 0 ? uv_translate_sys_error(errno) : UV_EAI_FAIL;
    default: return UV_EAI_FAIL;
    }

    copy_distinct(addresses, found);
    freeaddrinfo(found);
    return 0;
}

static void release(struct net_lookup *lookup)
{
    pthread_mutex_lock(&lookup->mutex);
    bool is_last = --lookup->reference_count == 0;
    pthread_mutex_unlock(&lookup->mutex);
    if (!is_last) return;

    pthread_mutex_destroy(&lookup->mutex);
    memory_free(lookup->host);
    memory_free(lookup);
}

static void *run_in_thread(void *context)
{
    struct net_lookup *lookup = context;
    lookup->status = net_resolve(lookup->host, lookup->port, &lookup->addresses);

    pthread_mutex_lock(&lookup->mutex);
    if (!lookup->is_closed) uv_async_send(&lookup->ended);
    pthread_mutex_unlock(&lookup->mutex);
    release(lookup);
    return NULL;
}

static void handle_closed(uv_handle_t *handle)
{
    release(handle->data);
}

void net_lookup_cancel(struct net_lookup *lookup)
{
    pthread_mutex_lock(&lookup->mutex);
    lookup->is_closed = true;
    pthread_mutex_unlock(&lookup->mutex);
    uv_close((uv_handle_t *)&lookup->ended, handle_closed);
}

static void ended(uv_async_t *async)
{
    struct net_lookup *lookup = async->data;
    net_lookup_cancel(lookup); /* It stays allocated until the handle has closed. */
    lookup->done(lookup->context, lookup->status, &lookup->addresses);
}

struct net_lookup *net_lookup_start(struct net *net, const char *host, uint16_t port,
                                    net_lookup_done done, void *context)
{
    struct net_lookup *lookup = memory_alloc(sizeof *lookup);
    *lookup = (struct net_lookup){.done = done,
                                  .context = context,
                                  .host = memory_copy_text(host),
                                  .port = port,
                                  .reference_count = 2};
    pthread_mutex_init(&lookup->mutex, NULL);
    int status = uv_async_init(net->loop, &lookup->ended, ended);
    assert(status == 0); /* It shares the descriptor of net->async. */
    lookup->ended.data = lookup;

    pthread_t thread;
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    status = pthread_create(&thread, &attributes, run_in_thread, lookup);
    pthread_attr_destroy(&attributes);
    if (status == 0) return lookup;

    release(lookup);
    net_lookup_cancel(lookup);
    return NULL;
}
