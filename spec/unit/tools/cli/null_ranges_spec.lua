-- The search for a `to` without a `from` on an optional column, in an app's source.
local analyser = require "moonclave.cli.check.analyser"
local fsm = require "moonclave.fsmcore"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function files()
  return {
    key = { "id" },
    columns = { id = "integer", owner = "string", ends = "integer?", name = "string?" },
    indexes = {
      by_end = { "ends" },
      by_name = { "name" },
      by_owner = { "owner", "ends" },
      dated = { "ends", where = { ends = { except = null } } },
    },
  }
end
fsm.sql.tables.files = files()
fsm.use("m", { sql = { tables = { own = files() } } })
function fsm.commands.run(_, args, ctx)
  %s
end
return fsm]]

local function find(code)
  local files, machine = { ["fsm.lua"] = APP:format(code) }, fsm.new()
  assert.same({ "ok" }, { machine:load(fsm.bundle(files), {}, { index = 1, term = 1 }) })
  return analyser.apply({ machine = machine, files = files }, "ranges")
end

describe("a range that may meet rows without a value", function()
  for _, code in ipairs {
    'ctx.sql.range("files.by_end", "all", { to = ctx.time })',
    'ctx.sql.range("files.by_end", "all", { to = ctx.time, reverse = true, limit = 5 })',
    'ctx.sql.range("files.by_end", "all", { to = ctx.time, after = args.row })',
    'ctx.sql.range("files.by_end", "all", { from = nil, to = 5 })',
    'ctx.sql.range("files.by_end", "all", { from = -math.huge, to = 5 })',
    'ctx.sql.range("files.by_end", "all", { from = args.from or -math.huge, to = 5 })',
    'ctx.sql.range("files.by_owner", { owner = args.owner }, { to = ctx.time })',
    'ctx.sql.range("files.by_owner", args.prefix, { column = "ends", to = ctx.time })',
    'ctx.sql.range("own.by_end", "all", { to = ctx.time })',
    'local INDEX, due = "files.by_end", { to = 5 } ctx.sql.range(INDEX, "all", due)',
    'local due = { limit = 9 } due.to = 5 ctx.sql.range("files.by_end", "all", due)',
    'local range = ctx.sql.range range("files.by_end", "all", { to = 5 })',
  } do
    it("is found in " .. code, function()
      local found = find(code)
      assert.same({ 1, 17, "null in range" }, { #found, found[1].line, found[1].rule })
      assert.matches("ends is optional.*`from = 0`.*`from = null`", found[1].text)
    end)
  end

  it(
    "is told the lowest value of its column's type",
    function()
      assert.matches(
        '`from = ""`',
        find('ctx.sql.range("files.by_name", "all", { to = "k" })')[1].text
      )
    end
  )

  for _, code in ipairs {
    'ctx.sql.range("files.by_end", "all", { from = 0, to = ctx.time })',
    'ctx.sql.range("files.by_end", "all", { from = null, to = ctx.time })',
    'ctx.sql.range("files.by_end", "all", { from = args.from or 0, to = ctx.time })',
    'ctx.sql.range("files.by_end", "all", { from = ctx.time })',
    'ctx.sql.range("files.by_end", "all", { to = math.huge })',
    'ctx.sql.range("files.by_end", "all")',
    'ctx.sql.range("files.by_end", "all", args.options)',
    'ctx.sql.range("files.by_end", { ends = null }, { to = 9 })',
    'ctx.sql.range("files.dated", "all", { to = ctx.time })',
    'ctx.sql.range("files.by_owner", "all", { to = "k" })',
    'ctx.sql.range("files", "all", { to = 9 })',
    'local due = { to = 5 } due.from = 0 ctx.sql.range("files.by_end", "all", due)',
    'range(args.map, { to = 5 }) args.range(args.name, "all", { to = 5 })',
    'ctx.sql.range("files.by_end", "all", { to = 5 }) -- check: ignore',
  } do
    it("is not found in " .. code, function() assert.same({}, find(code)) end)
  end
end)
