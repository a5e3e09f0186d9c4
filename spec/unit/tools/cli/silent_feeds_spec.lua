-- The finding of `moonclave check` about a delete that a feed does not mention. In each app, a line
-- that ends with the comment `--!` must be reported, and no other line.
local analyser = require "moonclave.cli.check.analyser"
local fsm = require "moonclave.fsmcore"

local HEAD = ([[local fsm = require "moonclave.fsm" { version = 1 }
local function child(parent, on_delete)
  local up = parent and { type = "integer?", references = parent, on_delete = on_delete }
  return { columns = { id = "integer", up = up }, key = { "id" } }
end
fsm.sql.tables = { top = child(), middle = child("top", "cascade"), other = child(),
  low = child("middle", "cascade"), loose = child("top", "set_null") } ]]):gsub("\n", " ")

local function check(source)
  local files, machine = { ["fsm.lua"] = HEAD .. source .. "\nreturn fsm" }, fsm.new()
  assert.equal("ok", machine:restore_begin((fsm.bundle(files))))
  local expected, found, number = {}, {}, 0
  for line in source:gmatch "([^\n]*)\n?" do
    number = number + 1
    expected[#expected + 1] = line:find "%-%-!$" and number or nil
  end
  for i, one in ipairs(analyser.apply({ machine = machine, files = files }, "deletions")) do
    found[i] = one.line
  end
  assert.same(expected, found)
end

local DELETES = [[
  local LOW, OTHER = "low", "other"
  function fsm.commands.run(state, args, ctx)
    local sql = ctx.sql
    ctx.sql.delete("low", args) --!
    sql.delete(LOW, "all") --!
    moonclave.try(ctx.sql.delete, "low", args) --!
    ctx.sql.delete("top", args) --!
    ctx.sql.delete(args.table, args.key) --!
    local delete = ctx.sql.delete --!
    ctx.sql.delete(args.table, args.key) -- check: ignore
    ctx.sql.delete(OTHER, args)
    pcall(sql.delete, "loose", args)
    ctx.sql.put("low", args)
    state.delete("low")
  end]]

describe("the rule about deletions", function()
  it("reports each delete that can reach the table of a feed, also by a cascade", function()
    check('fsm.feed("f", { table = "low" })' .. DELETES)
    check('fsm.feed("f", { table = "low", where = "id > 0 -- a comment" })' .. DELETES)
  end)

  it("accepts a feed that says whether it reports deletions", function()
    for _, choice in ipairs { "true", "false" } do
      local feed = ('fsm.feed("f", { table = "low", deletions = %s })'):format(choice)
      check(feed .. DELETES:gsub("%-%-!", ""))
    end
  end)

  it(
    "accepts a delete that only sets a column to NULL",
    function()
      check [[fsm.feed("f", { table = "loose" })
      function fsm.commands.run(_, args, ctx) ctx.sql.delete("top", args) end]]
    end
  )

  it(
    "knows a module's table by the name that the module uses",
    function()
      check [[fsm.feed("f", { table = "book_pages" })
      fsm.use("book", { sql = { tables = { pages = child() } }, commands = {
        tear = function(_, args, ctx) ctx.sql.delete("pages", args) end, --!
      } })]]
    end
  )
end)
