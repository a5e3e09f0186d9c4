-- Responds with a stream when a handler returns a function as its body
-- (src/node/script/api/request.c). `live_queries` holds the name and the arguments of each iterator
-- from cluster.live. The node runs such a query itself, so its stream uses no resources of the
-- worker. Any other function writes server-sent events, or raw bytes if it comes from
-- moonclave.raw_stream.
-- luacheck: globals moonclave
local native, live_queries = ...
local json = require "moonclave.json"

local PIECE_BYTES = 64 * 1024 -- The node holds at most this much of a raw stream.

-- Without x-accel-buffering, nginx would hold the data back until it has some kilobytes.
local RAW_HEADERS =
  { ["content-type"] = "application/octet-stream", ["x-accel-buffering"] = "no" }
local EVENT_HEADERS = {
  ["content-type"] = "text/event-stream",
  ["cache-control"] = "no-store",
  ["x-accel-buffering"] = "no",
}

local producers = setmetatable({}, { __mode = "k" }) -- the function of each raw stream

function moonclave.raw_stream(produce)
  if type(produce) ~= "function" then
    error("moonclave.raw_stream takes a function, which it calls with `write`", 2)
  end
  local function body() error("a raw stream cannot be called: return it as the body", 2) end
  producers[body] = produce
  return body
end

local function field(name, value)
  if value == nil then return "" end
  if
    (type(value) ~= "string" and type(value) ~= "number") or tostring(value):find "[\r\n\0]"
  then
    error(("send: the option %s is one line of text"):format(name), 4)
  end
  return ("%s: %s\n"):format(name, value)
end

-- The format is that of the HTML standard, section 9.2.
local function text_of(data, options)
  for name in pairs(options) do
    if name ~= "event" and name ~= "id" then
      error(("send has no option %s: it has event, id"):format(name), 3)
    end
  end
  if data == nil and next(options) == nil then return ":\n\n" end
  if type(data) ~= "string" then data = json.encode(data) end
  data = data:gsub("\r\n?", "\n"):gsub("\n", "\ndata: ")
  return field("id", options.id) .. field("event", options.event) .. "data: " .. data .. "\n\n"
end

local function has(headers, wanted)
  for name in pairs(headers) do
    if tostring(name):lower() == wanted then return true end
  end
  return false
end

local function with_defaults(headers, defaults)
  local all = {}
  for name, value in pairs(defaults) do
    if not has(headers, name) then all[name] = value end
  end
  for name, value in pairs(headers) do
    all[name] = value
  end
  return all
end

-- Sends the status and headers, and returns a function that sends one piece of the body.
local function begin(status, first, headers, is_events)
  local exchange = native.write(status, first, headers, is_events)
  return function(piece) native.write(status, piece, nil, is_events, exchange) end
end

local function send_bytes(status, produce, headers)
  local write = begin(status, "", headers, false)
  produce(function(bytes, ...)
    if type(bytes) ~= "string" or select("#", ...) > 0 then
      error("write takes one string", 2)
    end
    for from = 1, #bytes, PIECE_BYTES do
      write(bytes:sub(from, from + PIECE_BYTES - 1))
    end
  end)
end

local function send_events(status, produce, headers)
  local write = begin(status, "retry: 1000\n\n", headers, true)
  produce(function(data, options) write(text_of(data, options or {})) end)
end

local function check(status, headers, query)
  local is_status = math.type(status) == "integer" and status >= 200 and status <= 599
  if not is_status or status == 204 or status == 205 or status == 304 then
    error("the status of a stream is a number from 200 to 599, except 204, 205 and 304", 0)
  elseif type(headers) ~= "table" then
    error("a handler's headers must be a table, not a " .. type(headers), 0)
  elseif query and (status ~= 200 or has(headers, "content-type")) then
    error("a handler returns a live query with the status 200, and without a content type", 0)
  elseif query and has(headers, "date") then
    error("the node sets the Date of a live query: leave that header out", 0)
  elseif query and query.needs_loop then
    error(
      "a live query that a handler returns has no timeout_ms, total_timeout_ms, "
        .. "leader_timeout_ms or stale consistency: leave that option out",
      0
    )
  end
end

-- Runs the stream, and then returns the response that tells the node that the stream is complete.
return function(status, body, own_headers, is_head)
  local query, produce = live_queries[body], producers[body]
  check(status, own_headers or {}, query)
  local headers = with_defaults(own_headers or {}, produce and RAW_HEADERS or EVENT_HEADERS)
  if is_head then return status, nil, headers end
  if query then
    native.relay_live(query.name, query.arguments, own_headers)
  elseif produce then
    send_bytes(status, produce, headers)
  else
    send_events(status, body, headers)
  end
  return 200
end
