-- Each example of 1.0.0, deployed by 1.0.0, gives the same results before and after finalize.
--
-- Results depend on the times and seeds in the log, so two real clusters cannot be compared.
-- Instead, a node of 1.0.0 serves the requests that the example's simulated clients generate, and
-- its log is replayed twice: unchanged, and with an entry that raises the level after the first
-- quarter. Then the real node is upgraded and finalized too.
require "moonclave.sim" -- It lets Lua find the modules that sim.lua needs.
local apps = require "moonclave.kit.sim.app"
local callers = require "moonclave.kit.sim.callers"
local channel = require "moonclave.channel"
local connect = require "moonclave".connect
local depth = require "support.depth"
local folders = require "moonclave.folders"
local formats = require "native.formats"
local from_1_0 = require "support.compatibility.upgrades.from_1_0"
local randoms = require "moonclave.kit.sim.random"
local releases = require "support.compatibility.releases"
local replayers = require "moonclave.cli.rows.replayer"
local shell = require "support.shell"
local uv = require "luv"

local EXAMPLES = "bank billing chat consul counter.lua kv leaderboard locks mcp orders queue quota "
  .. "scheduler streams warehouse zones"
local REQUESTS = depth(200, 2000)
local LEVEL_ENTRY = 11
local UNEXPECTED = { script_error = true, timeout = true, unavailable = true }

-- Returns a temporary folder with the `examples` of 1.0.0.
local function examples_of_release()
  local release, folder = releases.list()[2], shell.folder()
  assert.equal("1.0.0", release.version)
  shell.must("git archive %s examples | tar -x -C %s", release.commit, shell.quote(folder.path))
  return folder
end

local function with_secret(_, _, program, arguments)
  return "env", { "LOGIN_KEY=" .. ("k"):rep(32), program, table.unpack(arguments) }
end

-- Returns a node of 1.0.0 with the app. It runs api.lua only if the requests need that, because the
-- actions of the other examples would call outside services.
local function deployed(path, needs_api)
  local flags = { "--api-workers=" .. (needs_api and 1 or 0) }
  local c = from_1_0.cluster { nodes = 1, app = false, flags = flags, wrap = with_secret }
  c:facts()
  local code, text = c:run(c.old, "deploy", path, "--first", "--yes")
  if code == 0 then return c end
  c:close()
  error(text, 0)
end

local function send(client, request)
  local options = { user = request.user }
  local result, err = client[request.kind](client, request.name, request.arguments, options)
  if err and UNEXPECTED[err.code] then error(request.name .. ": " .. err.message) end
  return result, err
end

-- Returns a function that sends the next request of the app's simulated clients, and returns it as
-- an operation of sim.lua. Also returns true if the requests need api.lua, which admits users.
local function simulated_clients(path)
  local scenario, random = assert(apps.load(path)):scenario(), randoms.new(1)
  math.randomseed(1)
  local function next_request(client)
    local entry = random:weighted(scenario.list)
    local arguments, on_end, caller, select = entry.draw(random)
    if select then entry = { kind = "query", name = select } end
    local request = { client = 1, kind = entry.kind, name = entry.name, arguments = arguments }
    callers.choose(scenario, random, request, caller)

    request.result, request.error = send(client, request)
    local seconds, microseconds = uv.gettimeofday()
    request.outcome, request.time = "ok", seconds * 1000 + microseconds // 1000
    request.invoked_us, request.returned_us = request.time * 1000, request.time * 1000
    if type(on_end) == "function" then on_end(request) end
    if scenario.answered then scenario.answered(request) end
    return request
  end
  return next_request, scenario.user ~= nil
end

-- Like simulated_clients, for the example `streams`, whose commands only its routes may send.
local function stream_clients()
  local random = randoms.new(1)
  local function next_request(_, c)
    local path = "/v1/stream/" .. random:key()
    local method = random:choice { "PUT", "POST", "POST", "POST", "GET", "GET", "DELETE" }
    local body = method:find "^P" and ('[{"n":%d},[]]'):format(random(100)) or nil
    local headers = { ["content-type"] = "application/json" }
    local response = assert(c:http("n1", method, path, body, { headers = headers }))
    assert(response.status < 500, response.body)
    if method ~= "GET" then return { kind = "command" } end
    return { kind = "query", name = "read", arguments = { path = path, offset = "-1" } }
  end
  return next_request, true
end

-- Sends requests to 1.0.0. Returns the queries, each with the `index` of the entry that it has
-- followed, and the index of a change of a setting, which the entry of finalize will replace.
local function record(c, client, next_request)
  local queries, marker = {}, nil
  for i = 1, REQUESTS do
    local request = next_request(client, c)
    if request.kind == "query" then
      request.index = assert(client:status()).applied_index
      table.insert(queries, request)
    end
    if i == REQUESTS // 4 then
      marker = assert(client:admin("config", { sessions_max = 777 })).index
    end
  end
  return queries, marker
end

-- Returns a function that converts each entry of a log in turn. The entry with the index `marker`
-- then raises the level, and the hash chain fits that change.
local function finalizing(marker)
  local chain
  return function(bytes)
    local entry = assert(formats.entry_decode(bytes))
    if entry.index == marker then
      entry.type, entry.payload = LEVEL_ENTRY, channel.pack { level = 6 }
    end
    if entry.index >= marker then entry.chain = formats.entry_chain(entry, chain) end
    chain = entry.chain
    return formats.entry_encode(entry)
  end
end

local function visible(outcome)
  local timers = {}
  for i, timer in ipairs(outcome.timers or {}) do
    timers[i] = { timer.body, timer.code, timer.answer }
  end
  return { outcome.code, outcome.answer, outcome.changes, outcome.logged, timers }
end

-- Replays the log of a stopped node at both levels. Checks that level 5 gives the hash of `status`,
-- and that level 6 gives the same replies, rows and state. Returns the list of the queries that are
-- SELECTs, which only a node can run, and the number of calls that have succeeded at level 6.
local function compare_levels(c, status, queries, marker)
  local folder <close> = folders.open(c.nodes.n1.data)
  local old <close> = replayers.new {}
  local new <close> = replayers.new {}
  local selects, succeeded, next_query, convert = {}, 0, 1, finalizing(marker)
  local function compare(what, before, after)
    assert.same(visible(before), visible(after), what)
    if new:system().level == 6 and after.code == "ok" then succeeded = succeeded + 1 end
    return after
  end

  folder:entries(1, status.applied_index, function(entry)
    local before, after = old:apply(entry.bytes), new:apply(convert(entry.bytes))
    if entry.index ~= marker then compare("entry " .. entry.index, before, after) end

    while queries[next_query] and queries[next_query].index == entry.index do
      local query = queries[next_query]
      local body = channel.pack { query.name, query.arguments, query.user }
      local outcome = compare(query.name, old:query(body), new:query(body))
      if outcome.selects then table.insert(selects, query) end
      next_query = next_query + 1
    end
  end, false, true)

  assert.same({ 5, 6 }, { old:system().level, new:system().level })
  assert.equal(status.state_hash, old:hash())
  assert.same(old:get {}, new:get {})
  return selects, succeeded
end

local function answers(client, queries)
  local list = {}
  for i, query in ipairs(queries) do
    local result, err = send(client, query)
    list[i] = { query.name, result = result, code = err and err.code }
  end
  return list
end

local function check(path, clients)
  local next_request, needs_api = clients(path)
  local c <close> = deployed(path, needs_api)
  local client <close> = assert(connect { addresses = { c:address "n1" }, timeout = 60 })
  local queries, marker = record(c, client, next_request)
  local status = c:facts()
  c:stop "n1"
  local selects, succeeded = compare_levels(c, status, queries, marker)
  assert.is_true(succeeded > REQUESTS // 10, "too few requests have succeeded")

  c:start "n1"
  local before = answers(client, selects)
  c:restart_with(c.new)
  c:finalize()
  assert.same(before, answers(client, selects))
  for _ = 1, REQUESTS // 4 do
    next_request(client, c)
  end
end

describe("finalize does not change the results of 1.0.0's example", function()
  from_1_0.it("apps, which are all listed in this spec", function()
    local folder <close> = examples_of_release()
    local found = shell.must("cd %s/examples && ls */fsm.lua *.lua", shell.quote(folder.path))
    local names = shell.lines((found:gsub("/fsm%.lua", ""):gsub("client%.lua", "")))
    table.sort(names)
    assert.equal(EXAMPLES, table.concat(names, " "))
  end)

  for name in EXAMPLES:gmatch "%S+" do
    from_1_0.it(name, function()
      local folder <close> = examples_of_release()
      local clients = name == "streams" and stream_clients or simulated_clients
      check(folder.path .. "/examples/" .. name, clients)
    end)
  end
end)

from_1_0.it("the comparison of the levels notices an app whose results change", function()
  local folder <close> = shell.folder()
  shell.write(
    folder.path .. "/fsm.lua",
    [[local json = require "moonclave.json"
    return { commands = { has = function() return json.decode_plain ~= nil end } }]]
  )
  local passes, problem = pcall(check, folder.path, simulated_clients)
  assert.is_false(passes)
  assert.matches("entry %d+", type(problem) == "table" and problem.message or problem)
end)
