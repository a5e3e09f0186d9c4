-- Live SELECTs that ignore the writes to other rows (src/node/tables/control/watch.h).
local depth = require "support.depth"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function cards(condition)
  return "SELECT * FROM cards WHERE " .. condition .. " ORDER BY lane, id"
end
fsm.sql = {
  tables = {
    cards = {
      columns = {
        lane = "integer", id = "integer", board = "integer?", owner = "string?", size = "number?",
        done = "boolean?",
      },
      key = { "lane", "id" },
      keep_ms = 3600000,
    },
    stars = { columns = { id = "integer" }, key = { "id" } },
  },
  queries = {
    board = cards "board IS :v",
    lane = cards "lane = :v",
    owner = cards "owner = :v COLLATE NOCASE",
    size = cards "size = :v",
    done = cards "done = :v",
    optional = cards ":v IS NULL OR board = :v",
    mine = cards "board = :v AND owner = :user",
    starred = cards "board = :v AND id IN (SELECT id FROM stars)",
    joined = "SELECT cards.id FROM cards, stars WHERE cards.board = :v AND stars.id = :v",
    checked = { sql = cards "board = :v" },
  },
}
for name in pairs(fsm.sql.queries) do
  fsm.declare[name] = { arguments = { v = "any?" } }
end
function fsm.sql.queries.checked.check(_, _, ctx) return not ctx.sql.get("stars", { id = 1 }) end
function fsm.commands.write(_, calls, ctx)
  for _, call in ipairs(calls) do ctx.sql[ call[1] ](table.unpack(call, 2)) end
end
function fsm.commands.fill(_, from, ctx)
  for id = from[1], from[1] + 999 do ctx.sql.put("cards", { lane = 0, id = id }) end
end
return fsm
]]

local function any(list) return list[math.random(#list)] end
local function maybe(list) return list[math.random(#list + 1)] end
local function write(c, ...) assert.is_nil(select(2, c:command("write", { ... }))) end
local function put(id, board) return { "put", "cards", { lane = 1, id = id, board = board } } end

local function start(options, source)
  local path = os.tmpname()
  assert(io.open(path .. ".lua", "w")):write(source or APP):close()
  options.app = path .. ".lua"
  local c = sim.cluster(options)
  os.remove(path)
  os.remove(options.app)
  return c
end

-- Returns a function that asserts that the live result equals a fresh one. It does not wait for a
-- change, so a result that is only late fails too.
local function follow(c, name, v)
  local user, last = { id = "ann" }, nil
  local poll = c:live(name, { v = v }, { timeout = 0.001, user = user })
  return function(when)
    local rows, err = poll()
    last = err and err.code or rows or last
    rows, err = c:query(name, { v = v }, { user = user })
    assert.same(rows or err.code, last, ("%s(%q) %s"):format(name, v, when or ""))
  end
end

local function random_change()
  local lane, id = math.random(2), math.random(4)
  local row = { lane = lane, id = id, board = maybe { 1, 2 }, size = maybe { 0, 1, 1.5 } }
  row.owner, row.done = maybe { "ann", "Ann", "1", "" }, maybe { true, false }
  if math.random(2) == 1 then return { "put", "cards", row } end
  return any {
    { "delete", "cards", { lane = lane, id = id } },
    { "delete", "cards", { lane = lane }, { from = id, to = id + 1 } },
    { "delete", "cards", { lane = lane }, { from = -math.huge, to = id } },
    { "delete", "cards", "all", { from = lane, to = math.huge } },
    { "put", "stars", { id = id } },
    { "delete", "stars", { id = id } },
  }
end

describe("a live SELECT that compares a column with a parameter", function()
  it("always has the result of a fresh SELECT", function()
    local QUERIES = {
      { "board", 1 },
      { "board", 2.0 },
      { "board", " 1" },
      { "board", true },
      { "board" },
      { "lane", 2 },
      { "owner", "ANN" },
      { "owner", 1 },
      { "owner", "" },
      { "size", 1 },
      { "size", 1.5 },
      { "size", -0.0 },
      { "done", 1 },
      { "done", false },
      { "optional" },
      { "mine", 1 },
      { "starred", 1 },
      { "checked", 2 },
    }
    for seed = 1, depth(1, 6) do
      math.randomseed(seed)
      local c <close> = start { nodes = 1, seed = seed }
      local checks = {}
      for i, query in ipairs(QUERIES) do
        checks[i] = follow(c, query[1], query[2])
      end
      for step = 1, 80 do
        write(c, random_change(), maybe { random_change() })
        if step == 40 then
          assert(c:deploy {
            ["fsm.lua"] = APP:gsub("done = .b", 'a = { type = "integer", default = 1 }, %0'),
          })
        end
        for _, check in ipairs(checks) do
          if math.random(4) > 1 then check(("at step %d of seed %d"):format(step, seed)) end
        end
      end
    end
  end)

  it("misses no write on a node that is slow, full, or cut off", function()
    for seed = 1, depth(1, 5) do
      math.randomseed(seed)
      local c <close> = start { nodes = 3, seed = seed, disk = "sqlite" }
      local poll, last = c:live("board", { v = 1 }, { node = "n3", timeout = 0.02 }), nil
      local function follow_for(seconds)
        local ends = c:now() + seconds
        repeat
          last = poll() or last
        until c:now() >= ends
      end
      for round = 1, 24 do
        if round % 4 == 1 then c:disk_slow("n3", 0.5) end
        if round % 4 == 2 then c:disk_stall("n3", 0.3) end
        if round % 8 == 3 then c:disk_full("n3", 0.3) end
        if round % 8 == 7 then c:isolate "n3" end
        local writes = {}
        for i = 1, 6 do
          writes[i] = c:start_command("write", { random_change() })
          follow_for(0)
        end
        c:heal()
        follow_for(3)
        for _, started in ipairs(writes) do
          c:wait(started)
        end
        follow_for(1)
        assert.same(
          c:query("board", { v = 1 }),
          last,
          ("round %d of seed %d"):format(round, seed)
        )
      end
    end
  end)

  it("runs only if a row had or has its value", function()
    local c <close> = start { nodes = 1, seed = 1 }
    local checks = { follow(c, "board", 1), follow(c, "board", 2), follow(c, "checked", 3) }
    local function runs_after(change)
      local before = c:status("n1").counters.live_runs
      write(c, change)
      for _, check in ipairs(checks) do
        check()
      end
      return c:status("n1").counters.live_runs - before
    end
    runs_after(put(9, 9))
    runs_after(put(9, 9)) -- The first batch may have begun before the SELECTs.
    assert.equal(0, runs_after(put(9, 8)))
    assert.equal(1, runs_after(put(1, 1)))
    assert.equal(2, runs_after(put(1, 2)))
    assert.equal(1, runs_after { "delete", "cards", { lane = 1, id = 1 } })
    assert.equal(1, runs_after(put(1, 3)))
    assert.equal(1, runs_after { "delete", "cards", "all" })
  end)

  it("does not run for any of thousands of other values #extra", function()
    local c <close> = start({ nodes = 1, seed = 1 }, (APP:gsub("lane = 0,", "%0 board = id,")))
    local checks = {}
    local function runs()
      for board = 1, 30 do
        checks[board] = checks[board] or follow(c, "board", -board)
        checks[board]()
      end
      return c:status("n1").counters.live_runs
    end
    write(c, put(9, 9))
    local before = runs()
    for from = 0, 4000, 1000 do
      assert.is_nil(select(2, c:command("fill", { from })))
    end
    assert.equal(before, runs())
  end)

  it("wakes a waiting client before the file's next regular write #extra", function()
    local c <close> = start { nodes = 1, seed = 1 }
    local poll = c:live("mine", { v = 1 }, { timeout = 60, user = { id = "ann" } })
    local function card(id, board, owner)
      return { "put", "cards", { lane = 1, id = id, board = board, owner = owner } }
    end
    assert.same({}, poll())
    for id = 1, 4 do
      local runs = c:status("n1").counters.live_runs
      for _, other in ipairs { card(8, 1, "bob"), card(9, 2, "ann") } do
        write(c, other)
        c:run(0.03)
      end
      local began, started = c:now(), c:start_command("write", { card(id, 1, "ann") })
      assert.equal(id, #poll())
      assert.is_true(c:now() - began < 0.025, c:now() - began)
      assert.equal(runs + 1, c:status("n1").counters.live_runs)
      c:wait(started)
    end
  end)

  it("is listed in the description of the app, as is a feed without keep_ms #extra", function()
    local feeds = [[
      local BY_ID = { arguments = { v = "integer?" } }
      fsm.declare.of_cards, fsm.declare.of_stars = BY_ID, BY_ID
      fsm.feed("of_cards", { table = "cards", where = "id = :v" })
      fsm.feed("of_stars", { table = "stars", where = "id = :v" })
      return fsm]]
    local c <close> = start({ nodes = 1, seed = 1 }, (APP:gsub("return fsm", feeds)))
    local found = c:request({ path = "/v1/app" }):json().sql.dependencies
    assert.equal("user", found.mine.cards.owner.parameter)
    assert.equal("v", found.of_stars.stars.id.parameter)
    assert.is_nil(found.of_cards)
  end)

  it("sees a change in either of two watched tables", function()
    local c <close> = start { nodes = 1, seed = 1 }
    local check = follow(c, "joined", 1)
    for id = 1, 3 do
      write(c, { "put", "stars", { id = 1 } })
      check "after a new star"
      write(c, put(id, 1))
      check "after a new card"
      write(c, { "delete", "stars", { id = 1 } })
      check "after a deleted star"
    end
  end)

  it("sees rows expire, on every node", function()
    local c <close> = start({ nodes = 3, seed = 1 }, (APP:gsub("3600000", "2000")))
    for _, node in ipairs { "n1", "n2", "n3" } do
      write(c, put(1, 1))
      local rows = c:live("board", { v = 1 }, { node = node, timeout = 200 })
      assert.equal(1, #rows())
      assert.same({}, rows())
    end
  end)

  it("follows cascades and renames, as does a Lua query on an index", function()
    local SOURCE = [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.sql = { queries = {}, tables = {
        lanes = { columns = { id = "integer" }, key = { "id" } },
        cards = { key = { "id" }, indexes = { by_board = { "COLUMN" } }, columns = {
          id = "integer", COLUMN = { type = "number", renamed_from = "FORMER" },
          lane = { type = "integer", references = "lanes", on_delete = "cascade" } } } } }
      fsm.declare.watched = { arguments = { v = "integer?" } }
      fsm.sql.queries.watched = "SELECT id FROM cards WHERE COLUMN = :v"
      function fsm.queries.indexed(_, args, ctx)
        return { (ctx.sql.range("cards.by_board", { COLUMN = args.v })()) }
      end
      function fsm.commands.move(_, to, ctx)
        if not to.board then return ctx.sql.delete("lanes", { id = 1 }) end
        ctx.sql.put("lanes", { id = 1 })
        ctx.sql.put("cards", { id = 1, lane = 1, COLUMN = to.board })
      end
      return fsm]]
    local function source(new, old) return (SOURCE:gsub("%u+", { COLUMN = new, FORMER = old })) end
    local c <close> = start({ nodes = 3, seed = 1 }, source("a", "b"))
    local options = { node = "n3", timeout = 30 }
    local polls =
      { c:live("watched", { v = 1 }, options), c:live("indexed", { v = 1 }, options) }
    local function move(board) assert.is_nil(select(2, c:command("move", { board = board }))) end
    local function expect(count)
      for _, poll in ipairs(polls) do
        assert.equal(count, #assert(poll()))
      end
    end
    expect(0)
    for _, next_source in ipairs { source("b", "a"), source("a", "b") } do
      for _, board in ipairs { 1, 2, 1, false } do
        move(board)
        expect(board == 1 and 1 or 0)
      end
      assert(c:deploy { ["fsm.lua"] = next_source })
    end
    move(1)
    expect(1)
  end)

  it("compares numbers as SQLite does, also at the limits of precision #extra", function()
    local c <close> = start { nodes = 1, seed = 1 }
    local numbers = { 0, -0.0, 0.1, 2.0 ^ 53, 1 << 53, 2.0 ^ 63, -2.0 ^ 63 }
    local checks = {}
    for i, number in ipairs(numbers) do
      checks[i] = follow(c, "size", number)
    end
    for _, number in ipairs(numbers) do
      for _, size in ipairs { 7, number } do
        write(c, { "put", "cards", { lane = 1, id = 1, size = size } })
        for _, check in ipairs(checks) do
          check(("after a put of %q"):format(size))
        end
      end
    end
  end)

  it("sees the last row of a large range deleted", function()
    local c <close> = start { nodes = 1, seed = 1 }
    for from = 0, 10000, 1000 do
      assert.is_nil(select(2, c:command("fill", { from })))
    end
    write(c, put(1, 1))
    local check = follow(c, "board", 1)
    check()
    write(c, { "delete", "cards", "all" })
    check()
  end)

  it("watches the column of a module's table", function()
    local c <close> = start(
      { nodes = 1, seed = 1 },
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("m", { version = 1, sql = {
        tables = { t = { columns = { id = "string" }, key = { "id" } } },
        queries = { q = "SELECT id FROM {t} WHERE id = :id" } } })
      return fsm]]
    )
    local found = c:request({ path = "/v1/app" }):json().sql.dependencies
    assert.equal("id", found["m.q"].m_t.id.parameter)
  end)
end)
