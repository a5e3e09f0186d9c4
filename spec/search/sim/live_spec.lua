-- Live queries on simulated clusters: the real host and machine, on virtual time.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

-- One command makes any changes, and one query reads in any way.
local APP = [[
local fsm = { version = 1, commands = {}, queries = {} }
function fsm.init() return { a = { 3, 1, 2 }, ab = { a = { b = 1 }, ab = 2 }, b = { { a = 1 }, { a = 2 } } } end
local function find(t, path)
  for _, k in ipairs(path) do
    if type(t[k]) ~= "table" then break end
    t = t[k]
  end
  return t
end
local function weight(v) return type(v) == "table" and -count(v) or v end
local function list(...)
  local all = {}
  for k, v in ... do all[#all + 1] = { k, type(v) == "table" or v } end
  return all
end
local writes = {
  set = function(t, c) t[c.k] = c.v end,
  delete = function(t, c) t[c.k] = nil end,
  swap = function(t, c) t[c.k], t[c.j] = t[c.j], t[c.k] end,
  move = function(t, c) local v = t[c.k]; t[c.k] = nil; if type(v) == "table" then v.b = c.n end; t[c.j] = v end,
  insert = function(t, c) table.insert(t, 1, c.v) end,
  expire = function(t, c, ctx) expire(t, c.k, c.n > 3 and ctx.time + (c.ms or 1e7) or nil) end,
  remove = function(t) table.remove(t, 1) end,
  sort = function(t, c) table.sort(t, function(x, y) return (weight(x) - weight(y)) * (c.n % 2 - 0.5) < 0 end) end,
}
local reads = {
  key = function(t, q) return type(t[q.k]) == "table" or t[q.k] end,
  whole = function(t) return t end,
  copy = function(t) return copy(t) end,
  sum = function(t)
    local sum = 0
    for _, v in pairs(t) do sum = sum + (type(v) == "table" and tonumber(v[1]) or 0) end
    return sum
  end,
  length = function(t) return #t end,
  count = function(t) return count(t) end,
  pairs = function(t) return list(pairs(t)) end,
  ipairs = function(t) return list(ipairs(t)) end,
  next = function(t) return (next(t)) end,
  unpack = function(t) return { table.unpack(t) } end,
  prefix = function(t) return list(range(t, { prefix = "a" })) end,
  between = function(t) return list(range(t, { from = "aa", to = "ac", reverse = true })) end,
  after = function(t, q) return list(range(t, { after = q.k, limit = 1 })) end,
  fields = function(t, q) return (select(2, pcall(list, range(t, { fields = { q.k } })))) end,
  some = function(t) return count(t, { prefix = "ab" }) end,
  at = function(t) return (at(t, -1)) end,
  rank = function(t, q) return rank(t, q.k) end,
  expires = function(t, q) return expires(t, q.k) end,
  reject = function(t, q) if t[q.k] then return 1 end error { code = "absent" } end,
  index = function(_, _, ctx) return ctx.index end,
  random = function() return math.random(1000) end,
}
function fsm.commands.write(state, changes, ctx)
  for _, c in ipairs(changes) do writes[c.how](find(state, c.path or {}), c, ctx) end
end
function fsm.queries.read(state, q, ctx) return reads[q.how](find(state, q.path or {}), q, ctx) end
function fsm.queries.second(_, _, ctx) return ctx.time // 1000 end
return fsm]]

local function names(group)
  local list = {}
  for name in APP:match("local " .. group .. " = (%b{})"):gmatch "\n  (%l+) =" do
    list[#list + 1] = name
  end
  return list
end

describe("a live query", function()
  local folder
  setup(function()
    folder = shell.must("mktemp -d"):match "%S+"
    assert(io.open(folder .. "/fsm.lua", "w")):write(APP):close()
  end)
  teardown(function() shell.must("rm -r '%s'", folder) end)

  local X = { how = "key", k = "x" }
  local function set(c, k, v)
    assert.is_nil(select(2, c:command("write", { { how = "set", k = k, v = v } })))
  end
  local function runs(c, node) return c:status(node).counters.live_runs end
  local function follower(c) return c:leader() == "n1" and "n2" or "n1" end

  it("always has the result of a fresh query, whatever is read and written", function()
    local KEYS, WRITES = { "a", "ab", "abc", "b", 1, 2, 3 }, names "writes"
    local function any(list) return list[math.random(#list)] end
    local function path()
      return { table.unpack({ any { "a", "ab", "b" }, any(KEYS) }, 1, any { 0, 1, 1, 1, 2, 2 }) }
    end
    local function change()
      local n = math.random(9)
      return {
        how = any(WRITES),
        path = path(),
        k = any(KEYS),
        j = any(KEYS),
        n = n,
        v = any { n, n, { a = n }, { n, 5, 1 }, { ab = { n } } },
      }
    end
    local asked, ran = 0, 0
    for seed = 1, depth(3, 12) do
      math.randomseed(seed)
      local c <close> = sim.cluster { app = folder, nodes = 1, seed = seed }
      local followed = {}
      for i, how in ipairs(names "reads") do
        local query = { how = how, path = path(), k = any(KEYS) }
        followed[i] = { query = query, next = c:live("read", query, { timeout = 0.001 }) }
      end
      for step = 1, 50 do
        c:command("write", { change(), math.random(3) == 1 and change() or nil })
        for _, one in ipairs(followed) do
          local result, err = one.next()
          if result ~= nil then one.last = { result, err and err.code } end
          result, err = c:query("read", one.query)
          assert.same(
            { result == nil and sim.null or result, err and err.code },
            one.last,
            ("seed %d, step %d: %s"):format(seed, step, one.query.how)
          )
        end
      end
      asked, ran = asked + 50 * #followed, ran + runs(c, "n1")
    end
    assert.is_true(ran < asked / 2, "most results must come from the views: " .. ran)
  end)

  it("with range and fields runs again for those fields, and not for others", function()
    local c <close> = sim.cluster { app = folder, nodes = 1 }
    local next = c:live("read", { how = "fields", path = { "b" }, k = "a" })
    assert.same({ { 1, 1 }, { 2, 2 } }, (next()))
    local before = runs(c, "n1")
    for _, k in ipairs { "other", "a" } do
      c:command("write", { { how = "set", path = { "b", 2 }, k = k, v = 7 } })
      c:run(0.1)
    end
    assert.same({ { 1, 1 }, { 2, 7 } }, (next()))
    assert.equal(before + 1, runs(c, "n1"))
  end)

  it(
    "runs once for all clients of the same query, and not for writes to other keys or prefixes",
    function()
      local c <close> = sim.cluster { app = folder, nodes = 1 }
      for i = 1, 5 do
        for _, query in ipairs { X, { how = "prefix" }, { how = "between" }, { how = "some" } } do
          assert.is_not_nil(c:live("read", query)())
        end
        set(c, "y", i)
      end
      assert.equal(4, runs(c, "n1"))
    end
  )

  it("notices each of several keys that one command appends", function()
    local c <close> = sim.cluster { app = folder, nodes = 1 }
    local followed, changes = {}, {}
    for k = 4, 6 do
      followed[k] = c:live("read", { how = "key", path = { "a" }, k = k }, { timeout = 0.1 })
      followed[k]()
      changes[#changes + 1] = { how = "set", path = { "a" }, k = k, v = k }
    end
    c:command("write", changes)
    for k = 4, 6 do
      assert.equal(k, (followed[k]()))
    end
  end)

  it("notices a change even if it has read more keys than its read set holds", function()
    local c <close> = sim.cluster { app = folder, nodes = 1 }
    local many = {}
    for i = 1, 17000 do
      many[i] = { 0 }
    end
    set(c, "x", many)
    for i, how in ipairs { "whole", "copy" } do
      local next_result = c:live("read", { how = how, path = { "x" } })
      next_result()
      c:command("write", { { how = "set", path = { "x", 17000 }, k = 1, v = i } })
      assert.same({ i }, next_result()[17000])
    end
  end)

  it(
    "keeps a small read set after a large scan, and still ignores writes to other tables",
    function()
      local c <close> = sim.cluster { app = folder, nodes = 1 }
      local many = {}
      for i = 1, 17000 do
        many[i] = { 0 }
      end
      set(c, "x", many)
      local next_result = c:live("read", { how = "sum", path = { "x" } }, { timeout = 0.1 })
      assert.equal(0, next_result())
      set(c, "y", 1)
      assert.is_nil(next_result())
      assert.equal(1, runs(c, "n1"))
      for i, at in ipairs { 1, 17000 } do
        c:command("write", { { how = "set", path = { "x", at }, k = 1, v = 1 } })
        assert.equal(i, next_result())
      end
    end
  )

  it("gives the first change at once, and then the newest result every 20 ms", function()
    local function with_fast_disk(seed)
      local c = sim.cluster { app = folder, nodes = 1, seed = seed }
      local began = c:now()
      for i = 1, 20 do
        set(c, "y", i)
      end
      return c:now() - began < 0.011 and c or c:close() or with_fast_disk(seed + 1)
    end
    local c <close> = with_fast_disk(1)
    local next_result = c:live("read", X)
    assert.equal(sim.null, next_result())
    c:run(0.2)
    set(c, "x", 0)
    local began = c:now()
    assert.equal(0, next_result())
    assert.is_true(c:now() - began < 0.001)
    for round = 1, 10 do
      began = c:now()
      for i = 1, 20 do
        set(c, "x", round * 100 + i)
      end
      assert.equal(round * 100 + 20, next_result())
      assert.near(0.020, c:now() - began, 0.002)
    end
  end)

  it("never gives an older result on a node that lags, and follows a deploy", function()
    local c <close> = sim.cluster { app = folder }
    local options, behind = { node = c:leader() }, follower(c)
    local next_result = c:live("read", X, options)
    set(c, "x", 1)
    assert.equal(1, c:live("read", X, { node = behind })())
    c:isolate(behind)
    set(c, "x", 2)
    assert.equal(2, next_result())
    options.node = behind
    assert.equal("unavailable", select(2, pcall(next_result)).code)
    c:heal()
    assert.is_nil(next_result())
    assert(c:deploy { ["fsm.lua"] = APP:gsub("return reads", "return 10 * reads") })
    assert.equal(20, next_result())
  end)

  for _, role in ipairs { "leader", "follower" } do
    it("is rejected by a " .. role .. " that is cut off", function()
      local c <close> = sim.cluster { app = folder }
      local node = role == "leader" and c:leader() or follower(c)
      local next_result = c:live("read", X, { node = node, timeout = 60 })
      next_result()
      c:isolate(node)
      assert.equal("unavailable", select(2, pcall(next_result)).code)
    end)
  end

  it(
    "follows the time and expiries on any node, and appends no entries after it has ended",
    function()
      local c <close> = sim.cluster { app = folder }
      for _, node in ipairs(c.names) do
        local before = c:query "second"
        c:run(10)
        local next_second = c:live("second", nil, { node = node })
        local first = next_second()
        assert.is_true(first >= before + 9)
        assert.same({ first + 1, first + 2 }, { next_second(), next_second() })
        c:command(
          "write",
          { { how = "set", k = "x", v = 1 }, { how = "expire", k = "x", n = 9, ms = 2000 } }
        )
        local next_result = c:live("read", X, { node = node })
        assert.same({ 1, sim.null }, { next_result(), next_result() })
        local index = c:status(node).applied_index
        assert.is_nil(next_result())
        assert.equal(index, c:status(node).applied_index)
      end
    end
  )

  it("sees an expiry come and go while its key stays the same", function()
    local c <close> = sim.cluster { app = folder, nodes = 1 }
    local next_time = c:live("read", { how = "expires", k = "a" })
    assert.equal(sim.null, next_time())
    c:command("write", { { how = "expire", k = "a", n = 9 } })
    assert.is_number(next_time())
    c:command("write", { { how = "expire", k = "a", n = 1 } })
    assert.equal(sim.null, next_time())
  end)

  it("raises if the query does not exist, or fails", function()
    local c <close> = sim.cluster { app = folder, nodes = 1 }
    assert.equal("no_such_command", select(2, pcall(c:live "nothing")).code)
    assert.equal("command_failed", select(2, pcall(c:live "read")).code)
  end)
end)
