-- A real node answers SELECTs as an oracle does that has no keys, indexes or statistics, before
-- and after the node has sampled its tables. MOONCLAVE_DEPTH=10 tries 100,000 random statements.
-- A third of the calls are of declared SELECTs, most of which the node answers without SQLite.
local by_key = require "support.workloads.selects.by_key"
local cluster = require "support.cluster"
local data = require "support.workloads.selects.tables"
local depth = require "support.depth"
local faults = require "support.workloads.selects.faults"
local json = require "moonclave_client.json"
local oracle = require "support.workloads.selects.oracle"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local statements = require "support.workloads.selects.statements"

local COUNT = (depth.is_deep or depth.is_replay) and 10000 or 1000 -- for each seed
local ADMIN = { authorization = "Bearer mct1.admin.dev" }
local SAMPLED = "SELECT count(DISTINCT tbl) FROM sqlite_stat1"

local function ask_declared(client, call)
  local user = call.user and json.encode { id = call.user }
  local headers = { authorization = ADMIN.authorization, ["Moonclave-User"] = user }
  local path, body = "/v1/query/" .. call.query, json.encode(call.arguments, "body")
  local response = assert(client:request("POST", path, body, { headers = headers }))
  if response.status ~= 200 then return response.body end
  return oracle.from_maps(response.body, call.columns)
end

local function ask(client, statement)
  if statement.query then return ask_declared(client, statement) end
  local body = { sql = statement.sql, arguments = statement.arguments, columns = true }
  local response = assert(
    client:request("POST", "/v1/sql?timeout=60", json.encode(body, "body"), { headers = ADMIN })
  )
  if response.status ~= 200 then return response.body end
  return oracle.from_json(response.body, statement.is_ordered)
end

-- Sets the field `mistake` of each statement that gets a wrong answer or an error.
local function compare(client, list, when)
  for _, one in ipairs(list) do
    local answer = ask(client, one)
    if answer ~= one.answer then
      local arguments = table.concat(one.arguments or {}, ", ")
      one.mistake = ("%s sampling, %s with (%s)"):format(when, one.sql, arguments)
        .. (" gave\n%s\ninstead of\n%s"):format(answer:sub(1, 200), one.answer:sub(1, 200))
    end
  end
end

-- `sampling_shim` is a function of support.faults.shim, for the node that samples its tables.
-- Returns how many calls were answered by their key, before and after the sampling.
local function try(tables, list, sampling_shim)
  oracle.answer(tables, list)
  local assignments
  local function wrap(_, _, program, arguments)
    local words = table.move(assignments, 1, #assignments, 1, {})
    table.insert(words, program)
    return "/usr/bin/env", table.move(arguments, 1, #arguments, #words + 1, words)
  end
  local c <close> = cluster.new { nodes = 1, wrap = wrap }
  local app <close> = shell.folder()
  c.app, c.headers = app.path, ADMIN
  shell.write(app.path .. "/fsm.lua", data.app(tables, list.queries))
  shell.write(app.path .. "/api.lua", "return { routes = {}, authenticate = function() end }")

  local function count_by_key() return json.decode(c:status "n1").counters.selects_by_key end

  assignments = shim.no_statistics(c.folder .. "/before")
  c:start()
  assert.equal(200, c:http("n1", "POST", "/v1/command/fill", "{}").status)
  local before = c:client "n1"
  compare(before, list, "before")
  assert.matches("no such table: sqlite_stat1", ask(before, { sql = SAMPLED }))
  before:close()
  local by_key_before = count_by_key()

  c:stop "n1"
  assignments = sampling_shim and sampling_shim(c.folder .. "/after") or {}
  c:start "n1"
  local after = c:client "n1"
  cluster.eventually(
    "the statistics",
    function() return ask(after, { sql = SAMPLED }) == "4" end
  )
  compare(after, list, "after")
  after:close()
  return by_key_before, count_by_key()
end

local function random_statements(tables)
  local list = {}
  for i = 1, COUNT do
    list[i] = statements.generate(tables)
  end
  local queries, calls = by_key.generate(tables, COUNT // 2)
  list.queries = queries
  return table.move(calls, 1, #calls, COUNT + 1, list)
end

local function mistakes_of(list)
  local mistakes = {}
  for _, one in ipairs(list) do
    mistakes[#mistakes + 1] = one.mistake
  end
  table.sort(mistakes, function(one, other) return #one < #other end)
  return mistakes
end

describe("in spite of SQLite's faults,", function()
  local list = {}
  lazy_setup(function()
    cluster.run(function() try(data.generate(1), list) end)
  end)

  for i, fault in ipairs(faults) do
    local claim, sql, plain = table.unpack(fault)
    list[i] = { sql = sql, plain = plain or sql, is_ordered = sql:find "ORDER BY[^)]*$" }
    it(claim, function() assert.is_nil(list[i].mistake) end)
  end
end)

cluster.it("random SELECTs get the oracle's answers", function()
  depth.each_seed(depth(1, 1), function(seed)
    local tables = data.generate(seed)
    local list = random_statements(tables)
    local by_key_before, by_key_after = try(tables, list)
    local mistakes = mistakes_of(list)
    local shortest = table.concat(mistakes, "\n\n", 1, math.min(#mistakes, 5))
    assert(#mistakes == 0, ("%d of %d are wrong:\n%s"):format(#mistakes, #list, shortest))
    local fewer = math.min(by_key_before, by_key_after)
    assert(fewer > COUNT // 6, ("only %d of %d were answered by key"):format(fewer, #list))
  end)
end)

cluster.it(
  "random SELECTs find wrong answers if no optimization is switched off #deep",
  function()
    if require("moonclave.fsmcore").SQLITE >= "3.55" then
      return pending "this SQLite is too good"
    end
    local tables = data.generate(1)
    local list = random_statements(tables)
    try(tables, list, shim.all_optimizations)
    local wrong_searches = 0
    for _, mistake in ipairs(mistakes_of(list)) do
      assert.matches("^after", mistake)
      if not mistake:find "OVER" then wrong_searches = wrong_searches + 1 end
    end
    assert.is_true(wrong_searches > 0)
  end
)
