-- An invalid call costs no log entry, and does not disturb other calls.
local base = require "native.base"
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local uv = require "luv"
local wire = require "native.wire"

local FSM = [[
local fsm = { commands = {} }
fsm.declare = { add = { access = "user", arguments = { name = { type = "string?", max = %d } } } }
function fsm.init() return { count = 0 } end
function fsm.commands.add(state) state.count = state.count + 1 return state.count end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
local api = { routes = {}, access = { ["POST /*"] = "public" } }
function api.authenticate(request) return request.headers.authorization and { id = "ann" } end
api.routes["POST /forward"] = function(request) return 200, cluster.command("add", request:json()) end
api.routes["POST /command"] = function(request)
  return 200, cluster.command("add", assert(request:json()))
end
api.routes["POST /both"] = function(request)
  if not request.headers["x-skip"] then
    assert(select(2, pcall(cluster.command, "add", { name = 1 })).code == "bad_request")
  end
  return 200, cluster.command("add", {})
end
return api]]

local TOKEN = "mct1.admin.dev"
local c, folder, leader, follower

local function post(token, path, name, headers)
  headers = headers or {}
  headers.authorization = token and "Bearer " .. token
  local body = ('{"name":"%s"}'):format(name)
  return assert(c:http(follower, "POST", path, body, { headers = headers })).body
end

setup(function()
  cluster.run(function()
    folder = cluster.folder()
    cluster.write_file(folder .. "/fsm.lua", FSM:format(8))
    cluster.write_file(folder .. "/api.lua", API)
    c = cluster.new { nodes = 2, app = folder }
    c.headers = { authorization = "Bearer " .. TOKEN }
    c:start()
    leader = c:leader()
    follower = c:others(leader)[1]
  end)
end)

teardown(function()
  cluster.run(function() c:close() end)
  cluster.remove(folder)
end)

describe("a command with wrong arguments", function()
  cluster.it("is rejected before the log, and does not count against the size limit", function()
    local applied = post(TOKEN, "/v1/command/add", "in the log")
    assert.matches("not one of 10", applied)
    assert.equal(applied, post("ann", "/v1/command/add", "not logged"))
    assert.equal(applied, post("ann", "/forward", "not logged"))
    assert.matches("not one of 10", post(TOKEN, "/command", "not logged"))
    assert.matches(
      "not one of 500000",
      post(TOKEN, "/v1/command/add", ("not logged"):rep(50000))
    )
    assert.equal(0, (cluster.execute("grep", { "-rq", "in the log", c.folder })))
    assert.equal(1, (cluster.execute("grep", { "-rq", "not logged", c.folder })))
    for _, name in ipairs(c.names) do
      local metrics = c:http(name, "GET", "/metrics").body
      assert.is_true(tonumber(metrics:match 'used{limit="command_size"} (%d+)') < 500000)
    end
  end)

  cluster.it("does not make a handler's next command run twice in a retry", function()
    local first = post("ann", "/both", "", { ["idempotency-key"] = "both" })
    assert.matches("^%d+$", first)
    assert.equal(first, post("ann", "/both", "", { ["idempotency-key"] = "both" }))
    assert.equal(
      first,
      post("ann", "/both", "", { ["idempotency-key"] = "both", ["x-skip"] = "1" })
    )
  end)

  cluster.it("gets its first reply if an earlier version of the app has applied it", function()
    local function add(key)
      return post("ann", "/v1/command/add", "12345678", { ["idempotency-key"] = key })
    end
    local first = add "old"
    cluster.write_file(folder .. "/fsm.lua", FSM:format(4))
    assert.equal(
      0,
      (cluster.moonclave("deploy", folder, "-y", "--skip-dry-run", "--addr", c:address(leader)))
    )
    assert.equal(first, add "old")
    local other = post("ann", "/v1/command/add", "87654321", { ["idempotency-key"] = "old" })
    assert.matches("idempotency_conflict", other)
    assert.matches("not one of 8", add "new")
  end)

  cluster.it("gets its first reply or a conflict over msgpack-RPC too", function()
    local function deploy(max)
      cluster.write_file(folder .. "/fsm.lua", FSM:format(max))
      local address = c:address(leader)
      assert.equal(
        0,
        (cluster.moonclave("deploy", folder, "-y", "--skip-dry-run", "--addr", address))
      )
    end
    local client <close> = assert(moonclave.connect { addresses = { c:address(follower) } })
    local function add(letter, key) -- The leader checks a large command early.
      local count, err = client:command("add", { name = letter:rep(10000) }, { key = key })
      return count or err.code
    end
    deploy(10000)
    local first = add("a", "rpc")
    assert.is_number(first)
    deploy(4)
    assert.same(
      { first, "idempotency_conflict", "bad_request" },
      { add("a", "rpc"), add("b", "rpc"), add("a", "unused") }
    )
  end)
end)

describe("a msgpack-RPC connection", function()
  cluster.it(
    "survives unsupported values, and answers all calls before malformed bytes",
    function()
      local calls, wanted = {}, {}
      for _, row in ipairs {
        { "\x91\xd4\0\0", "bad_request" },
        { "\x91\x81\xa4name\xd7\xff12345678", "bad_request" },
        { "\x91\xc7\0\1", "bad_request" },
        { "\x91\xc9" .. (">s4"):pack(("x"):rep(300000)) .. "x", "bad_request" },
        { "\x91\xcf" .. ("\xff"):rep(8), "bad_request" },
        { "\x91\x81\xc3\1", "bad_request" },
        { "\x80", "bad_request" },
        { ("\x91"):rep(140) .. "\1", "too_large" },
        { "\x91\xc1", "bad_request" },
      } do
        for _, call in ipairs { { "\x90", "ok" }, row } do
          table.insert(calls, wire.rpc_request(#calls + 1, "add", call[1]))
          table.insert(wanted, call[2])
        end
      end
      local socket, received, codes = uv.new_tcp(), "", {}
      cluster.await(function(done) socket:connect("127.0.0.1", c.nodes[leader].port, done) end)
      socket:write(calls)
      cluster.await(function(done)
        socket:read_start(function(_, bytes)
          if not bytes then return done() end
          received = received .. bytes
        end)
      end)
      socket:close()
      for _, answer in ipairs((wire.rpc_parse(received, 1000))) do
        codes[answer.id] = answer.error == "\xc0" and "ok" or base.unpack(answer.error).code
      end
      assert.same(wanted, codes)
    end
  )
end)
