-- `make bench WHAT=strangers`: what callers without a token can cost a node (README.md).
local baseline = require "scripts.bench.support.baseline"
local cluster = require "support.cluster"
local flood = require "scripts.bench.support.flood"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local shell = require "support.shell"
local surfaces = require "scripts.bench.support.surfaces"
local systems = require "scripts.bench.support.systems"
local uv = require "luv"

local options = kit.options {
  { "rows", "", "run only these floods: A,B" },
  { "addresses", "1,250", "run each flood from each of these numbers of addresses" },
  { "flood", 3, "the seconds of each flood in the section bounds" },
  { "endurance", 60, "the seconds of each flood in the section elections" },
  { "rounds", 15, "how often each request is measured in the section cost" },
  baseline.option "1.0.0",
}
local has_cost = options.only == "" or options.only:find "cost"
local other_title = has_cost and baseline.choose(options) or ""

-- A system's configuration can forbid key exchanges that OpenSSL allows by default.
uv.os_setenv("OPENSSL_CONF", "/dev/null")

local DELAY_MS, SERVED_MS, COST_RATIO = 100, 1000, 1.03
local WORK_US =
  { request = 50, received = 0.1, returned = 0.001, unit = 1000, handshake = 1500 }
local CLIENT_MEMORY_MAX, CONNECTION_BYTES = 16 << 20, 32 << 10
local RATE, BURST = 50, 500 -- the default of user_rate_max, and the burst that it allows
local CLIENTS_MAX = kit.shrunk(8000) + 20

-- stylua: ignore
local reports = {
  bounds = { { "flood", "addresses", "requests", "admitted %", "delay ms", "elapsed ms", "work µs",
    "bound", "units", "bound", "memory MiB", "bound", "result" } },
  elections = { { "flood", "addresses", "requests", "new terms", "served", "failed", "delay ms",
    "elapsed ms", "result" } },
  cost = { { "request", "this program, µs", other_title, "ratio", "min to max", "result" } },
}

-- Adds a row to a report. `checks` is a list of { name, has_passed }.
local function add_row(section, title, cells, checks)
  local failed = {}
  for _, check in ipairs(checks) do
    if not check[2] then table.insert(failed, check[1]) end
  end
  local result = #failed == 0 and "pass" or "FAIL: " .. table.concat(failed, ", ")
  if #failed > 0 then kit.problem("%s, %s: %s", section, title, result) end
  kit.say("  %s: %s", title, result)
  table.insert(cells, result)
  table.insert(reports[section], cells)
end

-- ---- nodes ----

-- Returns a cluster that is not yet started, whose nodes have a public port.
local function new_cluster(nodes, program, flags, has_certificate)
  local c =
    systems.moonclave { nodes = nodes, secret = true, https = has_certificate, flags = flags }
  c.app = c.folder .. "/app"
  shell.must("cp -R scripts/bench/apps/strangers %s", shell.quote(c.app))
  local line = "console.log(1);\n"
  shell.write_files(
    c.app,
    { ["public/small.js"] = line:rep(1000), ["public/large.js"] = line:rep(94000) }
  )

  for _, node in pairs(c.nodes) do
    node.public_port = cluster.free_port(c.claims)
  end
  function c.options.wrap(_, name, _, arguments)
    table.insert(arguments, "--public-http=127.0.0.1:" .. c.nodes[name].public_port)
    return program, arguments
  end
  return c
end

local function new_target(nodes, row)
  local flags = {
    "--client-memory-max=" .. CLIENT_MEMORY_MAX,
    "--value-bytes-max=131072", -- A node lets clients exceed their limit by twice this size.
    "--api-workers=1",
    table.unpack(kit.split(options.flags)),
  }
  if row.is_full then table.insert(flags, "--clients-max=" .. CLIENTS_MAX) end
  return new_cluster(nodes, cluster.program, flags, row.https)
end

-- ---- floods ----

-- Starts probe.lua. Its method `finish` returns the figures.
local function start_probe(c, node, row, method)
  local process = cluster.process("env", {
    "LD_PRELOAD=" .. (os.getenv "LD_PRELOAD" or ""), -- for C modules with sanitizers
    "lua5.4",
    "scripts/bench/support/probe.lua",
    tostring(node.process.pid),
    tostring(node.port),
    tostring(node.http_port),
    c.token,
    row.https and "https" or "http",
    method,
  })
  cluster.eventually("the client with a token has connected", function()
    assert(not process.exited, cluster.read_file(process.log))
    return cluster.read_file(process.log):find "ready"
  end)

  local probe = {}
  function probe.finish()
    cluster.signal(process, "sigterm")
    return json.decode(kit.output(process):match "{.*}")
  end
  return setmetatable(probe, { __close = function() cluster.signal(process, "sigkill") end })
end

local function run_for(attack, seconds)
  local ends = kit.now() + seconds
  return attack:run(kit.shrunk(attack.row.clients), function() return kit.now() < ends end)
end

-- Brings the node to clients_max, if the row needs that.
local function fill(attack)
  if not attack.row.is_full then return end
  attack:run(kit.shrunk(attack.row.clients), function() return attack.opened < CLIENTS_MAX end)
end

-- Returns true if the flood has reached its surface, and was otherwise only rejected by limits.
local function is_on_target(attack)
  local row, outcomes = attack.row, attack.outcomes
  if row.is_excess then return true end
  local valid = { [row.expect] = true, ["429"] = true, ["503"] = true }
  for outcome, count in pairs(outcomes) do
    if not valid[outcome] then
      kit.say("  %s: %d responses were %q instead of %q", row.name, count, outcome, row.expect)
      return false
    end
  end
  return outcomes[row.expect] ~= nil
end

-- Calls measure(row, addresses, title) for each chosen flood. An error does not end the others.
local function each_flood(measure)
  local rows
  cluster.in_folder(function(folder) rows = surfaces(folder) end)
  local by_name, names = {}, {}
  for i, row in ipairs(rows) do
    by_name[row.name], names[i] = row, row.name
  end

  local chosen = options.rows == "" and names or kit.split(options.rows)
  for _, name in ipairs(chosen) do
    if not by_name[name] then
      kit.reject("there is no flood %s: choose from %s", name, table.concat(names, ", "))
    end
  end
  for _, name in ipairs(chosen) do
    for _, addresses in ipairs(kit.split(options.addresses)) do
      local title = ("%s from %s"):format(name, addresses)
      local ok, problem = pcall(measure, by_name[name], tonumber(addresses), title)
      if not ok and problem:find "interrupted!" then error(problem, 0) end
      if not ok then kit.problem("%s could not be measured: %s", title, problem) end
    end
  end
end

-- ---- bounds ----

local function resident_bytes(node)
  local status = cluster.read_file(("/proc/%d/status"):format(node.process.pid))
  return status:match "RssAnon:%s*(%d+)" * 1024
end

-- Returns the number of the node's sockets at a port, and the bytes of their queues in the kernel.
-- That includes sockets that the node has closed with unsent data.
local function sockets_at(port)
  local code, text = cluster.execute("ss", { "-tmnH", "src", "127.0.0.1:" .. port })
  assert(code == 0, text)
  local count, bytes = 0, 0
  for received, unsent in text:gmatch "skmem:%(r(%d+),[^)]-,w(%d+)" do
    count, bytes = count + 1, bytes + received + unsent
  end
  return count, bytes
end

-- Calls `body`. Returns the node's largest growth in memory meanwhile, and its bound.
-- The samples may miss the moment at which all `clients` are connected.
local function watch_memory(node, port, clients, body)
  local before, peak, connections = resident_bytes(node), 0, clients
  cluster.with_clients(1, function(_, going)
    while going() do
      local count, queued = sockets_at(port)
      connections = math.max(connections, count)
      peak = math.max(peak, resident_bytes(node) - before + queued)
      cluster.sleep(250)
    end
  end, body)
  return peak, CLIENT_MEMORY_MAX + CONNECTION_BYTES * connections
end

-- Returns the processor time that the requests of a run may take. A new connection without TLS
-- counts as one more request.
local function allowed_us(row, counts)
  local connection_us = row.work == "handshake" and WORK_US.handshake or WORK_US.request
  if row.protocol == "tls" then return counts.connections * connection_us end
  return counts.connections * connection_us
    + counts.requests * WORK_US.request
    + counts.received * WORK_US.received
    + counts.returned * WORK_US.returned
    + counts.admitted * row.units * WORK_US.unit
end

-- Runs a flood, and returns { counts, us, bound_us }. The times are means for one request.
local function measure_work(c, attack, seconds)
  local stop = kit.stopwatch(c)
  local counts = run_for(attack, seconds)
  return {
    counts = counts,
    us = stop().n1 / counts.requests,
    bound_us = allowed_us(attack.row, counts) / counts.requests,
  }
end

-- In a flood, the many cheap rejections can hide the cost of an admitted request. This measures
-- requests that arrive one at a time, from one address after the other. They come from another
-- subnet than the flood, because they could otherwise spend its whole burst.
local function measure_admitted(c, attack)
  local row = setmetatable(
    { manner = "once", clients = 1, pipeline = 1 },
    { __index = attack.row }
  )
  local calm <close> = flood.new(row, attack.port, attack.addresses, 1)
  run_for(calm, options.flood / 10)
  return measure_work(c, calm, options.flood / 3)
end

-- Starts nodes whose large buffers go back to the system when they are freed, so that their
-- resident memory is the memory in use. By default, glibc keeps up to about as much again for some
-- seconds. This makes the work and the delay slightly larger than they usually are.
local function start_without_slack(c)
  uv.os_setenv("MALLOC_MMAP_THRESHOLD_", "30000")
  c:start()
  uv.os_unsetenv "MALLOC_MMAP_THRESHOLD_"
  return c
end

local function measure_bounds(row, addresses, title)
  local c <close> = new_target(1, row)
  local node = start_without_slack(c).nodes[c:leader()]
  local attack <close> = flood.new(row, node[row.port], addresses)
  local has_work = row.work ~= false
  local admitted = has_work and row.units > 0 and addresses > 1 and measure_admitted(c, attack)

  local probe <close> = start_probe(c, node, row, "get")
  local began = kit.now()
  local work
  local memory, memory_max = watch_memory(
    node,
    node[row.port],
    kit.shrunk(row.clients),
    function()
      fill(attack)
      -- The warm-up spends the burst of a single address, which would hide the cost of a 429.
      if has_work then run_for(attack, options.flood / 3) end
      work = measure_work(c, attack, options.flood)
    end
  )
  local seconds, figures, counts = kit.now() - began, probe.finish(), work.counts
  if admitted and admitted.us / admitted.bound_us > work.us / work.bound_us then
    work = admitted
  end

  -- The bound on work relies on the units, so the node must not admit more than the rate allows.
  local units = (attack.outcomes[row.expect] or 0) * row.units
  local units_max = addresses * (BURST + RATE * seconds + row.units)

  add_row("bounds", title, {
    row.name,
    addresses,
    counts.requests,
    100 * counts.admitted / counts.requests,
    figures.net_ms,
    figures.wall_ms,
    has_work and work.us or "",
    has_work and work.bound_us or "",
    row.units > 0 and units or "",
    row.units > 0 and units_max or "",
    memory / 2 ^ 20,
    memory_max / 2 ^ 20,
  }, {
    { "responses", is_on_target(attack) },
    { "token", figures.failed == 0 },
    { "delay", figures.net_ms < DELAY_MS },
    { "work", not has_work or work.us <= work.bound_us },
    { "units", units <= units_max },
    { "memory", memory <= memory_max },
  })
end

-- ---- elections ----

local function term_of(c) return json.decode(assert(c:status(c:leader()))).term end

local function measure_elections(row, addresses, title)
  local c <close> = new_target(3, row)
  local node = c:start().nodes[c:leader()]
  local term = term_of(c)
  local probe <close> = start_probe(c, node, row, "put")
  local attack <close> = flood.new(row, node[row.port], addresses)

  fill(attack)
  local counts = run_for(attack, options.endurance)
  local figures = probe.finish()
  attack:close()
  local new_terms = term_of(c) - term

  add_row("elections", title, {
    row.name,
    addresses,
    counts.requests,
    new_terms,
    figures.served,
    figures.failed,
    figures.net_ms,
    figures.wall_ms,
  }, {
    { "responses", is_on_target(attack) },
    { "election", new_terms == 0 },
    { "token", figures.failed == 0 and figures.net_ms < SERVED_MS },
  })
end

-- ---- cost ----

local TURNS = 10 -- of each program in a round
local PROXIED = "x-forwarded-for: 192.0.2.1\r\nauthorization: User "
local PUT = { "POST", "/v1/command/put", ('{"key":"a","value":"%s"}'):format(("v"):rep(256)) }
local QUERY = { "GET", "/v1/query/get?key=a" }

-- The load generator chooses one of 1,000 keys for each request. Over HTTP, the key ends `header`.
local COSTS = {
  { "a put with a token, over RPC", clients = 64 },
  { "a public put", clients = 64, http = PUT, header = "x-key: " },
  { "a public query", clients = 64, http = QUERY, header = "x-key: " },
  { "a put, 1,000 users behind a proxy", clients = 1000, http = PUT, header = PROXIED },
  { "a query, 1,000 users behind a proxy", clients = 1000, http = QUERY, header = PROXIED },
}

local function start_subject(group, name, program, more_flags)
  local flags = {
    "--api-workers=1",
    "--trusted-proxies=127.0.0.1",
    "--user-rate-max=100000",
    table.unpack(more_flags),
  }
  local c = new_cluster(1, program, flags)
  c.name, c.title = name, name .. " program"
  table.insert(group, c)
  c:start()
end

local function measure_cost(c, row)
  local function over_http(key)
    local line = "\r\n" .. row.header .. key .. "\r\n"
    return (systems.http(table.unpack(row.http)):gsub("\r\n", line, 1))
  end
  if row.http then
    c.over_http, c.token, c.requests = true, nil, over_http
  end
  local seconds = options.seconds / TURNS
  return kit.measure(
    c,
    { clients = kit.shrunk(row.clients), keys = 1000, size = 256, seconds = seconds }
  )
end

-- The programs take short turns, so that both meet the same noise. Each round has new nodes,
-- because two processes of one program can differ by a few percent.
local function cost()
  for _, row in ipairs(COSTS) do
    local this, other = {}, {}
    for _ = 1, options.rounds do
      local group <close> = kit.group()
      start_subject(group, "this", cluster.program, kit.split(options.flags))
      start_subject(group, "other", options.against, {})
      local results = kit.alternate(group, function(c) return measure_cost(c, row) end, TURNS)
      table.move(results.this, 1, TURNS, #this + 1, this)
      table.move(results.other, 1, TURNS, #other + 1, other)
    end

    local cells = { row[1], kit.paired(this, other, "server_us") }
    local ratio = cells[4]
    cells[4] = ("%.3f"):format(ratio)
    add_row("cost", row[1], cells, { { "cost", ratio <= COST_RATIO } })
  end
end

kit.main({
  { "bounds", function() each_flood(measure_bounds) end },
  { "elections", function() each_flood(measure_elections) end },
  { "cost", cost },
}, function()
  print(kit.machine() .. ".")
  print '"Elapsed" is the longest wait of a client with a token. "Delay" is the same without the'
  print "time in which the node or that client was runnable, but had no processor."
  kit.markdown(reports.bounds)
  kit.markdown(reports.elections)
  kit.markdown(reports.cost)
end)
