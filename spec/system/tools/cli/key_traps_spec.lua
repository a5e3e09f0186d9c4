-- Mistakes with expiries, ranges and limits stop a deploy, and their advice cures them.
-- spec/unit/tools/cli/key_findings_spec.lua has the variations.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local c, q, quota = fsm.commands, fsm.queries, fsm.use("quota", require "moonclave.limiter")
%s
fsm.sql.tables.notes = { columns = { tenant = "string", user = "string", n = "integer" },
  key = { "tenant", "user", "n" } }
function fsm.init(_, ctx)
  ctx.sql.put("notes", { tenant = "t", user = "ann", n = 1 })
  local sales = {}
  for day = 1, 4 do sales[key(day, 7)] = 10 end
  return { guesses = {}, notices = {}, sales = sales }
end
function c.begin(s, _, ctx) s.guesses.k = 1 expire(s.guesses, "k", ctx.time + 9000000) end
return fsm]]

-- Each has its rule, the wrong line, a part of the advice, the cured line, and the cured result.
local TRAPS = {
  {
    "expiry",
    "function c.guess(s) s.guesses.k = (s.guesses.k or 0) + 1 end",
    "expire(t, k, time)",
    [[function c.guess(s) local time = expires(s.guesses, "k")
      s.guesses.k = (s.guesses.k or 0) + 1 expire(s.guesses, "k", time)
      return expires(s.guesses, "k") ~= nil end]],
    "true",
  },
  {
    "expiring element",
    "function c.post(s, _, ctx) table.insert(s.notices, 1) "
      .. "expire(s.notices, #s.notices, ctx.time) end",
    "ctx.new_id()",
    [[function c.post(s, _, ctx) local id = ctx.new_id()
      s.notices[id], s.notices[ctx.new_id()] = 1, 2 expire(s.notices, id, ctx.time)
      for _, notice in pairs(s.notices) do return notice end end]],
    "2",
  },
  {
    "prefix",
    'function c.mine(_, _, ctx) return ctx.sql.range("notes", '
      .. '{ tenant = "t", user = ctx.user and ctx.user.id })() end',
    "reject the call first",
    [[function c.mine(_, _, ctx) if not ctx.user then error { code = "sign_in" } end
      return ctx.sql.range("notes", { tenant = "t", user = ctx.user and ctx.user.id })() end]],
    '"sign_in"',
  },
  {
    "bound",
    "function c.days(s) return count(s.sales, { from = key(1), to = key(3) }) end",
    'key(n) .. "\\255"',
    [[function c.days(s) return { count(s.sales, { to = key(3 + 1) }),
      count(s.sales, { to = key(3) .. "\255" }), count(s.sales, { to = key(3, -math.huge) }) } end]],
    "[3,3,2]",
  },
  {
    "limit",
    "function c.send() for _, ms in ipairs { 100, 9000000 } do "
      .. 'quota.take { name = "a", limit = 9, window_ms = ms } end end',
    "its own name",
    [[function c.send(_, _, ctx) quota.take { name = "burst:a", limit = 5, window_ms = 100 }
      return quota.take { name = "hour:a", limit = 9, window_ms = 3600000 }.ends - ctx.time end]],
    "3600000",
  },
}

describe("a mistake with an expiry, a range or a limit", function()
  cluster.it("stops a deploy at its line, and the cured app gives the right result", function()
    local folder = shell.folder()
    finally(function() folder.remove() end)
    local function write(code)
      shell.write(folder.path .. "/fsm.lua", APP:format(code))
      return folder.path
    end
    local c <close> = cluster.new { nodes = 1, app = write "" }
    c:launch()
    cluster.eventually("n1 is ready", function() return c:ready "n1" end)
    local function deploy(status, code)
      local address = "--addr=" .. c:address "n1"
      return expect.exit(status, cluster.moonclave("deploy", address, "-y", write(code)))
    end

    local cured = ""
    for _, trap in ipairs(TRAPS) do
      local line = deploy(1, trap[2]):match "nothing was sent: fsm.lua:3: [^\n]*"
      assert.matches("[" .. trap[1] .. "]", line, 1, true)
      assert.matches(trap[3], line, 1, true)
      cured = cured .. trap[4] .. "\n"
    end

    deploy(0, cured)
    assert.equal(200, c:http("n1", "POST", "/v1/command/begin", "{}").status)
    for _, trap in ipairs(TRAPS) do
      local path = "/v1/command/" .. trap[4]:match "^function c%.(%w+)"
      assert.matches(trap[5], c:http("n1", "POST", path, "{}").body, 1, true)
    end
  end)
end)
