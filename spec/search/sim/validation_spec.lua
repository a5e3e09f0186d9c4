-- The leader validates a new rule of a large table, while writes, deploys and elections go on. The
-- rule must end as failed exactly if a model finds offending rows, and must name such rows.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local random = math.random

-- The names are keywords of SQL. The rows of `init` make the table large, and have only NULLs.
local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local t = { key = { "group", "id" }, columns = { group = "string", id = "integer",
  s = "string?", b = "bytes?", n = "number?", on = "boolean?", to = "string?" } }
fsm.sql = { tables = { order = t, from = { key = { "to" }, columns = { to = "string" } } } }
function fsm.init(_, ctx)
  for id = 1, 1001 do ctx.sql.put("order", { group = "", id = id }) end
  ctx.sql.put("from", { to = "é" })
  return {}
end
function fsm.commands.put(_, row, ctx) ctx.sql.put("order", row) end
%s
return fsm]]

local function folded(text) return text and (text:gsub("É", "é")) end

-- `value` returns what must be unique, or nothing if the rule does not concern the row.
local RULES = {
  { "'s'", value = function(row) return row.s end },
  { "'s', ignore_case = true", value = function(row) return folded(row.s) end },
  { "'n', where = { on = true }", value = function(row) return row.on and row.n end },
  { "'n', where = { s = null }", value = function(row) return not row.s and row.n end },
  {
    "'s', 'b', ignore_case = true, where = { to = { 'é', \"'\" } }",
    value = function(row)
      return row.s and row.b and row.to and row.to ~= "É" and folded(row.s) .. row.b
    end,
  },
  {
    "'n', where = { s = { except = 'É' }, b = { except = null } }",
    value = function(row) return row.s and row.s ~= "É" and row.b and row.n end,
  },
  { is_reference = true },
}

local function app(rule)
  local text = rule.is_reference and "t.columns.to = { type = 'string?', references = 'from' }"
    or ("t.indexes = { i = { %s, unique = true } }"):format(rule[1])
  return { ["fsm.lua"] = APP:format(text) }
end

local function random_row(id)
  local row = { group = "g", id = id, n = ({ 1, 1.5 })[random(3)], on = random(2) == 1 }
  for _, column in ipairs { "s", "b", "to" } do
    row[column] = ({ "é", "é", "É", "'" })[random(5)]
  end
  return row
end

-- Returns the set of the ids of the rows that break the rule.
local function find_offenders(c, rule)
  local offenders, seen = {}, {}
  for _, row in ipairs(assert(c:sql [[SELECT * FROM "order" WHERE "group" = 'g']])) do
    local value = rule.value and rule.value(row)
    if rule.is_reference and row.to and row.to ~= "é" then offenders[row.id] = true end
    if value and seen[value] then
      offenders[row.id], offenders[seen[value]] = true, true
    end
    if value then seen[value] = row.id end
  end
  return offenders
end

local function is_validating(c)
  local stages = c:leader() and c:status(c:leader()).tables_indexes
  return stages and stages.validating > 0
end

-- Acts at some moment between the start of the SELECT and the commit of its verdict.
local function disturb(c, count)
  c:start_command("put", random_row(random(16)))
  for _ = 1, 1000 do
    if is_validating(c) then break end
    c:run(0.0002)
  end
  c:start_command("put", random_row(random(16)))
  c:run(random(0, 10) * 0.0002)
  local leader, kind = c:leader(), ({ "crash", "isolate", "deploy" })[random(3)]
  if is_validating(c) then count(kind) end
  if kind == "deploy" then return true end
  c[kind](c, leader)
  c:run(random(3))
  if kind == "crash" then c:restart(leader) end
  c:heal()
end

local function play(seed, folder, count)
  math.randomseed(seed)
  local c <close> = sim.cluster { app = folder, seed = seed, api = false }
  for id = 1, random(2, 16) do
    c:command("put", random_row(id))
  end
  local rule = RULES[seed % #RULES + 1]
  assert(c:deploy(app(rule)))
  if disturb(c, count) then -- The verdict on one index must not count for another of that name.
    rule = RULES[(seed + 1) % #RULES + 1]
    assert(c:deploy(app(rule)))
  end
  c:settle()
  while true do
    c:run(3)
    local offenders, problem = find_offenders(c, rule), c:health()[1]
    assert.equal(next(offenders) and "index_failed", problem and problem.code)
    if not problem then return end
    count(rule)
    local last
    for id in problem.detail:gmatch '{ group = "g", id = (%d+) }' do
      last = tonumber(id)
      assert(offenders[last], problem.detail)
    end
    assert.is_nil(select(2, c:command("put", { group = "g", id = last })))
  end
end

describe("the validation of a new rule by the leader", function()
  it("agrees with a model, through elections and deploys", function()
    local folder <close>, met = shell.folder(), {}
    local function count(situation) met[situation] = true end
    shell.write(folder.path .. "/fsm.lua", APP:format "")
    depth.each_seed(depth(7, 49), function(seed) play(seed, folder.path, count) end)
    if not depth.is_deep then return end
    for i, situation in ipairs { "crash", "isolate", "deploy", table.unpack(RULES) } do
      assert(met[situation], "no seed has met situation " .. i)
    end
  end)
end)
