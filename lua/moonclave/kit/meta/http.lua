---@meta moonclave.http
-- luacheck: ignore 212 241
--[[
## HTTP requests, from api.lua

The module `moonclave.http` sends HTTP requests to other services from the code in `api.lua`. It
also parses the forms that clients send.

    local http = require "moonclave.http"
]]
local http = {}

---The description of a request for `http.request`.
---@class moonclave.http.options
---@field url string The URL, which must begin with `http://` or `https://`. The node's environment
---  variables `http_proxy`, `https_proxy` and `no_proxy` apply, except to `localhost` and loopback
---  addresses, which are always reached directly.
---@field method? string The HTTP method. The default is "POST" if there is a body, and "GET"
---  otherwise.
---@field headers? table<string, string|number> The request headers, by name.
---@field body? string The request body, which is sent unchanged.
---@field json? any A value to send as a JSON body, instead of `body`.
---@field timeout_ms? number The time limit for the whole request, in milliseconds. The default is
---  10,000.
---@field bytes_max? integer The maximum size of the response body, in bytes. The default is 8 MiB.
---@field ca_file? string The path of a file with the certificates to trust, instead of the system's
---  file. An authority that is only in the system's folder is rejected, so add yours with
---  `update-ca-certificates`. One that you remove from either file can stay trusted for ten
---  minutes, or longer on an HTTP/2 connection that is never idle, unless you restart the node.
---@field http2? boolean Unstable. If true, a request to an `https://` URL uses HTTP/2 if the server
---  offers it. The default is HTTP/1.1. HTTP/2 needs fewer connections for bursts of requests, but
---  a POST can fail whenever the server retires a connection, as nginx does after 1,000 requests.
---  Nodes of release 1.1.0 reject this option.
---@field public_only? boolean If true, the request connects only to an address of the public
---  internet, and never through a proxy. It fails with "http_not_public" if the host leads to a
---  loopback, private, link-local or other special address. Your own machines remain reachable at
---  their public addresses. Set it again for each redirect that you follow.

---The response that `http.request` returns.
---@class moonclave.http.response
---@field status integer The HTTP status. Error statuses and redirects are returned like any other
---  response, so a deploy stops if an action never checks it.
---@field headers table<string, string> The response headers, by lowercase name. The values of a
---  repeated header are joined into one string.
---@field body string The response body.
---@field json fun(self): any, moonclave.error? Parses the response body as
---  [plain JSON](routes.md#json-from-outside), in which null becomes
---  [`null`](state.md#json-objects-arrays-and-null). It returns nil and an error if the body is
---  invalid.

---Sends an HTTP request, and waits for the response while other handlers keep running. The request
---is aborted if its caller is cancelled. It verifies certificates, and does not follow redirects.
---
---If a connection that an earlier request has left open closes without a response, a GET, HEAD or
---OPTIONS is sent again. Any other request fails with "http_failed", even if it has an idempotency
---key, because the other service may have executed it. To make this rare, such a request never
---uses a connection that has been idle for two seconds. An action should raise the error, and is
---then retried. A handler that raises "http_failed" or "http_timeout" responds with 502 or 504,
---and leaves the retry to its client.
---
---If a server reports success and stops reading a large body, its response is returned at the
---latest when `timeout_ms` has passed, provided that it states its length.
---
---An HTTP request can reach every address that the node can reach, including the node itself.
---Always set `public_only` for a URL that comes from a client.
---@param options moonclave.http.options The URL, method, headers, body and limits of the request.
---@return moonclave.http.response? response The response, whatever its status, or nil after an
---  error.
---@return moonclave.error? err An error with the code "http_timeout", "http_too_large" or
---  "http_failed". The other service may have received the request anyway. After
---  "http_not_public", nothing was sent.
function http.request(options) end

---Parses a query string, or the body of an HTML form (`application/x-www-form-urlencoded`). For
---example, "tag=a&tag=b+c" becomes `{ tag = { "a", "b c" } }`.
---@param text string The text to parse, usually `request.query_string` or `request.body`.
---@return table<string, string[]>? values The decoded values of each name, in their original order.
---@return moonclave.error? err An error if an escape is invalid, or there are more than 1,000
---  values. Raising it responds with status 400.
function http.parse_query(text) end

---A field or a file of a multipart form.
---@class moonclave.http.part
---@field name string The name of the field, which several parts can share.
---@field filename? string The name of an uploaded file. The client chooses it, so never use it as a
---  path.
---@field headers table<string, string> The part's headers by lowercase name, such as "content-type".
---@field body string The value of the field, or the contents of the file.

---Unstable. Parses a body of the type `multipart/form-data`, in which browsers upload files. A form
---can have 1,000 parts, each with at most 16 headers in 4 KiB, and 256 KiB of headers in all. A
---header can have 8 parameters.
---@param request moonclave.request The request that a handler has received.
---@return moonclave.http.part[]? parts The parts, in their original order.
---@return moonclave.error? err An error if the body has another type, is malformed or incomplete,
---  or exceeds a limit. Raising it responds with status 400.
function http.parse_multipart(request) end

return http
