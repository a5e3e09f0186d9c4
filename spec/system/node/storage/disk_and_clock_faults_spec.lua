-- Disk and clock faults on real processes under load: the leader's disk is full or hangs, or clocks
-- jump. The cluster keeps serving and recovers by itself, and the client history is linearizable,
-- so no acknowledged write is lost.
local base = require "native.base"
local cluster = require "support.cluster"
local expect = require "support.expect"
local history = require "support.workloads.history"
local http = require "native.http"
local shim = require "support.faults.shim"

local ELECTION_MS = 1000

local function number(status, key)
  return status and tonumber(status:match('"' .. key .. '":(%d+)'))
end

-- Returns a node's events of the given types.
local function events(c, name, types)
  local code, text = cluster.execute(
    cluster.program,
    { "events", "--once", "--json", "--type", types, "--addr", c:address(name) }
  )
  assert.equal(0, code, text)
  local list = {}
  for line in text:gmatch "[^\n]+" do
    list[#list + 1] = base.unpack(assert(http.json_to_value(line)))
  end
  return list
end

local function health(c, name)
  return cluster.execute(cluster.program, { "health", "--addr", c:address(name) })
end

-- Writes until every node appends to its journal.
local function warm(c)
  local leader = c:leader()
  for _, name in ipairs(c.names) do
    cluster.eventually(name .. " has a journal", function()
      c:http(leader, "PUT", "/kv/warm", ("w"):rep(50000))
      local status = c:status(name)
      return number(status, "disk_entries") > number(status, "disk_rows_inserted"), status
    end)
  end
end

local function started()
  local c = cluster.new {
    wrap = shim.wrap,
    flags = {
      "--election-timeout-ms=" .. ELECTION_MS,
      "--request-timeout-ms=2500",
      "--slow-disk-ms=250",
      "--log-level=info",
    },
  }
  c:start()
  warm(c)
  return c
end

-- Waits until the node has applied everything that `leader` has committed by now, and its disk is
-- no longer full.
local function catches_up(c, name, leader)
  local goal = number(c:status(leader), "commit_index")
  cluster.eventually(name .. " has caught up", function()
    local status = c:status(name)
    local applied = number(status, "applied_index")
    return applied and applied >= goal and status:find('"disk_full":false', 1, true), status
  end)
end

if not shim.library() then
  pending "disk and clock faults (no C compiler to build the preloaded library with)"
  return
end

describe("under disk and clock faults", function()
  cluster.it(
    "a leader with a full disk steps down, and recovers when there is free space",
    function()
      local c <close> = started()
      local load <close> = history.start(c, { clients = 4, seed = 1 })
      load:enough(40)
      local full = c:leader()
      shim.set(c, full, { full = true })
      local leader = c:leader(full)
      load:enough(40)
      assert.is_truthy(c:status(full):find('"disk_full":true', 1, true))
      local text = expect.exit(1, health(c, leader))
      assert.matches(
        "^degraded: 2 of 3 voters, no further failure can be survived: " .. full .. " ",
        text
      )
      assert.matches(full .. " has a full disk", text)
      shim.set(c, full, {})
      catches_up(c, full, c:leader())
      local told = {}
      for _, event in ipairs(events(c, full, "disk_full,disk_recovered,leader")) do
        told[#told + 1] = event.type
      end
      assert.matches("disk_full .*disk_recovered", table.concat(told, " "))
      cluster.eventually("it is healthy again", function()
        local now, output = health(c, leader)
        return now == 0, output
      end)
      load:enough(40)
      load:finish()
    end
  )

  cluster.it(
    "a leader whose disk hangs transfers leadership within two election timeouts #extra",
    function()
      local c <close> = started()
      local load <close> = history.start(c, { clients = 4, seed = 2 })
      load:enough(40)
      local slow = c:leader()
      shim.set(c, slow, { sync_ms = 600000 })
      local leader = c:leader(slow)
      load:enough(40) -- while the disk still hangs
      local stalled_ms, over_ms
      for _, event in ipairs(events(c, slow, "slow_disk,transfer,role")) do
        if event.type == "slow_disk" and not stalled_ms then
          stalled_ms = event.time_ms - event.data.longest_ms
        end
        if
          event.type == "role"
          and stalled_ms
          and not over_ms
          and event.data.role == "follower"
        then
          over_ms = event.time_ms
        end
      end
      assert.is_true(
        stalled_ms and over_ms and over_ms - stalled_ms <= 2 * ELECTION_MS,
        ("%s ms"):format(over_ms and over_ms - (stalled_ms or 0))
      )
      assert.matches("transferring leadership", c:log(slow))
      assert.is_true(number(c:status(slow), "transfers") >= 1)
      expect.exit(1, health(c, leader))
      shim.set(c, slow, {})
      catches_up(c, slow, c:leader())
      load:enough(40)
      load:finish()
    end
  )

  cluster.it(
    "a leader with a slow disk transfers leadership to a node with a fast one #extra",
    function()
      local c <close> = started()
      local slow = c:leader()
      shim.set(c, slow, { sync_ms = 300 })
      local load <close> = history.start(c, { clients = 2, seed = 4 })
      c:leader(slow)
      assert.matches("transferring leadership", c:log(slow))
      local writes = number(c:status(slow), "slow_writes")
      -- Four slow writes in a row suffice, but the other nodes may be slow for a moment too.
      assert.is_true(writes <= 40, writes)
      load:enough(40)
      load:finish()
    end
  )

  cluster.it("writes fail at once when every disk is full #extra", function()
    local c <close> =
      cluster.started { wrap = shim.wrap, flags = { "--request-timeout-ms=600000" } }
    warm(c)
    local leader = c:leader()
    local function put(name)
      local answer = assert(c:http(name, "PUT", "/kv/a", "1"))
      return answer.status, answer.body:match '"code":"([%w_]+)"'
    end
    for _, name in ipairs(c.names) do
      shim.set(c, name, { full = true })
    end
    local follower = c.names[1] == leader and c.names[2] or c.names[1]
    -- The other nodes received the entry, and may store it once there is space.
    assert.same({ 504, "commit_unknown" }, { put(follower) })
    for _, name in ipairs(c.names) do
      assert.same({ 507, "disk_full" }, { put(name) })
    end
    for _, name in ipairs(c.names) do
      shim.set(c, name, {})
    end
    cluster.eventually("there is space again", function() return put(leader) == 200 end)
  end)

  cluster.it("a node that starts on a full disk keeps no earlier flags for a repair", function()
    local c <close> = cluster.started { nodes = 1, wrap = shim.wrap }
    local path = c.nodes.n1.data .. "/flags"
    assert.matches("insecure", cluster.read_file(path))
    c:stop "n1"
    shim.set(c, "n1", { full = true })
    c:launch()
    cluster.eventually("n1 runs", function() return c:status "n1", c:log "n1" end)
    assert.equal("", cluster.read_file(path))
  end)

  cluster.it("a node treats an exceeded quota as a full disk, and resumes", function()
    local c <close> = cluster.started { nodes = 1, wrap = shim.wrap }
    local function put()
      assert(not c.nodes.n1.process.exited, c:log "n1")
      return (c:http("n1", "PUT", "/kv/a", "1") or {}).status
    end
    shim.set(c, "n1", { over_quota = true })
    assert.equal(504, put(), c:log "n1") -- The outcome of the first write is unknown.
    assert.equal(507, put(), c:log "n1")
    assert.matches("has a full disk", c:http("n1", "GET", "/v1/health").body)
    shim.set(c, "n1", {})
    cluster.eventually("a write is accepted", function() return put() == 200 end)
  end)

  -- The shim delays a write only if its file has O_DSYNC.
  cluster.it("a write to the journal is not acknowledged before it is synced", function()
    local c <close> = cluster.started {
      nodes = 1,
      wrap = shim.wrap,
      exact_indexes = true,
      flags = { "--election-timeout-ms=60000" },
    }
    warm(c)
    local before = c:status "n1"
    shim.set(c, "n1", { sync_ms = 600000 })
    assert.same(
      { nil, "timeout" },
      { c:http("n1", "PUT", "/kv/a", "late", { limit_ms = 500 }) }
    )
    cluster.eventually(
      "the entry is in the log",
      function() return number(c:status "n1", "last_index") > number(before, "last_index") end
    )
    assert.equal(number(before, "commit_index"), number(c:status "n1", "commit_index"))
    shim.set(c, "n1", {})
    cluster.eventually(
      "it is committed",
      function() return assert(c:http("n1", "GET", "/kv/a")).body == "late" end
    )
  end)

  for fault, what in pairs {
    no_space = "finds no space",
    short_write = "is only partly written",
  } do
    cluster.it("a batch that " .. what .. " is stored in the database instead", function()
      local c <close> = cluster.started { nodes = 1, wrap = shim.wrap }
      warm(c)
      local before = number(c:status "n1", "disk_rows_inserted")
      shim.set(c, "n1", { batches = fault })
      assert.equal(200, assert(c:http("n1", "PUT", "/kv/a", "kept")).status)
      assert.is_true(number(c:status "n1", "disk_rows_inserted") > before)
      c:kill "n1"
      c:start()
      assert.equal("kept", assert(c:http("n1", "GET", "/kv/a")).body)
    end)
  end

  for fault, what in pairs {
    io_error = "an I/O error",
    sync_without_space = "a sync that finds no space",
  } do
    cluster.it("a batch that meets " .. what .. " stops the node", function()
      local c <close> = cluster.started { nodes = 1, wrap = shim.wrap }
      warm(c)
      shim.set(c, "n1", { batches = fault })
      cluster.eventually("a batch fails", function()
        c:http("n1", "PUT", "/kv/a", "1") -- goes to the database while no segment is ready
        return c:log("n1"):find "journal%-%d+: cannot be written"
      end)
      assert.is_true(cluster.wait(c.nodes.n1.process) > 0)
    end)
  end

  cluster.it(
    "the journal leaves the last free space to the database and the snapshots",
    function()
      local c <close> = cluster.new { nodes = 1, wrap = shim.wrap }
      local function has(file) return cluster.read_file(c.nodes.n1.data .. "/" .. file) ~= "" end
      shim.set(c, "n1", { free_mib = 255 })
      c:start()
      for _ = 1, 80 do
        assert.equal(200, assert(c:http("n1", "PUT", "/kv/a", "1")).status)
      end
      assert.is_false(has "journal-0")
      shim.set(c, "n1", { free_mib = 256 })
      warm(c)
      cluster.eventually("there is a spare file", function() return has "journal-1" end)
      shim.set(c, "n1", { free_mib = 255 })
      cluster.eventually("the spare file is deleted", function() return not has "journal-1" end)
    end
  )

  cluster.it("the journal works on a file system that rejects O_DIRECT", function()
    local c <close> = cluster.new { nodes = 1, wrap = shim.wrap }
    shim.set(c, "n1", { no_direct = true })
    c:start()
    warm(c)
    assert.are.equal(200, assert(c:http("n1", "PUT", "/kv/a", "kept")).status)
    c:kill "n1"
    c:start()
    assert.are.equal("kept", assert(c:http("n1", "GET", "/kv/a")).body)
  end)

  cluster.it(
    "clocks that jump by days or years disturb no client, and health reports them",
    function()
      local c <close> = started()
      local load <close> = history.start(c, { clients = 4, seed = 3 })
      load:enough(40)
      local leader = c:leader()
      local term, clock = number(c:status(leader), "term"), 0
      local function goes_on() -- checks that the cluster serves, and keeps the real time
        load:enough(40)
        local status = c:status(leader)
        assert.equal(term, number(status, "term"))
        assert.is_truthy(status:find('"role":"leader"', 1, true))
        local now = number(status, "time_ms")
        assert.is_true(now >= clock, "the replicated clock goes back")
        assert.is_true(math.abs(now - os.time() * 1000) < 60000, "the replicated clock is off")
        clock = now
      end
      goes_on()
      local other = c.names[1] == leader and c.names[2] or c.names[1]
      for _, jump in ipairs {
        { leader, 20 * 31557600000, "20.0 years ahead" },
        { other, -3 * 86400000, "3.0 days behind" },
      } do
        local name, jump_ms, says = table.unpack(jump)
        shim.set(c, name, { clock_ms = jump_ms })
        goes_on()
        cluster.eventually("health names it", function()
          local code, text = health(c, other)
          return code == 1 and text:find(name .. " has a clock that is " .. says, 1, true), text
        end)
        shim.set(c, name, { clock_ms = 0 })
        goes_on()
      end
      cluster.eventually("it is healthy again", function()
        local code, text = health(c, leader)
        return code == 0, text
      end)
      load:finish()
    end
  )

  cluster.it(
    "sessions and idempotency keys expire although the clock was once 20 years ahead",
    function()
      local c <close> = cluster.new {
        nodes = 1,
        wrap = shim.wrap,
        flags = {
          "--request-timeout-ms=1000",
          "--session-timeout-ms=1000",
          "--idempotency-min-ms=2000",
          "--idempotency-max-ms=2000",
        },
      }
      shim.set(c, "n1", { clock_ms = 20 * 31557600000 })
      c:start()
      c:leader()
      local client = cluster.client(c.nodes.n1.http_port)
      assert.equal(200, client:request("PUT", "/kv/a", "1").status)
      shim.set(c, "n1", {})
      assert.equal(200, client:request("POST", "/v1/sessions", "").status)
      assert.equal(
        200,
        client:request("PUT", "/kv/a", "2", { headers = { ["idempotency-key"] = "k" } }).status
      )
      cluster.eventually("they expire", function()
        client:request("PUT", "/kv/b", "1")
        local status = c:status "n1"
        return status:find('"keys":0,"open":0', 1, true), status
      end)
      -- The replicated clock does not go back.
      assert.is_true(number(c:status "n1", "time_ms") > os.time() * 1000 + 19 * 31557600000)
      client:close()
    end
  )
end)

describe("a machine that has slept for eight hours", function()
  local NIGHT_MS = 8 * 3600000
  local APP = [[
local fsm = { commands = {}, queries = {} }
function fsm.commands.link(state, _, ctx) state.link = true expire(state, "link", ctx.time + 3600000) end
function fsm.commands.time(_, _, ctx) return ctx.time end
function fsm.queries.get(state, key) return state[key] or false end
return fsm]]

  local function start(flags)
    local c = cluster.new { wrap = shim.wrap, flags = flags }
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, APP)
    c:start()
    return c, c:leader()
  end

  cluster.it("shows the new time in its first replies, if it runs all three nodes", function()
    local c <close>, leader = start()
    assert.equal(200, c:http(leader, "POST", "/v1/command/link", "{}").status)
    for _, name in ipairs(c.names) do
      c:signal(name, "sigstop")
      shim.set(c, name, { slept_ms = NIGHT_MS })
    end
    for _, name in ipairs(c.names) do
      c:signal(name, "sigcont")
    end
    local function first_result(path, body)
      return cluster.eventually("it answers", function()
        local answer = c:http(leader, "POST", path, body)
        return answer.status == 200 and answer.body, answer.body
      end)
    end
    assert.equal("false", first_result("/v1/query/get", '"link"'))
    assert.near(
      os.time() * 1000 + NIGHT_MS,
      tonumber(first_result("/v1/command/time", "{}")),
      60000
    )
  end)

  cluster.it("has lost its lease as the leader", function()
    local c <close>, leader = start { "--lease-reads=1" }
    local function read()
      return c:http(leader, "POST", "/v1/query/get?consistency=lease&timeout=0.2", '"x"')
    end
    cluster.eventually("it answers", function() return read().status == 200 end)
    for _, name in ipairs(c:others(leader)) do
      c:signal(name, "sigstop")
    end
    shim.set(c, leader, { slept_ms = NIGHT_MS })
    assert.is_true(read().status >= 500)
  end)
end)

describe("a node that was once started with its clock a day ahead", function()
  local DAY_MS = 86400000
  local APP = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return { ticks = 0, late = 0, keys = {} } end
function fsm.commands.tick(state, _, ctx) state.ticks, state.late = state.ticks + 1, ctx.time - ctx.due end
function fsm.commands.start(_, _, ctx) ctx.every(50, "tick") end
function fsm.commands.keep(state, c, ctx)
  state.keys[c.key] = true
  expire(state.keys, c.key, c.at or ctx.time + c.ms)
end
function fsm.queries.get(state, key, ctx)
  local at = expires(state.keys, key)
  return { time = ctx.time, ticks = state.ticks, late = state.late, left = at and at - ctx.time }
end
return fsm
]]

  cluster.it(
    "has the right time after `repair time`, and timers and expiries work, "
      .. "even after a restore #extra",
    function()
      local c <close> = cluster.new { nodes = 1, wrap = shim.wrap }
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, APP)
      local function run(...)
        local words = { ... }
        words[#words + 1] = "--addr=" .. c:address "n1"
        return select(2, cluster.moonclave(table.unpack(words)))
      end
      shim.set(c, "n1", { clock_ms = DAY_MS })
      c:start()
      local function connect()
        return assert(require "moonclave".connect { addresses = { c:address "n1" } })
      end
      local function goes_on()
        local client <close> = connect()
        local before = assert(client:query("get", ""))
        assert.near(os.time() * 1000, before.time, DAY_MS / 100)
        assert.near(DAY_MS / 2, client:query("get", "before").left, DAY_MS / 100)
        local exported = tonumber(run "export":match '"before"%],"expires":(%d+)}')
        assert.near(os.time() * 1000 + DAY_MS / 2, exported, DAY_MS / 100)
        cluster.eventually(
          "the timer fires",
          function() return client:query("get", "").ticks > before.ticks + 1 end
        )
        assert.near(0, client:query("get", "").late, DAY_MS / 100)
        client:command("keep", { key = "after", at = os.time() * 1000 + DAY_MS // 4 })
        assert.near(DAY_MS / 4, client:query("get", "after").left, DAY_MS / 100)
        client:command("keep", { key = "brief", ms = 50 })
        cluster.eventually(
          "a key expires",
          function() return not client:query("get", "brief").left end
        )
      end
      local first = connect()
      first:command "start"
      first:command("keep", { key = "before", ms = DAY_MS // 2 })
      first:close()
      shim.set(c, "n1", {})
      cluster.eventually(
        "health names the command",
        function() return run "health":find "24%.0 hours ahead: .*`moonclave repair time`" end
      )
      local _, question = cluster.moonclave("repair", "time", "--addr", c:address "n1")
      assert.matches("a replicated time that is [%d.]+ %a+ ahead goes back", question)
      assert.matches("is set back by 86%d%d%d%.%d s", run("repair", "time", "--yes"))
      assert.matches("not ahead", run("repair", "time", "--yes"))
      goes_on()

      run("backup", c.folder .. "/backup")
      c:stop "n1"
      local replayed = select(2, cluster.moonclave("inspect", "replay", c.nodes.n1.data))
      assert.near(0, tonumber(replayed:match ".*, (%d+) ms late"), DAY_MS / 100)
      cluster.remove(c.nodes.n1.data)
      c:start()
      assert.matches("restored", run("restore", c.folder .. "/backup", "--yes"))
      goes_on()
    end
  )
end)

describe("a node whose clock is 100 days off", function()
  cluster.it("accepts exactly the valid tokens, as a follower and as the leader", function()
    local secret = require "moonclave.secret"
    local c <close> = cluster.new { wrap = shim.wrap }
    local file = c.folder .. "/secret"
    cluster.write_file(file, secret.make())
    assert(require "luv".fs_chmod(file, tonumber("600", 8)))
    c.flags = { "--secret-file=" .. file }
    shim.set(c, "n1", { clock_ms = 100 * 86400000 })
    shim.set(c, "n2", { clock_ms = -100 * 86400000 })
    c:start()
    local function status(name, seconds)
      local token = secret.token(file, "read", "reader", os.time() + seconds)
      return c:http(
        name,
        "GET",
        "/v1/status",
        nil,
        { headers = { authorization = "Bearer " .. token } }
      ).status
    end
    for _, leader in ipairs { "n1", "n2" } do
      assert.equal(
        0,
        (
          cluster.moonclave(
            "member",
            "transfer",
            leader,
            "--addr=" .. c:address "n3",
            c.flags[1]
          )
        )
      )
      for _, name in ipairs(c.names) do
        cluster.eventually(
          name .. " knows the time",
          function() return status(name, 3600) == 200 and status(name, -3600) == 401 end
        )
      end
    end
  end)
end)
