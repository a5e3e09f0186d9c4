-- The Lua checks of SELECTs. spec/search/sim/selects has one that runs under all faults.
local cluster = require "support.cluster"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = %d }
local TABLE = { columns = { n = "integer" }, key = { "n" } }
local SQL = "SELECT max(n) AS n FROM cards WHERE n >= :min"
fsm.sql = { tables = { cards = TABLE, grants = TABLE }, queries = { top = SQL } }
fsm.declare.top = { arguments = { min = { type = "integer", default = 0 } } }
function fsm.init(_, ctx) ctx.sql.put("cards", { n = 0 }) return { n = 0, ann = true } end
function fsm.commands.set(state, a) state[a[1] ] = a[2] end
function fsm.commands.grant(_, _, ctx) ctx.sql.put("grants", { n = 1 }) end
function fsm.commands.lend(state, _, ctx) state.ends = ctx.time + 2000 end
local function guard(check) fsm.sql.queries.top = { sql = SQL, check = check } end
local function is_member(state, _, ctx) return ctx.user and state[ctx.user.id] end
%s
return fsm
]]
local ANN, BOB, ROWS = { user = { id = "ann" } }, { user = { id = "bob" } }, { { n = 0 } }

local function app(folder, code, version)
  cluster.write_file(folder.path .. "/fsm.lua", APP:format(version or 1, code))
  return folder.path
end

local function start(code)
  local folder <close> = shell.folder()
  return sim.cluster { app = app(folder, code), seed = 7 }
end

local function guarded(body)
  return start(("guard(function(state, args, ctx) %s end)"):format(body))
end
local function outcome(rows, err) return err and err.code or rows end

describe("the check of a SELECT", function()
  it("allows the call only by returning true", function()
    for body, expected in pairs {
      ["return true"] = ROWS,
      ["args.min = 5 return true"] = ROWS,
      ["for _ = 1, 2e6 do end return true"] = ROWS,
      [""] = "not_allowed",
      ["return false"] = "not_allowed",
      ["error { code = 'mine' }"] = "mine",
      ["return nil, { code = 'mine' }"] = "mine",
      ["return 'no'"] = "command_failed",
      ["state.n = 1 return true"] = "command_failed",
    } do
      local c <close> = guarded(body)
      assert.same(expected, outcome(c:query "top"), body)
      assert.same(expected, outcome(c:query("top", {}, { consistency = "stale" })), body)
      local ok, rows, err = pcall(c:live "top") -- The iterator raises failures.
      assert.same(expected, ok and outcome(rows, err) or rows.code, body)
    end
  end)

  it("is evaluated for each subscriber, and again when the state changes", function()
    local c <close> = guarded "return state.public or is_member(state, args, ctx)"
    c:command("set", { "public", true })
    local ann, bob = c:live("top", {}, ANN), c:live("top", {}, BOB)
    assert.same({ ROWS, ROWS }, { ann(), (bob()) })
    c:command("set", { "public", false })
    assert.same(ROWS, c:live("top", {}, ANN)())
    assert.equal("not_allowed", outcome(bob()))
    c:command("set", { "bob", true })
    assert.same(ROWS, outcome(bob()))
  end)

  it("is evaluated again when a row or the time that it has read changes", function()
    local c <close> =
      guarded "return ctx.sql.get('grants', { n = 1 }) and ctx.time < state.ends"
    local top = c:live "top"
    assert.equal("not_allowed", outcome(top()))
    c:command "lend"
    c:command "grant"
    assert.same(ROWS, outcome(top()))
    assert.equal("not_allowed", outcome(top()))
    c:run(5)
    c:command "lend"
    c:run(5)
    assert.equal("not_allowed", outcome(c:query "top"))
  end)

  it("applies to existing subscribers when a deploy adds it", function()
    local folder <close>, code = shell.folder(), "guard(is_member)"
    local c <close> = start ""
    local bob = c:live("top", {}, BOB)
    assert.same(ROWS, outcome(bob()))
    assert(c:deploy(app(folder, code, 2)))
    assert.equal("not_allowed", outcome(bob()))
  end)

  it("applies to HTTP requests and to api.lua", function()
    local folder <close> = shell.folder()
    cluster.write_file(
      folder.path .. "/api.lua",
      [[local cluster = require "moonclave.cluster"
      return { routes = { ["GET /top"] = function()
      return 200, { select(2, moonclave.try(cluster.query, "top")).code } end } }]]
    )
    local c <close> = sim.cluster { app = app(folder, "guard(is_member)") }
    assert.equal(403, c:request({ path = "/v1/query/top" }).status)
    assert.same({ "not_allowed" }, c:request({ path = "/top" }):json())
  end)

  it("protects feeds, and gets a module's own state", function()
    local c <close> = start [[
      fsm.feed("feed", { table = "cards", check = is_member })
      fsm.use("m", { version = 1, init = function() return { bob = true } end,
        declare = { all = { arguments = {} } },
        sql = { tables = { t = TABLE },
          queries = { all = { sql = "SELECT n FROM {t}", check = is_member } } } })]]
    assert.equal(0, c:query("feed", {}, ANN)[1].n)
    assert.equal("not_allowed", outcome(c:query("feed", {}, BOB)))
    assert.same({}, outcome(c:query("m.all", {}, BOB)))
    assert.equal("not_allowed", outcome(c:query("m.all", {}, ANN)))
  end)

  it("prevents the app from loading if it is declared wrongly", function()
    for code, message in pairs {
      ["guard(nil)"] = "top.check must be a function",
      ["guard(true)"] = "top.check must be a function",
      ["guard(is_member) fsm.sql.queries.top.watch = {}"] = "top has no option `watch`: it has sql and check",
      ["SQL = nil guard(is_member)"] = "top.sql must be a string",
      ["guard(is_member) fsm.declare.top = nil"] = "declare its arguments",
    } do
      assert.error_matches(function() start(code) end, message)
    end
  end)
end)
