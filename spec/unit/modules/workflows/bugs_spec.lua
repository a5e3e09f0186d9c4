-- An uncaught bug suspends a workflow. A rejection, a cancel or an outage compensates it.
local problems = require "support.units.problems"
local shell = require "support.shell"
local sim = require "moonclave.sim"
local workflows = require "support.units.workflows"

local APP = [[
fsm.sql = { tables = {
  a = {
    key = { "id" }, columns = { id = "integer", v = "integer" },
    indexes = { by_v = { "v", unique = true } },
  },
  b = { key = { "id" }, columns = { id = "integer", a = { type = "integer", references = "a" } } },
}, queries = { large = "SELECT hex(zeroblob(:bytes)) AS text FROM json_each('[1,2,3,4,5,6]')" } }
fsm.declare.large = { arguments = { bytes = "integer?" } }
fsm.declare.strict = not FIXED and { arguments = { n = "integer" } } or nil
function fsm.commands.strict() end
function fsm.commands.work(_, args, ctx)
  if FIXED then return end
  ctx.sql.put("a", { id = 1, v = 1 })
  ctx.sql.put("b", { id = 1, a = 1 })
  if args.sql then return ctx.sql[args.sql](args.table, args.row) end
  if args.nested then return fsm.command(args.nested, {}) end
  error(args.raises)
end
local function follow(flow, plan)
  local parts = {}
  for i, part in ipairs(plan.parts or {}) do
    parts[i] = function() return follow(flow, part) end
  end
  if plan.kind == "caught" then return select(2, pcall(parts[1])).code end
  if plan.kind == "tried" then return select(2, moonclave.try(parts[1])).code end
  if plan.kind == "typo" then return plan.missing.field end
  if parts[1] then return (flow[plan.kind](flow, parts)) end
  return flow[plan.kind](flow, plan.name, plan.input, plan.options)
end
flows.define.part = follow
function flows.define.main(flow, plan)
  flow:command("note", { text = "charge" })
  flow:add_compensation("note", { text = "refund" })
  flow:sleep(1)
  return follow(flow, plan)
end
function fsm.commands.undo(state) table.insert(state.notes, "undo") end]]

local API = [[
local cluster = require "moonclave.cluster"
return { actions = { act = function(input, call)
  print("key=" .. call.key)
  sleep(input.ms or 0)
  if FIXED or input.works then return true end
  if input.name then return cluster.command(input.name, input.input) end
  if input.raises then error(input.raises) end
  return input.unstorable and print or input.missing.field
end } }]]

local function command(name, input)
  return { kind = "command", name = name, input = input or {} }
end
local function sql(verb, name, row)
  return command("work", { sql = verb, table = name, row = row })
end
local function group(kind, ...) return { kind = kind, parts = { ... } } end
local function child(plan) return { kind = "child", name = "part", input = plan } end
local function call(input)
  local options = { attempts = 1, compensation = "undo" }
  return { kind = "call", name = "act", input = input or {}, options = options }
end

local OUTAGE = call { raises = { code = "down", status = 503 } }
local COMMANDS = {
  ["a missing argument"] = command "strict",
  ["an unknown argument"] = command("strict", { n = 1, m = 1 }),
  ["arguments that are not a table"] = command("strict", 1),
  ["wrong arguments of a nested command"] = command("work", { nested = "strict" }),
  ["a missing nested command"] = command("work", { nested = "gone" }),
  ["a Lua error in a nested command"] = command("work", { nested = "work" }),
  ["a duplicate key"] = sql("insert", "a", { id = 1 }),
  ["a duplicate in an index"] = sql("put", "a", { id = 2, v = 1 }),
  ["a missing parent"] = sql("put", "b", { id = 2, a = 2 }),
  ["deleting a parent"] = sql("delete", "a", { id = 1 }),
}
local BUGS = {
  ["a Lua error in an action"] = call(),
  ["a result that cannot be stored"] = call { unstorable = true },
  ["a missing command in an action"] = call(command "gone"),
  ["a bug in a child"] = child(call()),
  ["a bug in a race"] = group("first", call(), { kind = "wait", name = "never" }),
  ["bugs in parallel calls"] = group(
    "all",
    call(),
    call { ms = 100 },
    call { ms = 300, works = true },
    call { ms = 500 }
  ),
}
for title, plan in pairs(COMMANDS) do
  BUGS[title], BUGS[title .. " in an action"] = plan, call(plan)
end

describe("a workflow", function()
  local c

  local function deploy(is_fixed)
    local folder <close>, head = shell.folder(), ("local FIXED = %s; "):format(is_fixed)
    local options = '{ keep_ms = 20000, selects = { "large" } }'
    shell.write(folder.path .. "/fsm.lua", workflows.source(head .. APP, options))
    shell.write(folder.path .. "/api.lua", head .. API)
    if not c then return sim.cluster { app = folder.path, nodes = 1 } end
    assert(c:deploy(folder.path))
    c:run(3)
  end

  local function start(plan, id)
    assert(c:command("flows.start", { id = id or "w", name = "main", input = plan }))
    c:run(2)
  end

  local function get() return c:query("flows.get", { id = "w" }) end
  local function outcome() return get().status .. ": " .. table.concat(c:query "notes", " ") end
  local function listed() return assert(c:query("$failures", { kind = "flows" })).items end

  local function operate(action, id)
    assert(c:command("$failures." .. action, { kind = "flows", id = id or "w" }))
    c:run(2)
  end

  local function keys()
    local log, found = c:log(), {}
    for one in (type(log) == "table" and table.concat(log, "\n") or log):gmatch "key=(%x+)" do
      found[#found + 1] = one
    end
    return found
  end

  before_each(function() c = deploy(false) end)
  after_each(function()
    c:close()
    c = nil
  end)

  for title, plan in pairs(BUGS) do
    it(("is suspended by %s, and continues after a correction"):format(title), function()
      start(plan)
      assert.equal("flows.suspended 1", (problems.of(c)))
      assert.matches('^%l+ "%l+" failed: ', listed()[1].error)
      deploy(true)
      if not COMMANDS[title] then -- The action has no attempts left.
        assert(c:retry "flows" == 1)
        c:run(2)
      end
      assert.same({ "done: charge", {} }, { outcome(), listed() })
    end)
  end

  it("is suspended by a SELECT with wrong arguments or too many rows", function()
    for _, bytes in ipairs { "many", 30000, 450000 } do
      start({ kind = "select", name = "large", input = { bytes = bytes } }, "w" .. bytes)
    end
    assert.equal("flows.suspended 3", (problems.of(c)))
  end)

  it("is listed while it retries an action, and continues after a correction", function()
    start { kind = "call", name = "act", input = {} }
    c:run(130)
    assert.equal("running: charge", outcome())
    assert.matches("^still retrying the action act: .*field 'missing'", listed()[1].error)
    assert.equal(#keys(), listed()[1].count)
    deploy(true)
    for _ = 1, 8 do -- The pause lasts up to 75 s, and an ended workflow expires after 20 s.
      if get().status == "running" then c:run(10) end
    end
    assert.same({ "done: charge", {} }, { outcome(), listed() })
  end)

  it("skips the pause of a failing action for a retry, and cannot be dismissed", function()
    local slow = { kind = "call", name = "act", input = {}, options = { retry_ms = 600000 } }
    start(group("all", slow, { kind = "wait", name = "never" }))
    assert.matches("still retrying.* flows.cancel", select(2, c:dismiss "flows").message)
    deploy(true)
    assert.equal(1, #listed())
    operate "retry"
    assert.same({ "running: charge", 2, {} }, { outcome(), #keys(), listed() })
  end)

  it("is listed while it retries a compensation", function()
    local plan = command("note", { text = "step" })
    plan.options = { compensation = "act" }
    start(group("all", plan, command("work", { raises = { code = "no" } })))
    assert.equal("compensating: charge step", outcome())
    assert.matches("^still retrying the action act: ", listed()[1].error)
  end)

  it("is not listed while it waits for the end of an outage", function()
    start { kind = "call", name = "act", input = OUTAGE.input }
    assert.same({ "running: charge", {} }, { outcome(), listed() })
  end)

  it("repeats a faulty action only for a retry, and with the same key", function()
    start(call())
    c:run(130)
    assert.equal(1, #keys())
    operate "retry"
    assert.same({ keys()[1], keys()[1] }, keys())
    assert.equal("suspended: charge", outcome())
  end)

  it("compensates faulty actions after a cancel, and does not repeat them", function()
    start(group("all", call(), call { ms = 100 }))
    assert(c:command("flows.cancel", { id = "w" }))
    c:run(2)
    assert.matches(": charge undo undo refund$", outcome())
    assert.same({ 2, 0, {} }, { #keys(), c:query("flows.counts").calls, listed() })
  end)

  it("is compensated and listed if a bug follows the rejection of another branch", function()
    start(group("all", call { ms = 500 }, call { raises = { code = "declined" } }))
    assert.same({ "failed: charge undo refund", 1 }, { outcome(), #listed() })
    assert.matches("^given up after a bug: .*missing", listed()[1].error)
  end)

  it("is suspended by a bug in a compensation, and completes it after a correction", function()
    local plan = command("note", { text = "step" })
    plan.options = { compensation = { name = "act", attempts = 1 } }
    start(group("all", plan, command("work", { raises = { code = "no" } })))
    assert.equal("suspended: charge step", outcome())
    deploy(true)
    operate "retry"
    assert.equal("failed: charge step refund", outcome())
  end)

  it("can catch the rejection of a constraint", function()
    start(group("caught", COMMANDS["a duplicate key"]))
    assert.equal("duplicate", get().result)
  end)

  it("catches a failed call with moonclave.try, but not a mistake in its own lines", function()
    start(group("tried", OUTAGE))
    assert.equal("call_failed", get().result)
    start(group("tried", { kind = "typo" }), "typo")
    assert.matches("field 'missing'", listed()[1].error)
  end)

  it("cannot catch a bug, also around a race", function()
    start(group("caught", BUGS["a bug in a race"]))
    assert.equal("suspended: charge", outcome())
  end)

  for _, code in ipairs { "declined", "duplicate", "bad_request" } do
    it(("is compensated after the app's own rejection with %s"):format(code), function()
      start(command("work", { raises = { code = code } }))
      assert.same({ "failed: charge refund", {} }, { outcome(), listed() })
    end)
  end

  it("is compensated after a rejection that has a field named select", function()
    start(command("work", { raises = { code = "sold_out", select = "another seat" } }))
    assert.equal("failed: charge refund", outcome())
  end)

  it("is compensated after an outage, and is listed until it is dismissed", function()
    start(command "strict", "a")
    start(child(OUTAGE))
    assert.equal("failed: charge charge undo refund", outcome())
    start(command "strict", "b")
    c:run(30)
    assert.matches("flows.failed 1", (problems.of(c)))
    assert.matches("^compensated.* down$", listed()[3].error)
    deploy(true)
    assert.equal(1, #listed())
    operate "dismiss"
    c:run(30)
    assert.same({ "", {} }, { (problems.of(c)), listed(), (get()) })
  end)

  it("starts again after an outage only with flows.rerun and its id", function()
    start(OUTAGE)
    deploy(true)
    local advice = "again with flows.rerun.* uses new idempotency keys"
    assert.matches(advice, select(2, c:retry "flows").message)
    assert(c:command("flows.retry", { name = "main" }))
    c:run(2)
    assert.same({ "failed: charge undo refund", 1 }, { outcome(), #listed() })
    assert(c:command("flows.rerun", { id = "w" }))
    c:run(2)
    assert.same({ "done: charge undo refund charge", {} }, { outcome(), listed() })
  end)
end)
