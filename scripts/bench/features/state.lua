-- The state, its timers and its expiry, over HTTP.
local cjson = require "cjson"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local work = require "scripts.bench.features.work"

local each, same, people = work.each, work.same, work.people

---@type fun(site: features.Site, size: integer): string
local function text(_, size) return ("v"):rep(size) end

---@type fun(site: features.Site, size: integer): table[]
local function records(_, size) return people(size) end

---@type fun(command: string, value: function): features.Work
local function put(command, value)
  return each(
    function(site, size, prepared)
      same(site:command(command, { key = "k", value = prepared }), size)
    end,
    value
  )
end

---The argument `serial` keeps the node from returning a cached result.
---@type fun(query: string, value: function): features.Work
local function get(query, value)
  return each(
    function(site, size) same(#site:query(query, { key = "k", serial = site:next() }), size) end,
    function(site, size) site:command("put", { key = "k", value = value(site, size) }) end
  )
end

local STORE =
  "EVAL \"return redis.call('SET', 'k', cmsgpack.pack(cjson.decode(ARGV[1])))\" 0 '%s'"
local store = work.redis(
  function(_, size) return STORE:format(json.encode(people(size))) end,
  "OK"
)

local encode = work.lua("cjson", function(size)
  local list = people(size)
  return function() assert(cjson.encode(list)) end
end)

local EXPIRE =
  "EVAL \"for i = 1, %d do redis.call('SET', 'key ' .. i, i, 'PX', 1) end return 1\" 0"
local REMIND = "EVAL \"for i = 1, %d do redis.call('ZADD', 'due', 1, i) end return 'set'\" 0\n"
  .. "EVAL \"while redis.call('ZPOPMIN', 'due')[1] do redis.call('INCR', 'fired') end\" 0"

---@type features.Section
return {
  prepare = function(site) site:command("register", { rows = people(10000) }) end,
  {
    "put a text of %s bytes",
    sizes = { 200, 20000 },
    work = put("put", text),
    floor = work.redis(function(site, size) return "SET k " .. text(site, size) end, "OK"),
  },
  { "put %s records", sizes = { 10, 1000 }, work = put("put", records), floor = store },
  {
    "put %s declared records",
    sizes = { 10, 1000 },
    work = put("put_typed", records),
    floor = store,
  },
  { "get %s records", sizes = { 10, 1000 }, work = get("get", records), floor = encode },
  {
    "get %s declared records",
    sizes = { 10, 1000 },
    work = get("get_typed", records),
    floor = encode,
  },
  {
    "sum a field of %s records",
    sizes = { 10000 },
    work = each(
      function(site, size) assert(site:query("sum", { count = size, serial = site:next() }) > 0) end
    ),
    floor = work.lua("lua5.4", function(size)
      local list = people(size)
      return function()
        local sum = 0
        for _, person in pairs(list) do
          sum = sum + person.cents
        end
        assert(sum > 0)
      end
    end),
  },
  {
    "let %s keys expire",
    sizes = { 20, 2000 },
    work = function(site, size, count)
      return site:time(function()
        for _ = 1, count do
          site:command("cache", { count = size })
        end
        cluster.eventually("the keys expire", function() return site:query "cached" == 0 end)
      end)
    end,
    floor = work.redis(function(_, size) return EXPIRE:format(size) end, "integer"),
  },
  {
    "set and fire %s timers",
    sizes = { 20, 2000 },
    work = function(site, size, count)
      local wanted = site:query "fired" + size * count
      return site:time(function()
        for _ = 1, count do
          site:command("remind", { count = size })
        end
        cluster.eventually(
          "the timers fire",
          function() return site:query "fired" == wanted end
        )
      end)
    end,
    floor = work.redis(function(_, size) return REMIND:format(size) end, "set"),
  },
}
