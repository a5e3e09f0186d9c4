-- examples/warehouse under all faults, while a deploy adds indexes to a large and a small table.
-- The simulator compares the nodes, and the command `audit` compares the indexes with the tables.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local AUDITED = [[
local fsm = require "example_fsm"
local tables = fsm.sql.tables

-- There are too many products for an index to be checked within a deploy.
function fsm.init(_, ctx)
  for i = 1, 1100 do
    ctx.sql.put("products", { sku = "s" .. i, name = "name " .. i })
  end
  return { audited = {} }
end

local function rows_of(ctx, name)
  local rows = {}
  for row in ctx.sql.range(name, "all") do rows[#rows + 1] = row end
  return rows
end

local function key_of(row, columns)
  local text = ""
  for _, column in ipairs(columns) do
    text = text .. key(columns.ignore_case and row[column]:lower() or row[column])
  end
  return text
end

local function compare(rows, indexed, primary, index)
  local expected, seen, position, duplicate = {}, {}, 0, false
  for _, row in ipairs(rows) do
    if not index.where or row.status == index.where.status[1] then
      local values = key_of(row, index)
      if index.unique and seen[values] then duplicate = row end
      seen[values], expected[values .. key_of(row, primary)] = true, row
    end
  end
  if count(expected) ~= #indexed then return "has another number of rows than its table" end
  for _, row in pairs(expected) do -- in the order of the keys
    position = position + 1
    for column, value in pairs(row) do
      if indexed[position][column] ~= value then return "differs from its table" end
    end
  end
  return duplicate and "has a duplicate", duplicate
end

function fsm.commands.audit(state, args, ctx)
  local declared, rows = tables[args.table], rows_of(ctx, args.table)
  local reading -- An index that is not ready ends the command.
  moonclave.on_rollback(function(kept)
    if reading and (kept.audited[reading] or reading ~= "products.by_name") then
      kept.problem = reading .. " cannot be read"
    end
  end)
  for own, index in pairs(declared.indexes or {}) do
    reading = args.table .. "." .. own
    local why, twin = compare(rows, rows_of(ctx, reading), declared.key, index)
    -- Duplicates from before the rule must keep the index from becoming ready, so that `get` ends
    -- the command. After one clean audit, on_rollback reports that as a problem too.
    if why == "has a duplicate" and own == "by_name" then
      ctx.sql.get(reading, { name = twin and twin.name or "" })
    end
    state.audited[reading], state.problem = true, why and reading .. " " .. why or state.problem
  end
  reading = nil
  for name, column in pairs(declared.columns) do
    local parent = type(column) == "table" and column.references
    for _, row in ipairs(parent and rows or {}) do
      if not ctx.sql.get(parent, { [tables[parent].key[1] ] = row[name] }) then
        state.problem = args.table .. " has a row without its parent"
      end
    end
  end
end
%s
return fsm]]

-- In some seeds, two products have the same name before the index is enforced.
local ADDED = [[
fsm.version = 2
function fsm.migrate(state) return state end
tables.products.indexes = { by_name = { "name", unique = true, ignore_case = true } }
tables.orders.indexes.by_status = { "status", "due" }]]

local SCENARIO = [[
local scenario = dofile "examples/warehouse/sim.lua"
function scenario.commands.describe(random)
  return { sku = "s" .. random(3), name = random:choice { "tea ", "TEA " } .. random(12) }
end
function scenario.commands.audit(random)
  local small = random:choice { "customers", "stock", "orders", "lines" }
  return { table = random:boolean(0.15) and "products" or small }
end
function scenario.invariants.audit(state) return %s, state.problem end
return scenario]]

local function check(seeds, invariant, added)
  local folder <close> = shell.folder()
  for name, more in pairs { old = "", new = added } do
    local path = folder.path .. "/" .. name
    shell.must("cp -r examples/warehouse %s", shell.quote(path))
    assert(os.rename(path .. "/fsm.lua", path .. "/example_fsm.lua"))
    shell.write(path .. "/fsm.lua", AUDITED:format(more))
    shell.write(path .. "/sim.lua", SCENARIO:format(invariant))
  end
  local options = { deploy = folder.path .. "/new", seeds = seeds, shrink_seconds = 0 }
  return sim.check(folder.path .. "/old", options)
end

describe("the warehouse under all faults", function()
  -- MOONCLAVE_DEPTH=250 runs 2,000 seeds.
  it(
    "keeps its indexes equal to its tables, and free of duplicates",
    function() assert.equal(depth(1, 8), check(depth(1, 8), "not state.problem", ADDED).seeds) end
  )

  it("gets to audit the index that is added to a large table #deep #plain", function()
    assert.error_matches(
      function() check(50, 'not state.audited["products.by_name"]', ADDED) end,
      "audit does not hold"
    )
  end)

  it("is caught if the added index is ready with a duplicate #deep #plain", function()
    local mistake = '\nfunction compare(rows) return #rows > 1000 and "has a duplicate" end'
    assert.error_matches(
      function() check(50, "not state.problem", ADDED .. mistake) end,
      "by_name has a duplicate"
    )
  end)

  it("is caught if the audit expects another order than an index has #deep #plain", function()
    local mistake = [[
      local right = compare
      function compare(rows, indexed, primary) return right(rows, indexed, primary, {}) end]]
    assert.error_matches(
      function() check(50, "not state.problem", ADDED .. mistake) end,
      "its table"
    )
  end)
end)
