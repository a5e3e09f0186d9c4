-- Level 4 has other rules for fills, dormant columns and timers. It must take over whatever a real
-- cluster of level 3 has left half done.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local programs = require "support.upgrades.programs"
local releases = require "support.releases"
local services = require "support.upgrades.service"
local shell = require "support.shell"

local NEW, RELEASE = cluster.program, releases.first_with(3)
local ROWS = 1200

-- A timer of `bill` sets itself again until `open` is called, so it is always about to be due.
local BASE = [[
local fsm = require "moonclave.app" { version = 1 }
local columns, commands = { id = "integer", euros = "integer" }, fsm.commands
fsm.sql = {
  tables = { items = { key = { "id" }, columns = columns } },
  queries = { items = "SELECT * FROM items ORDER BY id" },
}
function fsm.init() return { rung = {} } end
function fsm.queries.rung(state) return state.rung end
function commands.open(state) state.is_open = true end
function commands.update(_, args, ctx) ctx.sql.update("items", { id = args.id }, args.set) end

local function ringer(command)
  return function(state, args, ctx)
    if not state.is_open then return ctx.after(500, command, args) end
    local name = args.name .. (args.plan or "")
    state.rung[name] = (state.rung[name] or 0) + 1
  end
end
commands.bill, fsm.arguments.bill = ringer "bill", { name = "string" }
]]

-- A rollback makes all of this dormant, except for the first timer of `prepare`.
local WIDE = [[
columns.note = "string?"
columns.label =
  { type = "string?", fill_from = { "euros" }, fill = function(row) return "L" .. row.euros end }
commands.wake, fsm.arguments.bill.plan = ringer "wake", "string"
function commands.tick(state) state.rung.repeated = state.is_open end

function commands.prepare(state, args, ctx)
  for id = 1, args.rows do
    ctx.sql.put("items", { id = id, euros = id, note = "N" .. id, label = id == 2 and "own" or nil })
  end
  ctx.after(1, "bill", { name = "plain" })
  ctx.after(1, "bill", { name = "plan_", plan = "gold" })
  ctx.after(1, "wake", { name = "woken" })
  state.ids = { ctx.every(1000, "tick"), ctx.after(86400000, "wake", { name = "too early" }) }
end

function commands.cancel(state, _, ctx)
  return { ctx.cancel(state.ids[1]), ctx.cancel(state.ids[2]) }
end
]]

-- This fill stops at the row with the given id.
local CENTS = [[
columns.cents = { type = "integer?", fill_from = { "euros" } }
function columns.cents.fill(row) return row.id ~= %d and row.euros * 100 or error "not yet" end
]]

local function write_app(service, text)
  local path = service.cluster.folder .. "/fsm.lua"
  shell.write(path, BASE .. text .. "return fsm")
  return path
end

local function await_failures(service, program, expected)
  cluster.eventually("the failed work is " .. expected, function()
    local kinds = {}
    for i, found in ipairs(json.decode(service:must(program, "failures", "--json")).kinds) do
      kinds[i] = found.kind
    end
    table.sort(kinds)
    return table.concat(kinds, " ") == expected, table.concat(kinds, " ")
  end)
end

local function leave_work(service, old)
  service:must(old, "deploy", write_app(service, WIDE), "--yes")
  service:request("command/prepare", { rows = ROWS })
  service:must(old, "rollback", "--yes", "--force")
  service:must(old, "deploy", write_app(service, CENTS:format(700)), "--yes", "--force")
  await_failures(service, old, "fill:items.cents")
  service:request("command/update", { id = 2, set = { cents = 7 } })
  service:request("command/update", { id = 900, set = { cents = 9 } })
  -- At level 3, this clears the dormant label, and the cents follow.
  service:request("command/update", { id = 3, set = { euros = 5 } })
  service:call("query/rung", nil, "n1")
  local dormant = service:status("n1").dormant
  assert.same({ items = { "label", "note" } }, dormant.columns)
  assert.same({ bill = 1, tick = 1, wake = 2 }, dormant.timers)
end

local function expected_rows()
  local rows = {}
  for id = 1, ROWS do
    rows[id] = { id = id, euros = id, cents = id * 100, note = "N" .. id, label = "L" .. id }
  end
  rows[2].label, rows[2].cents, rows[900].cents = "own", 7, 9
  rows[3].euros, rows[3].cents, rows[3].label = 5, 500, "L5"
  return rows
end

-- Changes inputs on both sides of the fill's position, brings everything back, and audits it.
local function finish_work(service)
  await_failures(service, NEW, "fill:items.cents timer:bill timer:tick timer:wake")
  local rows = expected_rows()
  for _, id in ipairs { 1, 2, 900, 901 } do
    service:request("command/update", { id = id, set = { euros = -1 } })
    rows[id].euros = -1
  end
  service:must(NEW, "deploy", write_app(service, WIDE .. CENTS:format(0)), "--yes")
  service:request "command/open"
  for _, kind in ipairs { "timer:bill", "timer:wake" } do
    service:must(NEW, "failures", kind, "--retry", "--all", "--yes")
  end
  cluster.eventually("the timers have run", function()
    local rung = service:call "query/rung"
    return rung.plain and rung.plan_gold and rung.woken and rung.repeated, json.encode(rung)
  end)
  for _, name in ipairs(service.cluster.names) do
    cluster.eventually(name .. " has filled all rows", function()
      local status = service:status(name)
      return not status.tables_fills and not status.dormant
    end)
    assert.same(rows, service:call("query/items", nil, name))
  end
  assert.same({ true, true }, service:call "command/cancel")
  assert.same(
    { plain = 1, plan_gold = 1, woken = 1, repeated = true },
    service:call "query/rung"
  )
  service:check_agreement()
end

describe(
  "an unfinished fill, and dormant columns and timers of release 0.5.0 #extra",
  function()
    if not programs.has_commit(RELEASE.commit) then
      return pending("git lacks the commit " .. RELEASE.commit .. "; use a full clone")
    end

    local old
    lazy_setup(function() old = programs.of_commit(RELEASE.commit) end)

    cluster.it("lose nothing in an upgrade, or when their backup is restored", function()
      local service <close> = services.new(old, {})
      local c = service.cluster
      local backup = c.folder .. "/backup"
      local function names_fills(text)
        assert.matches("their inputs: items.cents, items.label (dormant). ", text, 1, true)
      end
      c.app = write_app(service, "")
      c:start()
      leave_work(service, old)
      service:must(old, "backup", backup)

      names_fills(service:must(NEW, "upgrade", "check"))
      for _, name in ipairs(c.names) do
        service:restart(name, NEW)
      end
      service:must(NEW, "upgrade", "finalize", "--yes")
      c:kill "n1"
      c:start "n1"
      finish_work(service)

      names_fills(service:must(NEW, "restore", backup, "--yes"))
      c:kill "n2"
      c:start "n2"
      finish_work(service)
    end)
  end
)
