-- `make bench WHAT=instructions`: compares the instructions that two builds of Moonclave need for a
-- request.
--
-- It counts the instructions of a put, a put that a follower forwards, and a get. It uses
-- callgrind, so it also works on a busy machine. One cluster differs by up to 1% from the next,
-- mainly because Lua seeds its string hashes at random. The benchmark therefore starts several
-- clusters of each program, and prints the change of the means with its standard error. A change of
-- less than twice that error may be noise; `--rounds` reduces it. Both programs must be built with
-- the same flags. For two ordinary builds:
--
--   make bench WHAT=instructions \
--     ARGS='--only=puts --program=build/moonclave --against=../old/build/moonclave'
--
-- The section `routes` sends one request at a time to an empty route, and counts a single node
-- together with its worker. The section `users` does the same as a user, whose key
-- `api.authenticate` looks up with a query. Releases before 1.2 cache that result. The section
-- `http` sends one put at a time over HTTP, and counts a single node without its worker. With
-- `--flags=--access-log`, only the measured program writes an access log. The section `workflows`
-- counts a single node while it runs workflows of three calls, one at a time, with the benchmark as
-- their worker. The section `queues` does the same for jobs, each of which is pushed, taken and
-- acknowledged. The section `commands` counts a single node while it runs ordinary application code
-- (apps/ordinary.lua), such as an order book or a game's tick. The section `patterns` counts one
-- call of each of ten ordinary patterns (apps/patterns/api.lua) in `api.lua`, without the request.
local baseline = require "scripts.bench.support.baseline"
local callgrind = require "support.measure.callgrind"
local cluster = require "support.cluster"
local cost = require "support.measure.cost"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local requests = require "scripts.bench.support.requests"
local shell = require "support.shell"

local options = kit.options {
  baseline.option "1.0.0",
  { "rounds", 8, "how many clusters of each program are measured" },
  { "flags", "", "flags of `start` for this program only, in the section http" },
}
local rows = { { "", baseline.choose(options), "this", "change", "standard error" } }

-- Returns the mean of a role's instructions, and the standard error of that mean as a fraction.
local function mean(results, role)
  local sum, squares = 0, 0
  for _, result in ipairs(results) do
    sum = sum + result[role].instructions
  end
  local average = sum / #results
  for _, result in ipairs(results) do
    squares = squares + (result[role].instructions / average - 1) ^ 2
  end
  return average, math.sqrt(squares / (#results - 1) / #results)
end

local ROUTE_REQUESTS = 1000
local EMPTY_APP = {
  ["fsm.lua"] = "return { commands = { nothing = function() end } }",
  ["api.lua"] = 'return { routes = { ["GET /empty"] = function() return 200 end } }',
}

local KEYS_APP = {
  ["fsm.lua"] = [[
return { commands = {}, init = function() return { k1 = "ann" } end,
  queries = { owner = function(state, args) return state[args.key] end } }]],
  ["api.lua"] = [[
local cluster = require "moonclave.cluster"
local api = { routes = {} }
api.routes["GET /empty"] = { access = "user", handler = function() return 200 end }
function api.authenticate(request)
  local key = request.headers["x-key"]
  return key and { id = cluster.query("owner", { key = key }), rate_per_node = 1000000 }
end
return api]],
}

-- Returns the cost of a request to a route that does nothing, by role.
local function route_cost(program, app, headers)
  local c <close> = callgrind.attach(cluster.new {
    nodes = 1,
    count_workers = true,
    flags = { "--api-stall-ms=60000" }, -- A worker starts slowly under callgrind.
    wrap = function(_, _, _, arguments) return program, arguments end,
  })
  c.app = c.folder .. "/app"
  shell.write_files(c.app, app)
  local client = c:client(callgrind.start(c))
  local function send()
    for _ = 1, ROUTE_REQUESTS do
      local response = assert(client:request("GET", "/empty", nil, { headers = headers }))
      assert(response.status == 200, response.body)
    end
  end
  send() -- This fills pools and buffers.
  local instructions = callgrind.count(c, send)
  client:close()
  return { ["node and worker"] = { instructions = instructions / ROUTE_REQUESTS } }
end

local HTTP_PUTS, VALUE = 300, ("0123456789abcdef"):rep(16)

-- Returns the leader's cost of a put over HTTP, without its workers: directly, and through a route.
local function http_cost(build)
  local c <close> = callgrind.attach(cluster.new {
    nodes = 1,
    app = "examples/kv",
    flags = { "--api-workers=1" },
    wrap = function(_, _, _, arguments) return build.program, arguments end,
  })
  for flag in (build.flags or ""):gmatch "%S+" do
    table.insert(c.flags, flag)
  end
  local leader = callgrind.start(c)
  local client = c:client(leader)
  local function count(...)
    local request = { ... }
    local function send()
      for _ = 1, HTTP_PUTS do
        local response = assert(client:request(table.unpack(request)))
        assert(response.status == 200, response.body)
      end
    end
    send() -- This fills pools and buffers.
    local _, _, nodes = callgrind.count(c, send)
    return { instructions = nodes[leader].instructions / HTTP_PUTS }
  end
  local costs = {
    direct = count("POST", "/v1/command/put", ('{"key":"k","value":"%s"}'):format(VALUE)),
    routed = count("PUT", "/kv/k", VALUE),
  }
  client:close()
  return costs
end

local ITEMS = 50

-- Returns the cost of one item of a module, such as a job. work(command, number) takes an item from
-- its start to its end. The benchmark is the worker, so both programs get the same commands.
local function item_cost(program, fsm, module, work)
  local c <close> = callgrind.attach(cluster.new {
    nodes = 1,
    wrap = function(_, _, _, arguments) return program, arguments end,
  })
  c.app = c.folder .. "/app"
  shell.write_files(c.app, { ["fsm.lua"] = shell.read(fsm) })
  local client, started = c:client(callgrind.start(c)), 0
  local function command(name, arguments)
    local response =
      assert(client:request("POST", "/v1/command/" .. name, json.encode(arguments)))
    assert(response.status == 200, response.body)
    return json.decode(response.body)
  end
  local function run()
    for _ = 1, ITEMS do
      started = started + 1
      work(command, started)
    end
  end
  run() -- This fills pools and buffers.
  local instructions = callgrind.count(c, run)
  local counts = json.decode(client:request("GET", "/v1/query/" .. module .. ".counts").body)
  assert(counts.done == started, "not all work is done")
  client:close()
  return { node = { instructions = instructions / ITEMS } }
end

local function job_cost(program)
  return item_cost(program, "examples/queue/fsm.lua", "queue", function(command, number)
    command("queue.push", { body = { image = number, width = 640 } })
    local job = command("queue.take", { lease_ms = 600000 })
    command("queue.ack", { id = job.id, token = job.token })
  end)
end

local function workflow_cost(program)
  return item_cost(
    program,
    "scripts/bench/workflows/fsm.lua",
    "flows",
    function(command, number)
      command("flows.start", { id = "w" .. number, name = "in_node", input = 0 })
      local work = { actions = { "plus" }, take = 1 }
      for _ = 1, 3 do
        local call = command("flows.work", work).calls[1]
        work.answers = { { key = call.key, token = call.token, result = call.input + 1 } }
      end
      command("flows.work", work)
    end
  )
end

local COMMANDS = { "book", "board", "tick", "rules", "csv", "route", "transfer" }
local CALLS = 20

-- Returns a node's cost of each command in apps/ordinary.lua, by name.
local function commands_cost(program)
  local c <close> = callgrind.attach(cluster.new {
    nodes = 1,
    app = "scripts/bench/apps/ordinary.lua",
    wrap = function(_, _, _, arguments) return program, arguments end,
  })
  local client, costs = c:client(callgrind.start(c)), {}
  requests.command(client, "open", {})

  for _, name in ipairs(COMMANDS) do
    local serial = 0
    local function run()
      for _ = 1, CALLS do
        serial = serial + 1
        requests.command(client, name, { n = serial })
      end
    end
    run() -- This fills pools and buffers.
    costs[name] = { instructions = callgrind.count(c, run) / CALLS }
  end
  client:close()
  return costs
end

local PATTERNS =
  { "trim", "words", "pairs", "date", "email", "escape", "decode", "template", "lines", "slug" }
local SEARCHES = 1000

-- Returns the cost of each function in apps/patterns/api.lua, by name, without that of the request.
local function patterns_cost(program)
  local c <close> = callgrind.attach(cluster.new {
    nodes = 1,
    app = "scripts/bench/apps/patterns",
    count_workers = true,
    flags = { "--api-stall-ms=60000", "--api-workers=1" },
    wrap = function(_, _, _, arguments) return program, arguments end,
  })
  local client, costs = c:client(callgrind.start(c)), {}
  local function count(name, times)
    local path = ("/repeat/%s/%d"):format(name, times)
    return callgrind.count(c, function() requests.send(client, path) end)
  end

  count("trim", SEARCHES) -- This fills pools and buffers.
  local request = count("trim", 1)
  for _, name in ipairs(PATTERNS) do
    costs[name] = { instructions = (count(name, SEARCHES + 1) - request) / SEARCHES }
  end
  client:close()
  return costs
end

local function section(name, method, roles)
  local function measure(build)
    if method == "route" then return route_cost(build.program, EMPTY_APP) end
    if method == "signed in" then
      return route_cost(build.program, KEYS_APP, { ["x-key"] = "k1" })
    end
    if method == "job" then return job_cost(build.program) end
    if method == "workflow" then return workflow_cost(build.program) end
    if method == "command" then return commands_cost(build.program) end
    if method == "pattern" then return patterns_cost(build.program) end
    if method == "HTTP put" then return http_cost(build) end
    -- The gets read the keys that the puts have written.
    local methods = method == "get" and { "put", "get" } or { method }
    return cost.of_program(build.program, methods)[method]
  end
  local function run()
    local results = kit.alternate({
      { name = "other", program = options.against },
      { name = "this", program = options.program, flags = options.flags },
    }, measure)
    for _, role in ipairs(roles) do
      local other, other_error = mean(results.other, role)
      local this, this_error = mean(results.this, role)
      local standard_error = math.sqrt(other_error ^ 2 + this_error ^ 2)
      rows[#rows + 1] = {
        method .. ", " .. role,
        other,
        this,
        ("%+.2f%%"):format(100 * (this / other - 1)),
        options.rounds > 1 and ("%.2f%%"):format(100 * standard_error) or "unknown",
      }
    end
  end
  return { name, run }
end

kit.main({
  section("puts", "put", { "leader", "follower" }),
  section("forwarded", "forwarded", { "leader", "follower" }),
  section("gets", "get", { "leader" }),
  section("http", "HTTP put", { "direct", "routed" }),
  section("routes", "route", { "node and worker" }),
  section("users", "signed in", { "node and worker" }),
  section("queues", "job", { "node" }),
  section("workflows", "workflow", { "node" }),
  section("commands", "command", COMMANDS),
  section("patterns", "pattern", PATTERNS),
}, function()
  print(("Instructions for one request. Means of %d clusters."):format(options.rounds))
  kit.markdown(rows)
end)
