-- Code that would now stop a deploy keeps its results in an app that 1.1.0 has deployed.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local commit
for _, release in ipairs(releases.list()) do
  if release.version == "1.1.0" then commit = release.commit end
end
if not programs.has_commit(commit) then
  return pending "nodes of 1.1.0: git lacks that commit; use a full clone"
end
local OLD = programs.of_commit(commit)

local FILES = {
  ["fsm.lua"] = [[
local fsm = require "moonclave.fsm" { version = 1 }
local c, q = fsm.commands, fsm.queries
fsm.sql.tables.notes = { columns = { tenant = "string", user = "string", ends = "integer?" },
  key = { "tenant", "user" }, indexes = { by_end = { "ends" } } }
function fsm.init() return { guesses = {}, users = {}, by_email = {}, sales = {}, balance = 9 } end
function c.guess(s, _, ctx)
  s.guesses.k = 1 expire(s.guesses, "k", ctx.time + 9000000)
  s.guesses.k = s.guesses.k + 1
  return expires(s.guesses, "k") == nil
end
function c.add(s) local user = { banned = false } s.users.u = user s.by_email.u = user end
function c.ban(s) s.users.u.banned = true return s.by_email.u.banned end
function c.sell(s, day) s.sales[key(day, 7)] = 10 return count(s.sales, { to = key(day) }) end
function c.note(_, row, ctx) ctx.sql.put("notes", row) end
function c.edit(_, a, ctx) ctx.sql.update("notes", { tenant = "t", user = "bob" }, a) end
function c.pay(s, a) if a.amount > s.balance then error { code = "no" } end return "paid" end
function q.mine(_, _, ctx)
  return ctx.sql.range("notes", { tenant = "t", user = ctx.user and ctx.user.id })().user
end
function q.due(_, _, ctx) return ctx.sql.range("notes.by_end", "all", { to = 5 })().user end
function q.ends(_, _, ctx) return ctx.sql.get("notes", { tenant = "t", user = "bob" }).ends end
return fsm]],
  ["api.lua"] = [[
local cluster, json = require "moonclave.cluster", require "moonclave.json"
return { routes = {
  ["POST /pay"] = function(r) return 200, { cluster.command("pay", json.decode(r.body)) } end,
  ["PATCH /me"] = { body = { ends = "integer?" },
    handler = function(r) cluster.command("edit", r.data) return 200, { "edited" } end },
} }]],
}

-- Each has a request, its body, and the result with 1.1.0.
local CALLS = {
  { "POST /v1/command/guess", "{}", "true" },
  { "POST /v1/command/add", "{}", "null" },
  { "POST /v1/command/ban", "{}", "false" },
  { "POST /v1/command/sell", "3", "0" },
  { "POST /v1/command/note", '{"tenant":"t","user":"ann"}', "null" },
  { "POST /v1/command/note", '{"tenant":"t","user":"bob","ends":3}', "null" },
  { "POST /v1/query/mine", "{}", '"ann"' },
  { "POST /v1/query/due", "{}", '"ann"' },
  { "POST /pay", '{"amount":{"$float":"nan"}}', '["paid"]' },
  { "PATCH /me", '{"ends":null}', '["edited"]' },
  { "POST /v1/query/ends", "{}", "3" },
}

cluster.it("an app of 1.1.0 that has traps keeps its results on this program #extra", function()
  local folder <close>, program = shell.folder(), OLD
  shell.write_files(folder.path, FILES)
  local c <close> = cluster.started {
    nodes = 1,
    app = folder.path,
    wrap = function(_, _, _, words)
      return "env", { "-u", "MOONCLAVE_FORCE_START", program, table.unpack(words) }
    end,
  }
  local function state_hash()
    return cluster.eventually("the log is applied", function()
      local status = json.decode(c:status "n1" or "{}")
      return status.applied_index == status.last_index and status.state_hash
    end)
  end
  local function use_and_restart_with(next_program)
    for _, call in ipairs(CALLS) do
      local method, path = call[1]:match "(%S+) (%S+)"
      assert.equal(call[3], c:http("n1", method, path, call[2]).body:match "%S+", call[1])
    end
    local before = state_hash()
    c:kill "n1" -- It leaves no snapshot, so the next program replays the whole log.
    program = next_program
    c:start()
    assert.equal(before, state_hash())
  end

  use_and_restart_with(cluster.program)
  use_and_restart_with(OLD)
  assert.matches("fsm.lua:%d+", expect.exit(1, cluster.moonclave("check", folder.path)))
end)
