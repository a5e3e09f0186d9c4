-- Writes to SQL tables over HTTP. The time runs until the node has written the rows to disk.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local requests = require "scripts.bench.support.requests"
local work = require "scripts.bench.features.work"

local same, first_id = work.same, work.first_id
local VALUE, STORED, CLIENTS = ("v"):rep(256), kit.shrunk(200000), 64

---Returns work that calls `operation` from each of so many clients, `count` times in all.
---@param clients integer
---@param operation fun(site: features.Site, size: integer, client: table)
---@return features.Work
local function writing(clients, operation)
  return function(site, size, count)
    local bodies = {}
    for i = 1, clients do
      bodies[i] = function()
        local client = site.cluster:client "n1"
        for _ = i, count, clients do
          operation(site, size, client)
        end
        client:close()
      end
    end
    return site:time(function()
      cluster.all(bodies)
      work.flush(site)
    end)
  end
end

---@type fun(number: integer, serial: integer): table
local function pair(number, serial)
  return { key = ("%016d%016d"):format(number, serial), value = VALUE }
end

---@type fun(number: fun(): integer): features.Work
local function keyed(number)
  return writing(CLIENTS, function(site, _, client)
    local rows = { pair(number(), site:next()) }
    same(requests.command(client, "insert", { table = "pairs", rows = rows }), 1)
  end)
end

---A node that has run SELECTs keeps its batches of rows short, until it is restarted.
---@type fun(measured: features.Work): features.Work
local function restarted(measured)
  return function(site, size, count)
    site.client:close()
    site.cluster:stop "n1"
    site.cluster:start "n1"
    return measured(site, size, count)
  end
end

local random_keys = keyed(function() return math.random(STORED) end)
local ascending_keys = keyed(function() return STORED + 1 end)

---@type fun(site: features.Site, size: integer): table[]
local function new_people(site, size) return work.people(size, site:next() * 1000) end

---@type features.Section
return {
  prepare = function(site)
    work.add_people(site)
    for first = 1, STORED, 2000 do
      local rows = {}
      for number = first, math.min(first + 1999, STORED) do
        table.insert(rows, pair(number, 0))
      end
      site:command("insert", { table = "pairs", rows = rows })
    end
    work.add_document(site, kit.shrunk(2))
    work.add_document(site, kit.shrunk(200))
  end,
  {
    "insert %s rows in a command",
    sizes = { 10, 1000 },
    work = writing(1, function(site, size, client)
      local rows = new_people(site, size)
      same(requests.command(client, "insert", { table = "entries", rows = rows }), size)
    end),
    floor = work.sqlite(function(site, size)
      local sql = "INSERT INTO entries SELECT %s FROM json_each('%s')"
      return sql:format(work.FIELDS, json.encode(new_people(site, size))), 0
    end),
  },
  {
    "insert under a random key, 64 clients, after SELECTs",
    sizes = { 1 },
    count = 30000,
    work = random_keys,
    floor = { name = "ascending keys", work = ascending_keys },
  },
  {
    "insert under a random key, 64 clients, no SELECTs",
    sizes = { 1 },
    count = 30000,
    work = restarted(random_keys),
    floor = { name = "ascending keys", work = restarted(ascending_keys) },
  },
  {
    "edit a field of a document of %s records",
    sizes = { 2, 200 },
    work = writing(
      1,
      function(site, size, client)
        same(requests.command(client, "edit", { id = size, cents = site:next() }), size)
      end
    ),
    floor = work.sqlite(function(site, size)
      local sql = "UPDATE documents SET body = json_set(body, '$[0].cents', %d) WHERE id = %d"
      return sql:format(site:next(), size), 0
    end),
  },
  {
    "update a number in %s rows with an index and search",
    sizes = { 10, 1000 },
    work = writing(1, function(site, size, client)
      local change = { from = first_id(site, size), count = size, cents = site.serial }
      same(requests.command(client, "pay", change), size)
    end),
    floor = work.sqlite(function(site, size)
      local sql, first =
        "UPDATE people SET cents = %d WHERE id BETWEEN %d AND %d", first_id(site, size)
      return sql:format(site.serial, first, first + size - 1), 0
    end),
  },
}
