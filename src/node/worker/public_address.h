/* Tells addresses of the public internet from all others, for http.request's `public_only`. */
#ifndef MOONCLAVE_NODE_WORKER_PUBLIC_ADDRESS_H
#define MOONCLAVE_NODE_WORKER_PUBLIC_ADDRESS_H

#include <sys/socket.h>

/* Returns true for a globally reachable unicast address of IPv4 or IPv6 (RFC 6890). An IPv4 address
 * that is mapped to IPv6, or has the well-known prefix of NAT64, is judged as that IPv4 address. */
bool address_is_public(const struct sockaddr *address);

#endif
