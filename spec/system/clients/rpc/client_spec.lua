-- Tests the client against real clusters: exactly-once execution while leaders are killed, nodes
-- that are down, and values that arrive unchanged. The client runs both in coroutines on luv's loop
-- and blocking, in a stock lua5.4.
local cluster = require "support.cluster"
local expect = require "support.expect"
local lua = require("support.faults.fake_nodes").lua
local moonclave = require "moonclave"
local shell = require "support.shell"
local uv = require "luv"

local FLAGS = { "--election-timeout-ms=600", "--heartbeat-ms=100" }

local APP = [[
local fsm = { version = 1, commands = {}, queries = {} }
function fsm.init() return { total = 0 } end
function fsm.commands.add(state, command)
  state.total = state.total + (command.by or 1)
  return state.total
end
function fsm.commands.reject(_, command) error { code = command.code, message = "no", more = { 1, 2 } } end
function fsm.commands.partly() error { code = "partly", rejected = { "b" } } end
function fsm.commands.fail() error "on purpose" end
function fsm.commands.echo(state, value)
  state.value = value
  return value
end
function fsm.commands.nothing() end
function fsm.queries.get(state) return state.total end
function fsm.queries.value(state) return state.value end
function fsm.queries.repeated(_, query) return query.text:rep(query.times) end
return fsm
]]

-- Calls body(c, addresses, folder) with a cluster that runs the app above.
local function with_cluster(body)
  cluster.run(function()
    local folder = cluster.folder()
    cluster.write_file(folder .. "/fsm.lua", APP)
    local c <close> = cluster.new { app = folder, flags = FLAGS }
    local addresses = {}
    for i, name in ipairs(c.names) do
      addresses[i] = c:address(name)
    end
    c:start()
    body(c, addresses, folder)
    cluster.remove(folder)
  end)
end

local function connect(addresses, options)
  options = options or {}
  options.addresses, options.loop = addresses, "luv"
  local client, err = moonclave.connect(options)
  return assert(client, tostring(err))
end

local function seconds() return uv.hrtime() / 1e9 end

-- This script adds 1 again and again and prints each sum, until the given file exists. It blocks,
-- as plain scripts do.
local INCREMENTS = [[
local moonclave = require "moonclave"
local stop = table.remove(arg, 1)
local client <close> = assert(moonclave.connect { addresses = { table.unpack(arg) }, timeout = 30 })
io.stdout:setvbuf "line"
repeat
  print((assert(client:command "add")))
  local file = io.open(stop)
until file
]]

describe("a counter whose leader is killed twice, and then a follower,", function()
  it("applies each acknowledged increment exactly once", function()
    with_cluster(function(c, addresses, folder)
      cluster.write_file(folder .. "/increments", INCREMENTS)
      local program, arguments =
        lua { folder .. "/increments", folder .. "/stop", table.unpack(addresses) }
      local script = cluster.process(program, arguments, { log = folder .. "/script.log" })
      local client <close> = connect(addresses, { timeout = 30 })
      local acknowledged, stopping = {}, false
      local function grows(what)
        local before, printed = #acknowledged, #shell.lines(cluster.read_file(script.log))
        cluster.eventually(what, function()
          assert.is_falsy(script.exited, cluster.read_file(script.log))
          return #acknowledged > before + 20
            and #shell.lines(cluster.read_file(script.log)) > printed + 5
        end)
      end
      local bodies = {
        function()
          grows "increments at first"
          for _ = 1, 2 do
            local leader = c:leader()
            c:kill(leader)
            grows "increments without the old leader"
            c:start(leader)
            grows "increments with it again"
          end
          local leader = c:leader()
          local follower = leader == "n1" and "n2" or "n1"
          c:kill(follower)
          grows "increments without a follower"
          stopping = true
          cluster.write_file(folder .. "/stop", "")
        end,
      }
      for _ = 1, 4 do
        bodies[#bodies + 1] = function()
          while not stopping do
            local result, err = client:command("add")
            assert.is_truthy(result, tostring(err))
            acknowledged[#acknowledged + 1] = result
          end
        end
      end
      cluster.all(bodies)
      assert.are.equal(0, cluster.wait(script), cluster.read_file(script.log))
      local total = assert(client:query "get")
      for _, line in ipairs(shell.lines(cluster.read_file(script.log))) do
        acknowledged[#acknowledged + 1] = assert(math.tointeger(line), line)
      end
      table.sort(acknowledged)
      for i, value in ipairs(acknowledged) do
        assert.are.equal(
          i,
          value,
          ("increment %d of %d: done twice, or lost"):format(i, #acknowledged)
        )
      end
      assert.are.equal(#acknowledged, total)
    end)
  end)
end)

describe("a client of three nodes", function()
  it("discovers them from one address, follows the leader, and preserves values", function()
    with_cluster(function(c, addresses)
      local client <close> = connect { addresses[1] }
      cluster.eventually("it knows all members", function()
        client:members()
        return #client:nodes() == 3
      end)
      local leader = c:leader()
      assert.are.same({ leader, c:address(leader) }, { client:leader() })
      for _, name in ipairs(c.names) do
        assert.are.equal(name, assert(client:status { node = name }).id)
      end
      assert.are.equal("n2", assert(client:status { address = addresses[2] }).id)

      local values = {
        0,
        -1,
        1 << 62,
        math.mininteger,
        0.5,
        1.0,
        -0.0,
        1e300,
        "text",
        "",
        "\xff\x00\xfe",
        true,
        false,
        { 1, 2, { 3 } },
        { a = 1, b = { c = "d" } },
        { [5] = "five", x = "ex" },
        ("x"):rep(100000),
        {},
      }
      for _, value in ipairs(values) do
        local got, err = client:command("echo", value)
        assert.is_nil(err)
        assert.are.same(value, got)
        assert.are.equal(math.type(value), math.type(got))
        local read
        read, err = client:query "value"
        assert.is_nil(err)
        assert.are.same(value, read)
      end
      local object = client:command("echo", moonclave.object {})
      assert.are.equal("object", getmetatable(object).__jsontype)
      assert.are.same({ n = 2 }, table.pack(client:command "nothing")) -- no result, and no error
      local text = ("0123456789"):rep(200000)
      assert.is_true(
        text:rep(5) == client:query("repeated", { text = text, times = 5 }, { timeout = 20 })
      )

      assert.are.equal(1, client:command("add", {}, { key = "once" }))
      assert.are.equal(1, client:command("add", {}, { key = "once" }))
      assert.are.equal(2, client:command("add", {}, { session = false }))
      for _, consistency in ipairs { "linearizable", "lease", "stale" } do
        cluster.eventually(
          consistency,
          function()
            return client:query("get", nil, { consistency = consistency, node = "n3" }) == 2
          end
        )
      end

      local _, err = client:command "fail"
      assert.are.equal("command_failed", err.code)
      assert.is_truthy(err.message:find("on purpose", 1, true) and err.traceback)
      _, err = client:command "missing"
      assert.are.equal("no_such_command", err.code)
      _, err = client:query "missing"
      assert.are.equal("no_such_command", err.code)
      for _, code in ipairs {
        "unavailable",
        "timeout",
        "not_leader",
        "conflict",
        "session_expired",
      } do
        local began = seconds()
        local result
        result, err = client:command("reject", { code = code })
        assert.are.same({ code, "no", { 1, 2 } }, { err.code, err.message, err.more })
        assert.is_nil(result)
        assert.is_true(err.rejected)
        assert.is_true(seconds() - began < 4)
      end
      _, err = client:command "partly" -- what an app calls by that name is left alone
      assert.are.same({ "partly", { "b" } }, { err.code, err.rejected })
      _, err = client:status { node = "n9" }
      assert.are.equal(
        "(not_found: there is no node n9: the members are n1, n2, n3)",
        "(" .. err .. ")"
      )

      local other = leader == "n1" and "n2" or "n1"
      assert.are.equal(other, assert(client:admin("transfer", { id = other })).leader)
      cluster.eventually(
        "it knows the new leader",
        function() return client:leader() == other end
      )
      assert.are.equal(3, client:command "add")
      assert.is_number(assert(client:admin("snapshot", nil, { node = "n2" })).index)
      local _, keyed = client:rpc("admin/snapshot", { {}, { key = "once" } })
      assert.matches('there is no option "key"', keyed.message)
      local _, rejected = client:admin("remove", { id = "n9" })
      assert.is_string(rejected.code)
      assert.are.equal(3, #assert(client:rpc "members"))
      assert.are.equal("voter", assert(client:rpc("members", {}, { node = "n2" }))[1].role)

      c:signal(other, "sigstop") -- it leads, takes what is sent, and says nothing
      local result, silent = client:command("add", {}, { timeout = 15 })
      c:signal(other, "sigcont")
      assert.are.equal(4, result, tostring(silent))
    end)
  end)

  it("returns unavailable in time when all are down, and resumes when they return", function()
    with_cluster(function(c, addresses)
      local client <close> = connect(addresses)
      assert.are.equal(1, client:command "add")
      c:kill(table.unpack(c.names))
      for _, call in ipairs {
        function(options) return client:command("add", {}, options) end,
        function(options)
          options.session = false
          return client:command("add", {}, options)
        end,
        function(options) return client:query("get", {}, options) end,
        function(options) return client:members(options) end,
        function(options)
          options.node = "n2"
          return client:status(options)
        end,
      } do
        local began = seconds()
        local result, err = call { timeout = 0.4 }
        assert.are.same({ nil, "unavailable" }, { result, err.code })
        assert.is_truthy(err.message:find("Connection refused", 1, true), err.message)
        assert.is_true(seconds() - began < 3)
      end
      local nobody, why = moonclave.connect { addresses = addresses, timeout = 2 }
      assert.are.same({ nil, "unavailable" }, { nobody, why.code })
      c:launch()
      assert.are.equal(2, client:command("add", {}, { timeout = 30 }))
      assert.are.equal(2, client:query "get")
    end)
  end)

  it("keeps receiving events when the node that sends them is killed", function()
    with_cluster(function(c, addresses)
      local client <close> = connect(addresses)
      local told = {}
      cluster.spawn(function()
        for event in client:events { timeout = 20, types = { "role", "leader", "term" } } do
          told[#told + 1] = event
        end
      end)
      local leader = c:leader()
      cluster.sleep(100)
      c:kill(leader)
      cluster.eventually("another leader is told of", function()
        -- The first election may end before the client has subscribed at another node.
        client:admin("transfer", {})
        for _, event in ipairs(told) do
          local data = event.data or {}
          if data.leader ~= leader and data.leader ~= "" and data.leader then return true end
          assert.is_truthy(
            ({ role = 1, leader = 1, term = 1, lost = 1 })[event.type],
            event.type
          )
        end
      end)
    end)
  end)
end)

-- This script runs many coroutines on luv's loop. Some of them use a client that is never closed.
local COROUTINES = [[
local moonclave, uv = require "moonclave", require "luv"
local client = assert(moonclave.connect { addresses = { table.unpack(arg) }, loop = "luv" })
local other = moonclave.luv(assert(moonclave.connect { addresses = { table.unpack(arg) } }))
local done = 0
for i = 1, 100 do
  coroutine.wrap(function()
    local one = i % 10 == 0 and other or client
    assert(one:command("append", { key = "log", value = "." }))
    assert(#assert(one:query("get", { key = "log" })).value > 0)
    done = done + 1
  end)()
end
uv.run()
assert(#client:query("get", { key = "log" }).value == 100) -- blocks
client:close()
print(done)
]]

describe("a stock lua5.4", function()
  cluster.it(
    "runs examples/client.lua and coroutines on luv, and reports a cluster that is down",
    function()
      local c <close> = cluster.started { flags = FLAGS }
      local addresses = {}
      for i, name in ipairs(c.names) do
        addresses[i] = c:address(name)
      end
      local leader = c:leader()
      local program, arguments = lua { "examples/client.lua", table.unpack(addresses) }
      local code, text = cluster.execute(program, arguments)
      assert.are.equal(0, code, text)
      local expected = {
        "^written at revision %d+$",
        "^rejected: conflict, it is hello$",
        "^read: hello$",
        "^the leader is " .. leader .. "$",
      }
      for i, name in ipairs(c.names) do
        expected[4 + i] = "^" .. name .. " at 127.0.0.1:%d+: voter$"
      end
      local lines = shell.lines(text)
      assert.are.equal(#expected, #lines, text)
      for i, pattern in ipairs(expected) do
        assert.is_truthy(lines[i]:match(pattern), lines[i])
      end
      cluster.write_file(c.folder .. "/coroutines.lua", COROUTINES)
      code, text =
        cluster.execute(lua { c.folder .. "/coroutines.lua", table.unpack(addresses) })
      assert.are.same({ 0, "100\n" }, { code, text })
      -- luv 1.44 crashes if the client's finalizer stops a handle that was finalized before.
      cluster.write_file(
        c.folder .. "/unclosed.lua",
        [[local moonclave = require "moonclave"
      require "luv"
      CLIENT = moonclave.luv(assert(moonclave.connect { addresses = { arg[1] } }))]]
      )
      expect.exit(0, cluster.execute(lua { c.folder .. "/unclosed.lua", addresses[1] }))
      c:kill(table.unpack(c.names))
      text = expect.exit(1, cluster.execute(program, arguments))
      assert.is_truthy(text:find("unavailable: no node responds", 1, true), text)
    end
  )

  cluster.it(
    "loads the library without side effects, and the program has it built in",
    function()
      local code, text = cluster.execute(lua {
        "-e",
        [[
      local before = {}
      for name in pairs(_G) do before[name] = true end
      local moonclave = require "moonclave"
      for name in pairs(_G) do assert(before[name], name) end
      print(moonclave._VERSION, getmetatable(moonclave.object {}).__jsontype, package.loaded.luv)
    ]],
      })
      assert.are.equal(0, code, text)
      assert.is_truthy(text:match "^moonclave %d+%.%d+%.%d[-%w]*\tobject\tnil\n$", text)
      local count = "nm '" .. cluster.program .. "' | grep -c ' T luaopen_moonclave_channel'"
      code, text = cluster.execute("sh", { "-c", count })
      assert.are.same({ 0, "1\n" }, { code, text })
    end
  )
end)
