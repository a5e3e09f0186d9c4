-- Consul's HTTP API for keys, sessions and transactions.
local base64 = require "moonclave.base64"
local cluster = require "moonclave.cluster"
local limits = require "limits"
local wire = require "wire"

local reject, respond = wire.reject, wire.respond
local DATACENTER, NODE = "dc1", "moonclave"
local IN_TIME = { timeout_ms = limits.leader_timeout_ms }

local routes = {}
local api =
  { routes = routes, access = { ["*"] = "internal" }, token_header = "x-consul-token" }

local function map(list, convert)
  local converted = {}
  for i, item in ipairs(list) do
    converted[i] = convert(item)
  end
  return converted
end

local function unsupported(what)
  reject(501, "%s is not supported: this server has only Consul's keys and sessions", what)
end

-- Like Consul, the routes ignore unknown parameters. These must not be ignored.
local function check_parameters(request, next)
  for _, name in ipairs { "ns", "partition", "filter" } do
    if request.query[name] then unsupported("the parameter " .. name) end
  end
  local dc = request.query.dc or ""
  if dc ~= "" and dc ~= DATACENTER then
    unsupported("a datacenter other than " .. DATACENTER)
  end
  return next(request)
end

-- Consul's clients retry only after the status 500, so a handler reports an outage with it. The
-- node's own 503 does not pass through here, and tells a proxy to try another node.
local function report_outages(request, next)
  local ok, result, body, headers = pcall(next, request)
  if ok then return result, body, headers end
  if type(result) ~= "table" or cluster.http_status(result) <= 501 then error(result, 0) end
  return 500, result.message
end

api.route_middleware = { check_parameters, report_outages }

-- Consul's clients expect errors as plain text.
function api.format_error(err) return err.status, err.message end

-- Returns a query's list and the response headers. With `?index`, this is a blocking query: it
-- first waits until the result has a higher index.
local function read(name, arguments, query)
  local reading = query.stale and { consistency = "stale" } or IN_TIME
  local seen = (query.index or "") ~= "" and tonumber(wire.unsigned(query.index, "index")) or 0
  if seen > 0 then
    local wait_ms = math.min(wire.duration_ms(query.wait or "0", "wait"), limits.wait_ms)
    local options = {
      total_timeout_ms = wait_ms > 0 and wait_ms or 300000,
      leader_timeout_ms = reading.timeout_ms,
      consistency = reading.consistency,
      interruptible = true,
    }
    for result in cluster.live(name, arguments, options) do
      if result.index > seen then break end
    end
  end
  -- Reading again keeps a node that was cut off during the wait from reporting a lost lock as held.
  local result = cluster.query(name, arguments, reading)
  local headers = {
    ["x-consul-index"] = result.index,
    ["x-consul-knownleader"] = "true",
    ["x-consul-lastcontact"] = 0,
  }
  return result.found, headers
end

-- ---- keys ----

-- Returns the entries of a transaction, or nil and the errors that have rolled it back.
local function transact(operations)
  for _, op in ipairs(operations) do
    op.flags = op.flags and wire.unsigned(op.flags, "flags")
  end
  local ok, result =
    moonclave.try(cluster.command, "transact", { operations = operations }, IN_TIME)
  if ok then return result end
  if result.code ~= "rolled_back" then error(result) end
  return nil, result.errors
end

-- Applies one operation. `variants` maps query parameters to the verbs that they select instead.
local function write(request, op, variants)
  local query, chosen = request.query, nil
  for parameter, verb in pairs(variants) do
    if query[parameter] then
      if chosen then reject(400, "Conflicting flags: %s and %s", chosen, parameter) end
      chosen, op.verb = parameter, verb
    end
  end
  op.key, op.index, op.session = request.params.key, query.cas, query.acquire or query.release
  if op.key == "" and op.verb ~= "delete-tree" then reject(400, "Missing key name") end
  local _, errors = transact { op }
  if errors and errors[1].is_invalid then reject(500, "%s", errors[1].message) end
  return 200, not errors
end

routes["GET /v1/kv/*key"] = function(request)
  local key, query, found, headers = request.params.key, request.query
  if query.keys or query.recurse then
    local separator = query.keys and (query.separator or "")
    found, headers = read("tree", { prefix = key, separator = separator }, query)
  else
    if key == "" then reject(400, "Missing key name") end
    found, headers = read("entry", { key = key }, query)
    if query.raw and found[1] then return 200, found[1].value, headers end
  end
  if query.keys and (found[1] or key == "") then return 200, found, headers end
  if not found[1] then return 404, "", headers end
  return respond(200, map(found, wire.entry), headers)
end

routes["PUT /v1/kv/*key"] = {
  limits = { body_bytes = limits.value_bytes },
  handler = function(request)
    local op = { verb = "set", value = request.body, flags = request.query.flags }
    return write(request, op, { cas = "cas", acquire = "lock", release = "unlock" })
  end,
}

routes["DELETE /v1/kv/*key"] = function(request)
  local variants = { cas = "delete-cas", recurse = "delete-tree" }
  return write(request, { verb = "delete" }, variants)
end

local function parse_operation(item)
  local kv = wire.fields(item, "An operation").kv or unsupported "an operation other than KV"
  local op = wire.fields(kv, "KV")
  local value = op.value or ""
  return {
    verb = op.verb,
    key = op.key or "",
    value = type(value) == "string" and base64.decode(value)
      or reject(400, "Value must be base64"),
    flags = op.flags,
    index = op.index,
    session = op.session,
  }
end

local function txn(request)
  if not request.body:find "^%s*%[" then
    reject(400, "The body must be a list of operations")
  end
  local items = wire.decode(request.body)
  if #items > limits.operations then
    reject(413, "Transaction contains too many operations (%d > %d)", #items, limits.operations)
  end
  local entries, errors = transact(map(items, parse_operation))
  local function result(entry) return { KV = wire.entry(entry) } end
  local function failure(err) return { OpIndex = err.position - 1, What = err.message } end
  if errors then return respond(409, { Results = null, Errors = map(errors, failure) }) end
  return respond(200, { Results = map(entries, result), Errors = null })
end

routes["PUT /v1/txn"] = { limits = { body_bytes = limits.value_bytes }, handler = txn }

-- ---- sessions ----

local function create_session(request)
  local body = request.body == "" and {} or wire.fields(wire.decode(request.body), "The body")
  for _, name in ipairs { "checks", "nodechecks", "servicechecks" } do
    local checks = body[name] or {}
    if type(checks) ~= "table" or next(checks) then
      unsupported "a session with health checks"
    end
  end
  local ttl_ms, delay = wire.duration_ms(body.ttl or "0", "TTL"), body.lockdelay
  if ttl_ms ~= 0 and (ttl_ms < limits.ttl_ms_min or ttl_ms > limits.ttl_ms_max) then
    reject(500, "Invalid Session TTL '%d', must be between [10s=24h0m0s]", ttl_ms * 1000000)
  end
  if type(delay) == "number" then delay = delay .. (delay < 1000 and "s" or "ns") end
  local session = cluster.command("create_session", {
    name = body.name,
    node = body.node or NODE,
    behavior = body.behavior,
    ttl = body.ttl,
    ttl_ms = ttl_ms,
    lock_delay_ms = delay and wire.duration_ms(delay, "LockDelay"),
  })
  return 200, { ID = session.id }
end

routes["PUT /v1/session/create"] = { result = { ID = "string" }, handler = create_session }

routes["PUT /v1/session/renew/:id"] = function(request)
  local session = cluster.command("renew_session", request.params, IN_TIME)
  return 200, { wire.session(session) }
end

routes["PUT /v1/session/destroy/:id"] = function(request)
  return 200, cluster.command("destroy_session", request.params)
end

for _, path in ipairs { "info/:id", "node/:node", "list" } do
  routes["GET /v1/session/" .. path] = function(request)
    local found, headers = read("sessions", request.params, request.query)
    return 200, map(found, wire.session), headers
  end
end

-- `consul lock` asks for the node's name, and Patroni for the shortest TTL.
routes["GET /v1/agent/self"] = function()
  local ttl_ns = limits.ttl_ms_min * 1000000
  return 200, { Config = { Datacenter = DATACENTER, NodeName = NODE, SessionTTLMin = ttl_ns } }
end

for _, method in ipairs { "GET", "PUT", "POST", "DELETE" } do
  routes[method .. " /v1/*rest"] = function(request) unsupported(method .. " " .. request.path) end
end

return api
