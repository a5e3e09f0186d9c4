-- Random entries with many range deletes, for ../range_deletes_spec.lua. This file also runs with
-- the state machine of release 1.0.0.
local fsm = require "native.machine"
local pack = require "moonclave.channel".pack
local shell = require "support.shell"

local M = {}
local random = math.random
local ACCOUNTS, LINES, ENTRIES, LEVEL = 200, 4, 40, 5
local TABLES = { "t", "t", "t", "t2", "recent" }

local APP = [[
local run = require "run"
local function declare(keep_ms)
  return {
    key = { "a", "b" }, keep_ms = keep_ms, indexes = { i = { "integer" }, j = { "b", "integer" } },
    columns = { a = "integer", b = "integer", integer = "integer" },
  }
end
local tables = { t = declare(), t2 = declare(), recent = declare(700) }
local fsm = { sql = { tables = tables }, commands = {} }
function fsm.commands.run(state, program, ctx)
  state.lines = run(program, { sql = ctx.sql, savepoint = moonclave._savepoint })
  return state.lines
end
return fsm]]

local function any(list) return list[random(#list)] end
local function draw_key() return { a = random(ACCOUNTS), b = random(LINES) } end

local function draw_row(key)
  key.integer = random(100)
  return key
end

-- Most ranges are narrow, so that rows remain. Some are empty, or open at one end or at both.
local function draw_deletion(is_wide)
  local op, a, b = { kind = "delete", key = "all" }, random(ACCOUNTS), random(LINES)
  if is_wide then
    op.range = any {
      "all",
      { from = a, to = math.huge },
      { from = -math.huge, to = a },
      { from = a, to = a + 50 },
    }
  elseif random(3) == 1 then
    op.range = { from = a, to = a + random(-1, 4) }
  else
    op.key, op.range =
      { a = a }, any { "all", { from = b, to = b + 1 }, { from = -math.huge, to = b } }
  end
  return op
end

local function draw_range()
  local op = { kind = "range", index = any { "i", "j", false }, prefix = "all" }
  op.options = { reverse = random(2) == 1, limit = any { 1, 5, 20, 100, 1000 } }
  if random(2) == 1 then
    op.prefix = op.index == "i" and { integer = random(100) }
      or op.index == "j" and { b = random(LINES) }
      or { a = random(ACCOUNTS) }
  end
  return op
end

local function draw_program(nesting)
  local program = {}
  local function add(count, draw)
    local name = any(TABLES)
    for _ = 1, count do
      local op = draw()
      op.table, program[#program + 1] = name, op
    end
  end
  local draws = {
    function() add(any { 1, 2, 3, random(40) }, draw_deletion) end,
    function()
      add(1, function() return draw_deletion(random(8) <= 1 + 2 * nesting) end)
    end,
    function()
      add(random(20), function() return { kind = "get", key = draw_key() } end)
    end,
    function()
      add(random(20), function() return { kind = "put", row = draw_row(draw_key()) } end)
    end,
    function() add(random(2), draw_range) end,
    function()
      local inner = draw_program(nesting + 1)
      inner[#inner + 1] = random(4) > 1 and { kind = "fail" } or nil
      local op = { kind = "savepoint", program = inner }
      if random(3) == 1 then -- The savepoint runs while a range is being read.
        local outer = draw_range()
        outer.at, outer.program, op = random(3), { op }, outer
      end
      add(1, function() return op end)
    end,
  }
  for _ = 1, random(3, 8) do
    draws[random(nesting < 3 and #draws or #draws - 1)]()
  end
  return program
end

-- An import adds only the rows that are missing, so it depends on the deletes before it.
local function draw_import(name)
  local lines = {}
  for i = 0, ACCOUNTS * LINES - 1 do
    local row = draw_row { a = i // LINES + 1, b = i % LINES + 1 }
    if random(3) > 1 then lines[#lines + 1] = { table = name, row = row, absent = true } end
  end
  return pack { ["$import"] = pack(lines) }
end

---Returns a machine that has loaded the app in entry 1, and the bodies of the following entries.
function M.draw(seed)
  math.randomseed(seed)
  local bodies = { draw_import "t", draw_import "t2", draw_import "recent" }
  for i = #bodies + 1, ENTRIES do
    local choice = random(8)
    local program = choice > 1 and draw_program(0)
    if choice == 2 then table.insert(program, { kind = "fail" }) end
    bodies[i] = program and fsm.body("run", program) or draw_import(any(TABLES))
  end

  local machine = fsm.new(nil, LEVEL)
  local run = shell.read "spec/search/script/rows_model/run.lua"
  assert(
    machine:load(fsm.bundle { ["fsm.lua"] = APP, ["run.lua"] = run }, {}, { index = 1 }) == "ok"
  )
  return machine, bodies
end

---Applies bodies[number], and returns one line with all that must be equal in every release.
function M.apply(machine, bodies, number)
  local entry = { index = number + 1, time = number * 100 }
  machine:steps()
  machine:advance(entry)
  local code, reply = machine:apply_bytes(entry, bodies[number])
  if code ~= "ok" then assert(reply.message:find "planned failure", reply.message) end
  local line = ("%s steps=%d hash=%s bytes=%d reply=%q changes and reads=%q"):format(
    code,
    machine:steps(),
    machine:hash(),
    machine:bytes(),
    type(reply) == "table" and (reply.message or "") or reply,
    machine:batch(entry.index)
  )
  return (line:gsub("\n", "n"))
end

---Prints the line of each entry of a seed. The machine has no file, and keeps all rows in memory.
function M.print(seed)
  local machine, bodies = M.draw(seed)
  for number = 1, #bodies do
    print(M.apply(machine, bodies, number))
  end
end

return M
