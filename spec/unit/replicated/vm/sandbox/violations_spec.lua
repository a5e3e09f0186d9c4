-- Scripts cannot catch the errors that only the sandbox raises (violations.c).
local support = require "support.units.fsm"
local workflows = require "support.units.workflows"

local BEFORE = "local cache, n, word = {}, 0, ('a b'):gmatch '%a' "
  .. "local function count() n = n + 1 end local function write() rawset(cache, 1, 1) end"

local function assert_uncatchable(body, text)
  assert.matches("^fsm.lua:%d: .*" .. text, (support.failure(body, { before = BEFORE })))
end

describe("a violation", function()
  for statement, text in pairs {
    ["write()"] = "outside the state",
    ["count()"] = "outside the state",
    ["word()"] = "outside the state",
    ["G = 1"] = "cannot be set",
    ["string.trim = 1"] = "cannot be changed",
    ["pairs { [{}] = 1 }"] = "no order",
    ["next { [{}] = 1, [{}] = 2 }"] = "no order",
    ["setmetatable(state, {})"] = "has no metatable",
    ["setmetatable({}, state)"] = "cannot be a metatable",
    ["setmetatable({}, { __call = {} })"] = "must be a function",
    ["setmetatable({}, { __gc = type })"] = "not available",
    ["string.format('%a', 1)"] = "not available",
  } do
    it(
      "passes through pcall in " .. statement,
      function() assert_uncatchable(("pcall(function() %s end)"):format(statement), text) end
    )
  end

  for _, body in ipairs {
    "pcall(pcall, write)",
    "xpcall(write, function() return 'hidden' end)",
    "moonclave._savepoint(write, tostring)",
    "moonclave._deferrable(write, tostring)",
    "moonclave._stoppable(write, tostring)",
    "pcall(function() local _ <close> = setmetatable({}, { __close = write }) error 'x' end)",
    "pcall(function() local _ <close> = setmetatable({}, { __close = error }) write() end)",
    "pcall(function() local _ <close> = setmetatable({}, { __close = count }) write() end)",
  } do
    it(
      "ends the command in " .. body,
      function() assert_uncatchable(body, "this table is outside the state") end
    )
  end

  it("ends only the function in moonclave._limited, and goes to its handler", function()
    local result = support.value [[
      local _, why = moonclave._limited(5000, function() state.n = 1 pcall(rawset, _G, "G", 1) end, string.upper)
      return { why = why, n = state.n }]]
    assert.same({ why = "THE GLOBAL 'G' CANNOT BE SET" }, result)
  end)

  it("is named by a deploy whose workflow causes it in a replay", function()
    local app = workflows.new "function flows.define.main(flow) flow:wait 'go' end"
    app:start "w"
    assert(app:deploy "function flows.define.main(flow) pcall(math.random) flow:wait 'go' end")
    assert.matches("math.random would differ", app:get "w".problem)
  end)

  it("suspends a workflow that tries to catch it", function()
    local app = workflows.new "function flows.define.main() pcall(function() G = 1 end) end"
    app:start "w"
    assert.equal("suspended", app:get "w".status)
    assert.matches("^fsm.lua:%d+: the global 'G' cannot be set", app:get "w".problem)
  end)

  it(
    "does not arise from probes for missing modules and functions, or from log",
    function()
      assert.is_false(support.value [[
      log { [{}] = 1, [{}] = 2 }
      return pcall(require, "absent") or pcall(function() return io.open end)]])
    end
  )
end)
