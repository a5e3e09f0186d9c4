-- A real cluster for tests that put load on it and kill its nodes. It adds a secret, nodes that
-- change their programs, requests that are repeated until they have an outcome, an archiver, and a
-- report. All functions must be called within cluster.run.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave_client.json"
local shell = require "support.shell"
local uv = require "luv"

local FAILURES_PRINTED_MAX = 200

local M = {}

---@class Testbed
---@field cluster table the nodes, from cluster.new
---@field members string[] the nodes that get requests
---@field programs table<string, string> the program for the next start of each node
---@field down table<string, boolean> the nodes that `kill` has killed, until `revive`
---@field archiver table? the archiver's process
local Testbed = {}
Testbed.__index = Testbed

---@class TestbedOptions
---@field nodes integer? as for cluster.new, and so are `app`, `flags` and `patient`
---@field app string?
---@field flags string[]?
---@field patient boolean?
---@field program string? the first program of all nodes, by default the one under test
---@field role string? gives the cluster a secret, and the requests a token with this role
---@field zones table<string, string>? the zone of each node
---@field patience_s number? the limit of each wait (60), which must be below idempotency_min_ms
---@field retried integer[]? the statuses after which a request is repeated, besides 503 and 504

local function add_secret(self, program, role)
  local function run(...) return expect.exit(0, cluster.execute(program, { ... })) end
  local c, path = self.cluster, self.cluster.folder .. "/secret"
  shell.write(path, run "secret")
  assert(uv.fs_chmod(path, tonumber("600", 8)))
  self.secret = "--secret-file=" .. path
  local token = run("token", "--name=spec", "--role=" .. role, self.secret):match "%S+"
  c.flags, c.headers =
    { self.secret, table.unpack(c.flags) }, { authorization = "Bearer " .. token }
end

---Returns a testbed whose nodes are not yet started, for a `<close>` variable.
---@param options TestbedOptions
---@return Testbed
function M.new(options)
  local self = setmetatable({
    zones = options.zones,
    patience_s = options.patience_s or 60,
    retried = { [503] = true, [504] = true },
    began = uv.hrtime(),
    programs = {},
    down = {},
    counts = {},
    failures = 0,
    calls = 0,
  }, Testbed)
  self.cluster = cluster.new {
    nodes = options.nodes,
    app = options.app,
    flags = options.flags,
    patient = options.patient,
    wrap = function(_, name, program, arguments)
      if self.zones then table.insert(arguments, "--label=zone=" .. self.zones[name]) end
      return self.programs[name] or program, arguments
    end,
  }
  self.members = { table.unpack(self.cluster.names) }

  local program = options.program or cluster.program
  for _, name in ipairs(self.members) do
    self.programs[name] = program
  end
  for _, status in ipairs(options.retried or {}) do
    self.retried[status] = true
  end
  if options.role then add_secret(self, program, options.role) end
  return self
end

function Testbed:__close()
  if self.archiver then
    cluster.signal(self.archiver, "sigkill")
    cluster.wait(self.archiver)
  end
  self.cluster:close()
end

---Returns the resident memory of a process in MiB, or 0 if it has ended.
---@param pid integer|string
---@return number
function M.resident_mib(pid)
  return (cluster.read_file("/proc/" .. pid .. "/status"):match "VmRSS:%s*(%d+)" or 0) / 1024
end

-- ---- the report ----

function Testbed:say(format, ...)
  print(("%s %5.0f s  "):format(os.date "!%T", self:elapsed_s()) .. format:format(...))
end

---Records a failure, and lets the test go on.
function Testbed:fail(format, ...)
  self.failures = self.failures + 1
  if self.failures <= FAILURES_PRINTED_MAX then self:say("FAILURE: " .. format, ...) end
end

---Calls `body`, and records its error as a failure.
function Testbed:try(body, ...)
  local ok, problem = xpcall(body, debug.traceback, ...)
  if not ok then self:fail("%s", problem) end
end

---Adds to a figure of the summary, by default 1.
function Testbed:count(what, more) self.counts[what] = (self.counts[what] or 0) + (more or 1) end

-- ---- time ----

function Testbed:elapsed_s() return (uv.hrtime() - self.began) / 1e9 end

function Testbed:sleep(seconds) self:sleep_until(self:elapsed_s() + seconds) end

function Testbed:sleep_until(time_s)
  cluster.sleep(math.max(0, math.ceil((time_s - self:elapsed_s()) * 1000)))
end

---Sets the clock to 0, for a test that lasts for this time from now on.
function Testbed:begin(seconds)
  self.began, self.seconds = uv.hrtime(), seconds
end

---Calls `body` with 1, 2 and so on until the time of `begin` is over, with a pause before each
---call. An error is a failure, and ends only that call.
function Testbed:every(pause_s, body)
  local number = 0
  while self:elapsed_s() + pause_s < self.seconds do
    self:sleep(pause_s)
    number = number + 1
    self:try(body, number)
  end
end

---Like cluster.eventually, but its pauses grow to two seconds, so that long waits add little load.
function Testbed:await(what, condition, patience_s)
  local began = uv.hrtime()
  while true do
    local value, detail = condition()
    if value then return value end
    local waited_s = (uv.hrtime() - began) / 1e9
    if waited_s > (patience_s or self.patience_s) then
      error(("never happened: %s (%s)"):format(what, detail), 2)
    end
    self:sleep(math.min(0.02 + waited_s / 10, 2))
  end
end

-- ---- requests ----

---Posts once to a node, and returns what cluster:http returns. A path such as "query/read" is below
---/v1, and one that begins with a slash is a route.
function Testbed:send(name, path, arguments, key, limit_ms)
  local c, body = self.cluster, arguments and json.encode(arguments, "") or "{}"
  local headers =
    { authorization = c.headers and c.headers.authorization, ["idempotency-key"] = key or nil }
  local url = path:find "^/" and path or "/v1/" .. path
  return c:http(name, "POST", url, body, { headers = headers, limit_ms = limit_ms })
end

---Posts until the outcome is known, and returns the response. It asks the node `name`, or else
---each member in turn. A command gets a new idempotency key, unless `key` is given or false.
function Testbed:request(path, arguments, name, key)
  self.calls = self.calls + 1
  local turn = self.calls
  if key == nil then key = path:find "^command/" and "call-" .. turn end
  return self:await("an outcome of " .. path, function()
    turn = turn + 1
    local node = name or self.members[turn % #self.members + 1]
    local response, why = self:send(node, path, arguments, key)
    if response and not self.retried[response.status] then return response end
    self:count("retries after: " .. (response and response.status or why))
    return nil, response and response.body or why
  end)
end

---Like `request`, but returns the decoded result, and raises an error for a rejection.
function Testbed:call(path, arguments, name, key)
  local response = self:request(path, arguments, name, key)
  assert(response.status == 200, ("%s: %s"):format(path, response.body))
  return (json.decode(response.body))
end

---Returns a node's decoded response to a GET, or nil if it gives none.
function Testbed:get(name, path)
  local response = self.cluster:http(name, "GET", path)
  return response and response.status == 200 and json.decode(response.body) or nil
end

---Waits for the status of a node, and returns it decoded.
function Testbed:status(name)
  return json.decode(
    self:await("the status of " .. name, function() return self.cluster:status(name) end)
  )
end

-- ---- commands of the program ----

---Returns a list of the given arguments, followed by the flags that lead a command to the cluster.
function Testbed:arguments(...)
  local words, addresses = { ... }, {}
  for i, name in ipairs(self.members) do
    addresses[i] = self.cluster:address(name)
  end
  words[#words + 1] = "--addr=" .. table.concat(addresses, ",")
  words[#words + 1] = self.secret
  return words
end

---Runs a command of `program` on the cluster. Returns its exit code and its output.
function Testbed:run(program, ...)
  return cluster.execute(program, self:arguments(...), { limit_ms = self.patience_s * 1000 })
end

---Runs a command of the program under test. Returns whether it has succeeded, and its output.
function Testbed:operate(...)
  local code, text = self:run(cluster.program, ...)
  return code == 0, text
end

---Repeats a command of `program` until it succeeds, because an election can make it fail. Returns
---its output.
function Testbed:must(program, ...)
  local words = { ... }
  return self:await(words[1] .. " succeeds", function()
    local code, text = self:run(program, table.unpack(words))
    return code == 0 and text, text
  end)
end

---Repeats a command of `program` until its error matches the pattern. It must never succeed.
function Testbed:must_fail(pattern, program, ...)
  local words = { ... }
  self:await(words[1] .. " fails with " .. pattern, function()
    local code, text = self:run(program, table.unpack(words))
    assert(code ~= 0, text)
    return text:find(pattern), text
  end)
end

-- ---- processes ----

---Records a failure, and returns true, if a node has ended although `kill` has not killed it.
function Testbed:report_crash(name)
  local process = self.cluster.nodes[name].process
  if not process.exited or self.down[name] then return false end
  self:fail("%s has ended by itself with code %d", name, process.code)
  return true
end

---Kills the named nodes. It first reports any crash, which the kill would hide.
function Testbed:kill(...)
  for _, name in ipairs { ... } do
    self:report_crash(name)
    self:count "nodes killed"
    self.down[name] = true
  end
  self.cluster:kill(...)
end

---Starts the named nodes after `kill`, and waits until they are ready.
function Testbed:revive(...)
  self.cluster:start(...)
  for _, name in ipairs { ... } do
    self.down[name] = nil
  end
end

---Stops a node cleanly, and starts it with `program`.
function Testbed:restart(name, program)
  self.cluster:stop(name)
  self.programs[name] = program
  self.cluster:start(name)
end

---Starts a stopped node with a program that must exit with an error. Returns its output.
function Testbed:failed_start(name, program)
  local code, text = cluster.execute(program, self.cluster:arguments(name))
  assert(code > 0 and code < 128, text)
  return text
end

---Starts an archiver of `program` that writes to the folder `path`, and logs to `path`.log.
function Testbed:start_archiver(program, path)
  local arguments = self:arguments("backup", "--follow", path)
  self.archiver = cluster.process(program, arguments, { log = path .. ".log" })
end

---Kills the archiver, if there is one. Raises an error if it has ended by itself.
function Testbed:kill_archiver()
  local archiver = self.archiver
  if not archiver then return end
  assert(not archiver.exited, "the archiver has ended:\n" .. shell.read(archiver.log))
  self:count "archivers killed"
  cluster.signal(archiver, "sigkill")
  cluster.wait(archiver)
  self.archiver = nil
end

-- ---- the nodes' roles and states ----

---Makes a node the leader, at least for a moment.
function Testbed:lead(name)
  self:await(
    name .. " leads",
    function()
      return self.cluster:leader() == name
        or self:run(self.programs[name], "member", "transfer", name) == 0
    end
  )
end

---Makes a node take a snapshot.
function Testbed:snapshot(name)
  self:await(name .. " takes a snapshot", function()
    local response = self:request("admin/snapshot", nil, name)
    return response.status == 200, response.body
  end)
end

---Waits until the nodes of an idle cluster have equal states. Raises an error if a node has ever
---diverged, because its repair would also make the states equal, or if it reports a protocol error.
function Testbed:check_agreement()
  local c = self.cluster
  for _, name in ipairs(c:others "n1") do
    self:await(
      name .. " has the state of n1",
      function()
        return assert(self:status(name).state_hash) == self:status("n1").state_hash, c:log(name)
      end
    )
  end
  for _, name in ipairs(c.names) do
    assert(not c:log(name):find "diverged", c:log(name))
    assert(type(self:status(name).protocol_error) ~= "string", c:log(name))
  end
end

return M
