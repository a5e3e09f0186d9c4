/* Runs one node: the host, the server and the workers around one libuv event loop. */
#ifndef MOONCLAVE_NODE_PROCESS_NODE_H
#define MOONCLAVE_NODE_PROCESS_NODE_H

#include "base/buffer.h"
#include "base/error.h"
#include "base/settings/settings.h"

#include <stddef.h>

/* The exit codes of the program, which `moonclave help` lists. */
enum exit_status {
    EXIT_DONE = 0,
    EXIT_FAILED = 1,    /* the last line on stderr gives the reason */
    EXIT_USAGE = 2,     /* the command line is not valid */
    EXIT_INTERNAL = 70, /* stored data is damaged, or an invariant does not hold */
    EXIT_IO = 74,       /* the disk failed: the node stopped at once */
};

/* Returns the exit code for an error that ends the process. */
enum exit_status exit_status_of(enum error_code code);

#define NODE_LIST_MAX 64
struct node_list {
    const char *items[NODE_LIST_MAX]; /* HOST:PORT or ID=HOST:PORT */
    size_t count;
};

struct node_options {
    const char *id;
    const char *address;    /* host:port to listen on, for nodes and RPC clients */
    const char *advertise;  /* host:port at which other nodes and clients reach this node */
    struct node_list peers; /* the members of a new cluster, including this node */
    struct node_list join;  /* members of the existing cluster that a new node asks to join */
    bool auto_join; /* with peers: joins a cluster that exists, and joins again after a removal */
    /* the library module that replaces the default policy, or null */
    const char *policy;
    struct slice labels;     /* one msgpack map; empty: none */
    const char *http;        /* host:port; null: no HTTP */
    const char *public_http; /* host:port that serves only the app, or null; needs secret_file */
    const char *data;        /* the data folder */
    const char *secret_file; /* null: everybody who reaches the node may do everything */
    const char *api_user;    /* the user that workers run as; null: the node's user */
    const char *app;         /* a folder or a .lua file; null: the app comes from the cluster */
    bool awaits_app;         /* a new cluster does not begin with `app` */
    struct slice config;     /* the app's configuration, as one msgpack value */
    struct slice flags;      /* the contents of the data folder's file `flags` */
    struct settings settings;
    struct setting_sources sources; /* where each setting comes from */
    const char *tls_cert, *tls_key; /* of the HTTP ports; null: they do not speak TLS */
    const char *app_secrets;        /* the folder with the files of api.secrets, or null */
    /* the origins of web pages that may send requests, such as "https://shop.example" */
    struct node_list origins;
    struct node_list proxies; /* of --trusted-proxies */
    bool temporary_data;      /* the data may be lost, so tmpfs causes no warning */
    bool insecure;            /* no secret, although other machines can reach the node */
    const char *log_level;    /* null: info */
    bool log_json;            /* log lines are JSON objects */
    bool access_log;          /* log a line for each HTTP request */
    bool stop_with_stdin;     /* the end of standard input is a request to stop */
};

/* Runs the node until it is told to stop or fails. Errors are written to stderr. */
enum exit_status node_run(const struct node_options *options);

#endif
