-- Removing a column, or deleting a parent row, while a backfill is unfinished.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local t = { key = { "id" }, columns = { id = "integer", old = "integer?" } }
fsm.sql = { tables = { t = t, parents = { key = { "id" }, columns = { id = "integer" } } } }
local jobs = fsm.use("jobs", require "moonclave.queue", { action = "copy" })
function fsm.commands.run(_, code, ctx) load("local sql, ctx = ... " .. code)(ctx.sql, ctx) end
%s
return fsm]]
local API = [[local cluster = require "moonclave.cluster"
return { actions = { copy = function(input) return cluster.command("copy", input) end } }]]
local WITHOUT_OLD = " t.columns.old = nil "

local c

-- Starts the cluster if there is none. Returns nothing, or why the deploy is rejected.
local function try_deploy(text, options)
  local folder <close> = shell.folder()
  shell.write(folder.path .. "/fsm.lua", APP:format(text))
  shell.write(folder.path .. "/api.lua", API)
  c = c or sim.cluster { app = folder.path, nodes = 1 }
  local _, err = c:deploy(folder.path, options or { keep_data = true })
  c:run(1)
  return err and err.message
end

local function deploy(text, options) assert.is_nil(try_deploy(text, options)) end
local function try_run(code) return (select(2, c:command("run", code)) or {}).code end
local function run(code) assert.is_nil((select(2, c:command("run", code)))) end

local function values(column)
  local list = {}
  for i, row in ipairs(assert(c:sql(("SELECT %s AS v FROM t ORDER BY id"):format(column)))) do
    list[i] = row.v or "-"
  end
  return table.concat(list, " ")
end

local function new(kind, result, options)
  local text = " t.columns.new = { type = 'integer?', %s = function(row) return %s end, %s } "
  return text:format(kind, result, options or "")
end

before_each(function()
  deploy ""
  run "for i = 1, 4 do sql.put('parents', { id = i }) sql.put('t', { id = i, old = i }) end"
end)

after_each(function()
  c:close()
  c = nil
end)

describe("removing a column during its backfill", function()
  local COPYING = [[t.columns.new = "integer?"
    function fsm.commands.copy(_, key, ctx)
      local row = ctx.sql.get("t", key)
      row.new = row.old
      ctx.sql.put("t", row)
      return true
    end
    local flows = fsm.use("flows", require "moonclave.workflows")
    function flows.define.copy(flow)
      for id = 1, 4 do flow:sleep(10000) flow:command("copy", { id = id }) end
    end
    function fsm.commands.workflow(_, _, ctx)
      flows.start { id = tostring(ctx.new_id()), name = "copy" }
    end
    function fsm.commands.queue()
      for id = 1, 4 do jobs.push { body = { id = id }, delay_ms = 10000 * id } end
    end]]

  for _, kind in ipairs { "queue", "workflow" } do
    it(("by a %s loses no value with keep_data"):format(kind), function()
      deploy(COPYING)
      c:command(kind)
      c:run(25)
      deploy(COPYING .. WITHOUT_OLD, { keep_data = true })
      c:run(25)
      assert.equal("1 2 - -", values "new")
      deploy(COPYING)
      assert.equal("1 2 3 4", values "old")
      c:command(kind)
      c:run(45)
      assert.equal("1 2 3 4", values "new")
    end)
  end
end)

describe("deleting a parent", function()
  -- The pass stops at the third row until that has a parent.
  local PARENT = "row.id == 3 and 5 or row.old"
  local DELETE = "sql.delete('parents', { id = 4 })"

  for _, kind in ipairs { "fill", "computed" } do
    for action, outcome in pairs {
      ["nil"] = { left = "1 2 5 4", code = "has_children" },
      ["'cascade'"] = { left = "1 2 5" },
    } do
      it(("waits for a first pass (%s, on_delete = %s)"):format(kind, action), function()
        deploy(new(kind, PARENT, "references = 'parents', on_delete = " .. action))
        assert.equal("index_not_ready", try_run(DELETE))
        run "sql.put('parents', { id = 5 })"
        c:run(60)
        assert.same(outcome, { code = try_run(DELETE), left = values "new" })
      end)
    end
  end

  it("does not wait in exec, or for a dormant table or column", function()
    local stuck = new("fill", PARENT, "references = 'parents', on_delete = 'cascade'")
    deploy(stuck)
    assert(c:exec("ctx." .. DELETE))
    deploy "fsm.sql.tables.t = nil"
    run "sql.delete('parents', { id = 1 })"
    deploy(stuck)
    deploy ""
    run "sql.delete('parents', { id = 2 })"
  end)

  it("does not wait for another column of the index", function()
    deploy(new("fill", "error 'stuck'") .. [[t.indexes = { both = { "old", "new" } }
      t.columns.old = { type = "integer?", references = "parents" }]])
    assert.equal("has_children", try_run(DELETE))
  end)

  it("updates a column that is computed from a reference with set_null", function()
    deploy(
      new("computed", "row.old or 0")
        .. [[
      t.columns.old = { type = "integer?", references = "parents", on_delete = "set_null" }]]
    )
    run(DELETE)
    assert.equal("1 2 3 0", values "new")
  end)
end)
