/* The headers of every response: X-Request-Id, and Date (RFC 9110, section 6.6.1). The date follows
 * the host's clock, which is virtual in the test kit. */
#include "base/hash.h"
#include "node/server/http/web.h"

#include <stdio.h>
#include <time.h>

/* The line is formatted once a second. strftime is avoided, because it follows the locale. */
static const char *date_line(const struct web_connection *connection)
{
    static const char days[] = "SunMonTueWedThuFriSat";
    static const char months[] = "JanFebMarAprMayJunJulAugSepOctNovDec";
    static thread_local char line[96];
    static thread_local time_t line_s;
    const time_t now_s = (time_t)(host_wall_ms(connection->base.server->host) / 1000);
    if (now_s != line_s) {
        struct tm date;
        if (gmtime_r(&now_s, &date) == NULL) return "";
        snprintf(line, sizeof line, "date: %.3s, %02d %.3s %d %02d:%02d:%02d GMT\r\n",
                 &days[3 * date.tm_wday], date.tm_mday, &months[3 * date.tm_mon],
                 date.tm_year + 1900, date.tm_hour, date.tm_min, date.tm_sec);
        line_s = now_s;
    }
    return line;
}

void stamp_request(struct web_connection *connection)
{
    struct server *server = connection->base.server;
    uint64_t bits = hash_pair(server->request_seed, ++server->request_count);
    for (size_t i = 0; i < LOG_ID_SIZE - 1; i++, bits >>= 4)
        connection->id[i] = "0123456789abcdef"[bits & 15];
    connection->began_us = net_now_us();
}

const char *stamp_headers(const struct web_connection *connection)
{
    static thread_local char lines[160];
    char *end = stpcpy(lines, date_line(connection));
    end = stpcpy(end, "x-request-id: ");
    end = stpcpy(end, connection->id);
    strcpy(end, "\r\n");
    return lines;
}

const char *web_request_id(const struct web_connection *connection)
{
    return connection->id;
}
