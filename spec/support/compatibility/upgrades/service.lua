-- A real cluster with a secret, whose nodes can change their programs. It runs the app in app/.
-- All functions must be called within cluster.run.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave_client.json"
local shell = require "support.shell"

local M = {}
local Service = {}
Service.__index = Service

-- Returns a service that is not yet started, for a `<close>` variable. `options` has `nodes` and
-- `flags`, as for cluster.new. The field `cluster` is the cluster, and `programs` has the program
-- for the next start of each node.
function M.new(program, options)
  local programs = {}
  local c = cluster.new {
    nodes = options.nodes,
    app = shell.here .. "/spec/support/compatibility/upgrades/app",
    wrap = function(_, name, _, arguments) return programs[name], arguments end,
  }
  for _, name in ipairs(c.names) do
    programs[name] = program
  end
  local function run(...) return expect.exit(0, cluster.execute(program, { ... })) end
  local secret = "--secret-file=" .. c.folder .. "/secret"
  shell.write(c.folder .. "/secret", run "secret")
  shell.must("chmod 600 %s/secret", shell.quote(c.folder))
  local token = run("token", "--name=spec", "--role=admin", secret):match "%S+"
  c.flags = { secret, table.unpack(options.flags or {}) }
  c.headers = { authorization = "Bearer " .. token }
  return setmetatable({ cluster = c, programs = programs, secret = secret, calls = 0 }, Service)
end

function Service:__close() self.cluster:close() end

-- Returns a list of the given arguments, followed by the flags that lead a command to the cluster.
function Service:arguments(...)
  local words, addresses = { ... }, {}
  for i, name in ipairs(self.cluster.names) do
    addresses[i] = self.cluster:address(name)
  end
  words[#words + 1] = "--addr=" .. table.concat(addresses, ",")
  words[#words + 1] = self.secret
  return words
end

-- Runs a command of `program` on the cluster. Returns its exit code and its output.
function Service:run(program, ...) return cluster.execute(program, self:arguments(...)) end

-- Repeats such a command until it succeeds, because an election can make it fail.
function Service:must(program, ...)
  local words = self:arguments(...)
  return cluster.eventually(words[1] .. " succeeds", function()
    local code, text = cluster.execute(program, words)
    return code == 0 and text, text
  end)
end

-- Repeats such a command until its error matches the pattern. It must never succeed.
function Service:must_fail(pattern, program, ...)
  local words = self:arguments(...)
  cluster.eventually(words[1] .. " fails with " .. pattern, function()
    local code, text = cluster.execute(program, words)
    assert(code ~= 0, text)
    return text:find(pattern), text
  end)
end

-- Posts to /v1/PATH until the outcome is known. It asks the node `name`, or by default each node in
-- turn. A command is applied exactly once. Returns the response.
function Service:request(path, arguments, name)
  self.calls = self.calls + 1
  local c, turn, body =
    self.cluster, self.calls, arguments and json.encode(arguments, "") or "{}"
  local headers = {
    authorization = c.headers.authorization,
    ["idempotency-key"] = path:match "^command/" and "call-" .. turn,
  }
  return cluster.eventually("an outcome of " .. path, function()
    turn = turn + 1
    local node = name or c.names[turn % #c.names + 1]
    local answer, why = c:http(node, "POST", "/v1/" .. path, body, { headers = headers })
    if not answer then return nil, why end
    return answer.status ~= 503 and answer.status ~= 504 and answer, answer.body
  end)
end

-- Like `request`, but returns the decoded result, and raises an error for a rejection.
function Service:call(path, arguments, name)
  local answer = self:request(path, arguments, name)
  assert(answer.status == 200, answer.body)
  return json.decode(answer.body)
end

-- Returns the decoded status of a node.
function Service:status(name)
  local function status() return self.cluster:status(name) end
  return json.decode(cluster.eventually("the status of " .. name, status))
end

-- Makes a node the leader, at least for a moment.
function Service:lead(name)
  cluster.eventually(
    name .. " leads",
    function()
      return self.cluster:leader() == name
        or self:run(self.programs[name], "member", "transfer", name) == 0
    end
  )
end

-- Makes a node take a snapshot.
function Service:snapshot(name)
  cluster.eventually(name .. " takes a snapshot", function()
    local answer = self:request("admin/snapshot", nil, name)
    return answer.status == 200, answer.body
  end)
end

-- Stops a node cleanly, and starts it with `program`.
function Service:restart(name, program)
  self.cluster:stop(name)
  self.programs[name] = program
  self.cluster:start(name)
end

-- Starts a stopped node with a program that must exit with an error. Returns its output.
function Service:failed_start(name, program)
  local code, text = cluster.execute(program, self.cluster:arguments(name))
  assert(code > 0 and code < 128, text)
  return text
end

-- Waits until the nodes of an idle cluster have equal states. Raises an error if a node has ever
-- diverged, because its repair would also make the states equal, or if it reports a protocol error.
function Service:check_agreement()
  local c = self.cluster
  for _, name in ipairs(c:others "n1") do
    cluster.eventually(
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
