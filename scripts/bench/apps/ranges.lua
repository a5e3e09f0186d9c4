-- The app of the section `ranges` of bulk.lua. Each case begins with three rows for each of `n`
-- accounts, all of them in the SQL file, and returns the number of rows that it has read.
local ROWS, TABLES = 3, 20

local fsm = { commands = {}, queries = {}, sql = { tables = {} } }
for i = 1, TABLES do
  fsm.sql.tables["t" .. i] = {
    columns = { account = "integer", line = "integer", owner = "integer" },
    key = { "account", "line" },
    indexes = { by_owner = { "owner" } },
  }
end

-- Returns the operations from which the cases are made. They count the rows in o.found.
local function operations(sql, n)
  local o = { n = n, found = 0 }
  function o.scatter(i) return i * 7919 % n + 1 end
  function o.put(a, line, name)
    sql.put(name or "t1", { account = a, line = line, owner = o.scatter(a) })
  end
  function o.get(a, name)
    if sql.get(name or "t1", { account = a, line = 1 }) then o.found = o.found + 1 end
  end
  function o.read(name, prefix)
    for _ in sql.range(name, prefix) do
      o.found = o.found + 1
    end
  end
  function o.delete(a, name) sql.delete(name or "t1", { account = a }, "all") end
  function o.between(from, to) sql.delete("t1", "all", from and { from = from, to = to }) end
  function o.undone(body)
    local _, failure = moonclave._savepoint(function() error(body() or "undo", 0) end, tostring)
    assert(failure == "undo", failure)
  end
  function o.each(count, body)
    for i = 1, count do
      body(i)
    end
  end
  return o
end

-- stylua: ignore
local CASES = {
  { "read and delete each account", function(o)
    o.each(o.n, function(a) o.read("t1", { account = a }) o.delete(a) end) end },
  { "the same, reading by an index", function(o)
    o.each(o.n, function(a) o.read("t1.by_owner", { owner = o.scatter(a) }) o.delete(a) end) end },
  { "the same, in random order", function(o)
    o.each(o.n, function(i)
      o.read("t1", { account = o.scatter(i) }) o.delete(o.scatter(i)) end) end },
  { "the same, in a command for each", commands = true, function(o, a)
    o.read("t1", { account = a }) o.delete(a) end },
  { "overlapping ranges", function(o)
    o.each(o.n // 4, function(a) o.between(a, a + 9) o.get(a + 10) end) end },
  { "nested ranges, wide over narrow", function(o)
    o.each(o.n // 4, function(a) o.between(0, a) o.get(a) o.get(a + 1) end) end },
  { "narrow over wide, and reads in the wide one", function(o)
    o.get(1) o.between(1, 9) o.each(o.n, function(a) o.delete(a + 9) o.get(1) end) end },
  { "the same range, and an insert", function(o)
    o.each(o.n, function() o.delete(1) o.put(1, 1) o.get(1) end) end },
  { "inserts after deletes", function(o)
    o.each(o.n // 4, o.delete) o.each(o.n // 4, function(a) o.put(a, 1) o.get(a) end) end },
  { "deletes, and undone deletes of the table", function(o)
    o.each(o.n // 2, o.delete) o.get(1)
    o.each(o.n // 2, function() o.undone(function() o.between() o.get(1) end) end) end },
  { "undone batches of deletes", function(o)
    o.each(o.n // 10, function()
      o.undone(function() o.each(64, o.delete) o.each(4, o.get) end) end) end },
  { "deletes in many tables", function(o)
    o.each(o.n // 2, function(a) o.delete(a, "t" .. a % TABLES + 1) o.get(a + 1) end) end },
  { "deletes, and one read", function(o) o.each(o.n, o.delete) o.get(1) end },
  { "deletes, and a scan of an index past their rows", function(o)
    o.each(o.n // 10, function(i) o.between(10 * i - 9, 10 * i) end)
    o.read("t1.by_owner", "all") end },
  { "one delete, and reads", function(o)
    o.delete(1) o.each(o.n, o.get) o.read("t1", "all") o.read("t1.by_owner", "all") end },
  { "only reads", function(o)
    o.each(o.n, o.get) o.read("t1", "all") o.read("t1.by_owner", "all") end },
}

function fsm.queries.cases()
  local list = {}
  for i, case in ipairs(CASES) do
    list[i] = { title = case[1], commands = case.commands }
  end
  return list
end

function fsm.commands.fill(_, args, ctx)
  local o = operations(ctx.sql, args.n)
  o.between()
  o.each(ROWS * args.n, function(i) o.put((i - 1) // ROWS + 1, i % ROWS + 1) end)
end

function fsm.commands.run(_, args, ctx)
  local o = operations(ctx.sql, args.n)
  CASES[args.case][2](o, args.account)
  return o.found
end

return fsm
