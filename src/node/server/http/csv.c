/*
 * Sends the result of an ad hoc SELECT as CSV, for the dashboard. The text is that of
 * `moonclave sql --csv`. The header Moonclave-Formulas says how many cells have got an apostrophe.
 *
 * The result is complete before the response begins, so a file never lacks rows. A result that
 * exceeds the limits of a reply is an error.
 */
#include "base/msgpack/mp.h"
#include "base/text.h"
#include "replicated/codecs/json.h"
#include "node/protocol/csv/writer.h"
#include "node/server/http/web.h"

#include <inttypes.h>

bool csv_is_wanted(const struct request *query)
{
    struct mp_reader reader = mp_reader_of(query->body);
    struct slice name;
    return mp_read_array(&reader, &(uint32_t){0}) && mp_read_string(&reader, &name) &&
           slice_is(name, "$sql") && mp_is_true(mp_rest(&reader), "hex_blobs");
}

static void send_text(struct web_connection *connection, const struct cell_writer *writer)
{
    char count[24];
    snprintf(count, sizeof count, "%" PRIu64, writer->formula_count);
    const struct http_header headers[] = {
        {slice_text("content-type"), slice_text("text/csv; charset=utf-8")},
        {slice_text("moonclave-formulas"), slice_text(count)},
    };
    web_send(connection, &(struct http_response){200, headers, 2, HTTP_BODY_BYTES,
                                                 .body = buffer_slice(&writer->text)});
}

static void send_result(const struct pending *pending, const struct reply *reply)
{
    struct web_connection *connection = pending->owner;
    struct cell_writer writer = {.separator = ',', .has_header = true};
    buffer_append_text(&writer.text, TEXT_BYTE_ORDER_MARK); /* Excel needs it to read UTF-8. */
    reply = client_memory_check_result(&connection->base, reply);

    if (reply->code != ERROR_OK)
        web_reply(connection, reply);
    else if (json_has_too_many_floats(reply->body)) /* Writing them would stall the loop. */
        web_fail(connection, ERROR_TOO_LARGE, "the result has too many floats for one response");
    else if (cell_write_page(&writer, reply->body))
        send_text(connection, &writer);
    else
        web_fail(connection, ERROR_BAD_REQUEST, "CSV needs \"columns\": true");
    buffer_deinit(&writer.text);
}

uint64_t csv_wait(struct web_connection *connection)
{
    return web_hold(connection,
                    (struct pending){send_result, connection, .readmit = connection_readmit});
}
