-- Jobs and workflows whose requests the cluster refuses for the moment.
local problems = require "support.problems"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local fsm = require "moonclave.app" { version = 1 }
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
function fsm.queries.look(_, _, ctx) return ctx.sql.get("t.by_v", { v = 1 }).id end
function fsm.commands.find(state, args, ctx)
  fsm.commands.note(state, args)
  return fsm.queries.look(state, args, ctx)
end
function fsm.commands.busy(state, args)
  if not state.is_repaired then error { code = args.code or "busy", status = args.status } end
  fsm.commands.note(state, args)
end
function fsm.commands.ended(state, run, ctx)
  if run.name == "hooked" then fsm.command(run.input.command, run.input) end
end
function flows.define.call(flow, input) flow:call("send", input, { attempts = 1 }) end
function flows.define.undo_call(flow, input)
  flow:add_compensation("send", input, { attempts = 1 })
  error { code = "no" }
end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
return { actions = { send = function(input)
  print("attempt of " .. input.id)
  if input.raises then error(input.raises) end
  return assert(cluster.command(input.command, input))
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

describe("an action whose request is refused", function()
  before_each(start)
  after_each(function() c:close() end)

  it("waits with growing pauses, is reported, and uses up no attempts", function()
    for _, body in ipairs {
      { id = "index", command = "find" },
      { id = "limit", command = "busy", status = 429 },
      { id = "load", command = "busy", code = "overloaded" },
    } do
      run("jobs.push", { body = body, retry_ms = 0 })
    end
    begin("call", { id = "call", command = "find" })
    begin("undo_call", { id = "undo", command = "find" })
    c:run(50)
    assert.equal(6, attempts "index")
    assert.matches("flows.refused 2, jobs.refused 3", (problems.of(c)))
    assert.matches("^index_not_ready", get("call").waits[1].failure)
    repair()
    assert.same({ index = 1, limit = 1, load = 1, call = 1, undo = 1 }, done())
    assert.same({ "done", "failed" }, { get("call").status, get("undo").status })
  end)

  it("uses up its attempts if the refusal is not the cluster's", function()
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
