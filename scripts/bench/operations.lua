-- `make bench WHAT=operations`: how long an operator waits. The sections are:
--   deploy  a deploy that changes only a comment, with a large state
--   bulk    such a deploy and its rollback, after commands that wrote many rows with a unique index
--   check   `moonclave check examples/warehouse`
--   sim     `moonclave sim` of that app
--   dev     a reload of that app: the process of `moonclave dev` that deploys and checks it
--   status  `moonclave status`
--   join    from the start of a new member until it serves the rows of a large table
--   restore a restore into three nodes, while a client inserts a row every 20 ms
--   distant the tools that transfer the data, over a link with a long round trip
--   trim    a query that trims a text with many inner spaces, so that its pattern backtracks
local baseline = require "scripts.bench.support.baseline"
local cluster = require "support.cluster"
local delays = require "support.faults.delays"
local kit = require "scripts.bench.support.kit"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local options = kit.options {
  { "rounds", 3, "how often each figure is measured" },
  { "items", 500000, "the number of records in the state, and of rows" },
  { "restored", 270000, "the number of records in `restore` and `distant`; 17 MB by default" },
  { "distance", 70, "the round trip in `distant`, in milliseconds" },
  baseline.option "1.0.0",
}
local APP, ITEMS_PER_COMMAND = "scripts/bench/apps/operations.lua", 2000
local TRIED_COMMANDS = 200 -- A deploy repeats at most so many commands from the end of the log.
local EXAMPLE = "examples/warehouse"
local count = kit.shrunk(options.items)
local lines = { { "", "this program", baseline.choose(options), "ratio", "min to max" } }
local subjects = {
  { name = "this", program = cluster.program },
  { name = "other", program = options.against },
}

local function add_line(title, results, field)
  lines[#lines + 1] = { title, kit.paired(results.this, results.other, field) }
end

local function new_cluster(subject, app, nodes)
  local flags = kit.split(options.flags)
  return systems.moonclave {
    nodes = nodes or 1,
    app = app or APP,
    flags = flags,
    program = subject.program,
  }
end

local function call(c, name, body)
  local answer = assert(c:http("n1", "POST", "/v1/command/" .. name, body))
  assert(answer.status == 200, answer.body)
end

local function fill(c, command, items)
  items = items or count
  for from = 1, items, ITEMS_PER_COMMAND do
    local to = math.min(from + ITEMS_PER_COMMAND - 1, items)
    call(c, command, ('{"from":%d,"to":%d}'):format(from, to))
  end
end

local function deploy()
  local results = kit.alternate(subjects, function(subject)
    local c <close> = new_cluster(subject)
    c:start()
    fill(c, "add_records")
    for _ = 1, TRIED_COMMANDS do
      call(c, "visit", "{}")
    end
    local path = c.folder .. "/next.lua"
    cluster.write_file(path, cluster.read_file(APP) .. "-- a comment\n")
    return kit.run(subject.program, "deploy", path, "--yes", "--addr=" .. c:address "n1")
  end)
  add_line("deploy: processor seconds of the command", results, "seconds")
  add_line("deploy: peak MiB of the command", results, "mib")
end

-- A dry run skips commands when it is out of time, so the table also says how many it has tried.
local function bulk()
  local app, commands, rows = "scripts/bench/apps/large_commands.lua", 20, kit.shrunk(5000)
  local results = kit.alternate(subjects, function(subject)
    local c <close> = new_cluster(subject, app)
    c:start()
    for i = 1, commands do
      call(c, "add", ('{"from":%d,"to":%d}'):format((i - 1) * rows + 1, i * rows))
    end
    kit.settle(c)
    local path, result = c.folder .. "/next.lua", {}
    cluster.write_file(path, cluster.read_file(app) .. "-- a comment\n")
    local function measure(name, ...)
      local before = kit.processor_seconds(c)
      local used = kit.run(subject.program, name, "--yes", "--addr=" .. c:address "n1", ...)
      result[name] = used.seconds + kit.processor_seconds(c) - before
      result[name .. "_tried"] = tonumber(used.output:match "\ntried [^%d\n]*(%d+)") or 0
    end
    measure("deploy", path)
    measure "rollback"
    return result
  end)
  for _, name in ipairs { "deploy", "rollback" } do
    add_line(("bulk %s: processor seconds of command and node"):format(name), results, name)
    add_line(("bulk %s: commands tried"):format(name), results, name .. "_tried")
  end
end

local function check()
  local results = kit.alternate(
    subjects,
    function(subject) return kit.run(subject.program, "check", EXAMPLE) end
  )
  add_line("check: processor seconds", results, "seconds")
  add_line("check: peak MiB", results, "mib")
end

local function sim()
  local results = kit.alternate(
    subjects,
    function(subject)
      return kit.run(subject.program, "sim", EXAMPLE, "--jobs=1", "--seeds=" .. kit.shrunk(4))
    end
  )
  add_line("sim: processor seconds", results, "seconds")
end

-- Waits until the ended children of a process have used more processor time than `seconds`, and
-- returns that time. Linux counts it in hundredths of a second.
local function await_child(process, seconds)
  local total
  kit.time_until("a reload ends", kit.now(), function()
    assert(not process.exited, cluster.read_file(process.log))
    local stat = cluster.read_file(("/proc/%d/stat"):format(process.pid))
    local user, system = stat:match(".*%)" .. (" %S+"):rep(13) .. " (%d+) (%d+)")
    total = (user + system) / 100
    return total > seconds
  end)
  return total
end

local function dev()
  local results = kit.alternate(subjects, function(subject)
    local folder <close> = shell.folder()
    local app, port = folder.path .. "/app", cluster.free_port(nil, 6)
    shell.must("cp -r %s %s", EXAMPLE, shell.quote(app))
    local process = cluster.process(
      subject.program,
      { "dev", app, "--port=" .. port, "--http-port=" .. port + 3 }
    )
    local fine, result = pcall(function()
      local before = await_child(process, 0) -- The app is also checked at the start.
      shell.write(app .. "/fsm.lua", shell.read(app .. "/fsm.lua") .. "-- a comment\n")
      return { seconds = await_child(process, before) - before }
    end)
    cluster.signal(process, "sigterm")
    local output = kit.output(process)
    assert(fine, result)
    assert(output:find "reloaded", output)
    return result
  end)
  add_line("dev: processor seconds of a reload", results, "seconds")
end

local function status()
  local results = kit.alternate(subjects, function(subject)
    local c <close> = new_cluster(subject)
    c:start()
    local runs, seconds = kit.shrunk(20), 0
    for _ = 1, runs do
      seconds = seconds
        + kit.run(subject.program, "status", "--addr=" .. c:address "n1").seconds
    end
    return { ms = seconds * 1000 / runs }
  end)
  add_line("status: processor milliseconds", results, "ms")
end

local function seconds_until_served(c, name, began)
  return kit.time_until(name .. " serves all rows", began, function()
    local answer = c:http(name, "GET", "/v1/query/last?consistency=stale")
    return answer and answer.status == 200 and tonumber(answer.body:match "%d+") == count
  end)
end

local function join()
  local results = kit.alternate(subjects, function(subject)
    local c <close> = new_cluster(subject)
    c:start()
    fill(c, "add_rows")
    seconds_until_served(c, "n1", kit.now())
    -- Without the log, the new member cannot compute the rows by itself.
    kit.run(subject.program, "purge", "--addr=" .. c:address "n1")
    kit.settle(c)
    local began, before = kit.now(), kit.processor_seconds(c)
    c:join("n2", "n1")
    local seconds = seconds_until_served(c, "n2", began)
    local bytes =
      assert(c:log("n2"):match "fetches the SQL tables.-(%d+) bytes", "no copy was sent")
    return {
      seconds = seconds,
      rate = bytes / 1e6 / seconds,
      busy = kit.processor_seconds(c) - before,
    }
  end)
  add_line("join: seconds", results, "seconds")
  add_line("join: MB a second", results, "rate")
  add_line("join: processor seconds of both nodes", results, "busy")
end

-- Runs a command of the subject's program. Meanwhile a client near n1 sends `command`, if that is
-- given, every 20 ms. Returns { seconds, wait_ms }: the duration, and the client's longest wait.
local function time_tool(subject, c, words, command)
  local result, id = { wait_ms = 0 }, 0
  table.insert(words, "--addr=" .. (c.advertised or c:address "n1"))
  kit.settle(c)
  cluster.with_clients(command and 1 or 0, function(_, going)
    while going() do
      local began = kit.now()
      id = id + 1
      call(c, command, ('{"id":%d}'):format(id))
      result.wait_ms = math.max(result.wait_ms, (kit.now() - began) * 1000)
      cluster.sleep(20)
    end
  end, function()
    local began = kit.now()
    kit.output(cluster.process(subject.program, words))
    result.seconds = kit.now() - began
  end)
  return result
end

local function restore()
  local results = kit.alternate(subjects, function(subject)
    local c <close> = new_cluster(subject, APP, 3)
    local backup = c.folder .. "/backup"
    fill(c:start(), "add_records", kit.shrunk(options.restored))
    time_tool(subject, c, { "backup", backup })
    return time_tool(subject, c, { "restore", backup, "--yes" }, "insert_row")
  end)
  add_line("restore: seconds", results, "seconds")
  add_line("restore: a client's longest wait in ms", results, "wait_ms")
end

-- The client here reads no rows, so it waits only for the pieces of the transfer.
local function distant()
  local results = kit.alternate(subjects, function(subject)
    local links <close> = delays.links(options.distance)
    local c <close> = new_cluster(subject)
    c.advertised = "127.0.0.1:" .. links.to(c.nodes.n1.port, c.claims)
    table.insert(c.flags, "--advertise=" .. c.advertised)
    function c.peers() return "n1=" .. c.advertised end
    local backup, app, result = c.folder .. "/backup", c.folder .. "/next.lua", {}
    cluster.write_file(app, cluster.read_file(APP) .. "-- a comment\n")
    local function add(title, figure) -- The list keeps the order of the titles.
      result[#result + 1], result[title] = title, figure
    end
    local function measure(name, words, command)
      local used = time_tool(subject, c, words, command)
      add(name .. ": seconds", used.seconds)
      if command then add(name .. ": a client's longest wait in ms", used.wait_ms) end
    end

    fill(c:start(), "add_records", kit.shrunk(options.restored))
    for _ = 1, TRIED_COMMANDS do
      call(c, "visit", "{}")
    end
    measure("backup", { "backup", backup }, "visit")
    measure("dry run", { "deploy", app, "--dry-run" })
    measure("export", { "export", c.folder .. "/export" })
    measure("restore", { "restore", backup, "--yes" }, "visit")

    -- These rows take about as many bytes as the records.
    call(c, "clear_records", "{}")
    fill(c, "add_rows", kit.shrunk(options.restored * 2 // 5))
    measure("backup of rows", { "backup", backup })
    measure("restore of rows", { "restore", backup, "--yes" })
    return result
  end)
  for _, title in ipairs(results.this[1]) do
    add_line("distant " .. title, results, title)
  end
end

-- At level 5 the query runs out of steps, so the other program's time can be that of a failure.
local function trim()
  local text, queries = "x" .. (" "):rep(65000) .. "x", kit.shrunk(4)
  local body = ('{"text":"%s"}'):format(text)
  local results = kit.alternate(subjects, function(subject)
    local c <close> = new_cluster(subject, "scripts/bench/apps/patterns")
    kit.settle(c:start())

    local before = kit.processor_seconds(c)
    for _ = 1, queries do
      local response = assert(c:http("n1", "POST", "/v1/query/trim?timeout=60", body))
      local is_excused = subject.name == "other" and response.body:find "query_steps_max"
      assert(is_excused or tonumber(response.body) == #text, response.body)
    end
    return { ms = (kit.processor_seconds(c) - before) * 1000 / queries }
  end)
  add_line("trim 65,000 inner spaces: processor milliseconds", results, "ms")
end

kit.main({
  { "deploy", deploy },
  { "bulk", bulk },
  { "check", check },
  { "sim", sim },
  { "dev", dev },
  { "status", status },
  { "join", join },
  { "restore", restore },
  { "distant", distant },
  { "trim", trim },
}, function()
  print(kit.machine())
  print(("%d records or rows. Medians of %d rounds."):format(count, options.rounds))
  kit.markdown(lines)
end)
