/* A health report says whether the cluster can lose a server. It is evaluated from a list of
 * servers and problems: what one node knows (node/monitor/health.c), or the merged reports of
 * several nodes (`moonclave health`). */
#ifndef MOONCLAVE_HOST_REQUESTS_HEALTH_REPORT_H
#define MOONCLAVE_HOST_REQUESTS_HEALTH_REPORT_H

#include "base/buffer.h"
#include "raft/identity.h"

#define HEALTH_SERVERS_MAX  128
#define HEALTH_PROBLEMS_MAX 64
#define HEALTH_TEXT_MAX     320

enum health {
    HEALTH_OK,       /* all voters are good, and at least one may fail */
    HEALTH_DEGRADED, /* the cluster works, but needs attention */
    /* no leader is known, its state is not trusted, or it cannot serve: no writes */
    HEALTH_UNAVAILABLE,
};

struct health_server {
    char id[ID_MAX + 1];
    char address[ADDRESS_MAX + 1];
    bool votes;
    bool good; /* reachable, up to date and able to write: counts towards a majority */
};

struct health_problem {
    char code[24];
    char id[ID_MAX + 1]; /* the server; "": the cluster */
    char text[HEALTH_TEXT_MAX];
    bool disables; /* the server does not count as good */
    bool notes;    /* for information: the cluster is not degraded by it */
};

struct health_report {
    char id[ID_MAX + 1];     /* the reporting node */
    char leader[ID_MAX + 1]; /* "": none known */
    char leader_address[ADDRESS_MAX + 1];
    char lua[16], version[32];
    uint64_t wall_ms, leaderless_ms;
    uint64_t keys, key_reach_ms; /* how many idempotency keys are kept, and the age of the oldest */
    bool leads; /* the reporting node leads; only the leader knows the state of the others */
    struct health_server servers[HEALTH_SERVERS_MAX];
    size_t server_count;
    struct health_problem problems[HEALTH_PROBLEMS_MAX];
    size_t problem_count;

    /* Filled in by health_report_evaluate. */
    enum health health;
    unsigned voters, voters_good;
    unsigned survives; /* how many more good voters may fail */
    char text[512];    /* one line */
};

/* Returns null if there is none. */
struct health_server *health_report_server(struct health_report *report, const char *id);
/* Adds a problem, unless there are HEALTH_PROBLEMS_MAX. The flags are those of struct
 * health_problem. */
void health_report_add(struct health_report *report, const char *code, const char *id,
                       bool disables, bool notes, const char *format, ...)
    __attribute__((format(printf, 6, 7)));
void health_report_evaluate(struct health_report *report);

/* These convert to a msgpack map and back. Reading skips the evaluated fields, and returns false
 * for other values. */
void health_report_write(const struct health_report *report, struct buffer *out);
bool health_report_read(struct slice value, struct health_report *report);

#endif
