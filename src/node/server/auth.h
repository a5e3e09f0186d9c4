/*
 * Authentication of clients and of other nodes. replicated/request/access.h has the roles, and
 * operations.c has the role that each operation needs.
 *
 * With a secret file (--secret-file), nodes, commands and clients authenticate by TLS with a key
 * from that secret, or by a token. A client whose secret was removed from the file, or whose token
 * has expired, stays connected, but its requests are rejected. So the client knows that they were
 * not executed, and can send them again on a new connection. Long requests, such as a stream of
 * events, get no more data, and are closed.
 *
 * An HTTP client without a token of the cluster is anonymous, until api.authenticate says that it
 * is a user (users.h).
 *
 * Without a secret, every client that reaches the port has full access, except web pages: a browser
 * on this machine would send whatever any site tells it to. Browsers give such requests headers
 * that a page cannot change. A page that api.cors allows is anonymous. With or without a secret,
 * another site's request with a cookie is rejected.
 */
#ifndef MOONCLAVE_NODE_SERVER_AUTH_H
#define MOONCLAVE_NODE_SERVER_AUTH_H

#include "node/server/server.h"
#include "replicated/request/access.h"

/* ---- for the connections between nodes ---- */

/* Returns false if there is no secret, so that every client has full access. */
bool auth_required(const struct server *server);
/* Returns a TLS session for an incoming connection, which accepts keys from the secrets. The caller
 * owns it. */
struct tls *auth_accept(struct server *server);
/* Returns a TLS session with a node's key for an outgoing connection, or null if there is no
 * secret. The caller owns it. */
struct tls *auth_connect(struct server *server);
/* Returns true if the credential is still valid. Null is accepted, because such a connection was
 * made without a secret. */
bool auth_accepts(const struct server *server, const struct credential *credential);
/* Returns true for the credential that a node derives from the first secret in the file. */
bool auth_prefers(const struct server *server, const struct credential *credential);

/* ---- within server/ ---- */

/* The identity of a connection's client. */
struct principal {
    struct access access;
    /* the credential with which the client has authenticated; its identity is empty if there is
     * none */
    struct credential credential;
    /* when the credential became invalid; 0: it is valid, or there is none */
    uint64_t invalid_since_ms;
    struct blob *user; /* a reference, from which access.user borrows; or null */
    /* the counter of its user's streams, to which this client has added stream_count; or null */
    struct user_streams *streams;
    size_t stream_count;
    bool by_token_header; /* its last HTTP request had the header api.token_header */
    bool local;           /* the client uses the unix socket, and has full access */
    bool is_public;       /* the client uses the public port, and has at most the role write */
};

/* Reads the secret file and the certificate. */
enum error_code auth_open(struct server *server, struct error *error);
/* Reads the files again if they have changed. Call it once a second. Returns true if the secrets
 * are new. */
bool auth_reload(struct server *server);

/* Sets the identity of a new connection, from its TLS handshake if it had one. */
void auth_identify_stream(struct server *server, struct principal *principal,
                          const struct net_stream *stream);
/* Sets the identity from a token. If the token is not valid, fails with UNAUTHORIZED and makes the
 * client anonymous. */
enum error_code auth_identify_token(struct server *server, struct principal *principal,
                                    struct slice token, struct error *error);
/* Sets the identity from the headers. `for_app` means that the request is for a command, a query or
 * a route. Fails with UNAUTHORIZED if the token is not valid, and with FORBIDDEN if the request
 * comes from another site's page. */
enum error_code auth_identify_http(struct server *server, struct principal *principal,
                                   const struct http_request *http, bool for_app,
                                   struct error *error);
/* Returns true if some header holds a token, and this node cannot tell yet whether that header is
 * the app's api.token_header. */
bool auth_awaits_token_header(const struct server *server, const struct http_request *http);
/* Returns true if api.authenticate must identify the sender of this request. It is also true if the
 * request has credentials of its own, and this node cannot tell yet whether the app has that
 * function. */
bool auth_may_be_user(const struct server *server, const struct http_request *http);
/* Identifies the anonymous client as this user, a msgpack map, and takes a reference to it. Fails
 * with UNAUTHORIZED if the user has expired. */
enum error_code auth_identify_user(const struct server *server, struct principal *principal,
                                   struct blob *user, struct error *error);
/* The web page that has sent a request, and what a page of another origin may do. */
struct web_page {
    struct slice origin; /* empty: the request names none */
    bool by_node;        /* --http-origins allows the page, for every path */
    bool by_app;         /* api.cors allows it, which counts only for the app's paths */
    bool with_cookies;   /* api.cors also allows its credentials */
};
struct web_page auth_page(const struct server *server, const struct http_request *http);

/* Makes the client anonymous if its token has expired or was revoked. Call it before a client that
 * was identified earlier is served, or is sent more data. Returns false if the client has lost the
 * identity that it had. */
bool auth_recheck(struct server *server, struct principal *principal);
/* Does auth_recheck, and also checks the client's secret if `secrets_changed`. Returns true, once,
 * when the client has been without its identity for the grace period. */
bool auth_grace_has_ended(struct server *server, struct principal *principal, bool secrets_changed);
/* Checks a request that was admitted earlier. Fails with UNAUTHORIZED if its token or secret is no
 * longer valid. */
enum error_code auth_still_valid(const struct server *server, const struct access *access,
                                 struct error *error);

#endif
