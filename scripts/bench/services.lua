-- `make bench WHAT=services`: webhooks over HTTPS, and responses full of floats, against an earlier
-- program (README.md).
local baseline = require "scripts.bench.support.baseline"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local requests = require "scripts.bench.support.requests"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local options = kit.options {
  { "rounds", 7, "how often requests are measured; memory and the burst are measured once" },
  { "calls", 200, "the number of calls in the section burst" },
  baseline.option "1.0.0-rc2",
}
kit.isolate()

-- public_only needs a public address. In the namespace, this one belongs to the loopback interface.
local ADDRESS = "11.0.0.1"
shell.must("PATH=$PATH:/usr/sbin ip address add %s/32 dev lo", ADDRESS)

local SYSTEM_FILE = "/etc/ssl/certs/ca-certificates.crt"
local report =
  { { "work", "unit", "this program", baseline.choose(options), "ratio", "min to max" } }
local notes = {}

local function add_row(work, unit, results)
  table.insert(report, { work, unit, kit.paired(results.this, results.other, unit) })
end

-- ---- nodes and the service ----

-- Starts one node of each program, and adds them to the group.
local function start(group)
  for i, program in ipairs { cluster.program, options.against } do
    local flags = i == 1 and kit.split(options.flags) or {}
    table.insert(flags, "--api-workers=1")
    local app = "scripts/bench/apps/services"
    group[i] = systems.moonclave { nodes = 1, app = app, program = program, flags = flags }
    group[i].name = i == 1 and "this" or "other"
    group[i]:start()
  end
end

-- Starts the HTTPS service, and makes the system trust it until the returned value is closed.
local function start_service()
  local folder = cluster.folder()
  shell.must(
    "cd '%s' && openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out certificate.pem "
      .. "-subj /CN=receiver -addext subjectAltName=IP:%s && "
      .. "cat %s certificate.pem >all.pem && touch -d yesterday *.pem && "
      .. "mount --bind all.pem %s",
    folder,
    ADDRESS,
    SYSTEM_FILE,
    SYSTEM_FILE
  )

  local script, log = shell.here .. "/scripts/bench/support/receiver.js", folder .. "/log"
  local process = cluster.process("node", { script }, { cwd = folder, log = log })
  cluster.eventually("the service listens", function() return shell.read(log):find "ready" end)

  local function close()
    cluster.signal(process, "sigkill")
    cluster.wait(process)
    shell.must("umount %s", SYSTEM_FILE)
    cluster.remove(folder)
  end
  local service = { ca_file = folder .. "/certificate.pem" }
  function service.received() return #shell.read(log):match "ready\n(%.*)" end
  return setmetatable(service, { __close = close })
end

-- Adds a row with the processor time of request(client). Each round has `count` requests.
local function compare(group, work, count, request)
  count = kit.shrunk(count)
  local function round(c)
    local stop = kit.stopwatch(c)
    requests.repeated(c, count, request)
    kit.settle(c)
    return { ms = stop().n1 / 1000 / count }
  end
  kit.alternate(group, round, 1) -- the warm-up
  add_row(work, "ms", kit.alternate(group, round))
end

-- ---- webhooks ----

-- The service responds when `together` requests have arrived.
local function url(together) return ("https://%s/%d"):format(ADDRESS, together) end

local function call(client, together, ca_file)
  local body = json.encode { url = url(together), ca_file = ca_file }
  requests.expect({ 200 }, requests.send(client, "/hook", body))
end

-- Returns how many of the calls have failed.
local function call_at_once(c, count)
  local callers, failed = {}, 0
  for i = 1, count do
    callers[i] = function()
      local succeeded = pcall(requests.repeated, c, 1, function(client) call(client, count) end)
      if not succeeded then failed = failed + 1 end
    end
  end
  cluster.all(callers)
  return failed
end

local function worker_pid(c)
  local pid = c.nodes.n1.process.pid
  return shell.read(("/proc/%d/task/%d/children"):format(pid, pid)):match "%d+"
end

local function webhooks()
  local service <close> = start_service()
  local group <close> = kit.group()
  start(group)

  compare(group, "a webhook from a route", 10, function(client) call(client, 1) end)
  compare(group, "a webhook as a job", 10, function(client)
    local before = service.received()
    requests.command(client, "push", { url = url(1) })
    kit.time_until(
      "the job has run",
      kit.now(),
      function() return service.received() > before end
    )
  end)
  compare(group, "a webhook, and a call with a ca_file", 10, function(client)
    call(client, 1)
    call(client, 1, service.ca_file)
  end)
end

local function memory()
  local CALLS = 20
  local _ <close> = start_service()
  local group <close> = kit.group()
  start(group)

  local results = kit.alternate(group, function(c)
    local function peak_kb()
      return shell.read("/proc/" .. worker_pid(c) .. "/status"):match "VmHWM:%s*(%d+)" * 1.024
    end
    requests.expect(0, call_at_once(c, 1))
    local before = peak_kb()
    requests.expect(0, call_at_once(c, CALLS))
    return { kB = (peak_kb() - before) / CALLS }
  end, 1)
  add_row(("memory for each of %d calls at once"):format(CALLS), "kB", results)
end

local function burst()
  local group <close> = kit.group()
  start(group)

  for _, c in ipairs(group) do
    local _ <close> = start_service()
    requests.expect(0, call_at_once(c, 1))
    local worker, began = worker_pid(c), kit.now()
    local failed
    cluster.with_clients(1, function(_, going)
      -- A worker counts as stalled only while another request waits for it.
      while going() do
        c:http("n1", "GET", "/ping")
        cluster.sleep(20)
      end
    end, function() failed = call_at_once(c, options.calls) end)
    local seconds = kit.now() - began
    kit.settle(c)

    local was_kept = worker_pid(c) == worker
    local note = ("%d calls at once, %s program: %.1f s, %d failed, and the worker was %s."):format(
      options.calls,
      c.name,
      seconds,
      failed,
      was_kept and "kept" or "restarted"
    )
    table.insert(notes, note)
    assert(c.name == "other" or failed == 0 and was_kept, note)
  end
end

-- ---- floats ----

local function floats()
  local group <close> = kit.group()
  start(group)

  local data = { points = {}, vector = {} }
  for i = 1, 1000 do
    data.points[i] = { x = math.random() * 180, y = math.random() * 90, z = math.random() }
  end
  for i = 1, 1536 do
    data.vector[i] = (math.random() - 0.5) / 10
  end
  for _, c in ipairs(group) do
    requests.repeated(c, 1, function(client) requests.command(client, "store", data) end)
  end

  -- Every response of both programs must be the same text, with the stored numbers.
  local function compare_query(work, name)
    local first
    compare(group, work, 100, function(client)
      local body = assert(client:request("GET", "/v1/query/" .. name)).body
      first = first or body
      assert(body == first, "two responses differ")
    end)
    requests.expect(data[name], json.decode(first))
  end
  compare_query("1,000 rows of three floats", "points")
  compare_query("a vector of 1,536 floats", "vector")
end

kit.main({
  { "webhooks", webhooks },
  { "memory", memory },
  { "burst", burst },
  { "floats", floats },
}, function()
  print(("%s. One node with one worker."):format(kit.machine()))
  print(("Processor time, as the medians of %d rounds."):format(options.rounds))
  kit.markdown(report)
  print("\n" .. table.concat(notes, "\n"))
end)
