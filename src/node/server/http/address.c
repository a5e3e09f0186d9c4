/*
 * Finds the address of an HTTP client, which may be behind proxies.
 *
 * Each proxy appends the address of its own client to X-Forwarded-For, and anything to the left of
 * that may be invented. So the header is read from the right, for as long as the sender is in
 * --trusted-proxies. Loopback is not trusted by default: a tunnel on this machine passes on an
 * invented header unchanged.
 */
#include "base/hash.h"
#include "base/memory.h"
#include "node/server/http/web.h"
#include "node/server/options.h"

#include <strings.h>

struct subnet {
    struct in6_addr ip; /* an IPv4 address is mapped: ::ffff:10.0.0.1 */
    uint64_t bits;
};

/* Parses an address, and removes its brackets, its port and the prefix of a mapped IPv4 address
 * from *text. */
static bool parse(struct slice *text, struct in6_addr *ip)
{
    char copy[64];
    if (memchr(text->data, '[', text->size) != NULL) {
        slice_split(text, '[');
        *text = slice_split(text, ']');
    }
    if (text->size > 7 && strncasecmp((const char *)text->data, "::ffff:", 7) == 0 &&
        memchr(text->data, '.', text->size) != NULL)
        *text = slice_of(text->data + 7, text->size - 7);
    if (slice_to_text(*text, copy, sizeof copy) && uv_inet_pton(AF_INET6, copy, ip) == 0)
        return true;
    *ip = (struct in6_addr){.s6_addr = {[10] = 0xff, 0xff}};
    *text = slice_split(text, ':');
    return slice_to_text(*text, copy, sizeof copy) &&
           uv_inet_pton(AF_INET, copy, ip->s6_addr + 12) == 0;
}

enum error_code address_read_proxies(struct server *server, struct error *error)
{
    server->proxies = memory_zero(server->options.proxy_count + 1, sizeof *server->proxies);
    for (size_t i = 0; i < server->options.proxy_count; i++) {
        struct subnet *net = &server->proxies[i];
        struct slice bits = slice_text(server->options.proxies[i]), host = slice_split(&bits, '/');
        bool valid = parse(&host, &net->ip) && (bits.size == 0 || options_number(bits, &net->bits));
        net->bits += bits.size == 0 ? 128 : IN6_IS_ADDR_V4MAPPED(&net->ip) ? 96 : 0;
        if (!valid || net->bits > 128)
            return error_set(error, ERROR_USAGE,
                             "--trusted-proxies %s: give an IP address, or a range like 10.0.0.0/8",
                             server->options.proxies[i]);
    }
    return ERROR_OK;
}

static bool is_proxy(const struct server *server, const struct in6_addr *ip)
{
    for (size_t i = 0; i < server->options.proxy_count; i++) {
        const struct subnet *net = &server->proxies[i];
        size_t bytes = net->bits / 8, rest = net->bits % 8;
        if (memcmp(ip, &net->ip, bytes) == 0 &&
            (rest == 0 || (ip->s6_addr[bytes] ^ net->ip.s6_addr[bytes]) >> (8 - rest) == 0))
            return true;
    }
    return false;
}

/* Replaces the address of a proxy with that of its client, for each item of one header line.
 * Returns false if it has stopped before the start of the line. */
static bool follow(const struct server *server, struct slice line, struct slice *address,
                   struct in6_addr *ip)
{
    for (size_t end = line.size, at; end > 0; end = at > 0 ? at - 1 : 0) {
        for (at = end; at > 0 && strchr(", \t", line.data[at - 1]) == NULL;)
            at--;
        struct slice item = slice_of(line.data + at, end - at);
        struct in6_addr next;
        if (item.size == 0) continue;
        if (!is_proxy(server, ip) || !parse(&item, &next)) return false;
        *address = item;
        *ip = next;
    }
    return true;
}

struct slice address_find(struct connection *connection, const struct http_request *http)
{
    struct slice address = slice_text(net_stream_name(connection->stream));
    struct in6_addr ip;
    (void)parse(&address, &ip);
    for (size_t i = http->header_count; i-- > 0;) {
        if (slice_is(http->headers[i].name, "x-forwarded-for") &&
            !follow(connection->server, http->headers[i].value, &address, &ip))
            break;
    }
    /* One IPv6 subscriber has a whole /64. */
    size_t size = IN6_IS_ADDR_V4MAPPED(&ip) ? 16 : 8;
    connection->address_key = hash_bytes(&ip, size) >> 3 | CLIENT_ADDRESS;
    return address;
}
