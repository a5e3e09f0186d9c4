-- What the benchmarks share: options, load on a system (systems.lua), rounds, and Markdown.
local cluster = require "support.cluster"
local engine = require "moonclave.load"
local native = require "native.bench"
local shell = require "support.shell"
local uv = require "luv"

local M = { folder = cluster.program:match "^(.*)/" .. "/bench", KEY = "kv:" .. engine.KEY }
local options, problems = {}, {}
local WARMUP = 0.25 -- of the measured time
local LIMIT_S = 600

function M.now() return uv.hrtime() / 1e9 end

function M.say(text, ...) io.stderr:write(text:format(...), "\n") end

-- Notes an error. The run continues, prints the error at its end, and exits with 1.
function M.problem(text, ...) problems[#problems + 1] = text:format(...) end

-- ---- options ----

-- Reports a mistake in the command line, and exits.
local function reject(text, ...)
  M.say(text, ...)
  os.exit(2)
end
M.reject = reject

-- Reads the command line. A row is { name, default, help }; a value has the type of its default.
function M.options(own)
  local rows = {
    { "only", "", "run only these sections: A,B" },
    { "seconds", 1, "the length of one measurement" },
    { "shrink", 1, "divide the numbers of items by this, for a quick try" },
    {
      "leader",
      false,
      "connect all clients to the leader, instead of spreading them over the nodes",
    },
    { "program", cluster.program, "the program to measure" },
    { "flags", "", "more flags for the nodes of this build: --A=1,--B=2" },
    { "folder", M.folder, "where the nodes keep their data; use a real disk" },
    table.unpack(own),
  }
  local help = { "Options (default):" }
  for i, row in ipairs(rows) do
    options[row[1]] = row[2]
    help[i + 1] = ("  --%-9s %s (%s)"):format(row[1], row[3], row[2])
  end
  for _, word in ipairs(arg) do
    if word == "--help" then
      print(table.concat(help, "\n"))
      os.exit(0)
    end
    local name, text = word:match "^%-%-(%a+)=?(.*)"
    local value = ({ string = text, number = tonumber(text), boolean = text == "" })[type(
      options[name]
    )]
    if not value or type(value) == "number" and value <= 0 then
      reject("%s is not a valid option: see --help", word)
    end
    options[name] = value
  end
  cluster.program = uv.fs_realpath(options.program)
    or reject("there is no program %s: check --program", options.program)
  return options
end

function M.split(text)
  local list = {}
  for word in text:gmatch "[^,]+" do
    list[#list + 1] = word
  end
  return list
end

function M.shrunk(count) return math.ceil(count / options.shrink) end

-- Starts the script again in its own mount namespace, and in a network namespace that has only the
-- loopback interface. Returns only there.
function M.isolate()
  if os.getenv "MOONCLAVE_BENCH_ISOLATED" then return end

  local words = {
    "MOONCLAVE_BENCH_ISOLATED=yes unshare -rmn",
    [[sh -c 'PATH=$PATH:/usr/sbin ip link set lo up && exec "$@"' sh]],
  }
  for i = -1, #arg do
    table.insert(words, shell.quote(arg[i]))
  end
  os.exit(os.execute(table.concat(words, " ")) == true)
end

-- Runs the chosen sections, each { name, body }, then `report`, and exits. A failed section does
-- not end the others. A section with the field `optional` runs only if --only names it.
function M.main(sections, report)
  local names, bodies, usual = {}, {}, {}
  for i, section in ipairs(sections) do
    names[i], bodies[section[1]] = section[1], section[2]
    if not section.optional then table.insert(usual, section[1]) end
  end
  local chosen = options.only == "" and usual or M.split(options.only)
  for _, name in ipairs(chosen) do
    if not bodies[name] then
      reject("there is no section %s: choose from %s", name, table.concat(names, ", "))
    end
  end
  shell.must("mkdir -p %s", shell.quote(options.folder))
  uv.os_setenv("TMPDIR", uv.fs_realpath(options.folder))
  for _, name in ipairs(chosen) do
    local began = M.now()
    M.say("%s ...", name)
    local ok, problem = pcall(cluster.run, bodies[name])
    if not ok then M.problem("section %s failed: %s", name, problem) end
    if not ok and problem:find "interrupted!" then break end
    M.say("%s %s after %.0f s", name, ok and "ended" or "failed", M.now() - began)
  end
  report()
  for _, problem in ipairs(problems) do
    print("\nError: " .. problem)
  end
  os.exit(#problems == 0)
end

-- ---- looking at a system ----

-- Returns the processor time of the named nodes (default: all), with their child processes.
local function processor_seconds(c, names)
  local sum = 0
  for _, name in ipairs(names or c.names) do
    local pid = c.nodes[name].process.pid
    sum = sum + native.processor_seconds(pid)
    for child in cluster.read_file(("/proc/%d/task/%d/children"):format(pid, pid)):gmatch "%d+" do
      local lives, seconds = pcall(native.processor_seconds, tonumber(child))
      if lives then sum = sum + seconds end
    end
  end
  return sum
end
M.processor_seconds = processor_seconds

-- Returns a function that returns the processor time in µs that each node has used since this call.
function M.stopwatch(c)
  local function read(since)
    local times = {}
    for _, name in ipairs(c.names) do
      times[name] = processor_seconds(c, { name }) * 1e6 - (since[name] or 0)
    end
    return times
  end
  local began = read {}
  return function() return read(began) end
end

-- Divides what each node has used by `count` requests. Returns { all, leader, follower }, where
-- `follower` is the mean of the followers.
function M.by_role(c, leader, used, count)
  local all = 0
  for _, name in ipairs(c.names) do
    all = all + used[name]
  end
  return {
    all = all / count,
    leader = used[leader] / count,
    follower = (all - used[leader]) / math.max(#c.names - 1, 1) / count,
  }
end

-- Waits until background work, such as a snapshot, cannot disturb the next measurement.
function M.settle(c)
  cluster.eventually("the nodes are idle", function()
    local before = processor_seconds(c)
    cluster.sleep(30)
    return processor_seconds(c) - before < 0.003
  end, LIMIT_S * 1000)
end

-- Waits for a condition, and returns the seconds since `began`. Asks less often as time passes,
-- because asking costs processor time: the result is at most 2 ms and 2% too long.
function M.time_until(what, began, condition)
  while not condition() do
    assert(M.now() - began < LIMIT_S, "never happened: " .. what)
    cluster.sleep(2 + math.floor((M.now() - began) * 20))
  end
  return M.now() - began
end

-- ---- load ----

local function run(load, phase, seconds)
  local over, state = load:run(phase, seconds)
  uv.update_time() -- the load has its own loop
  assert(not state.rejected, state.why)
  assert(not state.wrong_protocol, "a server sent something that is not an answer")
  return over, state
end

-- Where clients connect: a list of { host, port }.
local function servers_of(c, clients)
  local servers = {}
  for i, name in
    ipairs((options.leader or c.only_leader or clients == 1) and { c:leader() } or c.names)
  do
    local node = c.nodes[name]
    servers[i] = {
      "127.0.0.1",
      node.tls_port or c.over_http and (node.public_port or node.http_port) or node.port,
    }
  end
  return servers
end

local function connect(c, work)
  local digits = {}
  for i = 1, work.size // 16 + 1 do
    digits[i] = ("%016x"):format(math.random(0))
  end
  local put, get = c.requests(M.KEY, table.concat(digits):sub(1, work.size))
  local load = engine.open {
    servers = servers_of(c, work.clients),
    protocol = c.protocol,
    token = c.token,
    unverified_tls = c.unverified_tls,
    put = put,
    get = get or put,
    http = c.over_http,
    clients = work.clients,
    pipeline = work.pipeline or 1,
    keys = work.keys,
    reads = work.gets and 100 or 0,
  }
  assert(
    run(load, "connect", 60),
    "not all clients could connect: raise the limit of open files"
  )
  return load
end

-- Writes each of so many keys once.
function M.fill(c, keys, size)
  local deep = c.protocol ~= native.grpc and c.protocol ~= native.iproto and size <= 4096
  local load <close> =
    connect(c, { keys = keys, size = size, clients = 24, pipeline = deep and 64 or 1 })
  local filled = 0
  repeat
    local over, state = run(load, "fill", 30)
    assert(
      state.filled > filled,
      ("only %d of %d keys were written: %s"):format(filled, keys, state.why)
    )
    filled = state.filled
  until over
  M.settle(c)
end

-- work: { clients, keys, size, pipeline, gets, seconds }. Returns { count, rate, p50_ms, p99_ms,
-- max_ms, server_us, leader_us, follower_us, client_us }; the processor times are per operation.
function M.measure(c, work)
  local leader = c:leader()
  local load <close> = connect(c, work)
  local seconds, operation = work.seconds or options.seconds, work.gets and "get" or "put"
  run(load, "warmup", 0)
  run(load, "drain", 30) -- each connection has had a response, so all handshakes are over
  run(load, "warmup", seconds * WARMUP)
  local stop, client, began = M.stopwatch(c), os.clock(), M.now()
  repeat
    local figures = select(2, run(load, "measure", seconds))[operation]
  until figures.succeeded + figures.failed > 0 or M.now() - began > LIMIT_S
  seconds, client = M.now() - began, os.clock() - client
  local used = stop()
  run(load, "drain", 30)
  local state = load:close()
  for _, row in ipairs(state.errors) do
    M.problem(
      "%s, %d clients: %d %ss failed with %s",
      c.title,
      work.clients,
      row.count,
      operation,
      row.code
    )
  end
  M.settle(c)
  local figures = state[operation]
  local count = figures.succeeded
  assert(count > 0, "no request succeeded")
  local us = M.by_role(c, leader, used, count)
  return {
    count = count,
    rate = count / seconds,
    p50_ms = figures.p50_ms,
    p99_ms = figures.p99_ms,
    max_ms = figures.max_ms,
    server_us = us.all,
    leader_us = us.leader,
    follower_us = us.follower,
    client_us = client * 1e6 / count,
  }
end

-- Waits for a process of spec/support/cluster.lua to succeed, and returns what it printed.
function M.output(process)
  local ended, code = pcall(cluster.wait, process, LIMIT_S * 1000)
  cluster.signal(process, "sigkill")
  local text = cluster.read_file(process.log)
  os.remove(process.log)
  assert(ended and code == 0, text)
  return text
end

-- Returns the sum of the peak memory of a process and its children, or 0 if it has ended.
local function peak_mib(pid)
  local function read(path)
    local file <close> = io.open(path:format(pid, pid))
    return file and file:read "a" or ""
  end
  local mib = (read("/proc/%s/status"):match "VmHWM:%s*(%d+)" or 0) / 1024
  for child in read("/proc/%s/task/%s/children"):gmatch "%d+" do
    mib = mib + peak_mib(child)
  end
  return mib
end

-- Runs a program, which must succeed. Returns { seconds, mib, output }: its processor time, its
-- peak memory with that of its children, which is sampled, and what it printed.
function M.run(program, ...)
  local before = native.ended_seconds()
  local process, used = cluster.process(program, { ... }), {}
  while not process.exited do
    used.mib = math.max(used.mib or 0, peak_mib(process.pid))
    cluster.sleep(5)
  end
  used.seconds = native.ended_seconds() - before
  used.output = M.output(process)
  return used
end

-- ---- rounds ----

-- Returns an empty list that closes its elements when it is closed.
function M.group()
  return setmetatable({}, {
    __close = function(group)
      for _, c in ipairs(group) do
        c:close()
      end
    end,
  })
end

-- Calls body(subject) for each subject in each round, beginning with another subject each time.
-- Returns a list of results for each subject's `name`. `rounds` defaults to --rounds.
function M.alternate(subjects, body, rounds)
  local results = {}
  for _, subject in ipairs(subjects) do
    results[subject.name] = {}
  end
  for round = 1, rounds or options.rounds do
    for turn = 1, #subjects do
      local subject = subjects[(turn + round) % #subjects + 1]
      results[subject.name][round] = body(subject)
    end
  end
  return results
end

-- The median, min and max of a field. With `others`: of its ratio to theirs in the same round.
function M.median(results, field, others)
  local list = {}
  for i, result in ipairs(results) do
    list[i] = result[field] / (others and others[i][field] or 1)
  end
  table.sort(list)
  return (list[(#list + 1) // 2] + list[#list // 2 + 1]) / 2, list[1], list[#list]
end

-- Returns four cells of a table: the medians of a field in two lists of results, the median of
-- their ratios, and the range of those.
function M.paired(results, others, field)
  local own, other = M.median(results, field), M.median(others, field)
  local ratio, min, max = M.median(results, field, others)
  return own, other, ratio, #results > 1 and M.number(min) .. " to " .. M.number(max) or ""
end

-- ---- printing ----

-- Fractions get three significant digits, and thousands get commas.
function M.number(n)
  if math.abs(n) < 100 then return ("%.3g"):format(n) end
  return (("%.0f"):format(n):reverse():gsub("%d%d%d", "%0,"):reverse():gsub("^(%-?),", "%1"))
end

function M.machine()
  local processors = uv.cpu_info()
  return ("%s, %d cores, %.0f GiB, Linux %s, %s"):format(
    processors[1].model,
    #processors,
    uv.get_total_memory() / 2 ^ 30,
    uv.os_uname().release:match "^%d+%.%d+",
    os.date "!%Y-%m-%d"
  )
end

-- The first row is the head. A table without other rows is not printed.
function M.markdown(rows)
  if #rows == 1 then return end
  local widths, rule = {}, {}
  for _, row in ipairs(rows) do
    for i, cell in ipairs(row) do
      row[i] = type(cell) == "number" and M.number(cell) or cell
      widths[i] = math.max(widths[i] or 0, utf8.len(row[i]))
      rule[i] = ("-"):rep(widths[i])
    end
  end
  table.insert(rows, 2, rule)
  print()
  for _, row in ipairs(rows) do
    for i, cell in ipairs(row) do
      io.write("| ", cell, (" "):rep(widths[i] - utf8.len(cell) + 1))
    end
    print "|"
  end
end

return M
