-- `make bench`: compares this build with its targets, beside an older commit, Redis, etcd and
-- Postgres (README.md).
local callgrind = require "support.callgrind"
local cost = require "support.cost"
local kit = require "scripts.bench.kit"
local loops = require "scripts.bench.loops"
local pgbench = require "scripts.bench.pgbench"
local shell = require "support.shell"
local systems = require "scripts.bench.systems"

local BASELINE = "c0d4d9ef"
local options = kit.options {
  { "rounds", 5, "how often each figure is measured" },
  {
    "against",
    "",
    "the program of the baseline; without it, commit " .. BASELINE .. " is built",
  },
  { "without", "", "leave these out: baseline,redis,etcd,postgres" },
}
local KEYS, SIZE, FLAGS = kit.shrunk(10000), 256, kit.split(options.flags)
local TITLES = {
  this = "this build",
  baseline = "baseline",
  redis = "Redis",
  etcd = "etcd",
  postgres = "Postgres",
}
local notes, absent = {}, {}
for _, name in ipairs(kit.split(options.without)) do
  assert(TITLES[name] and name ~= "this", name .. " cannot be left out: see --help")
  absent[name] = true
end

local function note(text)
  if not notes[text] then
    notes[#notes + 1], notes[text] = text, true
  end
end

-- ---- who is measured ----

-- Returns the program of the baseline, or nil and why there is none. A later run finds the program
-- built.
local function build_baseline()
  if shell.run("git cat-file -e %s^{commit}", BASELINE) ~= 0 then
    return nil, "git's history does not have it"
  end
  local folder = kit.folder .. "/" .. BASELINE
  kit.say("building the baseline in %s ...", folder)
  local code, text = shell.run(
    [[folder=%s; mkdir -p "$folder" && git archive %s | tar -xC "$folder" &&
    MAKEFLAGS= make -s -j"$(nproc)" -C "$folder" BUILD=build build/moonclave]],
    shell.quote(folder),
    BASELINE
  )
  if code == 0 then return folder .. "/build/moonclave" end
  kit.problem("the baseline could not be built: %s", text)
  return nil, "it could not be built"
end

local baseline = options.against ~= "" and options.against

local function is_present(name)
  if name == "baseline" and not absent.baseline and not baseline then
    local why
    baseline, why = build_baseline()
    absent.baseline = not baseline
    if why then
      note(("The baseline is left out, because %s. --against names a program."):format(why))
    end
  end
  return not absent[name]
end

-- Returns step(c). A system whose step fails is left out of the rest of its section, and the others
-- go on.
local function attempt(c, step)
  if c.failed then return end
  local ok, result = pcall(step, c)
  if ok then return result end
  if result:find "interrupted!" then error(result, 0) end
  c.failed = true
  kit.problem("%s failed: %s", c.title, result)
end

-- Returns the clusters of the named systems. new(name, options) makes one, and prepare(c) starts
-- it.
local function start(names, new, prepare)
  local group = kit.group()
  local ok, problem = pcall(function()
    for _, name in ipairs(kit.split(names)) do
      if is_present(name) then
        local c = new(
          name,
          name == "baseline" and { program = baseline, flags = {} } or { flags = FLAGS }
        )
        c.name, c.title, group[#group + 1] = name, TITLES[name], c
        attempt(c, prepare)
      end
    end
  end)
  if ok then return group end
  local _ <close> = group
  error(problem, 0)
end

-- Starts key-value stores, and writes each key once.
local function start_stores(names, keys, size)
  return start(
    names,
    function(name, setup) return (systems[name] or systems.moonclave)(setup) end,
    function(c) kit.fill(c:start(), keys, size) end
  )
end

-- Calls measure(c) for each system in each round, and then verify(c, its results). Returns the
-- results by the names of the systems that did not fail.
local function compare(group, measure, verify)
  local results = kit.alternate(group, function(c) return attempt(c, measure) end)
  for _, c in ipairs(group) do
    if verify then attempt(c, function() verify(c, results[c.name]) end) end
    if c.failed then results[c.name] = nil end
  end
  return results
end

local function compare_load(group, work)
  return compare(group, function(c) return kit.measure(c, work) end)
end

local function total(results, field)
  local sum = 0
  for _, result in ipairs(results) do
    sum = sum + result[field]
  end
  return sum
end

-- ---- the table ----

local rows = {
  {
    "",
    "this build",
    "against",
    "ratio",
    "min to max",
    "baseline's ratio",
    "target",
    "reached",
  },
}

-- Adds a row, and shows it at once. It compares a field of `results.this` with that of
-- `results[against]`, and does the same for `results.baseline`. If the baseline has its own
-- reference, that is `results["baseline " .. against]`. `target` is { min = ratio },
-- { max = ratio }, { figure_max = n } or nil.
local function row(title, results, field, against, target)
  local function times(n) return n and kit.number(n) .. "x" or "" end
  local this, other = results.this, results[against]
  local baselines_other = results["baseline " .. against] or other
  local figure, ratio, min, max = this and kit.median(this, field), nil, nil, nil
  if this and other then
    ratio, min, max = kit.median(this, field, other)
  end
  local cells = {
    title,
    figure and kit.number(figure) or "",
    other
        and ("%s: %s"):format(TITLES[against] or against, kit.number(kit.median(other, field)))
      or "",
    times(ratio),
    ratio and min < max and kit.number(min) .. " to " .. kit.number(max) or "",
    times(
      results.baseline
        and baselines_other
        and kit.median(results.baseline, field, baselines_other)
    ),
    "",
    "",
  }
  if target then
    local judged, limit = ratio, target.min or target.max or target.figure_max
    if target.figure_max then judged = figure end
    cells[7] = (target.min and "≥ " or "≤ ")
      .. (target.figure_max and kit.number(limit) or times(limit))
    cells[8] = not judged and "not measured"
      or (target.min and judged >= limit or not target.min and judged <= limit) and "yes"
      or "no"
  end
  rows[#rows + 1] = cells
  kit.say("  %s", table.concat(cells, " | "))
end

-- ---- the sections ----

-- Each round has a new node. An operation on a list counts as independent of the length if it takes
-- at most twice as long on a list that is a hundred times as long.
local function state()
  local records, builds = math.max(kit.shrunk(500000), 500), {}
  for _, name in ipairs { "this", is_present "baseline" and "baseline" or nil } do
    builds[#builds + 1] =
      { name = name, title = TITLES[name], program = name == "baseline" and baseline or nil }
  end
  local times = compare(builds, function(build) return loops(build.program, records) end)
  local function loop_row(title, name, against, other_name, other_field, max)
    local results = {}
    for build, rounds in pairs(times) do
      local own, other = {}, {}
      for i, round in ipairs(rounds) do
        own[i], other[i] =
          { ms = round[name].state_s * 1000 }, { ms = round[other_name][other_field] * 1000 }
      end
      results[build], results[build == "this" and against or "baseline " .. against] =
        own, other
    end
    row(
      "processor ms: " .. title:format(kit.number(records)),
      results,
      "ms",
      against,
      max and { max = max }
    )
  end
  for _, loop in ipairs {
    { "sum", "sum a field of %s records", 1.5 },
    { "add", "add 1 to that field in each", 3 },
    { "read", "read each by key", 1.3 },
    { "append", "append %s numbers", 5 },
    { "sum_list", "sum a field of a list of %s records" },
  } do
    loop_row(loop[2], loop[1], "plain Lua", loop[1], "plain_s", loop[3])
  end
  for _, operation in ipairs {
    { "remove", "`table.remove(list, 1)` on %s" },
    { "insert", "`table.insert(list, 1, x)` on %s" },
    { "clear", "`list[1] = nil` on %s" },
  } do
    local name, title = table.unpack(operation)
    loop_row(
      title,
      name .. "_long",
      "on " .. kit.number(records // 100),
      name .. "_short",
      "state_s",
      2
    )
  end
end

local function instructions()
  local group <close> = start(
    "this,baseline",
    function(_, setup) return callgrind.cluster(setup.program) end,
    callgrind.start
  )
  for _, request in ipairs { { "put", 45000 }, { "get", 11000 } } do
    local method, max = table.unpack(request)
    for _, c in ipairs(group) do
      attempt(c, function() cost.warm_up(c, method) end)
    end
    local results = compare(
      group,
      function(c) return { instructions = cost.count(c, method) } end
    )
    row(
      "instructions of three nodes for a " .. method,
      results,
      "instructions",
      "baseline",
      { figure_max = max }
    )
  end
end

local function pipelined()
  local group <close> = start_stores("this,baseline", KEYS, SIZE)
  local results = compare_load(group, { clients = 64, pipeline = 16, keys = KEYS, size = SIZE })
  row("pipelined puts/s, 64 clients, 16 deep", results, "rate", "baseline", { min = 1.6 })
end

local function puts()
  local group <close> = start_stores("this,baseline,redis,etcd", KEYS, SIZE)
  local results = compare_load(group, { clients = 256, keys = KEYS, size = SIZE })
  row("puts/s, 256 clients", results, "rate", "redis", { min = 0.9 })
  row("puts/s, 256 clients", results, "rate", "etcd", { min = 6 })
end

local function http()
  local group <close> = start_stores("this,baseline", KEYS, SIZE)
  local function measure(title, use, gets, target)
    local subjects = {}
    for _, c in ipairs(group) do
      local over_http = setmetatable({}, { __index = c })
      use(over_http)
      table.insert(subjects, over_http)
      table.insert(
        subjects,
        setmetatable({ name = c.name == "this" and "RPC" or "baseline RPC" }, { __index = c })
      )
    end
    row(
      title,
      compare_load(subjects, { clients = 64, keys = KEYS, size = SIZE, gets = gets }),
      "rate",
      "RPC",
      target
    )
  end
  measure("POST /v1/command/put per second, 64 clients", systems.use_http, false, { min = 0.9 })
  measure("GET /v1/query/get per second, 64 clients", systems.use_http, true, { min = 0.9 })
  measure("PUT through a handler per second, 64 clients", systems.use_handlers, false)
end

local function values()
  for _, value in ipairs { { "64 KiB", 1 << 16 }, { "1 MiB", 1 << 20 } } do
    local work = { clients = 16, keys = kit.shrunk(100), size = value[2] }
    local group <close> = start_stores("this,baseline", work.keys, work.size)
    row(
      "processor µs of three nodes for a put of " .. value[1],
      compare_load(group, work),
      "server_us",
      "baseline",
      { max = 0.5 }
    )
  end
end

-- Some writes to the disk are rarer than one in a round, so the bytes are those of all rounds
-- together.
local function latency()
  local group <close> = start_stores("this,baseline,redis", KEYS, SIZE)
  shell.must "sync"
  for _, clients in ipairs { 4, 16 } do
    local results, written =
      compare_load(group, { clients = clients, keys = KEYS, size = SIZE }), {}
    for name, list in pairs(results) do
      written[name] = list[1].disk_bytes
        and { { bytes = total(list, "disk_bytes") / total(list, "count") } }
    end
    row(("p99 ms of puts, %d clients"):format(clients), results, "p99_ms", "redis")
    row(
      ("bytes written to disk for a put, %d clients"):format(clients),
      written,
      "bytes",
      "redis"
    )
  end
end

local function transactions(names, scale, target)
  local group <close> = start(
    names,
    function(name, setup) return (pgbench[name] or pgbench.moonclave)(scale, setup) end,
    function(c) c.load() end
  )
  local results = compare(
    group,
    function(c) return c.transact(64, 3 * options.seconds) end,
    function(c, list) pgbench.verify(c, scale, total(list, "count")) end
  )
  row(
    ("pgbench's transactions/s, scale %d (hot rows: %d), 64 clients"):format(scale, scale),
    results,
    "rate",
    "postgres",
    target
  )
  note(
    "Each of pgbench's transactions updates one of a few hot rows, the branches. "
      .. "That favours Moonclave, because "
      .. "Postgres locks the row until a standby has the commit. "
      .. "Moonclave runs there with --state-bytes-max=0."
  )
end

-- ---- the report ----

local function versions()
  local list, postgres = {}, (pgbench.programs or "") .. "postgres"
  for _, peer in ipairs {
    { "redis", "redis-server" },
    { "etcd", "etcd" },
    { "postgres", postgres },
  } do
    local name, program = table.unpack(peer)
    -- Postgres hangs if the sanitizers of the specs are preloaded.
    local code, text = shell.run("env -u LD_PRELOAD %s --version", program)
    if code == 0 and not absent[name] then
      list[#list + 1] = TITLES[name] .. " " .. text:match "%d[%d.]+"
    end
  end
  if baseline then
    list[#list + 1] = "the baseline is " .. (options.against ~= "" and baseline or BASELINE)
  end
  return table.concat(list, "; ")
end

kit.main({
  { "loops", state },
  { "instructions", instructions },
  { "pipelined", pipelined },
  { "puts", puts },
  { "http", http },
  { "values", values },
  { "latency", latency },
  {
    "pgbench",
    function() transactions("this,baseline,postgres", kit.shrunk(10), { min = 18 }) end,
  },
  { "pgbench100", function() transactions("this,postgres", kit.shrunk(100)) end },
}, function()
  print(
    ("%s. Medians of %d alternating rounds of %g s.\n%s"):format(
      kit.machine(),
      options.rounds,
      options.seconds,
      versions()
    )
  )
  kit.markdown(rows)
  for _, text in ipairs(notes) do
    print("\n" .. text)
  end
end)
