-- The Streamable HTTP transport of the Model Context Protocol.
local cluster = require "moonclave.cluster"
local crypto = require "moonclave.crypto"
local methods = require "methods"
local types = require "moonclave.types"

local VERSION = "2025-11-25"
local VERSIONS = { [VERSION] = true, ["2025-06-18"] = true, ["2025-03-26"] = true }
local KEEP_ALIVE_MS, RECONNECT_MS = 15000, 1000

local api = { routes = {}, access = { ["flows.start"] = "internal" } }

local function invalid(message) error { code = "bad_request", message = message } end

local function session_of(request)
  local session = request.headers["mcp-session-id"] or invalid "Mcp-Session-Id is missing"
  if not VERSIONS[request.headers["mcp-protocol-version"] or VERSION] then
    invalid("this server supports the protocol version " .. VERSION)
  end
  cluster.query("session", { session = session })
  return session
end

-- Streams a call's messages after the first `after`, up to its result. An event's id names the call
-- and the position, which is all that another node needs to continue.
local function stream(session, call, after)
  local function produce(write)
    -- A resumed stream also begins with an id, since a client may forget the previous stream's.
    write(("id: %s:%d\nretry: %d\ndata:\n\n"):format(call, after, RECONNECT_MS))
    while true do
      local args = { session = session, call = call, after = after }
      for page in cluster.live("messages", args, { total_timeout_ms = KEEP_ALIVE_MS }) do
        for position = after - args.after + 1, #page.messages do
          after = after + 1
          write(("id: %s:%d\ndata: %s\n\n"):format(call, after, page.messages[position]))
        end
        if page.ended then return end
      end
      write ":\n\n"
    end
  end
  local headers = { ["content-type"] = "text/event-stream", ["cache-control"] = "no-store" }
  return 200, moonclave.raw_stream(produce), headers
end

local function initialize(id, params)
  local args = { session = crypto.token(), capabilities = params.capabilities }
  local session = cluster.command("open", args, { may_differ = { "session" } })
  local capabilities = {}
  for name in pairs(methods) do -- The method tools/list implies the capability tools.
    capabilities[name:match "^(%a+)/" or "tools"] = moonclave.object()
  end
  local version = params.protocolVersion == "2025-06-18" and params.protocolVersion or VERSION
  local info = { name = "moonclave-example", version = "1" }
  local result = { protocolVersion = version, capabilities = capabilities, serverInfo = info }
  return 200, { jsonrpc = "2.0", id = id, result = result }, { ["mcp-session-id"] = session }
end

local function respond(session, message)
  local function failure(code, text)
    return 200, { jsonrpc = "2.0", id = message.id, error = { code = code, message = text } }
  end
  local method = methods[message.method]
  if not method then return failure(-32601, "there is no such method") end
  local ok, result, call = pcall(method, message.params, session, message.id)
  if not ok and result.code == "bad_request" then return failure(-32602, result.message) end
  if not ok then error(result, 0) end
  if call then return stream(session, call, 0) end
  return 200, { jsonrpc = "2.0", id = message.id, result = result }
end

api.routes["POST /mcp"] = {
  access = "write",
  limits = { body_bytes = 128 * 1024 }, -- A workflow's input and signals hold up to 256 KiB.
  body = {
    jsonrpc = { type = "string", one_of = { "2.0" } },
    id = "any?",
    method = "string?",
    params = types.map("any", { default = {} }),
    result = "any?",
  },
  unknown = "ignore",
  handler = function(request)
    local message = request.data
    if message.method == "initialize" then return initialize(message.id, message.params) end
    local session = session_of(request)
    if message.method and message.id then return respond(session, message) end
    if message.method == "notifications/cancelled" then
      cluster.command("cancel", { session = session, request = message.params.requestId })
    elseif not message.method then
      cluster.command("answer", { session = session, id = message.id, result = message.result })
    end
    return 202
  end,
}

api.routes["GET /mcp"] = {
  access = "write",
  handler = function(request)
    local session = session_of(request)
    local call, after = (request.headers["last-event-id"] or ""):match "^(%x+):(%d%d?%d?%d?%d?)$"
    -- This server sends no messages outside of calls.
    if not call then return 405, nil, { allow = "POST, DELETE" } end
    cluster.query("messages", { session = session, call = call, after = after }) -- may reject
    return stream(session, call, tonumber(after))
  end,
}

api.routes["DELETE /mcp"] = {
  access = "write",
  handler = function(request)
    cluster.command("close", { session = session_of(request) })
    return 204
  end,
}

return api
