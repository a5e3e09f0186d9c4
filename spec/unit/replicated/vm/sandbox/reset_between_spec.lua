-- The libraries in fsm.reset_after_each_call are also reset between the pieces of background work
-- that share one entry of the log.
local fsm = require "native.machine"

local LIBRARY = [[
local M, n, seen = {}, 0, {}
function M.count() n = n + 1 seen[n] = true return n + #seen - 1 end
return M]]

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows, lib = fsm.use("flows", require "moonclave.workflows"), require "lib"
local t = { key = { "id" }, columns = { id = "integer" } }
fsm.reset_after_each_call, fsm.sql = { "lib" }, { tables = { t = t } }
function fsm.init() return { notes = {} } end
function fsm.commands.note(state) table.insert(state.notes, lib.count()) end
function fsm.commands.run(_, code, ctx)
  return load("local fsm, ctx, lib = ... " .. code)(fsm, ctx, lib)
end
function fsm.queries.notes(state) return state.notes end
function flows.define.letter(flow) return flow:call("send", lib.count()) + lib.count() end
function flows.define.undone(flow)
  flow:add_compensation("note")
  flow:call "send"
end
function flows.define.charged(flow)
  flow:command "note"
  local cents = lib.count()
  flow:call("send", cents)
  flow:call("refund", cents)
end
%s
return fsm]]

describe("a library in reset_after_each_call", function()
  local machine, index

  local function bundle(more)
    return fsm.bundle { ["fsm.lua"] = APP:format(more), ["lib.lua"] = LIBRARY }
  end

  local function entry()
    index = index + 1
    return { index = index, time = index * 10 }
  end

  local function call(name, arguments)
    local code, reply = machine:apply(entry(), name, arguments)
    assert(code == "ok", code ~= "ok" and reply.message)
    return reply
  end

  local function query(name, arguments) return (select(2, machine:query(name, arguments or {}))) end

  -- Starts two workflows, and answers their calls in one command.
  local function wake_together(name, field, value)
    call("flows.start", { id = "a", name = name })
    call("flows.start", { id = "b", name = name })
    local answers = {}
    for i, taken in ipairs(call("flows.work", { actions = { "send" }, take = 2 }).calls) do
      answers[i] = { key = taken.key, token = taken.token, [field] = value }
    end
    call("flows.work", { answers = answers })
  end

  before_each(function()
    machine, index = fsm.new(), 0
    assert.same({ "ok" }, { machine:load(bundle "", {}, entry()) })
  end)

  it("is reset between workflows that wake together", function()
    wake_together("letter", "result", 0)
    assert.equal(3, query("flows.get", { id = "a" }).result)
    assert.equal(3, query("flows.get", { id = "b" }).result)
  end)

  it("is reset between the compensations of workflows that wake together", function()
    wake_together("undone", "error", { code = "no" })
    assert.same({ 1, 1 }, query "notes")
  end)

  it("suspends a workflow whose input depends on what a command did to the library", function()
    wake_together("charged", "result", 0)
    assert.matches("had the input 3, and now has 1", query("flows.get", { id = "a" }).problem)
  end)

  it("is not shared between a command and a workflow that it starts", function()
    local code = [[local before = lib.count()
      fsm.command("flows.start", { id = "a", name = "letter" })
      return { before, lib.count() }]]
    assert.same({ 1, 3 }, call("run", code))
    assert.equal(1, call("flows.work", { actions = { "send" }, take = 1 }).calls[1].input)
    assert.equal(1, call("run", "return lib.count()"))
  end)

  it("is reset between the workflows that a deploy checks", function()
    call("flows.start", { id = "a", name = "letter" })
    call("flows.start", { id = "b", name = "letter" })
    assert.equal("ok", (machine:upgrade(bundle "-- A comment.", entry())))
    machine:advance(entry())
    assert.equal(2, query("flows.counts").running)
  end)

  it("is reset between the timers of one entry", function()
    call("run", "ctx.after(0, 'note') ctx.after(0, 'note')")
    machine:advance(entry())
    assert.same({ 1, 1 }, query "notes")
  end)

  for _, kind in ipairs { "fill", "computed" } do
    it(("is reset between the rows of a column with `%s`"):format(kind), function()
      local put = "for id = %d, %d do ctx.sql.put('t', { id = id }) end"
      call("run", put:format(1, 2))
      local column =
        "t.columns.n = { type = 'integer?', %s = function() return lib.count() end }"
      assert.equal("ok", (machine:upgrade(bundle(column:format(kind)), entry())))
      assert.equal("ok", machine:build(entry()))
      call("run", put:format(3, 4))
      local read =
        "local all = {} for row in ctx.sql.range('t', 'all') do all[row.id] = row.n end"
      assert.same({ 1, 1, 1, 1 }, call("run", read .. " return all"))
    end)
  end
end)
