-- Random reads after large range deletes and expiries, against the model of rows_model_spec.lua.
-- The tables of that spec are too small for the pages that src/replicated/rows/overlay/find.c
-- skips.
local depth = require "support.depth"
local fsm = require "native.machine"
local new_model = require "search.script.rows_model.model"
local new_node = require "search.script.rows_model.node"
local pack = require "moonclave.channel".pack
local run = require "search.script.rows_model.run"
local shell = require "support.shell"

local random = math.random
local ROWS, ENTRIES = 2500, 12

-- Each version renames the table, and adds or removes a column.
local TABLE = [[
local is_odd = %d %% 2 == 1
return { name = is_odd and "u" or "renamed", declared = {
  key = { "b" }, keep_ms = 700, renamed_from = not is_odd and "u" or nil,
  columns = {
    b = { type = "integer" }, boolean = { type = "boolean" }, integer = { type = "integer?" },
    string = { type = "string" }, bytes = is_odd and { type = "bytes", default = "x" } or nil,
  },
  indexes = {
    i = { "integer" }, j = { "boolean", "string", ignore_case = true },
    k = { "string", where = { boolean = { true } } },
  },
} }]]
local APP = [[
local run, t = require "run", require "t"
local fsm = { sql = { tables = { [t.name] = t.declared } }, commands = {} }
function fsm.commands.run(_, program, ctx)
  local sql = {}
  for _, call in ipairs { "delete", "put", "range" } do
    sql[call] = function(name, ...) return ctx.sql[call](name:gsub("^u", t.name), ...) end
  end
  return run(program, { sql = sql, savepoint = moonclave._savepoint })
end
return fsm]]

local function any(list) return list[random(#list)] end

local function draw_row(b)
  local integer, text = random(10) > 1 and b // 3 or nil, any { "a", "A", "b" } .. random(500)
  return { b = b, boolean = random(10) > 1, integer = integer, string = text }
end

local function deletion(from, to)
  return { kind = "delete", table = "u", key = "all", range = { from = from, to = to } }
end

-- The deletes of a savepoint are undone, also while an outer range is being read.
local function draw_program(nesting, deletes)
  local program = {}
  if deletes then
    local middle = random(ROWS)
    program[1] = deletion(random(2), middle)
    program[2] = deletion(middle + random(-2, 3), ROWS - random(0, 1))
  end
  for _ = 1, random(2, 4) do
    local choice, op = random(nesting < 2 and 6 or 4), { table = "u" }
    if choice == 1 then
      op.kind, op.row = "put", draw_row(random(ROWS))
    elseif choice == 6 then
      op.kind, op.program = "savepoint", draw_program(nesting + 1, true)
      table.insert(op.program, { kind = "fail" })
    else
      op.kind, op.prefix, op.index = "range", "all", any { "i", "j", "k", false }
      op.options = { reverse = random(2) == 1, limit = any { 2, 300, 300, 300 } }
      if choice == 5 then
        op.at, op.program = random(3), draw_program(nesting + 1, deletes)
      end
    end
    program[#program + 1] = op
  end
  return program
end

local function play(seed, counts)
  math.randomseed(seed)
  local folder <close> = shell.folder()
  local model = new_model(function(what) counts[what] = true end)
  local machine, entry, version = fsm.new(), { index = 1, time = 0 }, 0
  local function next_bundle()
    version = version + 1
    model.declare { u = load(TABLE:format(version))().declared }
    return fsm.bundle {
      ["fsm.lua"] = APP,
      ["run.lua"] = shell.read "spec/search/script/rows_model/run.lua",
      ["t.lua"] = TABLE:format(version),
    }
  end
  assert.same({ "ok" }, { machine:load(next_bundle(), {}, entry) })
  local node <close> = new_node(folder.path, machine, counts)

  local function apply(elapsed, step)
    entry = {
      index = entry.index + 1,
      time = entry.time + elapsed,
      keeps_data = true,
      shortens_retention = true,
    }
    model.begin(entry)
    model.expire()
    node.pace = 300
    node:apply(function()
      machine:advance(entry)
      step()
    end)
  end
  local function import(first, last)
    local lines, name = {}, load(TABLE:format(version))().name
    for b = first, last do
      lines[#lines + 1] = { table = name, row = draw_row(b), absent = true }
      model.sql.put("u", lines[#lines].row, true)
    end
    assert.equal("ok", (machine:apply_bytes(entry, pack { ["$import"] = pack(lines) })))
  end
  local function step()
    local choice, b = random(8), random(ROWS)
    if choice == 1 then return import(b, b + 1) end
    if choice == 2 then return assert.equal("ok", (machine:upgrade(next_bundle(), entry))) end
    if choice == 3 and machine:dormant() then
      version, entry.drops_dormant = version - 1, true
      return assert.equal("ok", (machine:upgrade(next_bundle(), entry)))
    end
    local program = draw_program(0, choice <= 5)
    local _, lines = machine:apply(entry, "run", program)
    assert.equal(run(program, model), lines)
  end

  apply(0, function() import(1, ROWS // 2) end)
  apply(200, function() import(ROWS // 2, ROWS) end)
  node:write(entry.index)
  for _ = 1, ENTRIES do
    apply(seed % 2 == 0 and 300 or 0, step)
  end
end

describe("random reads after large deletes", function()
  it("give the results of a Lua model", function()
    local counts = {}
    depth.each_seed(depth(4, 20), function(seed) play(seed, counts) end)
    if depth.is_replay then return end
    for _, what in ipairs { "keys_only", "expired", "undone_savepoints" } do
      assert.is_truthy(counts[what], what)
    end
  end)
end)
