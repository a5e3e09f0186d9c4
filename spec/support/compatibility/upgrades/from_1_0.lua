-- Real clusters that release 1.0.0 has founded, and whose nodes then change to this program.
--
--   from_1_0.it("keeps its rows", function()
--     local c <close> = from_1_0.cluster { nodes = 1, fsm = SOURCE }
--     c:must(c.old, "import", path, "--yes")
--     c:restart_with(c.new)
--     c:finalize()
--   end)
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local proxied_cluster = require "support.faults.proxied_cluster"
local shell = require "support.shell"

local M = { it = proxied_cluster.it_with_old_nodes, program = proxied_cluster.old_program }

---Like M.it, for a spec that also runs M.previous_program, which is 1.1.0.
M.it_with_previous = proxied_cluster.it_with("1.0.0", "1.1.0")
M.previous_program = proxied_cluster.previous_program

---The level to which `upgrade finalize` raises such a cluster.
M.LEVEL = require("moonclave.channel").level_max

local methods = {}

---Returns a started cluster of 1.0.0. `options` are those of cluster.new, and `fsm`, the source of
---the app. The cluster also has the methods below, and the two programs as `old` and `new`.
function M.cluster(options)
  local c, wrap = cluster.new(options), options.wrap
  c.old, c.new, c.programs = M.program(), cluster.program, {}
  for name, method in pairs(methods) do
    c[name] = method
  end
  function options.wrap(_, name, _, arguments)
    local program = c.programs[name] or c.old
    if wrap then return wrap(c, name, program, arguments) end
    return program, arguments
  end

  if options.fsm then
    c.app = c:path "fsm.lua"
    shell.write(c.app, options.fsm)
  end
  local ok, problem = pcall(c.app and c.start or c.launch, c)
  if ok then return c end
  c:close()
  error(problem, 0)
end

---Returns the path of a file in the cluster's temporary folder.
function methods:path(name) return self.folder .. "/" .. name end

---Returns a list of the given arguments, followed by the flag that leads a command to the cluster.
function methods:words(...)
  local words, addresses = { ... }, {}
  for i, name in ipairs(self.names) do
    addresses[i] = self:address(name)
  end
  table.insert(words, "--addr=" .. table.concat(addresses, ","))
  return words
end

---Runs a command of `program` on the cluster. Returns its exit code and its output.
function methods:run(program, ...) return cluster.execute(program, self:words(...)) end

---Like `run`, for a command that must succeed. Returns its output.
function methods:must(...) return (expect.exit(0, self:run(...))) end

---Returns the decoded status of a node, by default of n1.
function methods:facts(name)
  return json.decode(
    cluster.eventually("a status", function() return self:status(name or "n1") end)
  )
end

---Stops all nodes, because those of 1.0.0 share no cluster with this program. Then starts them with
---`program`, and waits until they have replayed their logs.
function methods:restart_with(program)
  self:stop(table.unpack(self.names))
  for _, name in ipairs(self.names) do
    self.programs[name] = program
  end
  self:start(table.unpack(self.names))

  for _, name in ipairs(self.names) do
    cluster.eventually(name .. " has applied its log", function()
      local status = self:facts(name)
      return status.applied_index >= status.last_index
    end)
  end
end

---Raises the level, including the dry run.
function methods:finalize()
  local text = self:must(self.new, "upgrade", "finalize", "--yes")
  assert(text:find("dry run: .*now at level " .. M.LEVEL), text)
end

-- A script for the REPL, which runs a command line, and other code before one of its requests.
local INTERCEPTED = [[
local retry, method, count = require "moonclave.client.retry", %q, 0
local ask = retry.ask
function retry.ask(client, call, ...)
  if call.method == method then
    count = count + 1
    if count == %d then %s end
  end
  return ask(client, call, ...)
end
os.exit((require("moonclave.cli.main").main { words = { %s } }))]]

local function intercept(self, point, code, program, ...)
  local words = self:words(...)
  for i, word in ipairs(words) do
    words[i] = ("%q"):format(word)
  end
  local script = INTERCEPTED:format(point[1], point[2], code, table.concat(words, ", "))
  return self:run(program, "repl", "-e", script)
end

---Runs a command of `program`, which is killed before a request. `point` is { METHOD, N }, and
---names the command's Nth request with that RPC method.
function methods:kill_before(point, ...)
  expect.exit(9, intercept(self, point, "os.exit(9)", ...))
end

---Runs a command of `program`, which waits for `upgrade finalize` before the request that `point`
---names. Returns the output of `finalize`, and then the command's exit code and output.
function methods:finalize_before(point, ...)
  local line = ("%s %s >%s 2>&1"):format(
    shell.quote(self.new),
    table.concat(self:words("upgrade", "finalize", "--yes"), " "),
    shell.quote(self:path "finalize.log")
  )
  local code, text = intercept(self, point, ("os.execute(%q)"):format(line), ...)
  return cluster.read_file(self:path "finalize.log"), code, text
end

return M
