-- Which differences between two versions' writes the dry run of a deploy shows.
local caches = require "moonclave.cli.rows.cache"
local collections = require "moonclave.base.collections"
local commands = require "moonclave.cli.deploy.calls.commands"
local fsm = require "moonclave.fsmcore"
local limits = require "moonclave.cli.deploy.calls.sample"
local masks = require "moonclave.cli.deploy.report.mask"
local writes = require "moonclave.cli.deploy.calls.writes"

local APP = [[
local fsm = { version = 1, commands = {}, sql = { tables = {} } }
local tags = require("moonclave.types").map "any"
fsm.sql.tables.notes = { columns = { id = "integer", tags = tags }, key = { "id" } }
function fsm.init() return { users = { ann = { paid = 1, is_new = true } }, orders = {} } end
function fsm.commands.pay(state, args)
  local user = state.users[args.user] or error { code = "unknown" }
  user.paid, user.is_new = user.paid + args.amount, nil
end
function fsm.commands.order(state, args, ctx)
  for _, item in ipairs { "book", "pen" } do
    state.orders[ctx.new_id()] = { item = item, count = #item }
  end
  ctx.sql.put("notes", { id = args.note, tags = { size = 2 } })
  state.failure = select(2, pcall(function() error "late" end))
end
return fsm]]
local LAST = { index = 10, term = 1, time = 10, seed = 1, fence_offset = 70000 }
local CALLS = {
  { "pay", { user = "ann", amount = 2 } },
  { "order", { note = 1 } },
  { "order", { note = 2 } },
  { "pay", { user = "ann", amount = 3 } },
}

-- Takes texts of the app and their replacements. Returns what the dry run says about the writes.
local function shown(...)
  local source, edit = APP, { ... }
  for i = 1, #edit, 2 do
    assert(source:find(edit[i], 1, true), edit[i])
    source = source:gsub(edit[i]:gsub("%p", "%%%0"), { [edit[i]] = edit[i + 1] })
  end
  local deploy = { old = fsm.new(), new = fsm.new(), migrated = 0 }
  deploy.running, deploy.bundle =
    fsm.bundle { ["fsm.lua"] = APP }, fsm.bundle { ["fsm.lua"] = source }
  assert.equal("ok", (deploy.old:load(deploy.running)))
  assert.equal("ok", (deploy.new:load(deploy.running)))
  assert.same({ "ok" }, { (deploy.new:upgrade(deploy.bundle, LAST)) })

  local calls = {}
  for i, call in ipairs(CALLS) do
    local entry = collections.merge(collections.merge({}, LAST), { index = LAST.index + i })
    calls[i] = { name = call[1], arguments = call[2], entry = entry }
  end
  local job = { cache = caches.new(), mask = masks.OFF }
  job.writes = writes.begin(deploy, {})
  local texts = {}
  for i, one in ipairs(commands.try(calls, collections.merge(job, deploy)).writes) do
    texts[i] = one.name .. " " .. one.text
  end
  return texts
end

describe("the comparison of two versions' writes", function()
  local total_s, keys_max = limits.TOTAL_S, writes.KEYS_MAX
  before_each(function() limits.TOTAL_S = math.huge end)
  after_each(function()
    limits.TOTAL_S, writes.KEYS_MAX = total_s, keys_max
  end)

  local function migration(code)
    return "version = 1, ",
      ("version = 2, migrate = function(s) %s return s end, "):format(code)
  end

  it("shows a difference once, with the command that has made it", function()
    assert.same(
      { "pay state.users.ann.paid  3 -> 3.0" },
      shown("args.amount", "args.amount / 1")
    )
    assert.same({ "order notes[1].tags.size  2 -> 3" }, shown("size = 2", "size = 3"))
  end)

  it("tells a field that is no longer deleted from a new field", function()
    assert.same(
      { "pay state.users.ann.is_new  nil -> true" },
      shown("amount, nil", "amount, true")
    )
    assert.same({}, shown("  user.paid,", "  user.last = 1 user.paid,"))
    assert.same({}, shown("size = 2", "size = 2, colour = 1"))
  end)

  it("finds a bug beside a new field, also if the migration adds that", function()
    local expected = { "pay state.users.ann.paid  3 -> -1" }
    assert.same(
      expected,
      shown("+ args", "- args", "  user.paid,", "  user.last = 1 user.paid,")
    )
    assert.same(expected, shown("+ args", "- args", migration "s.users.ann.last = 0"))
  end)

  it(
    "expects other values where the migration has converted them",
    function()
      assert.same(
        {},
        shown("args.amount", "100 * args.amount", migration "s.users.ann.paid = 100")
      )
    end
  )

  it(
    "ignores the order of new ids and the lines in messages, but not what has an id",
    function()
      assert.same({}, shown('"book", "pen"', '"pen", "book"', "local tags", "\n\nlocal tags"))
      assert.same({}, shown("  for _, item", "  ctx.new_id() for _, item"))
      assert.equal("order state.orders[70000].count  4 -> 3", shown("#item", "7 - #item")[1])
    end
  )

  it(
    "does not blame the writes if only one version accepts a call",
    function() assert.same({}, shown("  local user", "  assert(args.amount > 2) local user")) end
  )

  it("still finds a difference once the state has been walked too often", function()
    writes.KEYS_MAX = 0
    assert.same(
      { "a command state.orders[70000].count  4 -> 5" },
      shown("#item", "#item + 1", migration "s.users.ann.last = 0")
    )
  end)
end)
