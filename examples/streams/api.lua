-- The HTTP interface of the Durable Streams protocol.
local cluster = require "moonclave.cluster"
local http = require "moonclave.http"
local wire = require "wire"

-- The official producer's batches exceed 1 MiB. With its headers, a body must fit in 2 MiB, which
-- is the default of entry_bytes_max.
local LIMITS = { body_bytes = 1920 * 1024, rate_per_node = 5000 }
local WAIT_MS = 3000 -- for new data, in a long poll and between two events
local EVENTS_S = 50 -- A stream of events ends before the node's user_stream_ms would truncate it.

local api = { routes = {} }

local function route(method, access, handler)
  api.routes[method .. " /v1/stream/*name"] =
    { access = access, limits = LIMITS, handler = handler }
end

-- Clients choose the content types, so a browser must never run a stream as a page.
local function secured(status, body, headers)
  headers = headers or {}
  headers["x-content-type-options"], headers["content-security-policy"] = "nosniff", "sandbox"
  headers["cross-origin-resource-policy"] = "same-origin"
  headers["cache-control"] = headers["cache-control"] or "no-store"
  return status, body, headers
end

api.route_middleware = { function(request, next) return secured(next(request)) end }

function api.format_error(err) return secured(err.status, err.message, err.headers) end

local function headers_of(stream, headers)
  headers["content-type"], headers["stream-next-offset"] = stream.config.type, stream.offset
  headers["stream-closed"] = stream.closed and "true" or nil
  return headers
end

local function closes(request) return (request.headers["stream-closed"] or ""):lower() == "true" end

-- Returns the settings of a new stream. A fork inherits those that its request leaves out.
local function config_of(headers)
  local config = {
    type = headers["content-type"],
    ttl = wire.integer(headers, "stream-ttl", 1 << 32),
    expires = headers["stream-expires-at"] and wire.time_ms(headers["stream-expires-at"]),
    source = headers["stream-forked-from"],
    offset = headers["stream-fork-offset"],
    sub_offset = wire.integer(headers, "stream-fork-sub-offset"),
  }
  if config.ttl and config.expires then wire.invalid "give either a TTL or a time of expiry" end
  if config.source then
    local source =
      cluster.query("describe", { path = config.source, deleted_status = 409 }).config
    config.type, config.sub_offset = config.type or source.type, config.sub_offset or 0
    if not (config.ttl or config.expires) then
      config.ttl, config.expires = source.ttl, source.expires
    end
  elseif config.offset or config.sub_offset then
    wire.invalid "a fork needs Stream-Forked-From"
  end
  config.type = config.type or "application/octet-stream"
  config.media = wire.media(config.type)
  return config
end

route("PUT", "write", function(request)
  local args =
    { path = request.path, config = config_of(request.headers), close = closes(request) }
  args.data = wire.data(request.body, args.config.media)
  local result = cluster.command("create", args)
  local scheme, host = request.headers["x-forwarded-proto"] or "http", request.headers.host
  local location = host and scheme .. "://" .. host .. request.path
  return result.status, nil, headers_of(result.stream, { location = location })
end)

route("POST", "write", function(request)
  local headers, id = request.headers, request.headers["producer-id"]
  local args = { path = request.path, close = closes(request), seq = headers["stream-seq"] }
  local epoch, seq =
    wire.integer(headers, "producer-epoch"), wire.integer(headers, "producer-seq")
  if id and id ~= "" and epoch and seq then
    args.producer = { id = id, epoch = epoch, seq = seq }
  elseif id or epoch or seq then
    wire.invalid "a producer needs an id, an epoch and a sequence number"
  end
  args.media = wire.media(headers["content-type"] or "")
  args.data = wire.data(request.body, args.media)
  if (request.body ~= "" or not args.close) and (args.data == "" or args.media == "") then
    wire.invalid "an append needs data and a content type"
  end
  local result = cluster.command("append", args)
  local accepted = { ["producer-epoch"] = epoch, ["producer-seq"] = result.seq or seq }
  return result.status, nil, headers_of(result.stream, accepted)
end)

route("DELETE", "write", function(request)
  cluster.command("delete", { path = request.path })
  return 204
end)

route("HEAD", "read", function(request)
  local stream = cluster.query("describe", { path = request.path })
  local expires = stream.config.expires and os.date("!%FT%TZ", stream.config.expires // 1000)
  local headers = { ["stream-ttl"] = stream.config.ttl, ["stream-expires-at"] = expires }
  return 200, nil, headers_of(stream, headers)
end)

local function read(path, offset, id, stop)
  local page = cluster.query("read", { path = path, offset = offset, id = id, stop = stop })
  if page.config.ttl then cluster.command("renew", { path = path }, { key = false }) end
  return page
end

-- Returns the page after this one, which is empty if nothing is appended within WAIT_MS.
local function read_next(path, page)
  for stream in cluster.live("describe", { path = path }, { total_timeout_ms = WAIT_MS }) do
    if stream.offset ~= page.offset or stream.closed then break end
  end
  return read(path, page.offset, page.id)
end

local function send_events(path, page, cursor)
  local headers =
    { ["content-type"] = "text/event-stream", ["cache-control"] = "private, no-cache" }
  headers["stream-sse-data-encoding"] = wire.is_binary(page) and "base64" or nil
  local function produce(write)
    local deadline = os.time() + EVENTS_S
    write(wire.events(page, cursor))
    while not page.closed and os.time() < deadline do
      page = read_next(path, page)
      write(wire.events(page, cursor))
    end
  end
  return 200, moonclave.raw_stream(produce), headers
end

-- Returns a body with this page and all later ones, up to the offset `stop`.
local function all_pages(path, page, stop)
  return moonclave.raw_stream(function(write)
    write(wire.body(page, { continues = true }))
    while page.offset ~= stop do
      page = read(path, page.offset, page.id, stop)
      write(wire.body(page, { follows = true, continues = page.offset ~= stop }))
    end
  end)
end

route("GET", "read", function(request)
  local offsets = assert(http.parse_query(request.query_string)).offset or {}
  local live, cursor = request.query.live, wire.integer(request.query, "cursor")
  if #offsets > 1 or live and #offsets == 0 then wire.invalid "give exactly one offset" end
  if live and live ~= "sse" and live ~= "long-poll" then
    wire.invalid "live is sse or long-poll"
  end
  local page = read(request.path, offsets[1] or "-1")
  if live == "sse" then return send_events(request.path, page, cursor) end
  if live and page.data == "" and not page.closed then page = read_next(request.path, page) end
  -- The protocol allows a partial response, but the official client with `live: false` would take
  -- it for the whole stream.
  local is_long = not live and not page.at_end
  local last = is_long and read(request.path, "now", page.id) or page
  local headers = headers_of(last, { ["stream-up-to-date"] = last.at_end and "true" or nil })
  headers["stream-cursor"] = live and wire.cursor(cursor)
  if live and page.data == "" then return 204, nil, headers end
  if offsets[1] ~= "now" then
    headers.etag = ('"%d:%s:%s:%s"'):format(last.id, last.offset, last.at_end, last.closed)
    headers["cache-control"] = "private, no-cache"
    if request.headers["if-none-match"] == headers.etag then return 304, nil, headers end
  end
  return 200, is_long and all_pages(request.path, page, last.offset) or wire.body(page), headers
end)

return api
