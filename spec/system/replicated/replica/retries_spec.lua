-- Retries against real nodes: rejections that mean "try again", handlers that run twice, and the
-- isolation of one caller's idempotency keys and sessions from another's. Requests go to the nodes
-- in rotation, so most of them are forwarded.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local moonclave = require "moonclave"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local FSM = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return { counts = {}, tokens = {}, rejections = {} } end
function fsm.commands.reject(state, command) state.rejections[command.name] = command.rejection end
function fsm.commands.add(state, command)
  if state.rejections[command.name] then error(copy(state.rejections[command.name])) end
  state.counts[command.name] = (state.counts[command.name] or 0) + (command.by or 1)
  return state.counts[command.name]
end
function fsm.commands.login(state, command)
  state.tokens[command.user] = command.token
  return { token = command.token }
end
function fsm.queries.count(state, query) return state.counts[query.name] or 0 end
function fsm.queries.token(state, query) return { token = state.tokens[query.user] } end
return fsm
]]

local API = [[
local cluster = require "moonclave.cluster"
local api = { routes = {}, tasks = {}, access = { ["POST /*"] = "public" } }
local function add(name, options) return cluster.command("add", { name = name }, options) end
local function count(name) return cluster.query("count", { name = name }) end

api.routes["POST /login"] = function(request)
  local token = ("%016x"):format(math.random(0))
  local user = request.headers["x-user"] or request.body
  return 200, cluster.command("login", { user = user, token = token }, { may_differ = { "token" } })
end
api.routes["POST /both"] = function() return 200, { add "first", add "second" } end
api.routes["POST /either"] = function()
  return 200, { pcall(add, "cheap") and "cheap" or add "dear" and "dear" }
end
api.routes["POST /insist"] = function()
  local is_done, sum = pcall(add, "handler")
  if is_done then return 200, sum end
  cluster.command("reject", { name = "handler" }, { key = false })
  return 200, add "handler"
end
api.routes["POST /next"] = function() return 200, add(count "a" == 0 and "a" or "b") end
api.routes["POST /daily"] = function() return 200, add("daily", { key = "daily" }) end
function api.tasks.daily() add("daily", { key = "daily" }) end
return api
]]

local FOREVER = 4102444800
local LIMITED = '{"code":"rate_limited","status":429}'

describe("with tokens and three nodes", function()
  local c, folder, file
  local turn = 0

  local function token(name, until_s)
    return assert(secret.token(file, "write", name, until_s or FOREVER))
  end

  -- Sends a request to the next node as `who`, a token's name or nil. Returns the body on success,
  -- or "STATUS CODE" on error.
  local function ask(who, line, body, headers)
    local method, path = line:match "(%S+) (%S+)"
    local all = { authorization = who and "Bearer " .. token(who) }
    for name, value in pairs(headers or {}) do
      all[name] = value
    end
    turn = turn + 1
    local answer =
      assert(c:http(c.names[turn % 3 + 1], method, path, body or "", { headers = all }))
    if answer.status == 200 then return (answer.body:gsub("%s+$", "")) end
    return answer.status .. " " .. answer.body:match '"code":"([^"]+)"'
  end

  local function key(text) return { ["idempotency-key"] = text } end
  local function numbered(id, sequence)
    return { ["moonclave-session"] = id, ["moonclave-sequence"] = sequence }
  end
  local function named(name) return ('{"name":%q}'):format(name) end
  local function add(who, name, headers)
    return ask(who, "POST /v1/command/add", named(name), headers)
  end
  local function count(name) return ask("ann", "GET /v1/query/count?name=" .. name) end
  local function open(who) return assert(ask(who, "POST /v1/sessions"):match '"session":(%d+)') end

  local function reject(name, rejection)
    assert.equal(
      "null",
      ask(
        "ann",
        "POST /v1/command/reject",
        ('{"name":%q,"rejection":%s}'):format(name, rejection)
      )
    )
  end
  local function allow(name)
    assert.equal("null", ask("ann", "POST /v1/command/reject", named(name)))
  end

  local function connect(who, node)
    return assert(
      moonclave.connect { addresses = { "127.0.0.1:" .. c.nodes[node].port }, token = token(who) }
    )
  end

  setup(function()
    cluster.run(function()
      folder = cluster.folder()
      file = folder .. "/secret"
      shell.must("mkdir '%s/app'", folder)
      cluster.write_file(folder .. "/app/fsm.lua", FSM)
      cluster.write_file(folder .. "/app/api.lua", API)
      cluster.write_file(file, secret.make() .. "\n")
      shell.must("chmod 600 '%s'", file)
      c = cluster.new {
        app = folder .. "/app",
        flags = { "--secret-file=" .. file, "--election-timeout-ms=3000" },
      }
      c:start()
    end)
  end)
  teardown(function()
    cluster.run(function()
      c:close()
      cluster.remove(folder)
    end)
  end)

  describe("a rejection by the app", function()
    cluster.it("that means 'try again' is not stored under a key or in a session", function()
      local session = open "ann"
      for i, case in ipairs {
        { LIMITED, "429 rate_limited" },
        { '{"code":"overloaded"}', "429 overloaded" },
        { '{"code":"closed","status":503}', "503 closed" },
        { '{"code":"late","status":504}', "504 late" },
      } do
        for way, headers in pairs { key = key("limited " .. i), session = numbered(session, i) } do
          local name = way .. i
          reject(name, case[1])
          assert.equal(case[2], add("ann", name, headers))
          allow(name)
          assert.same({ "1", "1" }, { add("ann", name, headers), add("ann", name, headers) })
        end
      end
    end)

    cluster.it("of any other kind is returned to every retry", function()
      reject("sold", '{"code":"sold_out","status":410}')
      assert.equal("410 sold_out", add("ann", "sold", key "sold"))
      allow "sold"
      assert.equal("410 sold_out", add("ann", "sold", key "sold"))
    end)

    cluster.it("that means 'try again' is not stored over msgpack-RPC either", function()
      local client <close> = connect("ann", "n2")
      reject("rpc", LIMITED)
      assert.equal(
        "rate_limited",
        select(2, client:command("add", { name = "rpc" }, { key = "rpc" })).code
      )
      allow "rpc"
      assert.equal(1, client:command("add", { name = "rpc" }, { key = "rpc" }))
    end)
  end)

  describe("a retried handler", function()
    cluster.it("that generates a random token returns the token that was stored", function()
      local first = ask("ann", "POST /login", "ann", key "login")
      assert.matches('^{"token":"%x+"}$', first)
      for i = 1, 3 do
        local renewed = "Bearer " .. token("ann", FOREVER + i)
        local headers =
          { ["idempotency-key"] = "login", ["x-request-id"] = i, authorization = renewed }
        assert.equal(first, ask("ann", "POST /login", "ann", headers))
      end
      assert.equal(first, ask("ann", "GET /v1/query/token?user=ann"))
    end)

    cluster.it(
      "rejects a different request with the same key, even if the command is the same",
      function()
        assert.matches("token", ask("ann", "POST /login", "cid", key "other"))
        assert.equal("409 idempotency_conflict", ask("ann", "POST /login", "dan", key "other"))
        local first = ask("ann", "POST /both", "a", key "same command")
        assert.equal(first, ask("ann", "POST /both", "a", key "same command"))
        assert.equal(
          "409 idempotency_conflict",
          ask("ann", "POST /both", "b", key "same command")
        )
        assert.equal(
          "409 idempotency_conflict",
          ask("ann", "POST /both?b", "a", key "same command")
        )
      end
    )

    cluster.it(
      "does not give one user's token to a user who differs only in a header",
      function()
        local function login(user)
          return ask(
            "gateway",
            "POST /login",
            "",
            { ["idempotency-key"] = "1", ["x-user"] = user }
          )
        end
        local first = login "eve"
        assert.same({ "409 idempotency_conflict", first }, { login "fay", login "eve" })
      end
    )

    cluster.it("resumes at the command that was rejected with 429", function()
      local before = tonumber(count "first")
      reject("second", LIMITED)
      assert.equal("504 rate_limited", ask("ann", "POST /both", "", key "both"))
      allow "second"
      local sums = ("[%d,%d]"):format(before + 1, before + 1)
      for _ = 1, 2 do
        assert.equal(sums, ask("ann", "POST /both", "", key "both"))
      end
    end)

    cluster.it("gets a conflict if it has sent another command after a 429", function()
      reject("cheap", LIMITED)
      assert.equal('["dear"]', ask("ann", "POST /either", "", key "either"))
      allow "cheap"
      assert.equal("409 idempotency_conflict", ask("ann", "POST /either", "", key "either"))
      assert.same({ "0", "1" }, { count "cheap", count "dear" })
    end)

    cluster.it("applies a command only once although the handler itself resent it", function()
      reject("handler", LIMITED)
      for _ = 1, 2 do
        assert.equal("1", ask("ann", "POST /insist", "", key "handler"))
      end
    end)

    cluster.it("is rejected if a query has led it to send a different command", function()
      assert.equal("1", ask("ann", "POST /next", "", key "next"))
      assert.equal("409 idempotency_conflict", ask("ann", "POST /next", "", key "next"))
      assert.same({ "1", "0" }, { count "a", count "b" })
    end)

    cluster.it("has its conflicts listed in errors, and health stays good", function()
      local admin = { authorization = "Bearer " .. secret.token(file, "admin", "op", FOREVER) }
      local function get(path) return json.decode(ask(nil, "GET " .. path, "", admin)) end
      local function listed()
        local counts = {}
        for _, group in ipairs(get "/v1/errors".errors) do
          counts[group.name] = (counts[group.name] or 0) + group.count
        end
        return counts
      end
      local before = listed()
      for _, user in ipairs { "ida", "joe" } do
        ask("ann", "POST /both", user, key "another request")
      end
      for i = 1, 31 do
        ask("ann", "POST /login", "", { ["idempotency-key"] = "same", ["x-user"] = i })
      end
      local expected = (before["POST /login"] or 0) + 30
      cluster.eventually(
        "all are listed",
        function() return listed()["POST /login"] == expected end
      )
      assert.is_nil(listed()["POST /both"])
      for _, problem in ipairs(get "/v1/health".problems) do
        assert.is_nil(json.encode(problem):find "login")
      end
    end)
  end)

  describe("an idempotency key", function()
    cluster.it(
      "is scoped to the token's name over HTTP, over msgpack-RPC and in handlers",
      function()
        assert.equal("1", add("ann", "orders", key "order-1"))
        assert.equal("2", add("bob", "orders", key "order-1"))
        assert.equal("1", add("cid", "others", key "order-1"))
        local renewed = {
          ["idempotency-key"] = "order-1",
          authorization = "Bearer " .. token("ann", FOREVER + 1),
        }
        assert.equal("1", add("ann", "orders", renewed))
        for who, sum in pairs { ann = 1, bob = 2, dan = 3 } do
          local client <close> = connect(who, "n3")
          assert.equal(sum, client:command("add", { name = "orders" }, { key = "order-1" }))
        end
        local anns = ask("ann", "POST /login", "gil", key "order-2")
        local bobs = ask("bob", "POST /login", "gil", key "order-2")
        assert.matches("token", bobs)
        assert.are_not.equal(anns, bobs)
      end
    )

    cluster.it(
      "of a token named operator is separate from keys used with the secret",
      function()
        local client <close> = assert(moonclave.connect {
          addresses = { "127.0.0.1:" .. c.nodes.n1.port },
          secret_file = file,
        })
        assert.equal(1, client:command("add", { name = "operators" }, { key = "op" }))
        assert.equal("2", add("operator", "operators", key "op"))
      end
    )

    cluster.it(
      "chosen by the app is shared by handlers and tasks, but not with clients",
      function()
        cluster.eventually("the task has run", function() return count "daily" == "1" end)
        assert.same({ "1", "1" }, { ask("ann", "POST /daily"), ask("bob", "POST /daily") })
        assert.equal("2", add("ann", "daily", key "daily"))
      end
    )

    cluster.it(
      "of an anonymous client must be long, and is separate from every token's keys",
      function()
        local long = "9b2e4c1e-7f3a-4d58"
        assert.equal("400 bad_request", ask(nil, "POST /login", "hal", key "order-1"))
        local first = ask(nil, "POST /login", "hal", key(long))
        assert.matches("token", first)
        assert.equal(first, ask(nil, "POST /login", "hal", key(long)))
        local anns = ask("ann", "POST /login", "hal", key(long))
        assert.matches("token", anns)
        assert.are_not.equal(first, anns)
      end
    )
  end)

  describe("a session", function()
    cluster.it("is invisible to a token with another name", function()
      local id = open "ann"
      assert.equal("1", add("ann", "mine", numbered(id, 1)))
      local client <close> = connect("bob", "n2")
      for sequence = 1, 2 do
        assert.equal("409 session_expired", add("bob", "mine", numbered(id, sequence)))
      end
      assert.equal(
        "409 session_expired",
        ask("bob", "POST /v1/sessions/" .. id, '{"acknowledged":1}')
      )
      assert.equal('{"closed":false}', ask("bob", "DELETE /v1/sessions/" .. id))
      assert.same({ closed = false }, client:rpc("session/close", { session = tonumber(id) }))
      local renewed = numbered(id, 1)
      renewed.authorization = "Bearer " .. token("ann", FOREVER + 1)
      assert.equal("1", add("ann", "mine", renewed))
      assert.equal('{"closed":true}', ask("ann", "DELETE /v1/sessions/" .. id))
    end)
  end)
end)
