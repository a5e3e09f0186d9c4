-- The host for HAProxy 2.6 or newer. It uses HAProxy's HTTP client, which verifies certificates and
-- resolves names, unlike core.tcp. That client also repeats failed requests by itself, which is
-- safe for every call (see retry.lua), and never tells whether a failed request was sent.
local clock = require "moonclave_client.clock"

local M = { repeats = true }

-- HAProxy 2.6 has no way to wake a task, so a caller polls for its response. It pauses for this
-- share of the time that it has waited so far.
local POLL_SHARE = 0.1
-- After silence, a node gets up to so many readiness checks, at most once in this time.
local SWEEP_CHECKS_MAX, SWEEP_S = 64, 1

-- The file is opened before HAProxy enters its chroot.
local random = assert(io.open("/dev/urandom", "rb"))
random:setvbuf "no"

function M.random_bytes(count) return assert(random:read(count)) end

function M.now()
  local time = core.now()
  return time.sec + time.usec / 1e6
end

function M.sleep(seconds) core.msleep(math.max(math.ceil(seconds * 1000), 1)) end

-- HAProxy may keep the function of a finished task forever, so all tasks share one.
local bodies = {}
local function run_next() table.remove(bodies, 1)() end

function M.spawn(body)
  table.insert(bodies, body)
  core.register_task(run_next)
end

function M.tls_problem(node)
  return node.ca_file
    and "HAProxy does not take ca_file: name the file in httpclient.ssl.ca-file"
end

local function send(node, request, deadline)
  local headers = { ["content-length"] = { tostring(#request.body) } }
  for name, value in request.headers:gmatch "([^:]+): ([^\r]*)\r\n" do
    headers[name] = { value }
  end

  local client = core.httpclient()
  local response = client[request.method:lower()](client, {
    url = node.url .. request.path,
    headers = headers,
    body = request.body ~= "" and request.body or nil,
    timeout = math.max(math.ceil((deadline - M.now()) * 1000), 1),
  })

  local body, length = response.body or "", (response.headers or {})["content-length"]
  if (response.status or 0) == 0 or length and tonumber(length[0]) ~= #body then
    error("closed", 0)
  elseif response.status == 503 and body:find "^<html>" then
    error("HAProxy could not resolve its name, connect, or verify its certificate", 0)
  end
  return response.status, body
end

-- For each URL: the number of requests that are `running`, their highest number so far as `peak`,
-- and the earliest time for the next sweep.
local usages = {}

-- If one connection has gone silent, the idle ones probably have too, and each retry would take the
-- next of them. HAProxy closes a connection only when a request on it times out, so each one gets a
-- readiness check. HAProxy has at most as many connections as requests have run at a time.
local function close_idle_connections(node, usage)
  if M.now() < usage.sweep_at then return end
  usage.sweep_at = M.now() + SWEEP_S
  local check = { method = "GET", path = "/readyz", headers = "", body = "" }
  for _ = 1, math.min(usage.peak - 1, SWEEP_CHECKS_MAX) do
    M.spawn(function() pcall(send, node, check, M.now() + SWEEP_S / 2) end)
  end
end

-- The request has its own task, so that the caller can watch it, and leave at the deadline.
function M.request(node, request, deadline)
  if select(2, coroutine.running()) then
    error(
      "HAProxy cannot wait while it starts: call the client in a task, action or service",
      0
    )
  end
  core.yield() -- In a fetch or a converter, which cannot wait, this fails before anything is sent.

  local usage = usages[node.url] or { running = 0, peak = 0, sweep_at = 0 }
  usages[node.url], usage.running = usage, usage.running + 1
  usage.peak = math.max(usage.peak, usage.running)
  local began, outcome = M.now(), nil
  M.spawn(function()
    outcome = { pcall(send, node, request, deadline) }
    usage.running = usage.running - 1
  end)

  local why = clock.wait(M, deadline, request.watch, function(seconds)
    M.sleep(math.min(seconds, (M.now() - began) * POLL_SHARE))
    return outcome
  end)
  if why then close_idle_connections(node, usage) end
  if why or not outcome[1] then return nil, why or outcome[2], true end
  return outcome[2], outcome[3]
end

return M
