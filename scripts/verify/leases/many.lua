-- A process of Node.js, and then one of Python, holds many leases of 5 s on three nodes, while the
-- leader is killed three times. None of these leases may end. The same is then done with the client
-- of 0.4.0, from git, which renews each lease by itself. The current client may use at most a tenth
-- of its processor time per lease.
--
-- The old client holds fewer leases, because with a thousand it would take the whole machine.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local LEASES, SECONDS = tonumber(arg[1] or 1000), tonumber(arg[2] or 120)
local OLD_RELEASE, OLD_LEASES, KILLS, TTL_S = "0.4.0", 50, 3, 5
local HERE = "scripts/verify/leases/"
local PROGRAMS = { { "node", HERE .. "holder.mjs" }, { "python3", "-B", HERE .. "holder.py" } }

local function token(c, role, name)
  return assert(secret.token(c.folder .. "/secret", role, name, os.time() + 90 * 86400))
end

-- Returns the folder with the clients of a release, or with the current ones.
local function clients_of(c, release)
  if not release then return shell.here .. "/src/clients" end
  local commits = cluster.read_file "spec/rules/releases/COMMITS"
  local commit = assert(commits:match("\n" .. release .. " %d+ (%x+)"))
  shell.must("git archive %s src/clients | tar -xC '%s'", commit, c.folder)
  return c.folder .. "/src/clients"
end

-- Starts a process that takes `count` leases. Close the result.
local function start_holder(c, program, clients, count)
  local words = { "MOONCLAVE_TOKEN=" .. token(c, "write", "agent-1"), table.unpack(program) }
  table.move({ clients, count, TTL_S }, 1, 3, #words + 1, words)
  for _, name in ipairs(c.names) do
    table.insert(words, "http://127.0.0.1:" .. c.nodes[name].http_port)
  end
  return setmetatable(cluster.process("env", words, { log = c.folder .. "/holder.log" }), {
    __close = function(holder)
      cluster.signal(holder, "sigkill")
      cluster.wait(holder)
    end,
  })
end

local function printed(holder, word)
  local output = cluster.read_file(holder.log)
  assert(not holder.exited, output)
  return select(2, output:gsub(word, ""))
end

-- Linux counts a process's time in hundredths of a second.
local function processor_us(holder)
  local stat = cluster.read_file(("/proc/%d/stat"):format(holder.handle:get_pid()))
  local user, system = stat:match("%) " .. ("%S+ "):rep(11) .. "(%d+) (%d+)")
  return (user + system) * 10000
end

-- Returns the holder's processor time meanwhile, in µs for each second.
local function kill_leaders(c, holder)
  local began, before = uv.hrtime(), processor_us(holder)
  local function seconds() return (uv.hrtime() - began) / 1e9 end
  local function sleep_until(time) cluster.sleep(math.max((time - seconds()) * 1000 // 1, 0)) end
  for kill = 1, KILLS do
    sleep_until(SECONDS * kill / (KILLS + 1))
    local leader = c:leader()
    c:kill(leader)
    c:leader(leader)
    c:start(leader)
  end
  sleep_until(math.max(SECONDS, seconds() + TTL_S + 1)) -- A neglected lease ends within this time.
  return (processor_us(holder) - before) / seconds()
end

local function count_ended(c)
  local response = cluster.eventually("the ended leases are listed", function()
    local response = c:http(c:leader(), "POST", "/v1/query/ended", '{"skip":0}')
    return response and response.status == 200 and response
  end)
  return #json.decode(response.body)
end

-- Runs one client on a new cluster. Returns its cost, and whether it has kept all leases.
local function measure(program, count, release)
  local c <close> = cluster.new { app = HERE .. "app", patient = true, stable = true }
  cluster.write_file(c.folder .. "/secret", secret.make())
  assert(uv.fs_chmod(c.folder .. "/secret", tonumber("600", 8)))
  c.flags = { "--secret-file=" .. c.folder .. "/secret" }
  c.headers = { authorization = "Bearer " .. token(c, "admin", "verify") }
  c:start()
  local holder <close> = start_holder(c, program, clients_of(c, release), count)
  cluster.eventually(
    "the leases are granted",
    function() return printed(holder, "GRANTED") > 0 end
  )
  local cost = kill_leaders(c, holder) / count
  local ended, lost = count_ended(c), printed(holder, "LOST")
  local line = "%s, %s: %d of %d leases ended, %d reported lost; %.1f µs per lease and second"
  print(line:format(program[1], release or "current", ended, count, lost, cost))
  return cost, ended + lost == 0
end

assert(LEASES and SECONDS, "usage: run many [LEASES [SECONDS]]")
io.stdout:setvbuf "line"
cluster.run(function()
  for _, program in ipairs(PROGRAMS) do
    local cost, is_kept = measure(program, LEASES)
    assert(is_kept, "leases were lost: MOONCLAVE_KEEP=1 keeps the logs")
    local old_cost = measure(program, OLD_LEASES, OLD_RELEASE)
    assert(
      cost <= old_cost / 10,
      "the client needs more than a tenth of the old processor time"
    )
  end
end)
