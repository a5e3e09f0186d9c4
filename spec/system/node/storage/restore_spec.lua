-- A cluster that is restored from a backup, or recovered from one node, continues a history whose
-- end it does not know. It must not give out numbers again that clients already hold, and it must
-- not lose the backup's settings unnoticed.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local moonclave = cluster.moonclave

local FSM = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return { text = "" } end
function fsm.commands.fences(state, _, ctx)
  ctx.after(1, "fired")
  local timer = ctx.after(3600000, "fired")
  return { id = ctx.new_id(), index = ctx.index, term = ctx.term, timer = timer }
end
function fsm.commands.fired(state, _, ctx) state.fired = ctx.index end
function fsm.commands.append(state, command) state.text = state.text .. command.text return state.text end
function fsm.commands.task(state, command, ctx) state.task = { told = command.term, term = ctx.term } end
function fsm.commands.forget(state) state.fired = nil end
function fsm.queries.all(state) return state end
return fsm
]]

local API = [[
local cluster = require "moonclave.cluster"
return { tasks = { work = function(task)
  cluster.command("task", { term = task.term })
end } }
]]

local FAST = { "--election-timeout-ms=400", "--heartbeat-ms=60" }

local app
setup(function()
  app = cluster.folder()
  cluster.write_file(app .. "/fsm.lua", FSM)
  cluster.write_file(app .. "/api.lua", API)
end)
teardown(function() cluster.remove(app) end)

local function started(nodes, flags)
  return cluster.started { nodes = nodes, app = app, flags = flags or FAST }
end

local function number(text, key) return tonumber(text:match('"' .. key .. '":(%d+)')) end

local function post(c, path, body, headers)
  local answer = assert(c:http("n1", "POST", path, body, { headers = headers }))
  return answer.body, answer.status
end

-- Every kind of number that an app can use as a fence or a revision. Waits for a task whose term
-- exceeds `after`.
local function fences(c, after)
  post(c, "/v1/command/forget", "{}")
  local given = post(c, "/v1/command/fences", "{}")
  local state = cluster.eventually("the timer and the task have run", function()
    local text = post(c, "/v1/query/all?wait=1s", "{}")
    return number(text, "fired")
      and (number(text, "told") or 0) > (after and after.task or 0)
      and text,
      text
  end)
  assert.equal(number(state, "term"), number(state, "told"))
  return {
    id = number(given, "id"),
    index = number(given, "index"),
    term = number(given, "term"),
    timer = number(given, "timer"),
    fired = number(state, "fired"),
    task = number(state, "told"),
    live = number(state, "index"),
  }
end

local function assert_far_above(before, after)
  for name, value in pairs(before) do
    assert.is_true(
      after[name] > value + 1000,
      ("%s was %d, and is now %d"):format(name, value, after[name])
    )
    assert.is_true(after[name] < 2 ^ 52, name)
  end
  assert.is_true(after.live >= after.index)
end

local function backup_of(c)
  local path = c.folder .. "/backup"
  expect.exit(0, moonclave("backup", path, "--addr", c:address "n1"))
  return path
end

local function restore(c, path, ...)
  return expect.exit(
    0,
    moonclave("restore", path, "--addr", c:address "n1", "--yes", "--release", ...)
  )
end

local function open_session(c) return number(post(c, "/v1/sessions"), "session") end

local function append(c, session, text)
  return post(
    c,
    "/v1/command/append",
    ('{"text":"%s"}'):format(text),
    { ["moonclave-session"] = session, ["moonclave-sequence"] = 1 }
  )
end

describe("fences and revisions", function()
  cluster.it(
    "continue above all those issued by the previous cluster or an earlier restore",
    function()
      local old <close> = started(1)
      for _ = 1, 2 do -- so that its term is above that of a new cluster
        old:stop "n1"
        old:start()
      end
      local path = backup_of(old)
      for _ = 1, 100 do
        post(old, "/v1/command/forget", "{}")
      end
      local before = fences(old)
      for _ = 1, 2 do
        local new <close> = started(1)
        restore(new, path)
        local after = fences(new, before)
        assert_far_above(before, after)
        new:stop "n1"
        new:start()
        before = fences(new, after)
        assert.is_true(
          before.index > after.index and before.term > after.term and before.timer > after.timer
        )
      end
    end
  )

  cluster.it("continue above those of a cluster whose export is imported #extra", function()
    local old <close> = started(1)
    for _ = 1, 2 do -- the second restore puts its numbers ahead of the clock
      restore(old, backup_of(old))
    end
    local path = old.folder .. "/export"
    expect.exit(0, moonclave("export", path, "--addr", old:address "n1"))
    local before = fences(old)
    local new <close> = started(1)
    expect.exit(0, moonclave("import", path, "--addr", new:address "n1", "--yes"))
    new:stop "n1" -- the import may have replaced what the task had written
    new:start()
    assert_far_above(before, fences(new, before))
  end)

  cluster.it(
    "continue above those of entries lost in a recovery, also on nodes that join later #extra",
    function()
      local c <close> = started(3)
      local session = open_session(c)
      fences(c)
      c:stop "n3"
      for _ = 1, 20 do
        post(c, "/v1/command/forget", "{}")
      end
      local before, lost = fences(c), {}
      for _ = 1, 20 do
        lost[open_session(c)] = true
      end
      c:kill("n1", "n2")
      expect.exit(0, moonclave("repair", "recover", c.nodes.n3.data, "--yes"))
      c:start "n3"
      expect.exit(0, moonclave("restore", "--release", "--addr", c:address "n3"))
      cluster.remove(c.nodes.n1.data)
      c:join("n1", "n3")
      cluster.eventually("n1 is ready", function() return c:ready "n1" end)
      assert_far_above(before, fences(c, before))
      for _ = 1, 60 do
        assert.is_nil(lost[open_session(c)])
      end
      assert.same({ '"kept"', 200 }, { append(c, session, "kept") })
      cluster.eventually(
        "both nodes have the same chain",
        function()
          return c:status "n1":match '"chain":"(%x+)"' == c:status "n3":match '"chain":"(%x+)"'
        end
      )
    end
  )
end)

describe("the leases of locks and jobs", function()
  local LEASES = [[
    local fsm = require "moonclave.fsm" { version = 1 }
    fsm.use("locks", require "moonclave.locks")
    fsm.use("jobs", require "moonclave.queue")
    return fsm]]

  cluster.it("cannot be renewed or completed when they come back with a restore", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", LEASES)
    local c <close> = cluster.started { nodes = 1, app = folder.path, flags = FAST }
    local function call(name, body, ...)
      return (post(c, "/v1/command/" .. name, body:format(...)))
    end
    local function acquire(owner, token)
      local body = '{"name":"l","owner":"%s","ttl_ms":600000,"token":%s}'
      return call("locks.acquire", body, owner, token or "null")
    end
    local first = number(acquire "ann", "token")
    local job = call("jobs.push", '{"body":1}')
    local taken = number(call("jobs.take", '{"lease_ms":600000}'), "token")
    local path = backup_of(c)
    call("locks.release", '{"name":"l","owner":"ann"}')
    local second = number(acquire "bob", "token")
    restore(c, path)

    assert.equal(0, number(post(c, "/v1/query/locks.holder", '{"name":"l"}'), "token"))
    assert.matches('"not_held"', acquire("ann", first))
    assert.matches('"not_held"', acquire("bob", second))
    assert.matches('"not_held"', call("locks.release", '{"name":"l","owner":"ann"}'))
    assert.matches('"held"', acquire "bob")
    local third = number(acquire "ann", "token")
    assert.is_true(third > second)
    assert.equal(third, number(acquire("ann", third), "token"))

    assert.matches('"not_taken"', call("jobs.renew", '{"id":%s,"token":%s}', job, taken))
    assert.matches('"not_taken"', call("jobs.ack", '{"id":%s,"token":%s}', job, taken))
    call("jobs.release", '{"id":%s,"token":%s}', job, taken)
    taken = number(call("jobs.take", '{"lease_ms":600000}'), "token")
    assert.equal("true", call("jobs.renew", '{"id":%s,"token":%s}', job, taken))
    assert.equal("true", call("jobs.ack", '{"id":%s,"token":%s}', job, taken))
  end)
end)

describe("a session id", function()
  cluster.it(
    "is unique across the old cluster, a new one, and two restored from one backup",
    function()
      local given = {}
      local function open_some(c)
        for _ = 1, 12 do
          local id = open_session(c)
          assert.is_nil(given[id])
          assert.is_true(id < 2 ^ 52)
          given[id] = c
        end
      end
      local old <close> = started(1)
      local path = backup_of(old)
      open_some(old)
      local one <close>, two = started(1), started(1)
      local _ <close> = two
      open_some(one)
      for _, c in ipairs { one, two } do
        restore(c, path)
      end
      for _, c in ipairs { one, two } do
        open_some(c)
      end
      for id, c in pairs(given) do
        if c ~= two then assert.matches("session_expired", (append(two, id, "x"))) end
      end
    end
  )
end)

describe("the settings of a backup", function()
  local OWN =
    { "--command-steps-max=70000000", "--idempotency-min-ms=10min", "--state-bytes-max=64MiB" }

  local function setting(c, name)
    return number(
      c:http("n1", "GET", "/v1/config").body:match('"' .. name .. '":(%b{})'),
      "value"
    )
  end

  cluster.it(
    "are reported and applied by a restore into another cluster, and survive a restart",
    function()
      local old <close> = started(1, OWN)
      local new <close> = started(1)
      local text = restore(new, backup_of(old))
      assert.matches(
        "setting:  command_steps_max becomes 70000000 as in the backup; it is 10000000",
        text
      )
      for _ = 1, 2 do
        assert.same({ 70000000, 600000, 64 << 20 }, {
          setting(new, "command_steps_max"),
          setting(new, "idempotency_min_ms"),
          setting(new, "state_bytes_max"),
        })
        post(new, "/v1/admin/snapshot")
        new:stop "n1"
        new:start()
      end
    end
  )

  cluster.it("are listed when a restore does not apply them", function()
    local old <close> = started(1, OWN)
    local path = backup_of(old)
    local new <close> = started(1, { "--state-bytes-max=32MiB" })
    assert.matches(
      "setting:  command_steps_max stays 10000000; the backup has 70000000",
      restore(new, path, "--settings=cluster")
    )
    assert.equal(10000000, setting(new, "command_steps_max"))
    assert.matches(
      '"settings":{"dropped":{"state_bytes_max":67108864},"taken":{"command_steps_max":70000000,',
      restore(new, path, "--json"),
      1,
      true
    )
    assert.equal(32 << 20, setting(new, "state_bytes_max"))

    assert.equal(
      200,
      old:http("n1", "POST", "/v1/admin/config", '{"experimental":true,"session_window":7}').status
    )
    assert.matches("setting:  session_window stays 7; the backup has 128", restore(old, path))
    restore(old, path, "--settings=backup")
    assert.equal(128, setting(old, "session_window"))
  end)
end)
