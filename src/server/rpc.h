/* Connections of msgpack-RPC clients. */
#ifndef MOONCLAVE_SERVER_RPC_H
#define MOONCLAVE_SERVER_RPC_H

#include "server/server.h"

/* Takes the stream, with its first bytes still unread. `local`: it came from the unix socket. */
void rpc_accept(struct server *server, struct net_stream *stream, bool local);
/* Resumes the clients whose next request has waited for the roles of api.lua. */
void rpc_resume_all(struct server *server);

#endif
