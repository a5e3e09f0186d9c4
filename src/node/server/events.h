/*
 * The events of this node (node/host/event.h). They are numbered from 1 since the start of the
 * process, and the newest are kept in a ring. subscribers.c sends them to clients and to
 * api.on_event.
 */
#ifndef MOONCLAVE_NODE_SERVER_EVENTS_H
#define MOONCLAVE_NODE_SERVER_EVENTS_H

#include "node/server/server.h"

/* Records an event. `data` is a msgpack map, which is copied. May be called from within the
 * host. */
void events_note(struct server *server, enum event_type type, struct slice data);
/* Records a DENIED or AUDIT event. `identity` is "" for a client without a token, `user_id` is
 * empty unless the client is a signed-in user, and `asked` names its request. */
void events_audit(struct server *server, enum event_type type, const char *identity,
                  struct slice user_id, struct slice asked, const char *address);
/* Returns true if this identity has asked for the same from the same host within a minute of an
 * earlier call that returned false. The arguments are those of events_audit. */
bool events_continues_series(struct server *server, const char *identity, struct slice asked,
                             const char *address);
/* Records the EXEC event for the body of a one-off transaction, unless that is a dry run. */
void events_exec(struct server *server, const char *identity, struct slice body,
                 const char *address);
/* Serves the subscribers at the end of the event loop iteration. Call it when a worker may have
 * become able to take events. */
void events_wake(struct server *server);

#endif
