-- Real nodes for the specs: starts `moonclave start` processes on free ports of 127.0.0.1 with a
-- temporary folder, and sends HTTP requests from coroutines on one libuv loop. At the end it stops
-- every process and removes the folder.
--
--   cluster.it("stores a value", function()
--     local c <close> = cluster.new { nodes = 3 }
--     c:start()
--     local answer = c:http("n1", "PUT", "/kv/a", "1") -- { status, body, headers }
--   end)
--
-- Nothing here waits for a fixed time: each wait is for a condition, with a limit that is only
-- reached if something hangs.
local shell = require "support.shell"
local uv = require "luv"

local M = {}
local LIMIT_MS = 60000

-- A node that is paused during a write or a command, by a busy machine or by SIGSTOP, concludes
-- that it is slow. That changes its health and its events, and may move the leadership. Specs
-- therefore raise these limits, unless their own flags set them. Benchmarks keep the defaults.
local NEVER_SLOW = package.loaded.busted
    and { "--slow-disk-ms=600000", "--slow-apply-ms=600000" }
  or {}

-- ---- coroutines on the loop ----

-- Runs `body` as a coroutine, and runs the event loop until it ends. Raises its errors.
function M.run(body)
  local done, ok, problem = false, nil, nil
  uv.update_time() -- or the time since the loop last ran would count against the first timer
  -- A write to a connection that a node has closed must fail, and not end this process.
  local sigpipe = uv.new_signal()
  sigpipe:start("sigpipe", function() end)
  M.spawn(function()
    ok, problem = xpcall(body, debug.traceback)
    done = true
  end)
  while not done do
    uv.run("once")
  end
  sigpipe:close()
  -- Finish closing the last handles. Otherwise luv would free them twice when the interpreter
  -- exits.
  uv.run("nowait")
  if not ok then error(problem, 0) end
end

-- Like busted's `it`, for a test whose whole body runs within `run`.
function M.it(name, body)
  return require("busted").it(name, function() M.run(body) end)
end

-- Starts another coroutine.
function M.spawn(body)
  local thread = coroutine.create(body)
  local ok, problem = coroutine.resume(thread)
  if not ok then error(debug.traceback(thread, problem), 0) end
  return thread
end

-- Suspends this coroutine until the callback passed to `begin` is called; returns its arguments.
-- Only the first call counts.
local function await(begin)
  local thread = coroutine.running()
  local answered, waiting, results = false, false, nil
  begin(function(...)
    if answered then return end
    answered = true
    results = table.pack(...)
    if waiting then
      local ok, problem = coroutine.resume(thread)
      if not ok then error(debug.traceback(thread, problem), 0) end
    end
  end)
  if not answered then
    waiting = true
    coroutine.yield()
  end
  return table.unpack(results, 1, results.n)
end
M.await = await

function M.sleep(ms)
  await(function(resume)
    local timer = uv.new_timer()
    timer:start(ms, 0, function()
      timer:close()
      resume()
    end)
  end)
end

-- Runs the functions concurrently, and returns when all have ended. Raises the first error.
function M.all(bodies)
  local left, problem = #bodies, nil
  if left == 0 then return end
  await(function(resume)
    for _, body in ipairs(bodies) do
      M.spawn(function()
        local ok, trouble = xpcall(body, debug.traceback)
        if not ok then problem = problem or trouble end
        left = left - 1
        if left == 0 then resume() end
      end)
    end
  end)
  if problem then error(problem, 0) end
end

-- Runs `count` clients for as long as `body` runs. Each is called as client(number, going), and
-- must return once going() is false.
function M.with_clients(count, client, body)
  local bodies, over = {}, false
  local function going() return not over end
  for i = 1, count do
    bodies[i] = function() client(i, going) end
  end
  bodies[count + 1] = function()
    local ok, problem = xpcall(body, debug.traceback)
    over = true
    if not ok then error(problem, 0) end
  end
  M.all(bodies)
end

-- Calls `condition` until it returns a true value, and returns that value. After the time limit,
-- raises an error that includes `what` and the condition's second result.
function M.eventually(what, condition, limit_ms)
  -- Without this check, the mistake would show only when the first attempt fails.
  assert(coroutine.isyieldable(), "cluster.eventually must be called within cluster.run")
  local deadline = uv.hrtime() + (limit_ms or LIMIT_MS) * 1000000
  local last
  repeat
    local began_ns = uv.hrtime()
    local value, detail = condition()
    if value then return value end
    last = detail
    -- A condition that starts a program would otherwise keep a core busy.
    M.sleep(math.min(math.max(20, (uv.hrtime() - began_ns) // 1000000), 200))
  until uv.hrtime() > deadline
  error("never happened: " .. what .. (last and " (" .. tostring(last) .. ")" or ""), 2)
end

-- ---- files and ports ----

-- Ports are below the range that the system uses for outgoing connections: a free port in that
-- range may be taken before the node opens it. To avoid conflicts between parallel runs, a cluster
-- also holds the UDP port of the same number.
local random = math.random
math.randomseed(uv.hrtime() ~ (uv.os_getpid() << 20))

local function lowest_ephemeral()
  local file = io.open "/proc/sys/net/ipv4/ip_local_port_range"
  local low = file and tonumber(file:read "n") or 32768
  if file then file:close() end
  return math.max(low, 12000)
end

local function are_free(port, count, claims)
  local claim, server = uv.new_udp(), uv.new_tcp()
  local free = claim:bind("127.0.0.1", port)
    and server:bind("127.0.0.1", port)
    and server:listen(1, function() end)
  server:close()
  if free and claims then
    claims[#claims + 1] = claim
  else
    claim:close()
  end
  return free and (count == 1 or are_free(port + 1, count - 1, claims))
end

-- Returns a free port or, with `count`, the first of that many consecutive free ports.
local function free_port(claims, count)
  local below = lowest_ephemeral()
  for _ = 1, 1000 do
    local port = random(10000, below - (count or 1))
    if are_free(port, count or 1, claims) then return port end
  end
  error "no free port on 127.0.0.1"
end
M.free_port = free_port

function M.folder()
  return assert(uv.fs_mkdtemp((os.getenv "TMPDIR" or "/tmp") .. "/moonclave-spec-XXXXXX"))
end

M.remove = shell.remove

-- Calls `body` with a new folder, and removes the folder afterwards, also after an error.
function M.in_folder(body)
  local folder = M.folder()
  local ok, problem = xpcall(body, debug.traceback, folder)
  M.remove(folder)
  if not ok then error(problem, 0) end
end

function M.read_file(path)
  local file = io.open(path, "rb")
  if not file then return "" end
  local text = file:read "a"
  file:close()
  return text
end

function M.write_file(path, text)
  local file = assert(io.open(path, "wb"))
  assert(file:write(text))
  file:close()
end

-- ---- processes ----

M.program = (os.getenv "MOONCLAVE_BUILD" or "build") .. "/moonclave"
if not M.program:match "^/" then M.program = uv.cwd() .. "/" .. M.program end

-- Starts a program, with its output in a file. Returns { pid, exited, code, signal, log }.
-- `options.output` is a descriptor that receives the output instead.
-- As in a shell, the code of a process that a signal has ended is 128 plus that signal.
function M.process(path, arguments, options)
  options = options or {}
  local log = options.log or os.tmpname()
  local file = assert(uv.fs_open(log, "a", 420))
  local process = { log = log }
  local environment
  if os.getenv "LD_PRELOAD" then
    -- The sanitizers are linked into the program itself, so children must not preload them.
    environment = {}
    for name, value in pairs(uv.os_environ()) do
      if name ~= "LD_PRELOAD" then environment[#environment + 1] = name .. "=" .. value end
    end
  end
  local handle, pid = uv.spawn(path, {
    args = arguments,
    cwd = options.cwd,
    env = environment,
    stdio = { nil, options.output or file, options.output or file },
  }, function(code, signal)
    process.exited, process.code, process.signal =
      true, signal == 0 and code or 128 + signal, signal
    process.handle:close()
    if process.on_exit then process.on_exit() end
  end)
  uv.fs_close(file)
  assert(handle, pid)
  process.handle, process.pid = handle, pid
  return process
end

function M.signal(process, signal)
  if not process.exited then uv.kill(process.pid, signal) end
end

function M.wait(process, limit_ms)
  if process.exited then return process.code, process.signal end
  await(function(resume)
    local timer = uv.new_timer()
    process.on_exit = function()
      if not timer:is_closing() then timer:close() end
      resume()
    end
    uv.update_time() -- A blocking call may have stopped the loop, and with it its clock.
    timer:start(limit_ms or LIMIT_MS, 0, function()
      timer:close()
      resume()
    end)
  end)
  process.on_exit = nil
  if not process.exited then
    error(
      "process " .. process.pid .. " did not end; its log:\n" .. M.read_file(process.log),
      2
    )
  end
  return process.code, process.signal
end

-- Runs a program until it ends. Returns its exit code and its output.
function M.execute(path, arguments, options)
  options = options or {}
  local process = M.process(path, arguments, options)
  local code = M.wait(process, options.limit_ms)
  local text = M.read_file(process.log)
  if not options.log then os.remove(process.log) end
  return code, text
end

-- Runs `moonclave` with these arguments, as M.execute does.
function M.moonclave(...) return M.execute(M.program, { ... }) end

-- ---- HTTP ----

local client = {}
client.__index = client

-- Returns a keep-alive HTTP client for a port. It connects at the first request.
function M.client(port) return setmetatable({ port = port, buffer = "" }, client) end

function client:close()
  local socket = self.socket
  self.socket, self.buffer = nil, ""
  if socket and not socket:is_closing() then socket:close() end
end

-- Returns a chunked body that begins at `from`, and the text after it, or nil if it is incomplete.
local function parse_chunks(text, from)
  local chunks = {}
  repeat
    local digits, first = text:match("^(%x+)\r\n()", from)
    local size = digits and tonumber(digits, 16)
    if not size or #text < first + size + 1 then return nil end
    chunks[#chunks + 1], from = text:sub(first, first + size - 1), first + size + 2
  until size == 0
  return table.concat(chunks), text:sub(from)
end

local function parse_response(text, head_only, chunked)
  local head_end = text:find("\r\n\r\n", 1, true)
  if not head_end then return nil end
  local status = tonumber(text:match "^HTTP/1%.[01] (%d%d%d)")
  local headers = {}
  for name, value in text:sub(1, head_end):gmatch "\r\n([^:\r\n]+):%s*([^\r\n]*)" do
    headers[name:lower()] = value
  end
  local length = head_only and 0 or tonumber(headers["content-length"] or 0)
  local body_from = head_end + 4
  if chunked and headers["transfer-encoding"] == "chunked" then
    local body, rest = parse_chunks(text, body_from)
    return body and { status = status, headers = headers, body = body }, rest
  end
  if #text < body_from - 1 + length then return nil end
  return {
    status = status,
    headers = headers,
    body = text:sub(body_from, body_from - 1 + length),
  },
    text:sub(body_from + length)
end

-- Sends one request. Returns { status, headers, body }, or nil and one of "refused" (never sent),
-- "lost" (sent, and the connection broke) or "timeout" (no response within limit_ms). A chunked
-- body may be an endless stream, so it is read only with the option `chunked`.
function client:request(method, path, body, options)
  options = options or {}
  return await(function(resume)
    local timer = uv.new_timer()
    local sent = false
    local function finish(answer, why)
      if not timer:is_closing() then timer:close() end
      if not answer then self:close() end
      resume(answer, why)
    end
    uv.update_time() -- A blocking call may have stopped the loop, and with it its clock.
    timer:start(options.limit_ms or LIMIT_MS, 0, function() finish(nil, "timeout") end)

    local function on_read(problem, chunk)
      if problem or not chunk then return finish(nil, "lost") end
      self.buffer = self.buffer .. chunk
      local answer, rest = parse_response(self.buffer, method == "HEAD", options.chunked)
      if not answer then return end
      self.buffer = rest
      self.socket:read_stop()
      if answer.headers.connection == "close" then self:close() end
      finish(answer)
    end
    local function send()
      local lines = { method .. " " .. path .. " HTTP/1.1", "host: 127.0.0.1" }
      for name, value in pairs(options.headers or {}) do
        lines[#lines + 1] = name .. ": " .. value
      end
      if body then lines[#lines + 1] = "content-length: " .. #body end
      lines[#lines + 1] = "\r\n"
      sent = true
      self.socket:read_start(on_read)
      self.socket:write({ table.concat(lines, "\r\n"), body or "" }, function(problem)
        if problem then finish(nil, "lost") end
      end)
    end
    if self.socket then return send() end
    local socket = uv.new_tcp()
    self.socket = socket
    socket:nodelay(true)
    socket:connect("127.0.0.1", self.port, function(problem)
      if timer:is_closing() then return end
      if problem then return finish(nil, "refused") end
      if not sent then send() end
    end)
  end)
end

-- ---- a cluster ----

local cluster = {}
cluster.__index = cluster
cluster.__close = function(self) self:close() end

-- Returns a cluster that is not yet started. The main options are `nodes` (default 3), `app`
-- (default "examples/kv", or false to name none) and `flags` (a list, for every node).
-- Nodes are started with --experimental, unless `stable` is true. A new cluster with a secret gets
-- its app from `start` or `ready`. After a mere `launch`, call `deploy_first`.
--
-- A leader that was stalled for a little longer than a heartbeat adds an entry to its log, which
-- shifts all later indexes and runs all live queries again. A spec that predicts either on a single
-- node sets `exact_indexes`, which makes the heartbeat longer than a stall of a busy machine.
function M.new(options)
  options = options or {}
  local self = setmetatable({
    folder = M.folder(),
    nodes = {},
    names = {},
    flags = options.flags or {},
    app = options.app,
    options = options,
    claims = {},
  }, cluster)
  if self.app == nil then self.app = uv.cwd() .. "/examples/kv" end
  for i = 1, options.nodes or 3 do
    local name = "n" .. i
    self.names[i] = name
    self.nodes[name] = {
      id = name,
      port = free_port(self.claims),
      http_port = free_port(self.claims),
      data = self.folder .. "/" .. name,
    }
  end
  return self
end

-- Returns a new cluster whose nodes are all ready. `options` are as for `new`. Leaves no process
-- running if a node fails to start.
function M.started(options)
  local self = M.new(options)
  local ok, problem = xpcall(self.start, debug.traceback, self)
  if ok then return self end
  self:close()
  error(problem, 0)
end

function cluster:address(name) return "127.0.0.1:" .. self.nodes[name].port end

-- Returns the names of all nodes except one.
function cluster:others(except)
  local names = {}
  for _, name in ipairs(self.names) do
    if name ~= except then names[#names + 1] = name end
  end
  return names
end

function cluster:peers()
  local list = {}
  for _, name in ipairs(self.names) do
    if not self.nodes[name].join then
      list[#list + 1] = name .. "=127.0.0.1:" .. self.nodes[name].port
    end
  end
  return table.concat(list, ",")
end

-- Adds a node, and launches it with --join and the addresses of the named members. It needs no app.
function cluster:join(name, ...)
  local addresses = {}
  for i, member in ipairs { ... } do
    addresses[i] = "127.0.0.1:" .. self.nodes[member].port
  end
  if not self.nodes[name] then
    self.names[#self.names + 1] = name
    self.nodes[name] = {
      id = name,
      port = free_port(self.claims),
      http_port = free_port(self.claims),
      data = self.folder .. "/" .. name,
    }
  end
  self.nodes[name].join = table.concat(addresses, ",")
  self:launch(name)
end

-- Gives the named nodes other addresses, from their next start on.
function cluster:move(...)
  for _, name in ipairs { ... } do
    self.nodes[name].port = free_port(self.claims)
  end
end

-- Returns the words without each --NAME=VALUE that a later word overrides, because a node rejects a
-- flag that has two values. Flags that take a list add up instead.
local function without_overridden(words)
  local is_list =
    { peers = true, join = true, label = true, http_origins = true, trusted_proxies = true }
  local kept, is_set = {}, {}
  for i = #words, 1, -1 do
    local name = (words[i]:match "^%-%-([^=]+)" or ""):gsub("-", "_")
    local is_overridden = is_set[name] and not is_list[name] and words[i]:find "^%-%-[^=]+="
    if not is_overridden then table.insert(kept, 1, words[i]) end
    is_set[name] = true
  end
  return kept
end

function cluster:arguments(name, extra)
  local node = self.nodes[name]
  local arguments = { "start" }
  -- Promote a node that joins quickly, unless the spec asks for the default.
  if not self.options.patient then arguments[2] = "--policy-stable-ms=300" end
  if self.app and not node.join then arguments[#arguments + 1] = self.app end
  for _, flag in ipairs {
    "--id=" .. name,
    "--addr=127.0.0.1:" .. node.port,
    "--http-port=" .. node.http_port,
    node.join and "--join=" .. node.join or "--peers=" .. self:peers(),
    "--data=" .. node.data,
  } do
    arguments[#arguments + 1] = flag
  end
  if node.join and self.options.label then
    arguments[#arguments + 1] = "--label=" .. self.options.label
  end
  local experimental = not self.options.stable
    and { "--experimental", table.unpack(NEVER_SLOW) }
  local timing = self.options.exact_indexes
    and { "--heartbeat-ms=5000", "--election-timeout-ms=15000" }
  for _, list in ipairs { experimental or {}, timing or {}, self.flags, extra or {} } do
    for _, flag in ipairs(list) do
      arguments[#arguments + 1] = flag
    end
  end
  return without_overridden(arguments)
end

-- Starts the named nodes (default: all), without waiting.
function cluster:launch(...)
  local names = select("#", ...) > 0 and { ... } or self.names
  for _, name in ipairs(names) do
    local node = self.nodes[name]
    assert(not node.process or node.process.exited, name .. " runs already")
    local program, arguments = M.program, self:arguments(name)
    if self.options.wrap then
      program, arguments = self.options.wrap(self, name, program, arguments)
    end
    local log = self.folder .. "/" .. name .. ".log"
    node.log_size, self.has_deployed = (uv.fs_stat(log) or { size = 0 }).size, false
    self.secret_file = table.concat(arguments, "\0"):match "%-%-secret%-file=([^\0]+)"
      or self.secret_file
    node.process = M.process(program, arguments, { log = log, output = self.options.output })
  end
end

-- The request of `deploy --first`, without that command's checks, which would slow every spec. It
-- runs in a process of its own, because this loop may carry the traffic between the nodes.
local DEPLOY_FIRST = [[
local options = { addresses = { %q }, secret_file = %q, session = false }
local body = { bundle = assert(require "moonclave.fsmcore".bundle(%q)), first = true }
local client, err = require "moonclave".connect(options)
if client then err = select(2, client:admin("deploy", body)) end
if err then io.write(err.code, ": ", err.message) end]]

-- Gives the app to a new cluster with a secret, through the named node (default: the first).
function cluster:deploy_first(name)
  name = name or self.names[1]
  local source = DEPLOY_FIRST:format(self:address(name), self.secret_file, self.app)
  local preload = "LD_PRELOAD=" .. (os.getenv "LD_PRELOAD" or "")
  M.eventually("the first deploy", function()
    local code, text = M.execute("env", { preload, uv.exepath(), "-e", source })
    assert(code == 0 and not text:find "^script_error", text)
    return text == "" or text:find "^conflict", text
  end)
  self.has_deployed = true
  return self
end

-- Creates the cluster without its secret, and stops it. Unlike a deploy, this accepts an api.lua
-- that does not load.
function cluster:found_without_secret()
  local flags = self.flags
  self.flags = {}
  self:launch()
  for _, name in ipairs(self.names) do
    M.eventually(name .. " has the app", function()
      local status = self:status(name)
      return status and status:find '"loaded":true', status
    end)
  end
  self:kill(table.unpack(self.names))
  for _, name in ipairs(self.names) do
    os.remove(self.nodes[name].process.log)
  end
  self.flags = flags
end

function cluster:ready(name)
  local node = self.nodes[name]
  if node.process.exited then
    error(
      name .. " has ended with code " .. tostring(node.process.code) .. ":\n" .. self:log(name),
      0
    )
  end
  local answer = self:http(name, "GET", "/readyz", nil, { limit_ms = 2000 })
  local may_wait = self.secret_file and self.app and not self.has_deployed
  if
    may_wait and self:log(name):find("`start` does not deploy it", node.log_size + 1, true)
  then
    self:deploy_first(name)
  end
  return answer and answer.status == 200
end

-- Starts the named nodes (default: all), and waits until each is ready.
function cluster:start(...)
  self:launch(...)
  local names = select("#", ...) > 0 and { ... } or self.names
  for _, name in ipairs(names) do
    M.eventually(name .. " is ready", function() return self:ready(name), self:log(name) end)
  end
  return self
end

-- Sends one request on a new connection. `headers` of the cluster go with requests that have none.
function cluster:http(name, method, path, body, options)
  local connection = M.client(self.nodes[name].http_port)
  if self.headers and not (options and options.headers) then
    options = setmetatable({ headers = self.headers }, { __index = options })
  end
  local answer, why = connection:request(method, path, body, options)
  connection:close()
  return answer, why
end

function cluster:client(name) return M.client(self.nodes[name].http_port) end

function cluster:kill(...)
  for _, name in ipairs { ... } do
    M.signal(self.nodes[name].process, "sigkill")
  end
  for _, name in ipairs { ... } do
    M.wait(self.nodes[name].process)
  end
end

-- Stops the named nodes with SIGTERM, and waits for them. Each must end with exit code 0.
function cluster:stop(...)
  for _, name in ipairs { ... } do
    self:signal(name, "sigterm")
  end
  for _, name in ipairs { ... } do
    local code, signal = M.wait(self.nodes[name].process)
    assert(code == 0 and signal == 0, self:log(name))
  end
end

function cluster:signal(name, signal) M.signal(self.nodes[name].process, signal) end

function cluster:log(name) return M.read_file(self.folder .. "/" .. name .. ".log") end

-- Returns the JSON text of /v1/status, or nil if the node does not respond. Specs extract its
-- fields with patterns.
function cluster:status(name)
  local answer = self:http(name, "GET", "/v1/status", nil, { limit_ms = 5000 })
  return answer and answer.status == 200 and answer.body or nil
end

-- Returns the members as a node sees them, each with its "role" or "address", such as "n1 voter, n4
-- learner". Returns nil if the node does not respond.
function cluster:members(name, field)
  local answer = self:http(name, "GET", "/v1/members", nil, { limit_ms = 3000 })
  if not answer or answer.status ~= 200 then return nil end
  local list = {}
  for address, id, role in
    answer.body:gmatch '"address":"([^"]*)".-"id":"([^"]+)".-"role":"([^"]+)"'
  do
    list[#list + 1] = id .. " " .. (field == "address" and address or role)
  end
  return table.concat(list, ", ")
end

local function number_in(status, field)
  return tonumber((status or ""):match('"' .. field .. '":(%d+)'))
end

-- Waits until `members` returns `wanted`, and that configuration is committed. A node lists a
-- change as soon as it is in its log, but the leader rejects other changes until it is committed.
function cluster:wait_for_members(name, wanted, field)
  M.eventually(name .. " sees " .. wanted, function()
    local now = self:members(name, field)
    local status = now == wanted and self:status(name)
    if not status then return false, now end
    local is_committed = status:find('"joint":false', 1, true)
      and number_in(status, "commit_index") >= number_in(status, "configuration_index")
    return is_committed, "the change is not committed"
  end)
end

-- Waits until a node other than `except` is the leader, and returns its name.
function cluster:leader(except)
  return M.eventually("a leader", function()
    for _, name in ipairs(self.names) do
      local node = self.nodes[name]
      if name ~= except and node.process and not node.process.exited and not node.stopped then
        local status = self:status(name)
        if status and status:find('"role":"leader"', 1, true) then return name end
      end
    end
  end)
end

-- Waits until a node has applied all that the leader has committed. A follower may answer a command
-- before it has applied it, so its status, snapshots and stale reads can still lack that command.
function cluster:catch_up(name)
  local committed
  M.eventually(name .. " has caught up", function()
    committed = committed or number_in(self:status(self:leader()), "commit_index")
    return committed and (number_in(self:status(name), "applied_index") or -1) >= committed
  end)
end

function cluster:close()
  for _, name in ipairs(self.names) do
    local process = self.nodes[name].process
    if process and not process.exited then
      M.signal(process, "sigcont")
      M.signal(process, "sigkill")
      M.wait(process)
    end
  end
  for _, claim in ipairs(self.claims) do
    claim:close()
  end
  self.claims = {}
  if not os.getenv "MOONCLAVE_KEEP" then M.remove(self.folder) end
end

return M
