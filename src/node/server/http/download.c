/* GET /v1/backup: a backup as the body of a response, sent as fast as the client takes it. */
#include "node/server/http/web.h"

#include "base/memory.h"
#include "base/msgpack/mp.h"

#include <assert.h>
#include <inttypes.h>

struct download {
    const struct server_ports *ports;
    struct web_connection *connection;
    struct backup *backup;
    uint64_t left; /* bytes of the body still to come; 0: the response has not begun */
};

static void end(void *context)
{
    struct download *download = context;
    download->ports->backup_end(download->backup);
    memory_free(download);
}

static void wanted(void *context)
{
    struct download *download = context;
    if (!download->ports->backup_is_busy(download->backup))
        download->ports->backup_next(download->backup, 0);
}

static void begin_body(struct download *download, struct slice head)
{
    char headers[512];
    struct slice checksum = {0};
    uint64_t index = 0;
    (void)(mp_get_u64(head, "bytes", &download->left) && mp_get_u64(head, "index", &index) &&
           mp_get_string(head, "checksum", &checksum));
    snprintf(headers, sizeof headers,
             "content-type: application/octet-stream\r\n"
             "content-disposition: attachment; filename=\"backup-%" PRIu64 ".moonclave\"\r\n"
             "moonclave-index: %" PRIu64 "\r\n"
             "moonclave-checksum: %.*s\r\n",
             index, index, SLICE_PRINTF(checksum));
    web_begin_body(download->connection, headers, download->left);
}

/* After the head, only an early end of the connection can tell the client about a failure. */
static void answered(void *context, const struct reply *reply)
{
    struct download *download = context;
    struct web_connection *connection = download->connection;
    struct mp_reader reader = mp_reader_of(reply->body);
    struct slice bytes;
    bool begun = download->left > 0;

    if (!auth_recheck(connection->base.server, &connection->base.principal)) {
        web_close(connection); /* ends the download, too */
    } else if (reply->code != ERROR_OK) {
        connection->source = (struct web_source){0};
        end(download);
        if (begun)
            web_close(connection);
        else
            web_reply(connection, reply);
    } else if (!begun) {
        begin_body(download, reply->body);
    } else if (mp_read_string(&reader, &bytes)) {
        download->left -= bytes.size;
        bool last = download->left == 0;
        if (last) end(download);
        web_write(connection, bytes, last);
    }
}

enum error_code download_begin(struct web_connection *connection, const struct request *options,
                               struct error *error)
{
    const struct server_ports *ports = &connection->base.server->ports;
    struct download *download = memory_alloc(sizeof *download);
    assert(connection->source.context == NULL);
    *download = (struct download){ports, .connection = connection};
    download->backup = ports->backup_begin(ports->context, options, answered, download, error);
    if (download->backup == NULL) {
        memory_free(download);
        return error->code;
    }
    connection->source = (struct web_source){wanted, end, download};
    return ERROR_OK;
}
