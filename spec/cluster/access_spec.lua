-- What an app asks of its clients (api.access, api.generic, api.public), whom its handlers see, and revoked tokens.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local FSM = [[
local fsm = { commands = {}, queries = {} }
function fsm.commands.put(state, command)
  state.value = command.value
  return true
end
function fsm.commands.wipe(state) state.value = nil end
function fsm.queries.get(state) return { value = state.value } end
function fsm.queries.audit() return "all of it" end
return fsm
]]

local API = [[
return {
  access = { wipe = "admin", audit = "operate" }, %s
  routes = {
    ["GET /who"] = function(request) return 200, request.identity end,
    ["POST /order/:action"] = function(request)
      return 200, assert(require "moonclave.cluster".admin(request.params.action))
    end,
    ["POST /who"] = function(request) return 200, request.identity.role .. #request.body end,
  },
}]]

local FOREVER = 4102444800

local function with_app(fields, body, nodes)
  cluster.run(function()
    local folder = cluster.folder()
    local file = folder .. "/secret"
    assert(os.execute("mkdir " .. folder .. "/app"))
    cluster.write_file(folder .. "/app/fsm.lua", FSM)
    cluster.write_file(folder .. "/app/api.lua", API:format(fields))
    cluster.write_file(file, secret.make() .. "\n")
    shell.must("chmod 600 '%s'", file)
    local c <close> = cluster.new { nodes = nodes or 1, app = folder .. "/app",
      flags = { "--secret-file=" .. file } }
    local function token(role, name) return assert(secret.token(file, role, name or role, FOREVER)) end
    local function ask(role, method, path, text)
      local headers = { authorization = role and "Bearer " .. token(role) }
      local answer = assert(c:http("n1", method, path, text, { headers = headers }))
      return answer.status, answer.body
    end
    c.headers = { authorization = "Bearer " .. token "read" }
    c:start()
    body(c, ask, token, file)
    cluster.remove(folder)
  end)
end

describe("an app", function()
  it("asks more of single commands and queries, at every door", function()
    with_app("", function(c, ask, token)
      assert.equal(200, (ask("write", "POST", "/v1/command/put", '{"value":1}')))
      for _, path in ipairs { "/v1/command/wipe", "/v1/command/%77ipe" } do
        local status, text = ask("write", "POST", path, "{}")
        assert.equal(403, status)
        assert.matches("this needs the role admin, and the token of write has write", text, 1, true)
      end
      assert.equal(403, (ask("read", "GET", "/v1/query/audit")))
      assert.equal(200, (ask("operate", "GET", "/v1/query/audit")))
      local client <close> = assert(moonclave.connect { addresses = { "127.0.0.1:" .. c.nodes.n1.port },
        token = token "write" })
      local _, err = client:propose("wipe", {})
      assert.equal("forbidden", err.code)
      _, err = client:call("wipe", nil, {})
      assert.equal("forbidden", err.code)
      assert.equal(1, assert(client:query "get").value)
      assert.equal(200, (ask("admin", "POST", "/v1/command/wipe", "{}")))
    end)
  end)

  it("lends nobody a role by its routes", function()
    with_app("", function(_, ask)
      assert.equal(403, (ask("write", "POST", "/order/snapshot")))
      assert.equal(200, (ask("operate", "POST", "/order/snapshot")))
      assert.equal(403, (ask("operate", "POST", "/order/deploy")))
    end)
  end)

  it("stays closed where its api.lua does not load", function()
    with_app("start = function() error 'no module' end,", function(_, ask)
      assert.matches("api.lua does not load", select(2, ask("write", "POST", "/v1/command/wipe", "{}")), 1, true)
      assert.equal(200, (ask("admin", "POST", "/v1/command/wipe", "{}")))
    end)
  end)

  it("stays closed on a node that has not read it yet", function()
    with_app("", function(c, ask)
      c:kill("n1", "n2")
      c:launch "n1"
      cluster.eventually("a token gets the status", function() return c:status "n1" end)
      for _, path in ipairs { "/v1/command/wipe", "/v1/query/audit", "/v1/snapshot" } do
        assert.matches("has not caught up since its start", select(2, ask("operate", "POST", path, "{}")), 1, true)
      end
      c:start "n2"
      cluster.eventually("n1 is ready", function() return c:ready "n1" end)
      assert.equal(403, (ask("operate", "POST", "/v1/command/wipe", "{}")))
    end, 2)
  end)

  it("shows its handlers who asks, and may serve everybody", function()
    with_app("public = true, generic = false,", function(_, ask)
      assert.same({ 200, '{"name":"","role":"anybody"}' }, { ask(nil, "GET", "/who") })
      assert.same({ 200, '{"name":"write","role":"write"}' }, { ask("write", "GET", "/who") })
      assert.same({ 200, "anybody100000" }, { ask(nil, "POST", "/who", ("x"):rep(100000)) })
      assert.equal(401, (ask(nil, "GET", "/v1/status")))
      assert.equal(403, (ask("write", "POST", "/v1/command/put", '{"value":1}')))
      assert.equal(200, (ask("operate", "POST", "/v1/command/put", '{"value":1}')))
      assert.equal(403, (ask("operate", "POST", "/v1/command/wipe", "{}")))
    end)
  end)
end)

describe("OpenSSL's own client", function()
  it("talks by a token: long and padded records, new keys, an orderly end; not by a wrong one", function()
    with_app("", function(c, _, token)
      local identity, key = token "write":match "^mct1%.(.*)%.(%x+)$"
      local line = ("openssl s_client -connect 127.0.0.1:%d -psk_identity %s"):format(c.nodes.n1.port, identity)
      assert.matches("alert", select(2, shell.run("%s -psk %s </dev/null", line, ("0"):rep(64))))
      local log, value = c.folder .. "/client.log", ("x"):rep(40000)
      local client <close> = assert(io.popen(("%s -psk %s -record_padding 512 -msg -msgfile '%s.tls' >'%s' 2>&1")
        :format(line, key, log, log), "w"))
      for _, step in ipairs {
        { "\x94\0\1\xa3put\x91\x81\xa5value\xda" .. (">s2"):pack(value), "\x94\1\1\xc0\xc3" },
        { "K\n", "KEYUPDATE" }, { "\x94\0\2\xa3get\x90", value }, { "not msgpack-RPC", "closed" },
      } do
        client:write(step[1]):flush()
        cluster.eventually(step[2]:sub(1, 9), function() return cluster.read_file(log):find(step[2], 1, true) end)
      end
      client:close()
      assert.matches("<<< [^\n]*KeyUpdate.*<<< [^\n]*close_notify", cluster.read_file(log .. ".tls"))
    end)
  end)
end)

describe("a revoked name", function()
  it("is refused on all connections, also after a restart, and where a backup is restored", function()
    with_app("", function(c, ask, token, file)
      local address = "127.0.0.1:" .. c.nodes.n1.port
      local client <close> = assert(moonclave.connect { addresses = { address }, token = token "write" })
      assert(client:propose("put", { value = 1 }))
      local code, text = cluster.execute(cluster.program,
        { "token", "--revoke=write", "--secret-file=" .. file, "--addr=" .. address })
      assert.same({ 0, "all nodes refuse tokens of write\n" }, { code, text })
      assert.same({ 401, '{"error":{"code":"unauthorized","message":"this token was revoked"}}' },
        { ask("write", "GET", "/who") })
      cluster.eventually("an open connection is refused, too", function()
        local _, err = client:propose("put", { value = 2 })
        return err and err.code == "unauthorized"
      end)
      c:stop "n1"
      c:start()
      assert.equal(401, (ask("write", "GET", "/who")))
      assert.equal(200, (ask("read", "GET", "/who")))
      local order = ("'%s' %%s '%s/backup' --secret-file '%s' --addr %s"):format(cluster.program, c.folder, file,
        address)
      shell.must(order, "backup")
      c:stop "n1"
      cluster.remove(c.nodes.n1.data)
      c:start()
      assert.equal(200, (ask("write", "GET", "/who")))
      shell.must(order, "restore --yes")
      assert.equal(401, (ask("write", "GET", "/who")))
    end)
  end)
end)
