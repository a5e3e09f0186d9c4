-- Rollbacks to an app whose `renamed_from` names a table or a column that has data of its own.
local fsm = require "native.machine"

local APP = [[
local function new_table(from)
  return { key = { "id" }, columns = { id = "integer" }, renamed_from = from }
end
local function text(from) return { type = "string?", renamed_from = from } end
local tables = { people = new_table() }
local columns = tables.people.columns
%s
local function run(_, code, ctx) return load("local sql = ... " .. code)(ctx.sql) end
return { sql = { tables = tables }, commands = { run = run } }]]
local FORMER = "columns.fax, tables.labels = text(), new_table() "
local BOTH = FORMER .. "columns.mobile, tables.tags = text(), new_table()"
local PREVIOUS = "columns.mobile, tables.tags = text 'fax', new_table 'labels'"

describe("a rollback to an app whose former names were dormant", function()
  local machine, index

  local function app(text) return fsm.bundle { ["fsm.lua"] = APP:format(text) } end
  local function entry(flags)
    index = index + 1
    flags.index = index
    return flags
  end
  local function deploy(text, flags)
    assert.equal("ok", machine:upgrade(app(text), entry(flags)))
  end
  local function run(code) return (select(2, machine:apply(entry {}, "run", code))) end
  local function data_after_rollback()
    deploy(PREVIOUS, { keeps_data = true, is_rollback = true })
    deploy(BOTH, {})
    return run [[local person = sql.get("people", { id = 1 })
      return { mobile = person.mobile, fax = person.fax,
        tag = sql.get("tags", { id = 1 }), label = sql.get("labels", { id = 2 }) }]]
  end

  before_each(function()
    machine, index = fsm.new(), 0
    assert.equal("ok", machine:load(app(BOTH), {}, entry {}))
    run [[sql.put("people", { id = 1, mobile = "m", fax = "f" })
      sql.put("tags", { id = 1 }) sql.put("labels", { id = 2 })]]
    deploy(PREVIOUS, { keeps_data = true })
  end)

  for what, change in pairs {
    ["made its data dormant"] = "",
    ["renamed its data"] = "columns.cell, tables.marks = text 'mobile', new_table 'tags'",
    ["declared only the former names"] = FORMER,
  } do
    it("undoes a deploy that has " .. what, function()
      deploy(change, { keeps_data = true })
      local all = { mobile = "m", fax = "f", tag = { id = 1 }, label = { id = 2 } }
      assert.same(all, data_after_rollback())
    end)
  end

  it("does not replace dropped data by that of the former names", function()
    deploy("", { keeps_data = true })
    deploy("", { drops_dormant = true, dropped_names = "people.mobile tags" })
    assert.same({ fax = "f", label = { id = 2 } }, data_after_rollback())
  end)
end)
