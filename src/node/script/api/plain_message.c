/* See plain_message.h. */
#include "node/script/api/plain_message.h"

#include <stddef.h>

#define UNKNOWN "the request may or may not have taken effect"

const char *api_plain_message(int status, bool is_read)
{
    switch (status) {
    case 400: return "the request is malformed";
    case 401: return "credentials are missing or not valid";
    case 403: return "this request is not allowed";
    case 404: return "no such path";
    case 405: return "this path does not allow this method";
    case 413: return "the request is too large: send less";
    case 429: return "too many requests: try again later";
    case 500:
        return is_read ? "an internal error occurred" : "an internal error occurred: " UNKNOWN;
    case 503: return "the service is unavailable: try again";
    case 504:
        return is_read ? "there was no result in time" : "there was no outcome in time: " UNKNOWN;
    case 507: return "the service has no storage space left";
    default: return NULL;
    }
}
