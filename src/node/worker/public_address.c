/* See public_address.h. */
#include "node/worker/public_address.h"

#include <netinet/in.h>
#include <stdint.h>
#include <string.h>

struct range {
    uint8_t prefix[16];
    unsigned bits; /* 0 ends a list */
};

static const struct range special_ipv4[] = {
    {{0}, 8},                 /* this host */
    {{10}, 8},                /* private */
    {{100, 64}, 10},          /* carrier-grade NAT */
    {{127}, 8},               /* loopback */
    {{168, 63, 129, 16}, 32}, /* the host of a virtual machine in Azure */
    {{169, 254}, 16},         /* link-local, including the metadata services of clouds */
    {{172, 16}, 12},          /* private */
    {{192, 0, 0}, 24},        /* protocol assignments */
    {{192, 0, 2}, 24},        /* documentation */
    {{192, 88, 99}, 24},      /* 6to4 relays */
    {{192, 168}, 16},         /* private */
    {{198, 18}, 15},          /* benchmarks */
    {{198, 51, 100}, 24},     /* documentation */
    {{203, 0, 113}, 24},      /* documentation */
    {{224}, 3},               /* multicast, reserved and broadcast */
    {{0}, 0},
};

static const struct range special_ipv6[] = {
    {{0x00}, 3},                    /* below global unicast, including loopback */
    {{0x20, 0x01}, 23},             /* protocol assignments, including Teredo tunnels */
    {{0x20, 0x01, 0x0d, 0xb8}, 32}, /* documentation */
    {{0x20, 0x02}, 16},             /* 6to4 tunnels */
    {{0x3f, 0xff}, 20},             /* documentation */
    {{0x40}, 2},                    /* reserved */
    {{0x80}, 1},                    /* reserved, unique local, link-local and multicast */
    {{0}, 0},
};

static const struct range ipv4_in_ipv6[] = {
    {{[10] = 0xff, 0xff}, 96},      /* mapped */
    {{0x00, 0x64, 0xff, 0x9b}, 96}, /* NAT64 */
    {{0}, 0},
};

static bool is_in(const uint8_t *ip, const struct range *ranges)
{
    for (const struct range *at = ranges; at->bits > 0; at++) {
        const unsigned bytes = at->bits / 8, rest = at->bits % 8;
        if (memcmp(ip, at->prefix, bytes) == 0 &&
            (rest == 0 || (ip[bytes] ^ at->prefix[bytes]) >> (8 - rest) == 0))
            return true;
    }
    return false;
}

bool address_is_public(const struct sockaddr *address)
{
    if (address->sa_family == AF_INET) {
        const struct sockaddr_in *ipv4 = (const void *)address;
        return !is_in((const uint8_t *)&ipv4->sin_addr, special_ipv4);
    }
    if (address->sa_family != AF_INET6) return false;
    const struct sockaddr_in6 *ipv6 = (const void *)address;
    const uint8_t *ip = ipv6->sin6_addr.s6_addr;
    return is_in(ip, ipv4_in_ipv6) ? !is_in(ip + 12, special_ipv4) : !is_in(ip, special_ipv6);
}
