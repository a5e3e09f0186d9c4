---@meta moonclave.http
-- luacheck: ignore 212 241
--[[
## HTTP requests, from api.lua

`local http = require "moonclave.http"` is the HTTP client of handlers and tasks.
]]
local http = {}

---@class moonclave.http.options
---@field url string  http:// or https://. The node's http_proxy, https_proxy and no_proxy apply
---@field method? string  "GET"; with a body "POST"
---@field headers? table<string, string|number>
---@field body? string
---@field json? any  sent as JSON, in place of body
---@field timeout_ms? number  for the whole request (10000)
---@field bytes_max? integer  of the response's body (8 MiB)
---@field ca_file? string  the certificates to trust, in place of the system's

---@class moonclave.http.response
---@field status integer  any status is a response. Redirects are not followed
---@field headers table<string, string>  names in lower case; equal names as one list
---@field body string
---@field json fun(self): any, moonclave.error?  the body as JSON

---Sends a request and waits for the response. Other handlers run meanwhile. The request ends when
---its handler or task is cancelled. It does not work in the static program.
---
---An error's code is "http_timeout", "http_too_large" or "http_failed". The server may have got the
---request anyway. A url can reach everything that the node can, the node included: check a url that
---comes from a client.
---@param options moonclave.http.options
---@return moonclave.http.response?
---@return moonclave.error? err
function http.request(options) end

return http
