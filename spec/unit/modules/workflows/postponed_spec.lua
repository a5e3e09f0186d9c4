-- Jobs and workflows whose requests the cluster temporarily rejects.
local problems = require "support.units.problems"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local workflows = require "support.units.workflows"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local t = { key = { "id" }, columns = { id = "integer", v = "integer" }, indexes = %s }
fsm.sql = { tables = { t = t } }
fsm.use("jobs", require "moonclave.queue", { action = "send", attempts = 1 })
local flows = fsm.use("flows", require "moonclave.workflows", { on_end = "ended" })
function fsm.init() return { done = {} } end
function fsm.commands.fill(_, _, ctx)
  for i = 1, 1100 do ctx.sql.put("t", { id = i, v = math.min(i, 1099) }) end
end
function fsm.commands.repair(state, _, ctx)
  ctx.sql.delete("t", { id = 1100 })
  state.is_repaired = true
end
function fsm.commands.note(state, args) state.done[args.id] = (state.done[args.id] or 0) + 1 end
function fsm.queries.look(_, _, ctx) return ctx.sql.get("t.by_v", { v = 1099 }).id end
function fsm.commands.find(state, args, ctx)
  fsm.commands.note(state, args)
  return fsm.queries.look(state, args, ctx)
end
function fsm.commands.busy(state, args)
  if not state.is_repaired then error { code = args.code or "busy", status = args.status } end
  fsm.commands.note(state, args)
end
function fsm.commands.ended(state, run, ctx)
  if run.name == "hooked" then return fsm.command(run.input.command, run.input) end
end
function flows.define.call(flow, input) flow:call("send", input, { attempts = 1 }) end
function flows.define.undo_call(flow, input)
  flow:add_compensation("send", input, { attempts = 1 })
  error { code = "no" }
end
function flows.define.race(flow, input)
  return (flow:first {
    function()
      flow:sleep(10)
      if input.id == "query" then flow:query "look" else flow:command("find", input) end
    end,
    function() flow:wait "stop" end,
    function()
      flow:sleep(input.timeout_ms or 1e9)
      flow:command("note", { id = "late" })
    end,
  })
end
function flows.define.moves_on(flow, input)
  flow:first { function() flow:command("find", input) end, function() flow:sleep(40000) end }
  flow:wait "go"
end
function flows.define.plain(flow, input)
  flow:command("note", { id = "before" })
  flow:command("find", input)
  flow:wait "go"
end
function flows.define.undo(flow, input)
  flow:add_compensation(input.command, input)
  flow:wait "never"
end
function flows.define.hooked() end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
return { actions = { send = function(input)
  print("attempt of " .. input.id)
  if input.raises then error(input.raises) end
  local send = coroutine.wrap(input.query and cluster.query or cluster.command)
  local catch = input.catches == "all" and pcall or input.catches and moonclave.try
  catch = catch or function(f, ...) f(...) end
  catch(send, input.query or input.command, input, input.options)
end } }]]

local c

local function run(name, arguments)
  local result, err = c:command(name, arguments)
  assert.is_nil(err)
  return result
end

-- Starts a cluster whose unique index is not ready until `repair` deletes a duplicate.
local function start()
  local folder <close> = shell.folder()
  shell.write(folder.path .. "/fsm.lua", FSM:format "nil")
  shell.write(folder.path .. "/api.lua", API)
  c = sim.cluster { app = folder.path, nodes = 1 }
  run "fill"
  c:run(1)
  shell.write(folder.path .. "/fsm.lua", FSM:format "{ by_v = { 'v', unique = true } }")
  assert(c:deploy(folder.path))
  c:settle()
end

local function repair()
  run "repair"
  c:run(80)
  assert.equal("", (problems.of(c)))
end

local function done() return c:state("n1").done end

local function get(id) return assert(c:query("flows.get", { id = id })) end

local function begin(name, input)
  input = input or { id = name }
  return run("flows.start", { id = input.id, name = name, input = input })
end

local function attempts(id)
  local log = c:log()
  log = type(log) == "table" and table.concat(log, "\n") or log
  return select(2, log:gsub("attempt of " .. id, ""))
end

describe("an action whose request meets a temporary error", function()
  before_each(start)
  after_each(function() c:close() end)

  it("waits within its attempt, and is reported", function()
    for _, body in ipairs {
      { id = "index", command = "find" },
      { id = "read", query = "look" },
      { id = "limit", command = "busy", status = 429 },
      { id = "load", command = "busy", code = "overloaded" },
    } do
      run("jobs.push", { body = body, retry_ms = 0 })
    end
    begin("call", { id = "call", command = "find" })
    begin("undo_call", { id = "undo", command = "find" })
    c:run(50)
    assert.matches("flows.slow%? 2, jobs.slow%? 4", (problems.of(c)))
    repair()
    for id in ("index read limit load call undo"):gmatch "%a+" do
      assert.equal(1, attempts(id), id)
    end
    assert.same({ index = 1, limit = 1, load = 1, call = 1, undo = 1 }, done())
    assert.same({ "done", "failed" }, { get("call").status, get("undo").status })
  end)

  it("fails at its timeout, even if it catches the rejections of its requests", function()
    run(
      "jobs.push",
      { body = { id = "a", command = "find", catches = "rejections" }, timeout_ms = 9000 }
    )
    c:run(8)
    assert.equal(0, c:query("jobs.counts").dead)
    c:run(12)
    assert.equal(1, attempts "a")
    assert.matches("^index_not_ready", c:query("jobs.dead").jobs[1].failure)
  end)

  it("receives the rejection after the request's own timeout_ms", function()
    local body =
      { id = "a", command = "find", catches = "all", options = { timeout_ms = 2000 } }
    run("jobs.push", { body = body })
    c:run(3)
    assert.equal(1, c:query("jobs.counts").done)
  end)

  it("uses up its attempts if the rejection is not the cluster's", function()
    run(
      "jobs.push",
      { body = { id = "a", raises = { code = "index_not_ready", status = 503 } } }
    )
    run("jobs.push", { body = { id = "b", command = "busy", status = 500 } })
    run("jobs.push", { body = { id = "c", command = "busy" } })
    c:run(1)
    assert.equal(3, c:query("jobs.counts").dead)
  end)
end)

describe("a workflow whose step meets a temporary error", function()
  before_each(start)
  after_each(function() c:close() end)

  local function signal(id, name) run("flows.signal", { id = id, name = name }) end

  it("still sees the timeouts and signals of other branches, and a cancel", function()
    for _, id in ipairs { "timeout", "signal", "cancel", "wins", "query" } do
      begin(
        "race",
        { id = id, timeout_ms = (id == "timeout" or id == "query") and 2000 or nil }
      )
    end
    c:run(1)
    assert.matches("^index_not_ready", get("signal").waits[3].failure)
    signal("signal", "stop")
    run("flows.cancel", { id = "cancel" })
    c:run(1.5)
    assert.same(
      { 3, 3, 2 },
      { get("timeout").result, get("query").result, get("signal").result }
    )
    assert.equal("cancelled", get("cancel").status)
    c:run(40)
    assert.matches("flows.waiting 1", (problems.of(c)))
    repair()
    assert.equal(1, get("wins").result)
    assert.same({ wins = 1, late = 2 }, done())
  end)

  it("loses a race to a signal that arrives before it is tried again", function()
    begin "race"
    c:run(40)
    run "repair"
    c:settle()
    assert.equal("running", get("race").status)
    signal("race", "stop")
    assert.same({ 2, {} }, { get("race").result, done() })
  end)

  it("no longer waits for a step whose branch has lost", function()
    begin "moves_on"
    c:run(41)
    assert.equal(1, #get("moves_on").waits)
    assert.not_matches("waiting", (problems.of(c)))
  end)

  it("outside a branch keeps the commands before it, and accepts signals", function()
    begin "plain"
    for _ = 1, 5 do
      signal("plain", "go")
      c:run(1)
    end
    assert.same({ before = 1 }, done())
    repair()
    assert.same({ "done", { before = 1, plain = 1 } }, { get("plain").status, done() })
  end)

  it("waits for a compensation or on_end, and is not suspended", function()
    for _, command in ipairs { "find", "busy" } do
      begin("undo", { id = "undo_" .. command, command = command, status = 503 })
      run("flows.cancel", { id = "undo_" .. command })
      begin("hooked", { id = "end_" .. command, command = command, status = 429 })
    end
    c:run(40)
    assert.equal(0, c:query("flows.counts").suspended)
    assert.matches("flows.waiting 4", (problems.of(c)))
    repair()
    assert.same({ undo_find = 1, undo_busy = 1, end_find = 1, end_busy = 1 }, done())
    assert.same({ "cancelled", "done" }, { get("undo_busy").status, get("end_busy").status })
  end)
end)

describe("a workflow that gets past a temporary error", function()
  it("begins with the shortest pause at its next one", function()
    local app = workflows.new [[
      function fsm.commands.limited(state, _, ctx)
        if ctx.time < (state.free_at or 0) then error { code = "slow_down", status = 429 } end
        state.free_at = ctx.time + 500
      end
      function flows.define.main(flow)
        for _ = 1, 20 do flow:command "limited" end
      end]]
    app:start "w"
    for _ = 1, 20 do
      app:pass(1000)
    end
    assert.equal("done", app:get("w").status)
  end)
end)
