/*
 * Fuzz targets for the bytes that strangers can send: `fuzz TARGET FOLDER [ARGUMENT ...]`.
 * README.md describes them.
 *
 * A real node with a secret runs in this process, with its data in FOLDER. Its first call of uv_run
 * hands the thread to the fuzzer, and each input turns the loop until the node is done with it. The
 * arguments are libFuzzer's. In a build without libFuzzer they are files, each with one input.
 */
#include "cells.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"
#include "replicated/codecs/json.h"
#include "node/process/internal.h"
#include "raft/types/configuration.h"
#include "node/protocol/wire/rpc.h"
#include "node/protocol/wire/wire.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The first byte of an input says how the others are sent. */
enum { PIECES = 0x07, WITH_TOKEN = 0x08, OVER_TLS = 0x30, HANG_UP = 0xc0 };
/* The target `public` has these in place of OVER_TLS. */
enum { FROM_PROXY = 0x10, TO_OPERATORS_PORT = 0x20 };

#define PROXY       "127.0.0.1"
#define VISITOR     "127.0.0.2"
#define NODE_ORIGIN "https://shop.example"
#define APP_ORIGIN  "https://app.example" /* as in app/api.lua */

static struct node *node;
static struct sockaddr_in node_port, http_port, public_port;
static const char *own_address = VISITOR;
static struct credential writer, admin;
static char token[TOKEN_TEXT_MAX + 1];
static void (*target)(uint8_t how, struct slice bytes);
static int argument_count;
static char **arguments;
/* how many inputs of the target `public` got each kind of response */
static struct {
    int served, signed_in, cross_origin, forwarded;
} reached;

/* ---- what the linker replaces (--wrap) ---- */

int LLVMFuzzerRunDriver(int *count, char ***words, int (*one)(const uint8_t *, size_t))
    __attribute__((weak));
typeof(uv_run) __real_uv_run, __wrap_uv_run;
uint64_t __wrap_hash_header(void), __wrap_raft_chunk_checksum(void);
int __wrap_uv_tcp_connect(void);
void *__wrap_net_lookup_start(void);

/* An attacker can compute checksums, and a fuzzer cannot: here they are all 0. */
uint64_t __wrap_hash_header(void)
{
    return 0;
}
uint64_t __wrap_raft_chunk_checksum(void)
{
    return 0;
}
/* The node must not connect to the addresses that the fuzzer invents. */
int __wrap_uv_tcp_connect(void)
{
    return UV_ENETUNREACH;
}
void *__wrap_net_lookup_start(void)
{
    return NULL;
}

/* ---- one connection ---- */

/* Turns the loop until the node has no more work, and collects its answers. */
static void settle(int connection, struct buffer *answers)
{
    for (int quiet = 0; quiet < 2;) {
        struct net_counters before = net_counters(node->net);
        __real_uv_run(&node->loop, UV_RUN_NOWAIT);
        struct net_counters after = net_counters(node->net);
        bool waits = host_load(node->host).waiting >
                         host_load(node->host).live_result_count /* BLPOP may wait for ever */
                     || workers_report(node->workers).requests > 0;
        bool moved = after.reads + after.writes != before.reads + before.writes ||
                     net_has_deferred(node->net);
        quiet = waits || moved ? 0 : quiet + 1;
        if (waits && !moved) usleep(1); /* for the log thread, or the worker */
        for (ssize_t size = after.writes != before.writes; size > 0 && answers != NULL;) {
            uint8_t bytes[16384];
            size = recv(connection, bytes, sizeof bytes, MSG_DONTWAIT);
            if (size > 0) buffer_append(answers, bytes, (size_t)size);
        }
    }
}

static void say(int connection, struct tls *tls, struct slice bytes, struct buffer *answers)
{
    struct buffer plain = {0}, sealed = {0};
    buffer_append_slice(tls != NULL ? &plain : &sealed, bytes);
    if (tls != NULL) tls_encrypt(tls, &plain, &sealed);
    if (sealed.size > 0) send(connection, sealed.data, sealed.size, MSG_NOSIGNAL | MSG_DONTWAIT);
    settle(connection, answers);
    buffer_deinit(&plain);
    buffer_deinit(&sealed);
}

/* Sends the bytes on a new connection. A stranger must neither read nor write, nobody here may
 * change the members, and nothing of the connection may stay in the node. `check` gets the bytes
 * and the node's answers, and may be null. */
static void visit(const struct sockaddr_in *port, uint8_t how, bool stranger, struct tls *tls,
                  struct slice bytes, void (*check)(struct slice sent, struct slice answers))
{
    struct host_counters before = host_counters(node->host);
    struct buffer answers = {0}, plain = {0};
    const struct slice sent = bytes;
    struct sockaddr_in from;
    int connection = socket(AF_INET, SOCK_STREAM, 0);
    uv_ip4_addr(own_address, 0, &from);
    assert(bind(connection, (const struct sockaddr *)&from, sizeof from) == 0);
    setsockopt(connection, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    /* frees the port */
    setsockopt(connection, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
    while (connect(connection, (const struct sockaddr *)port, sizeof *port) != 0 &&
           errno != EISCONN)
        assert(errno == EINTR || errno == EALREADY);
    while (tls != NULL && !tls_ready(tls)) {
        buffer_clear(&answers);
        say(connection, tls, slice_of(NULL, 0), &answers);
        enum error_code code = tls_decrypt(tls, buffer_slice(&answers), &plain, NULL);
        assert(code == ERROR_OK);
    }
    for (size_t pieces = 1u + (how & PIECES); pieces > 0; pieces--) {
        size_t size = bytes.size / pieces;
        if (pieces == 1 && tls == NULL && (how & HANG_UP) == HANG_UP) {
            /* before the answer has come */
            send(connection, bytes.data, size, MSG_NOSIGNAL | MSG_DONTWAIT);
            __real_uv_run(&node->loop, UV_RUN_NOWAIT);
        } else {
            say(connection, tls, slice_of(bytes.data, size), &answers);
        }
        bytes = slice_of(bytes.data + size, bytes.size - size);
    }
    close(connection);
    /* If an input never ends, libFuzzer reports it. */
    do
        settle(-1, NULL);
    while (server_metrics(node->server)->clients + host_load(node->host).waiting > 0);
    struct host_counters after = host_counters(node->host);
    uint64_t proposed =
        (after.proposals - after.clock_entries) - (before.proposals - before.clock_entries);
    assert(!stranger || (proposed == 0 && after.reads == before.reads));
    static struct raft_status status;
    raft_status(host_raft(node->host), &status);
    assert(status.configuration_index == 0);
    assert(workers_report(node->workers).serving > 0);
    if (check != NULL) check(sent, buffer_slice(&answers));
    buffer_deinit(&answers);
    buffer_deinit(&plain);
}

/* ---- the targets ---- */

typedef enum error_code json_conversion(struct slice in, struct buffer *out, struct error *error);

/* What was read as JSON can be written, and reads the same again. */
static void check_json(struct slice text, json_conversion *decode, json_conversion *encode)
{
    struct buffer value = {0}, written = {0}, again = {0};
    if (decode(text, &value, NULL) == ERROR_OK) {
        assert(encode(buffer_slice(&value), &written, NULL) == ERROR_OK);
        assert(decode(buffer_slice(&written), &again, NULL) == ERROR_OK);
        assert(slice_equal(buffer_slice(&value), buffer_slice(&again)));
    }
    buffer_deinit(&value);
    buffer_deinit(&written);
    buffer_deinit(&again);
}

/* Appends the requests to `out`. WITH_TOKEN: every request line is followed by a valid token. */
static void write_requests(uint8_t how, struct slice bytes, struct buffer *out)
{
    static const char version[] = "HTTP/1.1\r\n";
    const uint8_t *at, *end = bytes.data + bytes.size;
    while ((how & WITH_TOKEN) &&
           (at = memmem(bytes.data, bytes.size, version, strlen(version))) != NULL) {
        at += strlen(version);
        buffer_append(out, bytes.data, (size_t)(at - bytes.data));
        buffer_append_format(out, "Authorization: Bearer %s\r\n", token);
        bytes = slice_of(at, (size_t)(end - at));
    }
    buffer_append_slice(out, bytes);
}

static void fuzz_http(uint8_t how, struct slice bytes)
{
    const uint8_t *at = memmem(bytes.data, bytes.size, "\r\n\r\n", 4),
                  *end = bytes.data + bytes.size;
    struct buffer sent = {0};
    if (at != NULL) {
        const struct slice body = slice_of(at + 4, (size_t)(end - at - 4));
        check_json(body, json_to_data, json_from_value);
        check_json(body, json_to_plain_data, json_from_plain_value);
    }
    write_requests(how, bytes, &sent);
    visit(&http_port, how, !(how & WITH_TOKEN), NULL, buffer_slice(&sent), NULL);
    buffer_deinit(&sent);
}

static size_t occurrences(struct slice bytes, const char *text)
{
    size_t count = 0;
    for (const uint8_t *at;
         bytes.size > 0 && (at = memmem(bytes.data, bytes.size, text, strlen(text))) != NULL;
         count++)
        bytes = slice_of(at + 1, (size_t)(bytes.data + bytes.size - at - 1));
    return count;
}

/* If the node takes the request, each of its lines has one outcome. */
static void check_outcomes(struct slice sent, struct slice answers)
{
    if (occurrences(answers, "HTTP/1.1 200 OK\r\n") == 0) return;
    const uint8_t *body = (const uint8_t *)memmem(sent.data, sent.size, "\r\n\r\n", 4) + 4;
    size_t position = 0;
    for (struct slice rest = slice_from(sent, (size_t)(body - sent.data)); rest.size > 0;
         position++) {
        char start[32];
        snprintf(start, sizeof start, "\n[%zu,", position);
        assert(occurrences(answers, start) == 1);
        slice_split(&rest, '\n');
    }
    assert(occurrences(answers, "\n[") == position);
}

/* The bytes are the body of a request with many calls. */
static void fuzz_calls(uint8_t how, struct slice bytes)
{
    struct buffer request = {0}, sent = {0};
    buffer_append_format(&request,
                         "POST /v1/command/$calls HTTP/1.1\r\nhost: a\r\nmoonclave-session: 1\r\n"
                         "content-length: %zu\r\n\r\n",
                         bytes.size);
    write_requests(how, buffer_slice(&request), &sent);
    buffer_append_slice(&sent, bytes);
    visit(&http_port, how, !(how & WITH_TOKEN), NULL, buffer_slice(&sent),
          (how & HANG_UP) == HANG_UP ? NULL : check_outcomes);
    buffer_deinit(&request);
    buffer_deinit(&sent);
}

#define ALLOWS "\r\naccess-control-allow-origin: "

/* The headers that begin with x- are those of app/api.lua. */
static void check_app_answers(struct slice sent, struct slice answers)
{
    assert(occurrences(answers, "HTTP/1.1 500 Internal Server Error\r\n") == 0);
    /* An error message may quote the request. */
    assert(occurrences(answers, "for-operators") == 0 || occurrences(sent, "for-operators") > 0);

    const size_t users = occurrences(answers, "\r\nx-user: ");
    /* A cookie may have the password in percent-encoded form. */
    assert(users <= occurrences(sent, "sesame") + occurrences(sent, "%"));

    const size_t of_app = occurrences(answers, ALLOWS APP_ORIGIN "\r\n");
    const size_t of_node = occurrences(answers, ALLOWS NODE_ORIGIN "\r\n");
    const size_t of_all = occurrences(answers, ALLOWS "*\r\n");
    assert(occurrences(answers, ALLOWS) == of_app + of_node + of_all);
    assert(of_all <= occurrences(sent, "client.")); /* Every page may load the client library. */
    assert(of_app <= occurrences(sent, APP_ORIGIN) && of_node <= occurrences(sent, NODE_ORIGIN));
    assert(occurrences(answers, "\r\naccess-control-allow-credentials: ") <= of_app);

    char unchanged[64];
    snprintf(unchanged, sizeof unchanged, "\r\nx-address: %s\r\n", own_address);
    const size_t served = occurrences(answers, "\r\nx-address: ");
    const size_t forwarded = served - occurrences(answers, unchanged);
    assert(forwarded == 0 || strcmp(own_address, PROXY) == 0);

    reached.served += served > 0;
    reached.signed_in += users > 0;
    reached.cross_origin += of_app + of_node > 0;
    reached.forwarded += forwarded > 0;
}

/* The node runs the app in the folder `app`, which has users and public routes. On the public port,
 * the token has the role admin, which must count as no more than write. */
static void fuzz_public(uint8_t how, struct slice bytes)
{
    const bool is_public = !(how & TO_OPERATORS_PORT);
    struct buffer sent = {0};
    own_address = how & FROM_PROXY ? PROXY : VISITOR;
    token_write(is_public ? &admin : &writer, token);
    write_requests(how, bytes, &sent);
    visit(is_public ? &public_port : &http_port, how, false, NULL, buffer_slice(&sent),
          check_app_answers);
    buffer_deinit(&sent);
}

/* WITH_TOKEN: after `auth`, or OVER_TLS. */
static void fuzz_rpc(uint8_t how, struct slice bytes)
{
    struct tls *tls =
        (how & WITH_TOKEN) && (how & OVER_TLS) == OVER_TLS ? tls_connect(&writer) : NULL;
    struct buffer sent = {0};
    if ((how & WITH_TOKEN) && tls == NULL) {
        rpc_write_request(&sent, 0, "auth", slice_text("\x91"));
        mp_write_text(&sent, token);
    }
    buffer_append_slice(&sent, bytes);
    /* The node's buffers are larger than their content, which would hide a read beyond the end. */
    struct mp_limits limits = rpc_limits(bytes.size);
    rpc_next(&(struct rpc_parser){0}, bytes, &limits, &(struct rpc_message){0}, &(size_t){0}, NULL);
    visit(&node_port, how, !(how & WITH_TOKEN), tls, buffer_slice(&sent), NULL);
    buffer_deinit(&sent);
    tls_free(tls);
}

static void check_configuration(struct slice bytes)
{
    struct raft_configuration configuration = {0}, again = {0};
    struct buffer encoded = {0};
    if (raft_configuration_decode(bytes, &configuration, NULL) != ERROR_OK) return;
    raft_configuration_encode(&configuration, &encoded);
    assert(raft_configuration_decode(buffer_slice(&encoded), &again, NULL) == ERROR_OK);
    assert(raft_configuration_same(&configuration, &again));
    raft_configuration_deinit(&configuration);
    raft_configuration_deinit(&again);
    buffer_deinit(&encoded);
}

/* A frame that was decoded can be encoded, and those bytes decode to the same frame. Unless
 * HANG_UP, the size in the header is corrected first. */
static void check_frame(uint8_t how, struct slice bytes, bool to_host)
{
    struct blob *blob = blob_new(bytes.data, bytes.size);
    struct wire_entries entries = {0};
    struct buffer first = {0}, second = {0};
    struct wire_frame frame;
    struct error error;
    if ((how & HANG_UP) != HANG_UP && bytes.size >= WIRE_HEADER_SIZE)
        put_u32(blob->data, (uint32_t)(bytes.size - WIRE_HEADER_SIZE));
    if (wire_decode(blob, slice_of(blob->data, blob->size), &entries, &frame, &error) == ERROR_OK) {
        if (frame.type == WIRE_HELLO) check_configuration(frame.hello.configuration);
        if (frame.type == WIRE_INSTALL_SNAPSHOT)
            check_configuration(frame.message.install_snapshot.meta.configuration);
        wire_encode(&frame, &first);
        assert(wire_decode(NULL, buffer_slice(&first), &entries, &frame, &error) == ERROR_OK);
        wire_encode(&frame, &second);
        assert(slice_equal(buffer_slice(&first), buffer_slice(&second)));
        if (to_host && frame.type == WIRE_HELLO) {
            struct hello own;
            host_hello(node->host, &own);
            if (frame.hello.identity.cluster == 1) {
                /* stands for this cluster, whose id is random */
                frame.hello.identity.cluster = own.identity.cluster;
                frame.hello.configuration = own.configuration;
            }
            host_receive_hello(node->host, &frame.hello, &error);
            settle(-1, NULL);
        }
    }
    buffer_deinit(&first);
    buffer_deinit(&second);
    wire_entries_deinit(&entries);
    blob_unref(blob);
}

static void fuzz_frames(uint8_t how, struct slice bytes)
{
    check_frame(how, bytes, false);
}

/* The first bytes at the node's port: TLS's hello, or a node's. WITH_TOKEN: a node's hello that has
 * got past TLS. */
static void fuzz_hello(uint8_t how, struct slice bytes)
{
    if (how & WITH_TOKEN)
        check_frame(how, bytes, true);
    else
        visit(&node_port, how, true, NULL, bytes, NULL);
}

/* ---- the process ---- */

static int one_input(const uint8_t *data, size_t size)
{
    if (size > 1) target(data[0], slice_of(data + 1, size - 1));
    assert(!node->stopping && !node->stopped);
    return 0;
}

int __wrap_uv_run(uv_loop_t *loop, uv_run_mode mode)
{
    if (target == NULL) return __real_uv_run(loop, mode); /* in a worker */
    node = (struct node *)((char *)loop - offsetof(struct node, loop));
    if (!server_app(node->server)->api_tried || !host_ready(node->host))
        return __real_uv_run(loop, mode);
    signal(SIGINT, SIG_DFL);
    signal(SIGTERM, SIG_DFL);
    if (LLVMFuzzerRunDriver != NULL)
        exit(LLVMFuzzerRunDriver(&argument_count, &arguments, one_input));
    for (int i = 1; i < argument_count; i++) {
        static uint8_t input[1 << 16];
        FILE *file = fopen(arguments[i], "rb");
        assert(file != NULL);
        one_input(input, fread(input, 1, sizeof input, file));
        fclose(file);
    }
    struct host_counters counters = host_counters(node->host);
    printf("%d inputs, %llu proposals\n", argument_count - 1,
           (unsigned long long)counters.proposals);
    if (target == fuzz_public)
        printf("%d served, %d signed in, %d cross-origin, %d forwarded\n", reached.served,
               reached.signed_in, reached.cross_origin, reached.forwarded);
    exit(0);
}

/* A loopback address that no other process has. */
static const char *address_of(uint16_t port, struct sockaddr_in *address, char text[32])
{
    int pid = getpid();
    snprintf(text, 32, "127.%d.%d.%d", 128 + (pid >> 16 & 63), pid >> 8 & 255, pid & 255);
    uv_ip4_addr(text, port, address);
    snprintf(text + strlen(text), 8, ":%d", port);
    return text;
}

int main(int count, char **words)
{
    static const struct {
        const char *name;
        void (*run)(uint8_t how, struct slice bytes);
    } targets[] = {{"http", fuzz_http},     {"public", fuzz_public}, {"rpc", fuzz_rpc},
                   {"frames", fuzz_frames}, {"hello", fuzz_hello},   {"cells", fuzz_cells},
                   {"calls", fuzz_calls}};
    if (count == 2 && strcmp(words[1], "worker") == 0) {
        worker_run();
        return EXIT_USAGE;
    }
    for (size_t i = 0; count > 2 && i < sizeof targets / sizeof *targets; i++) {
        if (strcmp(words[1], targets[i].name) == 0) target = targets[i].run;
    }
    if (target == NULL)
        return fputs("usage: fuzz http|calls|public|rpc|frames|hello|cells FOLDER [ARGUMENT ...]\n",
                     stderr),
               EXIT_USAGE;
    argument_count = count - 2;
    arguments = words + 2;

    char secret[SECRET_TEXT_SIZE + 1], secret_file[4096], data[4096], address[32], http[32];
    char public_http[32];
    struct secrets secrets;
    snprintf(secret_file, sizeof secret_file, "%s/secret", words[2]);
    snprintf(data, sizeof data, "%s/data", words[2]);
    secret_make(secret);
    dprintf(open(secret_file, O_WRONLY | O_CREAT | O_TRUNC, 0600), "%s\n", secret);
    assert(secrets_read(secret_file, &secrets, NULL) == ERROR_OK);
    secrets_credential(&secrets, "write.fuzzer.9999999999", &writer);
    secrets_credential(&secrets, "admin.fuzzer.9999999999", &admin);
    token_write(&writer, token);

    struct node_options options = {.id = "n1",
                                   .address = address_of(15001, &node_port, address),
                                   .advertise = address,
                                   .peers = {{address}, 1},
                                   .http = address_of(19091, &http_port, http),
                                   .data = data,
                                   .secret_file = secret_file,
                                   .app = "examples/kv",
                                   .config = slice_text("\x80"),
                                   .origins = {{NODE_ORIGIN}, 1},
                                   .log_level = "error"};
    if (target == fuzz_public) {
        options.app = "spec/search/fuzz/app";
        options.public_http = address_of(18080, &public_port, public_http);
        options.proxies = (struct node_list){{PROXY, "10.0.0.0/8", "fd00::/12"}, 3};
    }

    settings_init(&options.settings);
    options.settings.user_rate_max = 100000; /* Otherwise most strangers would only get 429. */
    options.settings.snapshot_log_bytes = options.settings.log_cache_bytes_max = 1 << 20;
    options.settings.state_bytes_max = 1 << 16;
    options.settings.api_stall_ms = 600000; /* A busy machine must not restart a worker. */
    /* within an input's reach */
    options.settings.http_header_bytes_max = options.settings.http_body_bytes_max = 1024;
    return (int)node_run(&options);
}
