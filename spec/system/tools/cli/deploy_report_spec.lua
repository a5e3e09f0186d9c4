-- The findings of `moonclave check` in a deploy, and what its report says about the tried calls.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = $version }
fsm.rollback = { [2] = function(state) return state end }
function fsm.init() return { done = 0 } end
function fsm.commands.finish(state) state.done = state.done + 1 end
function fsm.queries.done(state) return $done end
$fsm
return fsm]]
local API = [[
local cluster = require "moonclave.cluster"
local api = { routes = {} }
api.routes["GET /done"] = function() return 200, cluster.query "$query" end
$api
return api]]
local USUAL = { version = 1, done = "state.done", query = "done", fsm = "", api = "" }
local FINSH = 'api.routes["POST /finish"] = function() return 200, cluster.command("finsh") end'

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.matches(part, text, 1, true)
  end
end

describe("moonclave deploy", function()
  local folder, c

  -- `parts` replaces some of USUAL, and may have the text of the file `more`.
  local function write(parts)
    local function part(name) return parts[name] or USUAL[name] end
    shell.write_files(folder.path, {
      ["fsm.lua"] = FSM:gsub("%$(%l+)", part),
      ["api.lua"] = API:gsub("%$(%l+)", part),
      ["more.lua"] = parts.more or "",
    })
  end

  local function start(parts)
    write(parts)
    c = cluster.started { nodes = 1, app = folder.path }
    return c
  end

  local function tool(code, command, ...)
    return expect.exit(code, cluster.moonclave(command, "--addr=" .. c:address "n1", "-y", ...))
  end

  local function deploy(code, parts, ...)
    write(parts)
    return tool(code, "deploy", folder.path, ...)
  end

  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  cluster.it(
    "stops at an unknown global, command or query, and warns of other findings",
    function()
      local _ <close> = start {}
      for finding, parts in pairs {
        ["fsm.lua:5: stat does not exist"] = { done = "stat.done" },
        ["fsm.lua:5: math.flor "] = { done = "math.flor(state.done)" },
        ["fsm.lua:6: the app has no command `finsh`: did you mean finish?"] = {
          fsm = 'function fsm.commands.plan(s, _, ctx) return s.x and ctx.after(1, "finsh") end',
        },
        ["api.lua:3: the app has no query `don`"] = { query = "don" },
        ["api.lua:4: the app has no command `finsh`"] = { api = FINSH, more = "not Lua" },
        ["api.lua:4: there is no variable clustr"] = {
          api = "function api.stop() return api.x and clustr end",
        },
      } do
        has(
          deploy(1, parts),
          "nothing was sent: " .. finding,
          "`-- check: ignore`; --force sends"
        )
      end
      has(deploy(1, { api = FINSH }, "--skip-dry-run"), "nothing was sent: api.lua:4")
      deploy(0, { api = FINSH .. " -- check: ignore" })
      local call = { fsm = 'function fsm.commands.again() assert(fsm.command "finish") end' }
      has(deploy(0, call), "\nwarning   fsm.lua:6: fsm.command raises its errors")
      call.more = "-- changed"
      assert.not_matches("raises its errors", deploy(0, call))
    end
  )

  cluster.it("stops at a surplus argument, unless the running version has it", function()
    local _ <close> = start {}
    local fsm =
      'function fsm.commands.trim(_, _, ctx) ctx.sql.delete("t", {}, "all", { limit = 1 }) end'
    has(
      deploy(1, { fsm = fsm }),
      "nothing was sent: fsm.lua:6: ctx.sql.delete(table, key, range)"
    )
    deploy(0, { fsm = fsm }, "--force")
    deploy(0, { fsm = "\n" .. fsm })
  end)

  cluster.it("warns of a new command that hides a compensating action", function()
    local flows = 'fsm.use("flows", require "moonclave.workflows").define.pay = function(flow) '
      .. 'flow:call("charge", 1, { compensation = "refund" }) end\n'
    local hidden = flows .. "function fsm.commands.refund() end"
    local warning = "fsm.lua:7: `refund` is both a command and an action"
    local _ <close> = start { fsm = flows } -- The actions have an external worker.
    has(deploy(0, { fsm = hidden }), warning)
    assert.not_matches("is both", deploy(0, { fsm = hidden .. " -- changed" }))
    has(deploy(0, { fsm = hidden, api = "api.actions = { refund = print }" }), warning)
  end)

  cluster.it("looks for a command in the new version, and not in the running one", function()
    local _ <close> = start {}
    deploy(0, { api = FINSH, fsm = "function fsm.commands.finsh() end" })
    has(deploy(1, { api = FINSH }), "nothing was sent: api.lua:4: the app has no command")
  end)

  cluster.it("accepts an unknown name only as long as the running version has it", function()
    local _ <close> = start { api = FINSH }
    local moved = {
      fsm = "function fsm.commands.finsha() end", -- This changes the finding's suggestion.
      api = 'require "more"(api)',
      more = 'local cluster = require "moonclave.cluster"\nreturn function(api) '
        .. FINSH
        .. " end",
    }
    deploy(0, moved)
    deploy(0, { api = FINSH }, "--skip-dry-run")
    has(
      deploy(1, { api = FINSH .. "\n" .. FINSH:gsub("POST", "PUT") }),
      "api.lua:5: the app has no"
    )
    deploy(0, {})
    deploy(1, { api = FINSH })
    has(deploy(0, { api = FINSH }, "--force"), "\nforced    api.lua:4: the app has no command")
  end)

  cluster.it("does not stop a rollback to a version with an unknown name", function()
    local _ <close> = start { api = FINSH }
    deploy(0, {})
    tool(0, "rollback")
    deploy(0, { version = 2 })
    has(deploy(0, { api = FINSH }), "\nwarning   api.lua:4: the app has no command")
  end)

  cluster.it("lists the queries, routes and actions as untested", function()
    local _ <close> = start {}
    local parts = {
      fsm = 'fsm.use("flows", require "moonclave.workflows")',
      api = "local function send() end api.actions = { ship = send, mail = send }",
    }
    has(
      deploy(0, parts, "--dry-run"),
      "\nuntested  no call has succeeded here: finish\n",
      "\n          queries were not run: done, ",
      "\n          routes were not run: GET /done\n",
      "\n          actions were not run: mail, ship\n"
    )
    assert.same(
      { queries = { "done" }, routes = { "GET /done" }, actions = {} },
      json.decode(deploy(0, { fsm = "-- changed" }, "--dry-run", "--json")).untested
    )
  end)

  cluster.it("says which checks have rejected the repeated calls", function()
    local close = [[function fsm.commands.close(state, args)
      if args.early then error { code = "early" } end
      if state.is_closed then error { code = "closed", message = "it is over" } end
      state.is_closed = true
    end]]
    local _ <close> = start { fsm = close }
    for _, body in ipairs { "{}", "{}", '{"early":true}' } do
      c:http("n1", "POST", "/v1/command/close", body)
    end
    has(
      deploy(0, { fsm = close .. " -- changed" }),
      "0 succeeded, 3 rejected\nrejected  2 calls of close: closed: it is over\n"
        .. "          1 call of close: early: "
    )
  end)

  cluster.it("names the users of the old api.lua as a possible cause of a failure", function()
    local function version(user, field)
      return {
        api = ("function api.authenticate() return %s end"):format(user),
        fsm = ([[fsm.declare.greet = { access = "user" }
          function fsm.commands.greet(_, _, ctx) return ctx.user.%s:upper() end]]):format(
          field
        ),
      }
    end
    local _ <close> = start(version('{ id = "ann" }', "id"))
    local as_ann = { headers = { authorization = "Bearer ann" } }
    assert.equal('"ANN"', c:http("n1", "POST", "/v1/command/greet", "{}", as_ann).body)
    local with_team = version('{ id = "ann", team = "red" }', "team")
    has(deploy(1, with_team), "the ctx.user that the old api.lua made", "adds, use --force")
    deploy(0, with_team, "--force")
    assert.equal('"RED"', c:http("n1", "POST", "/v1/command/greet", "{}", as_ann).body)
    local only_fsm_changed = deploy(1, version('{ id = "ann", team = "red" }', "taem"))
    assert.not_matches("old api.lua", only_fsm_changed)
  end)

  cluster.it("does not show a new {} in place of an emptied object as a change", function()
    local empty = [[function fsm.commands.empty(state)
      state.map, state.list = { key = 1 }, { 1 }
      state.map.key, state.list[1] = nil, nil
    end]]
    local _ <close> = start { fsm = empty }
    assert.equal(200, c:http("n1", "POST", "/v1/command/empty", "{}").status)
    has(
      deploy(
        0,
        { fsm = empty .. " function fsm.on_deploy(state) state.map, state.list = {}, {} end" }
      ),
      "0 added, 0 removed, 1 changed",
      "~ list  [] -> {}\n"
    )
  end)
end)
