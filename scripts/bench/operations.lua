-- `make bench WHAT=operations`: how long an operator waits. The sections are:
--   deploy  a deploy that changes only a comment, with a large state
--   bulk    such a deploy and its rollback, after commands that wrote many rows with a unique index
--   check   `moonclave check examples/warehouse`
--   sim     `moonclave sim` of that app
--   dev     a reload of that app: the process of `moonclave dev` that deploys and checks it
--   status  `moonclave status`
--   join    from the start of a new member until it serves the rows of a large table
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local options = kit.options {
  { "rounds", 3, "how often each figure is measured" },
  { "items", 500000, "the number of records in the state, and of rows" },
  { "against", "", "another program to measure in the same rounds" },
}
local APP, ITEMS_PER_COMMAND = "scripts/bench/apps/operations.lua", 2000
local TRIED_COMMANDS = 200 -- A deploy repeats at most so many commands from the end of the log.
local EXAMPLE = "examples/warehouse"
local count = kit.shrunk(options.items)
local subjects = { { name = "this", program = cluster.program } }
local lines = { { "", "this program" } }
if options.against ~= "" then
  subjects[2] = { name = "other", program = options.against }
  lines[1] = { "", "this program", "the other", "ratio", "min to max" }
end

local function add_line(title, results, field)
  local line = { title, (kit.median(results.this, field)) }
  if results.other then
    local ratio, min, max = kit.median(results.this, field, results.other)
    line[3], line[4] = kit.median(results.other, field), ratio
    line[5] = kit.number(min) .. " to " .. kit.number(max)
  end
  lines[#lines + 1] = line
end

local function new_node(subject, app)
  local flags = kit.split(options.flags)
  return systems.moonclave {
    nodes = 1,
    app = app or APP,
    flags = flags,
    program = subject.program,
  }
end

local function call(c, name, body)
  local answer = assert(c:http("n1", "POST", "/v1/command/" .. name, body))
  assert(answer.status == 200, answer.body)
end

local function fill(c, command)
  for from = 1, count, ITEMS_PER_COMMAND do
    local to = math.min(from + ITEMS_PER_COMMAND - 1, count)
    call(c, command, ('{"from":%d,"to":%d}'):format(from, to))
  end
end

local function deploy()
  local results = kit.alternate(subjects, function(subject)
    local c <close> = new_node(subject)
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
    local c <close> = new_node(subject, app)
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
    local c <close> = new_node(subject)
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
    local c <close> = new_node(subject)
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

kit.main({
  { "deploy", deploy },
  { "bulk", bulk },
  { "check", check },
  { "sim", sim },
  { "dev", dev },
  { "status", status },
  { "join", join },
}, function()
  print(kit.machine())
  print(("%d records or rows. Medians of %d rounds."):format(count, options.rounds))
  kit.markdown(lines)
end)
