-- The dry run before a change of the level, in `upgrade finalize`, `upgrade check` and `restore`.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local screens = require "support.clients.screen"
local shell = require "support.shell"

local OLD, NEW = channel.level_min, channel.level_max

-- The app learns its level from the host's call of __assemble. `breaks(what)` is true at the new
-- level if BROKEN has that word. The parts named `always` fail at both levels.
local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
local metatable, level = getmetatable(fsm), nil
local assemble = metatable.__assemble
local function breaks(what) return level == NEW and ("BROKEN"):find(what) end
function metatable.__assemble(...)
  level = select(5, ...)
  if breaks "names" then fsm.commands.ring = nil end
  if breaks "tables" then fsm.sql.tables.t.columns.s = "string?" end
  return assemble(...)
end

fsm.sql = { tables = { t = { columns = { n = "integer" }, key = { "n" } } } }
fsm.use("unwell", { version = 1, review = function(_, occasion)
  if ("BROKEN"):find "review" and occasion == "deploy" then error "no review" end
  return { { code = "always", severity = "critical", message = "always unwell" } }
end })
function fsm.on_deploy(state) assert(not (state.noted and breaks "deploy"), "no deploy") end

function flows.define.order(flow)
  flow:sleep(0)
  flow:command("note", breaks "workflow" and "new" or "old")
  flow:wait "finish"
end
function flows.define.brief() assert(not breaks "start", "no start") end
function flows.define.always() error "always" end
function fsm.commands.note(state) state.noted = true end

function fsm.commands.pay() assert(not breaks "command", "no payment") end
function fsm.commands.always() error "always" end
function fsm.commands.ring(_, _, ctx)
  assert(not (breaks "timer" and ctx.sql.get("t", { n = 1 })), "no ringing")
end
function fsm.commands.plan(_, _, ctx)
  ctx.sql.put("t", { n = 1 })
  ctx.after(86400000, "ring")
  ctx.after(86400000, "always")
end
function fsm.queries.noted(state) return state.noted end
return fsm]]

local TESTING_APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
local json = require "moonclave.json"
function flows.define.order(flow)
  flow:command(json.decode_plain and "note_plain" or "note")
  flow:wait "finish"
end
function fsm.commands.note(state) state.noted = true end
function fsm.commands.note_plain() end
function fsm.commands.keep(_, value)
  local wrapped = ("["):rep(10) .. json.encode(value) .. ("]"):rep(10)
  assert(not json.decode(wrapped), "it was not too deep")
end
function fsm.queries.noted(state) return state.noted end
return fsm]]

-- Two of its computed columns depend on the limit of level 5 on nesting.
local COMPUTING_APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local json = require "moonclave.json"
local function is_readable() return json.decode(("["):rep(30) .. ("]"):rep(30)) ~= nil end
fsm.sql.tables.t = { key = { "n" }, columns = {
  n = "integer",
  same = { type = "integer?", computed = function(row) return row.n end },
  changing = { type = "boolean?", computed = is_readable },
  failing = { type = "boolean?", computed = function() return assert(not is_readable(), "read") end },
} }
function fsm.commands.add(_, _, ctx) ctx.sql.put("t", { n = 1 }) end
return fsm]]

local function app(broken) return (APP:gsub("%u%u+", { BROKEN = broken, NEW = NEW })) end

local function run(c, ...)
  local words = { ... }
  table.insert(words, "--addr=" .. c:address "n1")
  return cluster.execute(cluster.program, words)
end

local function must(code, c, ...) return (expect.exit(code, run(c, ...))) end
local function level_of(c) return json.decode(c:status "n1").level end

-- Returns a cluster at the old level, with open work of each kind. Its api.lua creates the file
-- `ran` in the cluster's folder.
local function started(broken)
  local c = cluster.new { nodes = 1, app = false, flags = { "--initial-level=" .. OLD } }
  c.app = c.folder .. "/app"
  local api = ("io.open(%q, 'w'):close() return {}"):format(c.folder .. "/ran")
  shell.write_files(c.app, { ["fsm.lua"] = app(broken), ["api.lua"] = api })
  -- Under root, `upgrade check` loads api.lua as the user nobody, who must be able to write too.
  shell.must("cd '%s' && chmod 777 . && touch ran && chmod 666 ran", c.folder)
  c:start()

  local function post(name, body)
    return c:http("n1", "POST", "/v1/command/" .. name, body or "{}")
  end
  for _, name in ipairs { "order", "brief", "always" } do
    assert.equal(
      200,
      post("flows.start", json.encode { id = name .. "-1", name = name }).status
    )
  end
  assert.same(
    { 200, 200, 500 },
    { post("pay").status, post("plan").status, post("always").status }
  )
  cluster.eventually(
    "the workflow waits",
    function() return c:http("n1", "GET", "/v1/query/noted").body == "true" end
  )
  return c
end

local function waiting(flags)
  local c = cluster.new { nodes = 1, app = false, flags = flags }
  c:launch()
  cluster.eventually(
    "n1 waits",
    function() return (c:status "n1" or ""):find '"waiting":true' end
  )
  return c
end

-- Runs `command` until it asks for confirmation, and confirms it after the command with the other
-- arguments has succeeded. Returns the output of the first.
local function confirmed_after(c, command, ...)
  local script = '"$0" $1 --addr "$2"; echo "exit code $?"; read -r _'
  local screen <close> = screens.open(
    { "sh", "-c", script, cluster.program, command, c:address "n1" },
    { columns = 250, rows = 50 }
  )
  screen:expect "continue%?"
  must(0, c, ...)
  screen:type "y\n"
  return screen:expect "exit code %d"
end

local function backup_of(c)
  must(0, c, "backup", c.folder .. "/backup")
  return c.folder .. "/backup"
end

local WORKFLOW = "flows: 1 open workflow would be suspended[^\n]*\n +! order%-1: "
local TIMER = "pending timers of ring fail, 1 of the 1 [^\n]*no ringing"
local COMMAND = "pay fails in 1 of 1 calls [^\n]*no payment"

describe("the dry run at a new level", function()
  cluster.it(
    "stops finalize, check and restore for what works only at the old level",
    function()
      local c <close> = started "workflow timer command"
      local backup = backup_of(c)
      assert(os.remove(c.folder .. "/ran"))
      local function assert_hidden(...)
        local output = must(1, c, ...)
        assert.not_matches("order%-1", output)
        assert.matches("%-%-show%-calls prints it.*! <text #%d+>: .*" .. TIMER, output)
      end
      assert_hidden("upgrade", "finalize", "--yes")
      local text = must(1, c, "upgrade", "finalize", "--yes", "--show-calls")
      assert.is_nil(io.open(c.folder .. "/ran"))
      assert.equal(OLD, level_of(c))
      assert_hidden("upgrade", "check")
      local checked = must(1, c, "upgrade", "check", "--show-calls")
      for _, finding in ipairs { WORKFLOW, TIMER, COMMAND } do
        assert.matches(finding, text)
        assert.matches("\nproblem: +at level " .. NEW .. ", " .. finding, checked)
      end
      assert.not_matches("always", text)
      assert.not_matches("level:", must(0, c, "restore", backup, "--dry-run"))

      assert.not_matches("dry run", must(0, c, "upgrade", "finalize", "--yes", "--force"))
      assert_hidden("restore", backup, "--yes")
      text = must(1, c, "restore", backup, "--yes", "--show-calls")
      assert.matches("nothing was sent:.*" .. WORKFLOW .. ".*" .. TIMER .. ".*%-%-force", text)
      assert.not_matches("always", text:match "nothing was sent.*")
      assert.not_matches(
        "ring",
        must(1, c, "restore", backup, "--yes", "--without-rows"):match "sent.*"
      )
      assert.matches("keeps level " .. NEW, must(0, c, "restore", backup, "--yes", "--force"))
      assert.equal(NEW, level_of(c))

      -- The dry run has told the truth.
      c:http("n1", "POST", "/v1/command/flows.signal", '{"id":"order-1","name":"finish"}')
      cluster.eventually(
        "the workflow is suspended",
        function()
          return c:http("n1", "POST", "/v1/query/flows.get", '{"id":"order-1"}').body
            :find "suspended"
        end
      )
    end
  )

  cluster.it("passes if what fails has already failed at the old level", function()
    local c <close> = started ""
    local backup = backup_of(c)
    assert.matches("\npassed", must(0, c, "upgrade", "check"))
    assert.matches("dry run: .*now at level", must(0, c, "upgrade", "finalize", "--yes"))
    local line = "the cluster keeps level %d: it does not go back to the backup's level %d"
    assert.matches(line:format(NEW, OLD), must(0, c, "restore", backup, "--dry-run"))
    local response = json.decode(must(0, c, "restore", backup, "--yes", "--json"))
    assert.same({ from = OLD, to = NEW }, response.level)
  end)

  for broken, finding in pairs {
    start = "after the calls that were tried, flows: .*named brief are suspended",
    deploy = "a deploy of the same app fails: .*no deploy",
    names = "the app's commands lack ring.*1 timer of ring cannot run",
    tables = "the app would have another version or other SQL tables",
    review = "unwell: its review function fails",
  } do
    cluster.it("stops finalize because " .. finding:match "^[^.]+", function()
      local c <close> = started(broken)
      assert.matches(finding, must(1, c, "upgrade", "finalize", "--yes"))
    end)
  end

  cluster.it("finds the code that tests for a function or a limit of level 5", function()
    local c <close> = cluster.new { nodes = 1, flags = { "--initial-level=5" } }
    c.app = c.folder .. "/fsm.lua"
    shell.write(c.app, TESTING_APP)
    c:start()
    local deep = ("["):rep(20) .. ("]"):rep(20)
    assert.equal(200, c:http("n1", "POST", "/v1/command/keep", deep).status)
    c:http("n1", "POST", "/v1/command/flows.start", '{"id":"order-1","name":"order"}')
    cluster.eventually(
      "the workflow waits",
      function() return c:http("n1", "GET", "/v1/query/noted").body == "true" end
    )

    local text = must(1, c, "upgrade", "finalize", "--yes", "--show-calls")
    assert.matches(WORKFLOW, text)
    assert.matches("keep fails in 1 of 1 calls [^\n]*it was not too deep", text)
    assert.equal(5, level_of(c))
  end)

  cluster.it("finds the computed columns whose stored values depend on the level", function()
    local c <close> = cluster.new { nodes = 1, flags = { "--initial-level=5" } }
    c.app = c.folder .. "/fsm.lua"
    shell.write(c.app, COMPUTING_APP)
    c:start()
    assert.equal(200, c:http("n1", "POST", "/v1/command/add", "{}").status)
    local backup = backup_of(c)

    local function check(text)
      assert.matches("the computed column t.changing changes in 1 of 1 sampled row", text)
      assert.matches("the function of t.failing fails for the row { n = 1 }: [^\n]*read", text)
      assert.not_matches("t.same", text, 1, true)
    end
    check(must(1, c, "upgrade", "finalize", "--yes"))
    assert.equal(5, level_of(c))
    must(0, c, "upgrade", "finalize", "--yes", "--force")
    check(must(1, c, "restore", backup, "--yes"):match "nothing was sent.*")
  end)

  cluster.it(
    "stops for integers that overflow, until their file says that they wrap",
    function()
      local c <close> = cluster.new { nodes = 1, app = false, flags = { "--initial-level=7" } }
      local hash = [[return function(text)
      local hash = 0xcbf29ce484222325
      for i = 1, #text do hash = (hash ~ text:byte(i)) * 0x100000001b3 end
      return hash
    end]]
      c.app = c.folder .. "/app"
      shell.write_files(c.app, {
        ["hash.lua"] = hash,
        ["fsm.lua"] = [[
local fsm, hash = require "moonclave.fsm" { version = 1 }, require "hash"
fsm.declare.unused = { arguments = { text = "string" } }
function fsm.commands.unused(state, args) state.sum = hash(args.text) end
fsm.declare.used = { arguments = { id = "string" } }
function fsm.commands.used(_, args) return args.id == "command" and hash(args.id) end
fsm.declare.asked = { arguments = { id = "string" } }
function fsm.queries.asked(_, args) return args.id == "query" and hash(args.id) end
function fsm.commands.caught() return (pcall(hash, "text")) end
function fsm.commands.stored(state) state.n = (state.n or 0) + (pcall(hash, "text") and 1 or 2) end
fsm.declare.buy = { arguments = { price = "integer", count = "integer" } }
function fsm.commands.buy(_, args) return args.price * args.count end
return fsm]],
      })
      c:start()
      local function used()
        return c:http("n1", "POST", "/v1/command/used", '{"id":"command"}').body
      end
      assert.equal(200, c:http("n1", "POST", "/v1/command/caught", "{}").status)
      assert.equal(200, c:http("n1", "POST", "/v1/command/stored", "{}").status)
      local before = used()
      assert.equal(200, c:http("n1", "GET", "/v1/query/asked?id=query").status)

      for _, text in ipairs {
        must(1, c, "upgrade", "check"),
        must(1, c, "upgrade", "finalize", "--yes"),
      } do
        for _, name in ipairs { "unused fails with made", " used fails in", "asked fails in" } do
          assert.matches(name .. "[^\n]*hash.lua:3: integer overflow", text)
        end
        assert.matches(
          "caught has another effect than at level 7: result  true %-> false",
          text
        )
        assert.matches("stored has another effect than at level 7: %S*n  2 %-> 3", text)
        assert.not_matches("buy fails", text)
      end
      assert.equal(7, level_of(c))

      shell.write_files(c.app, { ["hash.lua"] = "-- integers: wrap\n" .. hash })
      must(0, c, "deploy", c.app, "--yes")
      must(0, c, "upgrade", "finalize", "--yes")
      assert.equal(before, used())
      shell.write_files(c.app, { ["hash.lua"] = hash })
      assert.matches("integer overflow", must(1, c, "deploy", c.app, "--yes"))
    end
  )

  cluster.it("uses the level that a restore gives to a cluster without an app", function()
    local c <close> = started "workflow"
    local backup = backup_of(c)
    local newest <close> = waiting {}
    assert.matches(
      "gets level " .. NEW .. ".*" .. WORKFLOW,
      must(1, newest, "restore", backup, "--yes", "--show-calls")
    )
    local oldest <close> = waiting { "--initial-level=" .. OLD }
    assert.not_matches("level:", must(0, oldest, "restore", backup, "--yes"))
    assert.equal(OLD, level_of(oldest))
  end)

  cluster.it(
    "must be repeated if the app or the level changes before the confirmation",
    function()
      local c <close> = started ""
      local backup = backup_of(c)
      shell.write(c.app .. "/fsm.lua", app "workflow")
      local text = confirmed_after(c, "upgrade finalize", "deploy", c.app, "--yes", "--force")
      assert.matches("has not been tried, so the level is unchanged.*exit code 1", text)
      assert.equal(OLD, level_of(c))

      text = confirmed_after(c, "restore " .. backup, "upgrade", "finalize", "--yes", "--force")
      assert.matches("nothing was restored: the cluster's level has risen.*exit code 1", text)
    end
  )
end)
