/*
 * Requests and replies, which every layer passes on, and the HTTP exchange that scripts and the
 * HTTP layer share.
 */
#ifndef MOONCLAVE_REPLICATED_REQUEST_REQUEST_H
#define MOONCLAVE_REPLICATED_REQUEST_REQUEST_H

#include "base/buffer.h"
#include "base/error.h"
#include "raft/types/provenance.h"
#include "replicated/request/access.h"

#include <stdint.h>

/* Frozen numbers: they are sent on the wire. SESSION opens, renews or closes a session;
 * session_body_write writes its body. KEYED is a command whose (session, sequence) is the digest of
 * an idempotency key (request_key). ADMIN is about the cluster itself, [action, arguments]:
 * guide/http.md and guide/endpoints.md list the actions. */
enum request_kind {
    REQUEST_COMMAND = 0,
    REQUEST_QUERY = 1,
    REQUEST_SESSION = 2,
    REQUEST_KEYED = 3,
    REQUEST_ADMIN = 4,
    REQUEST_LIVE = 5, /* see below; never sent to another node */
};

/* A query's consistency. LEASE is served as LINEARIZABLE where leases are off. */
enum consistency { CONSISTENCY_LINEARIZABLE = 0, CONSISTENCY_LEASE = 1, CONSISTENCY_STALE = 2 };

/* `body` is the canonical msgpack array [name, arguments]: for a command, exactly the payload of
 * its log entry, encoded once by its sender. Its caller may follow (call_add_caller).
 * Borrowed for the call. */
struct request {
    enum request_kind kind;
    enum consistency consistency;
    uint64_t session;  /* 0: none. SESSION: the one to renew or close */
    uint64_t sequence; /* from 1 to INT64_MAX in a session: repeating it returns the first reply */
    uint32_t timeout_ms; /* 0: the setting request_timeout_ms */
    struct slice body;
    /* a fence: only this node may execute the request, and only if this is its host_fence_term; 0:
     * any leader may. Between nodes, it is Raft's term instead (node/host/requests/forward.c) */
    uint64_t term;
    /* for a command from api.lua, the system_epoch_index in which its code began to run. The
     * command is rejected if a restore has ended that epoch; 0: it may be applied in any epoch */
    uint64_t epoch_index;
    struct provenance provenance; /* logged only for SESSION, KEYED, and a command in a session */
    /* the client against whose shares the request counts (base/shares.h), or 0 */
    uint64_t client;
    bool immediate;     /* LIVE: its minimum interval applies only after a slow run */
    bool interruptible; /* LIVE, from a handler: see pending_set_wait in node/server/pending.h */
    /* A stale QUERY by which an operator inspects this node. It runs even if the node has no app,
     * or if its state has diverged or is disputed. */
    bool inspects;
    /* the map of the user as whom an admin calls, until the server has added it to the body */
    struct slice as_user;
    /* the host_app_index of the app whose access rules have admitted the call, which may run only
     * in that app (node/host/requests/app_rules.c); 0: it may run in any */
    uint64_t app_index;
    /* how long ago an earlier app's api.lua began to serve the client; 0: none has */
    uint64_t api_age_ms;
};

/* Appends the caller to a call, which is the short msgpack array from the offset `start` to the end
 * of the buffer. A caller has up to two elements: the map of a user, and the string "ROLE.NAME" of
 * any other client. An admin who calls as a user has both. The app's own calls, whose role is
 * UNSET, have neither. */
void call_add_caller(struct buffer *out, size_t start, const struct access *access);
/* Reads the name at the start of a body. Returns false if there is none. */
bool call_name(struct slice body, struct slice *name);
/* Returns the bytes of a body's name and arguments. *caller is the rest, which may be empty. */
struct slice call_split(struct slice body, struct slice *caller);
/* Returns the map of a caller's user, or no bytes. */
struct slice caller_user(struct slice caller);
/* Returns the role of a caller. *name is the name of its token, the id of its user, or empty. */
struct slice caller_role(struct slice caller, struct slice *name);
/* Returns the access_owner of a caller, or 0 if the app itself has made the call. */
uint64_t caller_owner(struct slice caller);

/* If `code` is OK, `body` is the result as one msgpack value. Otherwise it is a msgpack map with at
 * least "code" and "message", and for REJECTED its "code" is the app's own. Borrowed for the
 * call. */
struct reply {
    enum error_code code;
    struct slice body;
    uint64_t index; /* of the log entry whose result this is; 0: there is none, or it is unknown */
};

/* Returns true if an app's own error may use this HTTP `status`, which must be from 400 to 599. */
bool request_is_error_status(int64_t status);
/* Returns the HTTP status for an app's own error code. That is 409, unless a built-in code has the
 * same name and a status below 500: "bad_request" gives 400. */
int request_rejection_status(struct slice code);
int reply_http_status(const struct reply *reply);
/* Returns true for the HTTP statuses that tell a client that its request has had no effect. */
bool request_status_denies_effect(int status);
/* Writes the body of an error reply: {"code": ..., "message": ...}. The code is the one for clients
 * (error_for_client). A null message means the default message of `code`. */
void reply_write_error(struct buffer *out, enum error_code code, const char *message);
/* Like reply_write_error, but adds the `id` of a line in the node's log, unless that is empty. */
void reply_write_logged(struct buffer *out, enum error_code code, const char *id,
                        const char *message);
/* Replaces the contents of `out` with the body of an error, in which `message` replaces the old
 * one. */
void reply_with_message(struct slice body, struct slice message, struct buffer *out);
/* Appends the body of an error for a request that may have had an effect before that error. The
 * message then says so, and a field `status` becomes 504. The code and the other fields stay. */
void reply_write_uncertain(struct buffer *out, struct slice body);
/* Returns the body of a command's reply as its caller gets it: the message of a failure ends with
 * its advice (base/advice.h). The result borrows from the reply or from `scratch`. */
struct slice reply_with_advice(const struct reply *reply, struct buffer *scratch);

/* ---- exactly once ---- */

#define REQUEST_KEY_MAX 255 /* bytes of an idempotency key */

/* Returns true if this reply to a command is the response to every attempt with the same sequence
 * or key. Only such replies are kept. They are the app's results, failures and rejections, except
 * for rejections that mean "try again". */
bool reply_is_final(const struct reply *reply);

/* Makes a command KEYED. `nth` distinguishes several commands with one key, and counts from 0.
 * Fails with BAD_REQUEST if the key is empty, or longer than REQUEST_KEY_MAX. */
enum error_code request_key(struct request *request, struct slice key, uint64_t nth,
                            struct error *error);

enum session_action { SESSION_OPEN, SESSION_RENEW, SESSION_CLOSE, SESSION_OPEN_SPARE };

/* The body of a SESSION request, which becomes its entry's payload: ["open"], ["renew",
 * acknowledged], ["close"] or, from level 8 on, ["spare"]. The client has received the replies up
 * to sequence `acknowledged`, and will not ask for them again. */
void session_body_write(struct buffer *out, enum session_action action, uint64_t acknowledged);
/* Parses such a body. Returns false if it is not valid. */
bool session_body_read(struct slice body, enum session_action *action, uint64_t *acknowledged);

/* ---- live queries ---- */

/* A LIVE request is answered when the query's result differs from the one that a tag names, with
 * {"changed": true, "index", "result" or "error", "tag"}; or when its wait is over, with
 * {"changed": false, "index", "tag"}. timeout_ms limits only the time until the node can begin. */
#define LIVE_WAIT_MS_MAX 600000
#define LIVE_TAG_MAX     48 /* bytes of its text, with the final zero */
struct live_tag {
    uint64_t index;
    uint64_t hash;   /* of the result; 0: there is no tag */
    uint32_t origin; /* the process that made the tag */
};
void live_tag_write(struct buffer *out, const struct live_tag *tag); /* as a msgpack string */
/* Parses a tag, where empty text means no tag. Returns an error message, or null. */
const char *live_tag_read(struct slice text, struct live_tag *tag);
/* Appends the tag and the wait to the body of a query, which makes it the body of a LIVE
 * request. */
void live_body_end(struct buffer *body, struct slice tag, uint64_t wait_ms);
/* Splits the body of a LIVE request, and sets *body to the body of its query. Returns an error
 * message, or null. */
const char *live_body_read(struct slice *body, struct live_tag *tag, uint64_t *wait_ms);

/* An HTTP exchange, as scripts see it. All borrowed for the call. */
struct http_header {
    struct slice name; /* lower case */
    struct slice value;
};

struct http_request {
    struct slice method; /* "GET" */
    struct slice path;   /* as sent, not decoded, without the query: "/kv/a%20b" */
    struct slice query;  /* as sent, not decoded, without the question mark */
    const struct http_header *headers;
    size_t header_count;
    struct slice body;
    struct slice address;        /* the client's, without the port */
    const struct access *access; /* who the client is, and its role; null: not known */
    uint64_t client; /* a hash of the user or anonymous address; 0: the client has a token */
    struct slice id; /* from the node, for its response and its log lines; may be empty */
};

#define TRACE_ID_AT   3 /* the position of the trace id in a traceparent */
#define TRACE_ID_SIZE 32
/* Returns the header traceparent (W3C Trace Context, section 3.2), borrowed from the request.
 * Returns no bytes if the header is missing, repeated or not valid. */
struct slice http_traceparent(const struct http_request *request);

/* Returns true if the header's name is a token and its value has no control characters, which could
 * start another header. */
bool http_header_is_valid(const struct http_header *header);
/* Gets the value of a header, without surrounding spaces. `name` must be in lower case. The value
 * is empty if there is no such header. Fails with BAD_REQUEST if there are several, or if the
 * header is empty. */
enum error_code http_single_header(const struct http_request *request, const char *name,
                                   struct slice *value, struct error *error);
/* Fails with BAD_REQUEST if the content type names a charset other than UTF-8, which JSON requires.
 * An empty content type is allowed. */
enum error_code http_check_charset(struct slice content_type, struct error *error);
/* Gets the value of Idempotency-Key, without quotes. The key is empty if there is no such header.
 * Fails with BAD_REQUEST if there are several, or if its size is not allowed. */
enum error_code http_idempotency_key(const struct http_request *request, struct slice *key,
                                     struct error *error);

enum http_body {
    HTTP_BODY_NONE,
    HTTP_BODY_BYTES,
    HTTP_BODY_VALUE /* one msgpack value, sent as JSON */
};

enum http_caching {
    HTTP_CACHE_ANY,
    /* The response is for one user, so caches may not reuse it, unless it has a Cache-Control. */
    HTTP_CACHE_USER,
    /* The request had a token in a header that caches do not know. As with Authorization (RFC 9111,
     * section 3.5), shared caches may store the response only if it allows that explicitly. */
    HTTP_CACHE_TOKEN,
};

struct http_response {
    int status;
    const struct http_header *headers;
    size_t header_count;
    enum http_body kind;
    struct slice body;
    /* whole lines of headers that let a page of another origin read the response, or null */
    const char *cors;
    enum http_caching caching;
    /* For a 504 that replaces a status which denies any effect: that status, under which the
     * statistics count the response. Otherwise 0. */
    int original_status;
    /* For the head of a handler's stream, which the node may still replace by an error: true if
     * the handler may have had an effect. */
    bool may_have_effect;
    /* True if the handler has only read. An error then needs no warning about an unknown outcome.
     */
    bool is_read;
};

#endif
