-- The rules that scripts go by, by the setting script_level. At 0 they are for ever those of the programs that had no
-- such setting: nodes of both must come to the same replies and the same state, and so must logs that are read again.
local fsm = require "native.machine"
local support = require "script.fsm_support"

local app = [[
local found = require "found"
local function run(state, command) %s end
return {
  init = function() return { a = { x = 1 }, b = { x = 2 }, list = { { x = 3 }, moonclave.object() } } end,
  arguments = { run = { n = "integer" } },
  commands = { run = run },
}]]

local found = [[
return {
  unpack = pcall(function() return unpack end),
  library = pcall(require, "string"),
  added = pcall(function() string.trim = string.len end),
}]]

local function machine(body, level)
  local files = { ["fsm.lua"] = app:format(body), ["found.lua"] = found }
  return support.machine(files, { settings = { script_level = level, block_bytes_max = 65536 } })
end

-- { what it returned }, or "CODE: MESSAGE" without the place.
local function outcome(of)
  local code, reply, bytes = of:apply({ index = 2, term = 1 }, "run", { n = "5" })
  if code == "ok" then return type(reply) == "table" and #bytes == 1 and bytes or { reply } end
  return ("%s: %s"):format(code, reply.message:gsub("^fsm.lua:%d+: ", ""))
end

local gone = "command_failed: this table is no part of the state any more: it was deleted or replaced"
local twins = "command_failed: the key 1 is there as an integer and as a string: in JSON both would have the same name"
local function absent(name, instead)
  return ("command_failed: %s is not available in a state machine: %s"):format(name, instead)
end

-- The body of a command, its outcome at level 0, and at level 1.
local commands = {
  { "state.a[1], state.a['1'] = 1, 2 return count(state.a)", { 3 }, twins },
  { "state.a = { [1] = 1, ['1'] = 2 } return count(state.a)", { 2 }, twins },
  { "return { [1] = 1, ['1'] = 2 }", { { [1] = 1, ["1"] = 2 } }, twins },
  { "local a = state.a state.a = nil return a.x", gone, { 1 } },
  { "local a = state.a state.a = nil return a", gone, { { x = 1 } } },
  { "local a = state.a state.a = { x = 3 } state.b = a return state.b.x", gone, { 1 } },
  { "local a = state.a state.c, state.a = a, nil a.x = 5 return state.c.x", gone, { 5 } },
  { "state.a, state.b = state.b, state.a return { state.a.x, state.b.x }", gone, { { 2, 1 } } },
  { "return table.remove(state.list)", "\x90", "\x80" },
  { "error{ code = 'taken', message = 'no' }", "command_failed: no", "rejected: no" },
  { "error{ status = 404 }", "command_failed: (error object is a table)",
    "rejected: the state machine refused the command" },
  { "return next({ 10, 20 }, 1)", absent("next(t, key)", "use pairs"), { 2 } },
  { "return next(state, 'a')", absent("next(t, key)", "use pairs"), { "b" } },
  { "return rawget(state, 'a').x", absent("rawget", "use t[key]"), { 1 } },
  { "return rawset({}, 1, 2)", absent("rawset", "use t[key] = value"), { { 2 } } },
  { "return rawlen(state.list)", absent("rawlen", "use #t"), { 2 } },
  { "return { copy == nil, null == nil, moonclave.null == nil }", { { true, true, true } },
    { { false, false, false } } },
  { "return #package.config", absent("package.config", "require takes the app's own files"), { 10 } },
  { "local n = 0 for _ in scan(state, { form = 'b' }) do n = n + 1 end return n", { 3 },
    "command_failed: scan: there is no option 'form': there are from, to, prefix, limit and reverse" },
  { "return count(state, { from = 'b' })", { 3 },
    "command_failed: count: it takes a table and no options, and counts all keys: for a range, count what scan gives" },
  { "return setmetatable({ 1 }, {})", "command_failed: a table with a metatable is not plain data", { { 1 } } },
  { "state.a = setmetatable({ 1 }, {}) return state.a", "command_failed: a table with a metatable is not plain data",
    { { 1 } } },
  { "return #setmetatable({ 1 }, { __mode = 'k' })",
    absent("__mode", "when memory is collected differs between nodes"), { 1 } },
  { "return getmetatable(state) == nil", { false }, { true } },
  { "return setmetatable(state, nil)",
    "command_failed: bad argument #1 to 'setmetatable' (table expected, got table)",
    "command_failed: a table of the state has no metatable: give one to copy(t)" },
  { "return ('x'):rep(65537)", "command_failed: resulting string too large",
    "command_failed: resulting string too large: block_bytes_max is 65536" },
  { "return { ('x'):rep(40000), ('x'):rep(40000) }", "command_failed: [2]: the value is too large",
    "command_failed: [2]: the value is too large: block_bytes_max is 65536" },
  { "state.a = ('x'):rep(40000) state.b = ('x'):rep(40000) return state", "command_failed: the value is too large",
    "command_failed: the value is too large: block_bytes_max is 65536" },
  { "return { found.unpack, found.library, found.added }", { { false, false, false } }, { { true, true, true } } },
  { "return math.type(command.n) or type(command.n)", { "string" }, { "integer" } },
}

describe("script_level", function()
  for level = 0, 1 do
    it(("%d: each command has its outcome"):format(level), function()
      for _, row in ipairs(commands) do
        assert.same({ row[1], row[2 + level] }, { row[1], outcome(machine(row[1], level)) })
      end
    end)
  end

  it("3: refuses a mistyped field of fsm.lua, but not the app's own fields", function()
    local source = "return { commands = {}, limits = {}, versions = {}, %s }"
    support.machine(source:format "")
    for _, field in ipairs { "querys = {}", "argument = {}", "Init = type", "migarte = type", "verison = 2" } do
      support.machine(source:format(field), { settings = { script_level = 2 } })
      assert.error_matches(function() support.machine(source:format(field)) end, "nothing reads `" .. field:match "%a+")
    end
  end)

  it("3: pairs costs the same steps in whatever order Lua keeps the strings", function()
    local rounds = {}
    for i = 1, 40 do
      local body = ("local t = { a%d = 1, b%d = 2 } while true do pairs(t) log '' end"):format(i, i * i)
      local _, _, spent = support.failure(body, { settings = { command_steps_max = 10000 } })
      rounds[i] = #spent:logged()
      assert.equal(rounds[1], rounds[i])
    end
  end)

  -- Both nodes have to find the same things in the same places, also what modules took when they were loaded.
  it("counts for an app that is there already, as for a node that starts from a snapshot", function()
    for _, row in ipairs(commands) do
      for level = 0, 1 do
        local running = machine(row[1], 1 - level)
        running:configure { script_level = level, block_bytes_max = 65536 }
        assert.same({ row[1], row[2 + level] }, { row[1], outcome(running) })
      end
    end
  end)

  it("leaves an app that only loads by the former rules with them, on every node", function()
    local source = [[
      local former = not null
      assert(former, "made for level 0")
      return { commands = { run = function() return null == nil end } }]]
    local running, restored = support.machine(source, { settings = { script_level = 0 } }), fsm.new { script_level = 1 }
    running:configure { script_level = 1 }
    assert.equal("ok", (restored:restore_begin(fsm.bundle { ["fsm.lua"] = source }, { index = 1, term = 1 })))
    for _, node in ipairs { running, restored } do
      local code, reply = node:apply({ index = 2, term = 1 }, "run")
      assert.same({ "ok", true }, { code, reply })
    end
  end)
end)
