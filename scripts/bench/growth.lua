-- `make bench WHAT=growth`: how costs grow with the length of a workflow, the size of the app, and
-- what else a node holds (README.md).
local baseline = require "scripts.bench.support.baseline"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local requests = require "scripts.bench.support.requests"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local expect, repeated, send = requests.expect, requests.repeated, requests.send

local options = kit.options {
  {
    "rounds",
    7,
    "how often each figure is measured; the longest workflow at most three times",
  },
  baseline.option "1.0.0-rc1",
}
local OTHER = baseline.choose(options)
local APP, CLIENTS, KEYS = "scripts/bench/apps/growth", 64, kit.shrunk(1000)
local VALUE = ("0123456789abcdef"):rep(4)
local SMALL, LARGE, WITH_WORKFLOWS = {}, { resources = 25 }, { has_workflows = true }

local programs = { { "work", "unit", "this program", OTHER, "ratio", "min to max" } }
local apps =
  { { "µs", "large app", "small app", "ratio", "min to max", "ratio in " .. OTHER } }
local amounts = { { "amount", "µs", "with more", "with fewer", "ratio", "min to max" } }

-- Starts a node with one worker, and adds it to the group. `size` has fields of the app's size.lua.
-- The node runs the other program if its name begins with "other".
local function start(group, name, size, with_secret)
  local is_other = name:find "^other"
  local c = systems.moonclave {
    nodes = 1,
    program = is_other and options.against or cluster.program,
    flags = { "--api-workers=1", table.unpack(is_other and {} or kit.split(options.flags)) },
    secret = with_secret,
  }
  group[#group + 1] = c
  c.name, c.title, c.app, c.over_http = name, name, c.folder .. "/app", true
  shell.must("cp -r %s %s", APP, shell.quote(c.app))
  local text = ("return { resources = %d, tables = %d, modules = %d, has_workflows = %s }"):format(
    size.resources or 0,
    size.tables or 0,
    size.modules or 0,
    size.has_workflows
  )
  shell.write(c.app .. "/size.lua", text)
  return c:start()
end

-- ---- workflows ----

local started = 0

-- Runs `count` workflows at the same time. Returns { ms }, the processor time for each.
local function run_workflows(c, work, count)
  local ids, stop = {}, kit.stopwatch(c)
  local function start_workflows()
    local client = c:client "n1"
    while #ids < count do
      started = started + 1
      local id = "w" .. started
      table.insert(ids, id)
      requests.command(client, "flows.start", { id = id, name = work.name, input = work.input })
    end
    client:close()
  end
  cluster.with_clients(CLIENTS, start_workflows, function() end)
  repeated(c, 1, function(client)
    local function have_ended() return send(client, "/v1/query/flows.counts").running == 0 end
    kit.time_until("the workflows end", kit.now(), have_ended)
  end)
  kit.settle(c)
  local ms = stop().n1 / 1000 / count
  repeated(c, count, function(client, i)
    local workflow = requests.query(client, "flows.get", { id = ids[i] })
    expect({ "done", work.result }, { workflow.status, workflow.result })
  end)
  return { ms = ms }
end

-- work: { title, name, input, result, count, rounds }, where `count` is that of one round.
local function compare_workflows(work)
  local group <close> = kit.group()
  for _, name in ipairs { "this", "other" } do
    local c = start(group, name, WITH_WORKFLOWS)
    run_workflows(c, { name = "count", input = 3, result = 3 }, kit.shrunk(50)) -- the warm-up
  end
  local function round(c) return run_workflows(c, work, kit.shrunk(work.count)) end
  local results = kit.alternate(group, round, work.rounds)
  table.insert(programs, { work.title, "ms", kit.paired(results.this, results.other, "ms") })
end

local function compare_calls(calls, count, rounds)
  calls = kit.shrunk(calls)
  compare_workflows {
    title = ("a workflow of %d calls"):format(calls),
    name = "count",
    input = calls,
    result = calls,
    count = count,
    rounds = rounds,
  }
end

local function workflows()
  compare_calls(3, 200)
  compare_calls(30, 16)
  compare_calls(200, 2)
end

local function longest() compare_calls(999, 1, math.min(options.rounds, 3)) end

local function agent()
  local turns = kit.shrunk(40)
  compare_workflows {
    title = ("an agent of %d turns"):format(turns),
    name = "agent",
    input = turns,
    result = ("%04d "):format(2 * turns - 1):rep(500),
    count = 2,
  }
end

-- ---- requests ----

-- A kind of request is a `path`, in which KEY stands for a key, and result(key, number), which
-- returns the expected response. A kind that `writes` is a POST of a key and VALUE.
local function the_key(key) return key end
local function key_record(key) return { key = key } end

local QUERY = {
  title = "GET a query",
  path = "/v1/query/lookup?key=KEY&length=16",
  result = function() return VALUE:sub(1, 16) end,
}
local SELECT = {
  title = "GET a SELECT",
  path = "/v1/query/note?key=KEY",
  result = function() return { { value = VALUE } } end,
}
local GET_ROUTE = { title = "GET a route", path = "/notes/KEY", result = key_record }
local PUT =
  { title = "POST a command", path = "/v1/command/put", result = the_key, writes = true }
local POST_ROUTE =
  { title = "POST a route", path = "/notes", result = key_record, writes = true }
local PUT_ROW =
  { title = "POST a row", path = "/v1/command/put_row", result = the_key, writes = true }

-- Returns the method, path and body of a request.
local function request_of(kind, key)
  if kind.writes then return "POST", kind.path, json.encode { key = key, value = VALUE } end
  return "GET", (kind.path:gsub("KEY", key))
end

local function use(c, kind)
  function c.requests(key)
    local bytes = systems.http(request_of(kind, key))
    if not c.token then return bytes end
    return (bytes:gsub("\r\n", "\r\nauthorization: Bearer " .. c.token .. "\r\n", 1))
  end
end

-- Returns the decoded response. The request has the node's token, if there is one.
local function ask(c, ...)
  local response = assert(c:http("n1", ...))
  assert(response.status == 200, response.body)
  return json.decode(response.body)
end

local function write_keys(c)
  for _, kind in ipairs { PUT, PUT_ROW } do
    use(c, kind)
    kit.fill(c, KEYS, 0)
  end
end

-- Returns the results of kit.measure for each node of the group. The load looks only at statuses,
-- so each round also compares one response, and counts the writes that were applied.
local function measure(group, kind)
  local keys = kind.keys or KEYS
  return kit.alternate(group, function(c)
    local number = math.random(0, keys - 1)
    local key = ("kv:k%08x"):format(number)
    expect(kind.result(key, number), ask(c, request_of(kind, key)))
    local before = ask(c, "GET", "/v1/query/writes")
    use(c, kind)
    local result = kit.measure(
      c,
      { clients = CLIENTS, keys = keys, size = 0, seconds = options.seconds / 4 }
    )
    local applied = ask(c, "GET", "/v1/query/writes") - before
    assert(not kind.writes or applied >= result.count, "some writes were not applied")
    return result
  end)
end

local function add_programs(title, results)
  table.insert(programs, { title, "µs", kit.paired(results.this, results.other, "server_us") })
end

local function app()
  local group <close> = kit.group()
  for _, name in ipairs { "this", "other" } do
    write_keys(start(group, name, LARGE))
    write_keys(start(group, name .. "_small", SMALL))
  end
  for _, kind in ipairs { QUERY, SELECT, GET_ROUTE, PUT, POST_ROUTE } do
    local results = measure(group, kind)
    add_programs(kind.title .. ", in the large app", results)
    local row = { kind.title, kit.paired(results.this, results.this_small, "server_us") }
    table.insert(row, (kit.median(results.other, "server_us", results.other_small)))
    table.insert(apps, row)
  end
end

local function select_by_index()
  local teams = kit.shrunk(10000)
  local kind = { path = "/v1/query/members?team=KEY", keys = teams }
  function kind.result(_, number)
    local members = {}
    for i = 1, 10 do
      local id = number + 1 + (i - 1) * teams
      members[i] =
        { id = id, name = "Member " .. id, email = ("member%d@example.com"):format(id) }
    end
    return members
  end
  for _, which in ipairs { "small", "large" } do
    local group <close> = kit.group()
    for _, name in ipairs { "this", "other" } do
      local c = start(group, name, which == "large" and LARGE or SMALL)
      requests.fill(c, "add_members", teams, teams * 10)
      ask(c, "GET", "/v1/query/members?team=none&timeout=60") -- waits until the rows are written
      kit.settle(c)
    end
    local title = "SELECT 10 of %s rows by an index, in the %s app"
    add_programs(title:format(kit.number(teams * 10), which), measure(group, kind))
  end
end

-- ---- ten times as many ----

local function add_workflows(c, count)
  requests.fill(c, "add_workflows", nil, count)
  expect(count, ask(c, "GET", "/v1/query/flows.counts").running)
end

-- A cluster stores only the names of revoked tokens, and a node lists those that expire soon.
local function add_tokens(c, count)
  for i = 1, count do
    local token =
      assert(secret.token(c.folder .. "/secret", "read", "t" .. i, os.time() + 3600))
    local as_user = { headers = { authorization = "Bearer " .. token } }
    ask(c, "GET", "/v1/query/writes", nil, as_user)
    ask(c, "POST", "/v1/admin/revoke", json.encode { name = "revoked" .. i })
  end
end

local function add_connections(c, count)
  c.idle = {}
  for i = 1, count do
    c.idle[i] = c:client "n1"
    send(c.idle[i], "/v1/query/writes")
  end
end

-- A client does not connect again by itself, so this fails if the node has closed a connection.
local function close_connections(c)
  for _, client in ipairs(c.idle or {}) do
    send(client, "/v1/query/writes")
    client:close()
  end
end

-- Returns a section that compares `count` of something with ten times as many. They come from
-- how.add(c, count), or else from the field `name` of the app's size. Further fields of `how` are
-- title, kinds (of requests), size (of the app) and secret.
local function tenfold(name, count, how)
  local function run()
    local group <close> = kit.group()
    local few = kit.shrunk(count)
    for _, amount in ipairs { few, few * 10 } do
      local size = how.add and (how.size or SMALL) or { [name] = amount }
      local c = start(group, amount == few and "few" or "many", size, how.secret)
      if how.add then how.add(c, amount) end
      write_keys(c)
    end
    local title = ("%s to %s %s"):format(kit.number(few), kit.number(few * 10), how.title)
    for _, kind in ipairs(how.kinds or { PUT, QUERY }) do
      local results = measure(group, kind)
      table.insert(
        amounts,
        { title, kind.title, kit.paired(results.many, results.few, "server_us") }
      )
    end
    for _, c in ipairs(group) do
      close_connections(c)
    end
  end
  return { name, run }
end

kit.main({
  { "workflows", workflows },
  { "longest", longest },
  { "agent", agent },
  { "app", app },
  { "select", select_by_index },
  tenfold("modules", 5, { title = "modules" }),
  -- An app can have 100 tables.
  tenfold("tables", 9, { title = "SQL tables", kinds = { PUT, QUERY, PUT_ROW, SELECT } }),
  tenfold("timers", 10000, {
    title = "pending timers",
    add = function(c, count) requests.fill(c, "add_timers", nil, count) end,
  }),
  tenfold(
    "open",
    1000,
    { title = "open workflows", add = add_workflows, size = WITH_WORKFLOWS }
  ),
  tenfold("tokens", 30, { title = "used and revoked tokens", add = add_tokens, secret = true }),
  tenfold("connections", 300, { title = "idle connections", add = add_connections }),
}, function()
  print(("%s. One node with one worker."):format(kit.machine()))
  print(
    ("Processor time of both for one workflow or request. Medians of %d rounds."):format(
      options.rounds
    )
  )
  kit.markdown(programs)
  kit.markdown(apps)
  kit.markdown(amounts)
end)
