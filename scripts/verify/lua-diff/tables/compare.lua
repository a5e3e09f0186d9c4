-- Runs programs in plain Lua, in a command and on tables of the state, and classifies the outcomes.
local generate = require "lua-diff.tables.generate"
local model = require "lua-diff.tables.model"
local fsm = require "native.machine"

local file <close> = assert(io.open "scripts/verify/lua-diff/tables/app.lua")
local source = file:read "a"
local app, trace = assert(load(source, "@fsm.lua"))()

local PARAMETERS = "local root,out,try,object,lib=... "

-- The errors with which the sandbox rejects valid Lua. Any other error must occur in Lua too.
local REJECTIONS = {
  "have no order that is the same on every node",
  "a key of the state is a string or an integer",
  "no key of the state is a",
  "a table of the state has no metatable",
  "is not plain data",
  "within itself",
  "the list changed while it was sorted",
  "'unpack' (table expected, got string)",
  "is there as an integer and as a string",
}

local function texts_of(program)
  local function text(part) return PARAMETERS .. part.head .. table.concat(part, ";") end
  return { text(program[1]) .. ";", text(program[2]) .. ";return a,b,c,o" }
end

-- Returns a function that runs a command, and returns its trace and whether it has succeeded.
local function new_sandbox(mistake)
  local machine, index = fsm.new(), 1
  local planted = source:gsub(
    "load%(text",
    function() return ("load(%q .. text"):format(mistake .. " ") end
  )
  assert(machine:load(fsm.bundle { ["fsm.lua"] = planted }) == "ok")
  return function(name, arguments)
    index = index + 1
    machine:pack()
    local code, reply = machine:apply({ index = index, term = 1 }, name, arguments)
    if code == "ok" then return reply, true end
    machine:logged()
    return "!" .. reply.message .. "\n", false
  end
end

local function run(apply, place, texts)
  if place == "command" then return (apply("in_command", texts)) end
  local first, ok = apply("in_state", { text = texts[1] })
  return ok and first .. apply("in_state", { text = texts[2], is_last = true }) or first
end

local function without_messages(text) return (text:gsub("![^\n]*", "!")) end

-- Returns the part of a trace before the sandbox's first rejection, or nil if it has none.
local function before_rejection(text)
  for at, message in text:gmatch "()!([^\n]*)" do
    for _, rejection in ipairs(REJECTIONS) do
      if message:find(rejection, 1, true) then return without_messages(text:sub(1, at - 1)) end
    end
  end
end

-- Returns the class of the sandbox's trace. For "unexplained", also returns the models' trace.
local function classify(texts, place, actual, plain)
  if actual == plain then return "same" end
  local prefix = before_rejection(actual)
  actual = without_messages(actual)
  if actual == without_messages(plain) then return "row: error messages" end
  texts.chunks = texts.chunks or { model.compile(texts[1]), model.compile(texts[2]) }
  local expected
  for _, row in ipairs(model.rows) do
    if model.may_apply(row, texts[1] .. texts[2]) then
      expected = without_messages(model.run(row, texts.chunks, trace, place == "state"))
      if prefix and expected:sub(1, #prefix) == prefix then return "sandbox error" end
      if actual == expected then return "row: " .. row.name end
    end
  end
  return "unexplained", expected
end

-- Returns a description of the program's unexplained difference, or nil if it has none.
local function difference(apply, place, program)
  local texts = texts_of(program)
  local actual = run(apply, place, texts)
  local _, expected = classify(texts, place, actual, app.commands.in_command(nil, texts))
  if not expected then return nil end
  local next_expected = expected:gmatch "[^\n]+"
  for line in (actual .. "nothing"):gmatch "[^\n]+" do
    local wanted = next_expected()
    if without_messages(line) ~= wanted then
      local text = table.concat(texts, "\n  "):gsub(PARAMETERS, "")
      return ("%s: expected %s, got %s\n  %s"):format(place, wanted, line, text)
    end
  end
end

-- Removes the statements that a difference does not need, and describes it.
local function shrink(apply, place, program)
  for _, part in ipairs(program) do
    for i = #part, 1, -1 do
      local statement = table.remove(part, i)
      if not difference(apply, place, program) then table.insert(part, i, statement) end
    end
  end
  return difference(apply, place, program)
end

-- Compares the programs of the seeds from `first` to `last`. The sandbox runs the code `mistake`
-- before each. Returns the number of programs as counts[place][class], and a list that describes
-- the unexplained differences.
return function(first, last, mistake)
  local apply = new_sandbox(mistake)
  local counts, unexplained = { command = {}, state = {} }, {}
  for seed = first, last do
    local texts = texts_of(generate(seed))
    local plain = app.commands.in_command(nil, texts)
    local traces =
      { command = run(apply, "command", texts), state = run(apply, "state", texts) }
    for place, actual in pairs(traces) do
      local class = classify(texts, place, actual, plain)
      counts[place][class] = (counts[place][class] or 0) + 1
      if class == "unexplained" then
        local description = shrink(apply, place, generate(seed))
        table.insert(unexplained, ("seed %d, %s"):format(seed, description))
      end
    end
  end
  return counts, unexplained
end
