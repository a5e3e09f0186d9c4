-- Advice reaches the caller of a command, but neither scripts nor replicated data.
local sim = require "moonclave.sim"
local support = require "support.units.fsm"

local FIXED = "os.clock is not available in a state machine"
local ADVISED = FIXED .. ": use ctx.time"
local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function fail() return os.clock() end
local function catch() return select(2, pcall(fail)) end
fsm.commands.fail, fsm.commands.catch, fsm.queries.ask = fail, catch, fail
function fsm.commands.handle() return select(2, xpcall(fail, tostring)) end
function fsm.commands.again() error("again: " .. catch()) end
function fsm.commands.nested() return fsm.command("fail", {}) end
function fsm.commands.reject() error { code = "mine", message = catch() } end
function fsm.queries.deep() local t = {} for _ = 1, 128 do t = { t } end return t end
return fsm]]

local function assert_ending(ending, text) assert.equal(ending, text:sub(-#ending)) end

describe("the advice for an error", function()
  local c

  lazy_setup(function()
    local path = os.tmpname()
    assert(io.open(path, "w")):write(FSM):close()
    c = sim.cluster { app = path, nodes = 3, seed = 1 }
    os.remove(path)
  end)

  it("is hidden from pcall and xpcall", function()
    assert_ending(FIXED, c:command "catch")
    assert_ending(FIXED, c:command "handle")
  end)

  it("reaches the caller once on every node, also if the error was raised again", function()
    for _, node in ipairs { "n1", "n2", "n3" } do
      for _, name in ipairs { "fail", "again", "nested" } do
        assert_ending(ADVISED, select(2, c:command(name, {}, { node = node })).message)
      end
      assert_ending(ADVISED, select(2, c:query("ask", {}, { node = node })).message)
    end
  end)

  it(
    "names the limit and the cure for a result that is nested too deeply",
    function()
      assert.matches("at most 128 levels .* flat list", select(2, c:query "deep").message)
    end
  )

  it("is added to a kept reply", function()
    for _ = 1, 2 do
      local headers = { ["idempotency-key"] = "k" }
      local response = c:request { path = "/v1/command/fail", json = {}, headers = headers }
      assert_ending(ADVISED, response:json().error.message)
    end
  end)

  it("is not added to a rejection by the app", function()
    local _, err = c:command "reject"
    assert_ending(FIXED, err.message)
  end)

  for body, advice in pairs {
    ["os.clock()"] = "use ctx.time",
    ["while true do end"] = "endless loop",
    ["return ('a'):rep(5000):find '(a)%1.-.-b'"] = "too much data",
    ["return ('x'):rep(1 << 30)"] = "raise the limit",
    ["state.x = ('x'):rep(1 << 21)"] = "Delete what is not needed",
  } do
    it("is not in the replicated reply to " .. body, function()
      local settings = { command_steps_max = 1000000, state_bytes_max = 1 << 20 }
      local machine = support.machine(support.app(body), { settings = settings })
      local _, reply, bytes = machine:apply({ index = 2 }, "run")
      assert.matches(advice, reply.message, 1, true)
      assert.is_nil(bytes:find(advice, 1, true))
    end)
  end
end)
