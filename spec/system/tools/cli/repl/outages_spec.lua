-- An operator who has not read the manual cures five outages at a terminal. Each cure begins with
-- health(), and then types only what the REPL has printed, with the operator's own values in place
-- of the words in capitals. Machines are stopped outside the REPL.
local cluster = require "support.cluster"
local expect = require "support.expect"
local screens = require "support.clients.screen"
local shell = require "support.shell"
local uv = require "luv"

local INPUTS_MAX = 8

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init() return { accounts = { ann = 100 }, logs = {} } end
function fsm.commands.log(state, args) state.logs[#state.logs + 1] = ("x"):rep(args.bytes) end
function fsm.commands.close_month(_, _, ctx) ctx.after(1, "interest", {}) end
function fsm.commands.interest(state) state.accounts.ann = state.accounts.ann + %s end
function fsm.queries.balance(state, args) return %s end
return fsm]]
local GOOD = APP:format("5", "state.accounts[args.name]")

local Operator = {}
Operator.__index = Operator
function Operator:__close() self.screen:close() end

local function open(c)
  local screen = screens.open(
    { "env", "-C", c.folder, cluster.program, "repl", c:address "n1" },
    { columns = 100, rows = 80, environment = { MOONCLAVE_REPL_HISTORY = "" } }
  )
  screen:expect "#%d+>$"
  return setmetatable({ screen = screen, printed = "", inputs = 0 }, Operator)
end

-- Types an input, and returns its output. `answer` is called if the input does not end by itself.
function Operator:enter(input, answer)
  local screen = self.screen
  self.inputs = self.inputs + 1
  assert(self.inputs <= INPUTS_MAX, "the cure takes too many inputs")
  screen:keys "C-l"
  screen:expect "^[^\n]*>$"
  screen:type(input .. "\n")
  if answer then answer(screen) end
  screen:expect("\n[^\n]*>$", 60000)
  local output = screen:tmux("capture-pane", "-p", "-J", "-t", "main"):match "\n(.*)"
  assert.not_matches("error:", output)
  self.printed = self.printed .. output
  return output
end

-- Pastes the last printed command that begins with these words, with the operator's own `values`.
function Operator:paste(words, values, answer)
  local command
  for found in self.printed:gmatch("moonclave " .. words .. "[^`\n]*") do
    command = found
  end
  assert(command, ("the REPL has not advised `%s`:\n%s"):format(words, self.printed))
  return self:enter((command:gsub("%u[%u:]+", values or {})), answer)
end

-- Pastes a command that starts a node. Returns a value that kills the node when it is closed.
function Operator:start(words, values)
  local line = self.printed:match(".*(moonclave " .. words .. "[^\n]*&)")
  assert(line, ("the REPL has not advised `%s`:\n%s"):format(words, self.printed))
  local pid =
    self:enter(line:gsub("%u[%u:]+", values or {}) .. " echo pid $!"):match "pid (%d+)"
  return setmetatable({}, { __close = function() uv.kill(tonumber(pid), "sigkill") end })
end

local function agree(screen)
  screen:expect "%[y/N%]$"
  screen:type "y\n"
end

local function write_app(c, name, text)
  shell.write_files(c.folder .. "/" .. name, { ["fsm.lua"] = text })
  return c.folder .. "/" .. name
end

local function started(nodes, text)
  local c = cluster.new { nodes = nodes }
  c.app = write_app(c, "app", text or GOOD)
  return c
end

local function call(c, code) return cluster.moonclave("repl", c:address "n1", "-y", "-e", code) end

-- The operator is paged once the report has this text.
local function await_health(c, pattern)
  cluster.eventually("health reports " .. pattern, function()
    local _, text = cluster.moonclave("health", "--addr", c:address "n1")
    return text:find(pattern), text
  end)
end

describe("an operator at the REPL", function()
  cluster.it("replaces a machine that has burnt", function()
    local c <close> = started(3)
    local operator <close> = open(c:start())
    c:kill "n3"
    cluster.remove(c.nodes.n3.data)
    c:move "n3"
    await_health(c, "2 of 3 voters")
    assert.equal(
      "degraded\ncheck_machine\n",
      expect.exit(0, call(c, "health().state, health().remedy"))
    )

    operator:enter "health()"
    operator:paste("member remove", nil, agree)
    local n3 = c.nodes.n3
    local values = {
      ["HOST:PORT"] = c:address "n3",
      PORT = n3.http_port,
      DIR = shell.quote(n3.data),
      FLAGS = "",
    }
    local _ <close> = operator:start("start %-%-join", values)
    await_health(c, "^healthy")
    assert.matches("^healthy: 3 of 3 voters", operator:enter "health()")
  end)

  cluster.it("rolls back a bad deploy", function()
    local c <close> = started(3)
    local operator <close> = open(c:start())
    local bad = write_app(c, "bad", APP:format("5", "state.accounts[args.name] + args.bonus"))
    expect.exit(0, call(c, ("deploy(%q, { force = true })"):format(bad)))
    expect.exit(0, call(c, 'for _ = 1, 9 do assert(not pcall(balance, { name = "ann" })) end'))
    await_health(c, "keeps failing")
    assert.equal("6\n", expect.exit(0, call(c, "errors().errors[1].line")))

    operator:enter "health()"
    assert.matches("args.bonus", operator:paste "errors", 1, true)
    assert.matches("function fsm.commands.interest", operator:paste "source", 1, true)
    local declined = operator:paste("rollback%f[`]", nil, function(screen)
      screen:expect "%[y/N%]$"
      screen:type "n\n"
    end)
    assert.matches("%[y/N%] n\nnot done\n[^\n]*> *\n*$", declined)
    operator:paste("rollback%f[`]", nil, agree)
    await_health(c, "^healthy")
    assert.matches("^healthy", operator:enter "health()")
    assert.equal("100\n", expect.exit(0, call(c, 'balance{ name = "ann" }')))
  end)

  cluster.it("retries a timer that has failed", function()
    local c <close> = started(3, APP:format("state.rate", "state.accounts[args.name]"))
    c.flags = { "--force" }
    local operator <close> = open(c:start())
    expect.exit(0, call(c, "close_month{}"))
    await_health(c, "a timer of the command interest has failed")

    operator:enter "health()"
    assert.matches("field 'rate'", operator:paste "failures timer:interest")
    operator:paste("deploy", { APP = write_app(c, "corrected", GOOD) }, agree)
    operator:paste "failures timer:interest %-%-retry"
    await_health(c, "^healthy")
    assert.matches("^healthy", operator:enter "health()")
    cluster.eventually(
      "the timer has run",
      function() return select(2, call(c, 'balance{ name = "ann" }')) == "105\n" end
    )
  end)

  cluster.it("finds the table that fills the state, and makes space", function()
    local c <close> = started(3)
    local operator <close> = open(c:start())
    expect.exit(0, call(c, 'config{ state_bytes_max = "1MiB" }'))
    local _, text = call(c, "while true do log{ bytes = 20000 } end")
    assert.matches("state_full", text)
    await_health(c, "state_bytes_max")

    local report = operator:enter "health()":gsub("%s+", " ")
    assert.matches(
      "largest tables are state%.logs %([%d.]+ .B, %d+ keys%), state%.accounts",
      report
    )
    operator:paste("config set", { SIZE = "4MiB" })
    await_health(c, "^healthy")
    assert.matches("^healthy", operator:enter "health()")
    expect.exit(0, call(c, "log{ bytes = 20000 }"))
  end)

  cluster.it("recovers from the loss of a majority, without leaving the REPL", function()
    local c <close> = started(3)
    local operator <close> = open(c:start())
    c:catch_up "n1"
    c:kill("n2", "n3")
    await_health(c, "^unavailable: no leader")

    operator:enter "health()"
    assert.not_matches("member remove", operator.printed)
    c:stop "n1"
    local steps = operator:paste("repair recover", { DATA = c.nodes.n1.data }, function(screen)
      screen:expect "type the node's id %(n1%):$"
      screen:type "n1\n"
    end)
    assert.matches("moonclave start %-%-id n1 .*moonclave start %-%-join", steps)
    local _ <close> = operator:start "start %-%-id n1"
    operator.screen:expect "\nn1 leader t%d+ #%d+>$"
    operator:paste "snapshot"
    for _, name in ipairs { "n2", "n3" } do
      cluster.remove(c.nodes[name].data)
      c:join(name, "n1")
    end
    await_health(c, "^healthy: 3")
    assert.matches("^healthy: 3 of 3 voters", operator:enter "health()")
    assert.matches("^100 ", operator:enter 'balance{ name = "ann" }')
  end)
end)
