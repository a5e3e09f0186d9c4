/*
 * What clients can ask of a node: one row for each operation, used for HTTP (routes.c) and msgpack-RPC
 * (clients.c). An app's commands and queries can also be called by their own names, unless a row has that name.
 */
#ifndef MOONCLAVE_SERVER_OPERATIONS_H
#define MOONCLAVE_SERVER_OPERATIONS_H

#include "node/internal.h"

enum operation_does {
    OPERATION_ASKS,        /* the host: a request of the kind `asks` */
    OPERATION_TELLS,       /* answered at once by this node: `tell` */
    OPERATION_BACKUP,      /* backup.c */
    OPERATION_HISTORY,     /* ... a history instead */
    OPERATION_BACKUP_READ, /* ... its next bytes, over msgpack-RPC */
    OPERATION_OVERVIEW,    /* overview.c */
    OPERATION_STATE,       /* browse.c */
    OPERATION_EVENTS,      /* events.c */
    OPERATION_METRICS,     /* the same as text, over HTTP */
    OPERATION_OPENAPI,     /* script/openapi.h, over HTTP */
    OPERATION_EVAL,        /* console.c */
    OPERATION_CANCEL,      /* ... ends the Lua that runs */
    OPERATION_AUTH,        /* tells who the client is */
    OPERATION_EXPECT,      /* tells which cluster the client means */
};

struct operation {
    enum role role;     /* that one needs */
    const char *method; /* of msgpack-RPC; null: there is none. Where it ends in '/', a name follows */
    const char *verbs;  /* of HTTP: "GET, HEAD" */
    const char *path;   /* of HTTP; null: there is none. Where it ends in '/', a name, an id or a number follows */
    enum operation_does does;
    enum request_kind asks;
    enum session_action session;
    bool (*tell)(struct node *node, struct buffer *out); /* one msgpack value; false: HTTP says 503 */
};

/* Null: no such row. *rest: what follows the text of the row; for a method like "admin/add" what follows the '/'. */
const struct operation *operation_of_method(struct slice method, struct slice *rest);
/* The first row with this path; operation_beside returns the next one, for other verbs, or null. */
const struct operation *operation_of_path(struct slice path, struct slice *rest);
const struct operation *operation_beside(const struct operation *operation);
const struct operation *operation_with_verb(const struct operation *operation, struct slice verb); /* null: no row */

/* Who may call it. Null is allowed: a command, query or route of the app. */
enum operation_access {
    ACCESS_CLIENTS,   /* clients of the app */
    ACCESS_OPERATORS, /* about the node or the cluster */
    ACCESS_LOCAL,     /* only over the unix socket */
};
enum operation_access operation_access(const struct operation *operation);
enum metrics_route operation_route(const struct operation *operation); /* of HTTP; null: METRICS_APP */

/* The functions of rows that have files of their own. */
bool tell_status(struct node *node, struct buffer *out);  /* status.c */
bool tell_health(struct node *node, struct buffer *out);  /* health.c: false where no leader is known */
bool tell_metrics(struct node *node, struct buffer *out); /* metrics.c: text, not a value */

/* Writes what the operation of that method tells, for scripts on the node: a port of their VMs. */
void operation_tell(void *node, const char *method, struct buffer *out);

#endif
