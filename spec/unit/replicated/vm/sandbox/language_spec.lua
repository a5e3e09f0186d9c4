-- Corner cases of the language that commands are written in, one row for each.
local support = require "support.units.fsm"

local app = [[
local found = require "found"
local function run(state, command) %s end
return {
  init = function() return { a = { x = 1 }, b = { x = 2 }, list = { { x = 3 }, moonclave.object() } } end,
  declare = { run = { arguments = { n = "integer?" } } },
  commands = { run = run },
}]]

local found = [[
return {
  unpack = pcall(function() return unpack end),
  library = pcall(require, "string"),
  added = pcall(function() string.trim = string.len end),
}]]

local function machine(body)
  local files = { ["fsm.lua"] = app:format(body), ["found.lua"] = found }
  return support.machine(files, { settings = { value_bytes_max = 65536 } })
end

-- Returns { result }, or "CODE: MESSAGE" without the position.
local function outcome(of)
  local code, reply, bytes = of:apply({ index = 2, term = 1 }, "run", { n = "5" })
  if code == "ok" then return type(reply) == "table" and #bytes == 1 and bytes or { reply } end
  return ("%s: %s"):format(code, reply.message:gsub("^fsm.lua:%d+: ", ""))
end

local twins = "command_failed: the key 1 is there as an integer and as a string: "
  .. "in JSON both would have the same name"

local TOO_LARGE = "too large: value_bytes_max is 65536. Handle the data in smaller pieces, "
  .. "or raise the limit with "
  .. "`moonclave config set value_bytes_max=...`"

-- The body of a command, and its outcome.
local commands = {
  { "state.a[1], state.a['1'] = 1, 2 return count(state.a)", twins },
  { "state.a = { [1] = 1, ['1'] = 2 } return count(state.a)", twins },
  { "return { [1] = 1, ['1'] = 2 }", twins },
  { "local a = state.a state.a = nil return a.x", { 1 } },
  { "local a = state.a state.a = nil return a", { { x = 1 } } },
  { "local a = state.a state.a = { x = 3 } state.b = a return state.b.x", { 1 } },
  { "local a = state.a state.c, state.a = a, nil a.x = 5 return state.c.x", { 5 } },
  { "state.a, state.b = state.b, state.a return { state.a.x, state.b.x }", { { 2, 1 } } },
  { "return table.remove(state.list)", "\x80" },
  { "error{ code = 'taken', message = 'no' }", "rejected: no" },
  { "error{ status = 404 }", "rejected: the state machine rejected the command" },
  { "return next({ 10, 20 }, 1)", { 2 } },
  { "return next(state, 'a')", { "b" } },
  { "return rawget(state, 'a').x", { 1 } },
  { "return rawset({}, 1, 2)", { { 2 } } },
  { "return rawlen(state.list)", { 2 } },
  { "return { copy == nil, null == nil, moonclave.null == nil }", { { false, false, false } } },
  { "return #package.config", { 10 } },
  {
    "range(state, { form = 'b' })",
    "command_failed: range: there is no option 'form': there are from, to, after, "
      .. "prefix, limit, fields and reverse",
  },
  { "return count(state, { from = 'b' })", { 2 } },
  { "return setmetatable({ 1 }, {})", { { 1 } } },
  { "state.a = copy(setmetatable({ 1 }, {})) return state.a", { { 1 } } },
  { "return #setmetatable({ 1 }, { __mode = 'k' })", { 1 } },
  { "return getmetatable(state) == nil", { true } },
  {
    "return setmetatable(state, nil)",
    "command_failed: a table of the state has no metatable: give one to copy(t)",
  },
  { "return ('x'):rep(65537)", "command_failed: resulting string " .. TOO_LARGE },
  {
    "return { ('x'):rep(40000), ('x'):rep(40000) }",
    "command_failed: [2]: the value is " .. TOO_LARGE,
  },
  {
    "state.a = ('x'):rep(40000) state.b = ('x'):rep(40000) return state",
    "command_failed: the value is " .. TOO_LARGE,
  },
  { "return { found.unpack, found.library, found.added }", { { true, true, true } } },
  { "return math.type(command.n) or type(command.n)", { "integer" } },
}

describe("the language of fsm.lua", function()
  it("gives the expected outcome in each corner case", function()
    for _, row in ipairs(commands) do
      assert.same(row, { row[1], outcome(machine(row[1])) })
    end
  end)

  it("rejects a misspelled or unknown field of fsm.lua", function()
    local source = "return { commands = {}, %s }"
    support.machine(source:format "")
    for _, field in ipairs {
      "querys = {}",
      "argument = {}",
      "Init = type",
      "migarte = type",
      "verison = 2",
      "limits = {}",
      "querys = {}, queries = { get = type }",
    } do
      assert.error_matches(
        function() support.machine(source:format(field)) end,
        "nothing reads `" .. field:match "%a+"
      )
    end
  end)

  it("charges the same steps for pairs in whatever order Lua keeps the strings", function()
    local rounds = {}
    for i = 1, 40 do
      local body = ("local t = { a%d = 1, b%d = 2 } while true do pairs(t) log '' end"):format(
        i,
        i * i
      )
      local _, _, spent = support.failure(body, { settings = { command_steps_max = 10000 } })
      rounds[i] = #spent:logged()
      assert.equal(rounds[1], rounds[i])
    end
  end)
end)

describe("#extra as in plain Lua,", function()
  it("rawget on the state returns one nil for a float key, and needs a key", function()
    assert.equal(1, support.value [[return select("#", rawget(state, 0.5))]])
    assert.matches("value expected", (support.failure "rawget(state)"))
  end)

  it("table.move does not call __len", function()
    local body = "return table.move(setmetatable({ 7 }, { __len = error }), 1, 1, 2)[2]"
    assert.equal(7, support.value(body))
  end)

  it("table.move sees an overlap with a proxy that equals a table of the state", function()
    local body = [[
      state[1], state[2] = "a", "b"
      local proxy = setmetatable({}, { __newindex = state, __eq = function() return true end })
      table.move(state, 1, 2, 2, proxy)
      return table.concat(state)]]
    assert.equal("aab", support.value(body))
  end)

  it("the table functions wrap around at the largest integer", function()
    local longest = "local last = math.maxinteger "
      .. "local t = setmetatable({ [last] = 1 }, { __len = function() return last end }) "
    local function value(body) return support.value(longest .. body) end
    local function failure(body) return (support.failure(longest .. body)) end

    assert.equal(7, value "table.insert(t, 7) return t[math.mininteger]")
    assert.equal(7, value "table.insert(t, math.mininteger, 7) return t[math.mininteger]")
    assert.same({ 7 }, value "table.insert(t, last, 7) return { t[last], t[math.mininteger] }")
    assert.matches("command_steps_max", failure "table.insert(t, 1, 7)")
    assert.matches("command_steps_max", failure "table.remove(t, math.mininteger)")
    assert.equal(7, value "state[1] = 7 return table.move(state, 1, 1, last)[last]")
  end)

  for _, call in ipairs { "table.sort(t)", "table.insert(t, 3, 1)" } do
    it(call .. " accepts a negative __len", function()
      local body = "local t = setmetatable({}, { __len = function() return -2 end }) " .. call
      assert.equal("ok", (support.run(body)))
    end)
  end
end)
