-- Live queries that read more keys than a read set holds (src/replicated/state/readers.h), against
-- a model.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

-- The code that both the app and the model run. A row is a record, or has a list within a table.
local SHARED = [[
local function new_row(n) return { n = n, deep = n % 2 == 0 and { list = { n, 1 } } or nil } end
local function weigh(row)
  if not row then return 0 end
  return 1 + row.n + (row.extra or 0) + (row.deep and row.deep.list[1] or 0)
end
local writes = {
  put = function(rows, w) rows[w.key] = new_row(w.n) end,
  delete = function(rows, w) rows[w.key] = nil end,
  move = function(rows, w) local row = rows[w.key]; rows[w.key] = nil; rows[w.to] = row end,
  field = function(_, w, row) row.n = w.n end,
  extra = function(_, w, row) row.extra = w.n end,
  nested = function(_, w, row) if row.deep then row.deep.list[1] = w.n end end,
  sort = function(_, _, row) if row.deep then table.sort(row.deep.list) end end,
}
local function write(rows, w) writes[w.how](rows, w, rows[w.key] or {}) end
local function fill(rows, prefix, count)
  for i = 1, count do rows[prefix .. i] = new_row(i) end
end
]]
local weigh, write, fill = load(SHARED .. "return weigh, write, fill")()

local APP = SHARED
  .. [[
local fsm = { version = 1, commands = {}, queries = {} }
function fsm.init() return { rows = {} } end
function fsm.commands.fill(state, args) fill(state.rows, args.prefix, args.count) end
function fsm.commands.write(state, w)
  write(state.rows, w)
  if w.fails then error { code = "undone" } end
end
function fsm.commands.expire(state, w, ctx) expire(state.rows, w.key, ctx.time + 50) end
function fsm.queries.sum(state, q)
  local sum = 0
  for _, options in ipairs(q.ranges) do
    for _, row, extra, deep in range(state.rows, options) do
      sum = sum + weigh(options.fields and { n = row, extra = extra, deep = deep } or row)
    end
  end
  for i = 1, q.lookups or 0 do sum = sum + weigh(state.rows["b/" .. i]) end
  return sum
end
return fsm]]

local ROWS = 1100 -- for each prefix; a row takes 4.5 reads on average
local LONG = ("c"):rep(70) -- longer than the prefixes that a read set keeps
local PREFIXES = { "a/", "b/", LONG }
local A = { prefix = "a/" }

-- `reads` has the patterns of the keys in the sum. Only writes to those keys may run the query,
-- unless it has too many reads outside of ranges.
local QUERIES = {
  { "a prefix", { ranges = { A } }, reads = { "^a/" } },
  { "two prefixes", { ranges = { A, { prefix = LONG } } }, reads = { "^a/", "^c" } },
  { "two bounds", { ranges = { { from = "b/", to = "b/~" } } }, reads = { "^b/" } },
  {
    "fields",
    { ranges = { { prefix = "a/", fields = { "n", "extra", "deep" } } } },
    reads = { "^a/" },
  },
  {
    "a prefix and two other keys",
    { ranges = { A }, lookups = 2 },
    reads = { "^a/", "^b/[12]$" },
  },
  { "a whole table", { ranges = { {} } }, reads = { "" } },
  {
    "a prefix and many other keys",
    { ranges = { A }, lookups = ROWS },
    reads = { "^a/", "^b/%d+$" },
    is_coarse = true,
  },
}

local function any(list) return list[math.random(#list)] end

-- The first rows are read before the read set is full, and the last ones afterwards.
local function random_key()
  if math.random(10) == 1 then return any { "a", "a0", "", 1 } end
  return any(PREFIXES) .. any { "", "new", 1, 2, 10, 998, 999, math.random(ROWS) }
end

local function reads(query, key)
  for _, pattern in ipairs(query.reads) do
    if key and tostring(key):find(pattern) then return true end
  end
  return false
end

local function expected_sum(query, model)
  local sum = 0
  for key, row in pairs(model) do
    if reads(query, key) then sum = sum + weigh(row) end
  end
  return sum
end

-- Makes a random change in the cluster and in the model, and returns the keys that it has written.
local function change(c, model)
  local how =
    any { "put", "put", "delete", "move", "field", "extra", "nested", "sort", "expire" }
  local w =
    { how = how, key = random_key(), n = math.random(2, 999), fails = math.random(8) == 1 }
  w.to = how == "move" and random_key() or nil
  if how == "expire" then
    if model[w.key] then assert.is_nil(select(2, c:command("expire", w))) end
    model[w.key] = nil
    return w.key
  end
  local _, err = c:command("write", w)
  assert.equal(w.fails and "undone" or nil, err and err.code)
  if w.fails then return end
  write(model, w)
  return w.key, w.to
end

local function follow(app, query, seed)
  local c <close> = sim.cluster { app = app, nodes = 1, seed = seed }
  local function runs() return c:status("n1").counters.live_runs end
  local model = {}
  for _, prefix in ipairs(PREFIXES) do
    c:command("fill", { prefix = prefix, count = ROWS })
    fill(model, prefix, ROWS)
  end
  local next_sum = c:live("sum", query[2], { timeout = 0.3 })
  local sum, offset = next_sum(), 0
  math.randomseed(seed)
  for step = 1, 100 do
    local where, before = "step " .. step, runs()
    local key, other_key = change(c, model)
    local may_run = reads(query, key) or reads(query, other_key) or key and query.is_coarse
    if step % 20 == 0 then assert(c:snapshot "n1") end
    if step == 50 then
      assert(c:deploy { ["fsm.lua"] = APP:gsub("sum = 0", "sum = 7") })
      offset, may_run = 7, true
    elseif step == 70 then
      c:crash "n1"
      c:restart "n1"
      c:run(5)
      may_run = true
    end
    for newer in next_sum do
      sum = newer
    end
    assert.equal(offset + expected_sum(query, model), sum, where)
    if not may_run then assert.equal(before, runs(), "a needless run at " .. where) end
  end
end

describe("a live query with thousands of reads", function()
  for i, query in ipairs(QUERIES) do
    it("matches a model without needless runs, if it reads " .. query[1], function()
      local folder <close> = shell.folder()
      shell.write(folder.path .. "/fsm.lua", APP)
      depth.each_seed(depth(1, 1), function(seed) follow(folder.path, query, seed * 10 + i) end)
    end)
  end
end)
