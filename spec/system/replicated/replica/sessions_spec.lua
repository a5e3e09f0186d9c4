-- Exactly-once commands with real processes: clients retry while leaders are killed with SIGKILL,
-- and use their sessions and idempotency keys on every node.
local base = require "native.base"
local cluster = require "support.cluster"
local depth = require "support.depth"
local uv = require "luv"

local FLAGS = { "--election-timeout-ms=600", "--heartbeat-ms=100", "--request-timeout-ms=2000" }
local COUNTER = uv.cwd() .. "/examples/counter.lua"
local KILLS = depth(2, 5)

local function counter(flags)
  local all = { table.unpack(FLAGS) }
  for _, flag in ipairs(flags or {}) do
    all[#all + 1] = flag
  end
  return cluster.new { app = COUNTER, flags = all }
end

-- Returns true if the response is final. Responses that mean "try later" or "unknown" are retried.
local function is_outcome(answer)
  return answer and answer.status ~= 503 and answer.status ~= 504 and answer.status ~= 429
end

-- Sends a request to random nodes until the response is final. Returns the response and the number
-- of attempts.
local function until_done(c, connections, method, path, body, headers)
  local sent = 0
  local answer = cluster.eventually("an outcome of " .. path, function()
    local name = c.names[math.random(#c.names)]
    connections[name] = connections[name] or c:client(name)
    sent = sent + 1
    local answer, why =
      connections[name]:request(method, path, body, { headers = headers, limit_ms = 4000 })
    if not answer then connections[name]:close() end
    return is_outcome(answer) and answer, answer and answer.body or why
  end)
  return answer, sent
end

local function close_all(connections)
  for _, connection in pairs(connections) do
    connection:close()
  end
end

local function open(c, connections)
  local answer = until_done(c, connections, "POST", "/v1/sessions")
  assert.are.equal(200, answer.status, answer.body)
  return answer.body:match '"session":(%d+)'
end

-- Runs the clients while leaders are killed and restarted. Each client(done) works until done()
-- returns true.
local function through_kills(c, clients)
  local kills, finished = 0, false
  local bodies = {
    function()
      while kills < KILLS do
        cluster.sleep(700)
        local leader = c:leader()
        c:kill(leader)
        kills = kills + 1
        cluster.sleep(300)
        c:start(leader)
      end
      finished = true
    end,
  }
  for i, client in ipairs(clients) do
    bodies[i + 1] = function()
      client(function() return finished end)
    end
  end
  cluster.all(bodies)
  return kills
end

-- Checks the replies of `add` on one counter. If each command was applied once, they are the
-- numbers 1 to n.
local function each_once(replies)
  table.sort(replies)
  for i, reply in ipairs(replies) do
    assert.are.equal(i, reply, ("command %d of %d: done twice, or lost"):format(i, #replies))
  end
end

local function total(c)
  local answer = until_done(c, {}, "GET", "/v1/query/get?name=total")
  return tonumber(answer.body)
end

describe("clients that retry while leaders are killed", function()
  for name, headers_of in pairs {
    ["in sessions"] = function(session, sequence)
      return { ["moonclave-session"] = session, ["moonclave-sequence"] = sequence }
    end,
    ["with idempotency keys"] = function(session, sequence)
      return { ["idempotency-key"] = ('"%s/%d"'):format(session, sequence) }
    end,
  } do
    cluster.it("have each command applied exactly once, " .. name, function()
      local c <close> = counter()
      c:start()
      local replies, resent, clients = {}, 0, {}
      for i = 1, 6 do
        clients[i] = function(done)
          local connections, sequence = {}, 0
          local session = open(c, connections)
          while not done() or sequence < 20 do
            sequence = sequence + 1
            local answer, sent = until_done(
              c,
              connections,
              "POST",
              "/v1/command/add",
              '{"name":"total"}',
              headers_of(session, sequence)
            )
            assert.are.equal(200, answer.status, answer.body)
            replies[#replies + 1] = assert(math.tointeger(tonumber(answer.body)), answer.body)
            if sent > 1 then resent = resent + 1 end
            if sequence % 16 == 0 then -- a late retry gets the first reply
              local again = until_done(
                c,
                connections,
                "POST",
                "/v1/command/add",
                '{"name":"total"}',
                headers_of(session, sequence)
              )
              assert.are.equal(answer.body, again.body)
            end
          end
          close_all(connections)
        end
      end
      assert.are.equal(KILLS, through_kills(c, clients))
      assert.is_true(
        #replies >= 120 and resent > 0,
        #replies .. " commands, sent again: " .. resent
      )
      each_once(replies)
      assert.are.equal(#replies, total(c))
    end)
  end
end)

describe("an Idempotency-Key", function()
  cluster.it(
    "deduplicates concurrent and later requests on every node, even after a full restart",
    function()
      local c <close> = counter()
      c:start()
      local answers, bodies = {}, {}
      for i = 1, 12 do
        bodies[i] = function()
          answers[i] = c:http(
            c.names[i % 3 + 1],
            "POST",
            "/v1/command/add",
            '{"name":"total"}',
            { headers = { ["idempotency-key"] = "k-1" } }
          )
        end
      end
      cluster.all(bodies)
      for i = 1, 12 do
        assert.are.same({ 200, "1" }, { answers[i].status, answers[i].body })
      end
      c:kill("n1", "n2", "n3")
      c:start()
      local again = until_done(
        c,
        {},
        "POST",
        "/v1/command/add",
        '{"name":"total"}',
        { ["idempotency-key"] = '"k-1"' }
      )
      assert.are.same({ 200, "1" }, { again.status, again.body })
      local other = until_done(
        c,
        {},
        "POST",
        "/v1/command/add",
        '{"name":"total","by":2}',
        { ["idempotency-key"] = "k-1" }
      )
      assert.are.equal(409, other.status)
      assert.are.equal("idempotency_conflict", other.body:match '"code":"([^"]+)"')
      assert.are.equal(1, total(c))
    end
  )

  cluster.it("covers all commands of a handler", function()
    local folder = cluster.folder()
    cluster.write_file(folder .. "/fsm.lua", cluster.read_file(COUNTER))
    cluster.write_file(
      folder .. "/api.lua",
      [[
      local cluster = require "moonclave.cluster"
      return { routes = {
        ["POST /both"] = function()
          local a = cluster.command("add", { name = "a" })
          return 200, { a, cluster.command("add", { name = "b" }) }
        end,
      } }
    ]]
    )
    local c <close> = cluster.started { app = folder, flags = FLAGS }
    for _ = 1, 4 do
      local answer = until_done(c, {}, "POST", "/both", "", { ["idempotency-key"] = "k" })
      assert.are.same({ 200, "[1,1]" }, { answer.status, answer.body })
    end
    assert.are.equal("[2,2]", until_done(c, {}, "POST", "/both", "").body)
    cluster.remove(folder)
  end)
end)

describe("sessions over HTTP", function()
  cluster.it(
    "can be opened, renewed and closed on any node, and invalid ones are rejected",
    function()
      local c <close> = counter { "--session-timeout-ms=60000", "--session-window=4" }
      c:start()
      local opened = c:http("n2", "POST", "/v1/sessions")
      assert.are.equal(200, opened.status, opened.body)
      local id =
        opened.body:match '^{"expires_ms":%d+,"session":(%d+),"timeout_ms":60000,"window":4}$'
      assert.is_truthy(id, opened.body)
      local function add(node, sequence, by)
        local answer = c:http(
          node,
          "POST",
          "/v1/command/add",
          ('{"by":%d}'):format(by or 1),
          { headers = { ["Moonclave-Session"] = id, ["Moonclave-Sequence"] = sequence } }
        )
        return answer.status == 200 and answer.body or answer.body:match '"code":"([^"]+)"'
      end
      assert.are.equal("1", add("n1", 1))
      assert.are.equal("1", add("n3", 1))
      assert.are.equal("idempotency_conflict", add("n3", 1, 5))
      assert.are.equal("2", add("n3", 9))
      assert.are.equal("sequence_too_old", add("n2", 5))
      local renewed = c:http("n3", "POST", "/v1/sessions/" .. id, '{"acknowledged":9}')
      assert.are.equal(200, renewed.status, renewed.body)
      assert.are.equal("sequence_too_old", add("n2", 9))
      for _, name in ipairs(c.names) do
        cluster.eventually("the figures of " .. name, function()
          local status = assert(c:status(name))
          return status:find(
            '"sessions":{"bytes":256,"key_bytes":0,"key_reach_ms":0,"keys":0,"open":1}',
            1,
            true
          ),
            status
        end)
      end
      for path, body in pairs {
        ["/v1/sessions/0"] = "",
        ["/v1/sessions/x"] = "",
        ["/v1/sessions/-1"] = "",
        ["/v1/sessions/" .. id] = '{"acknowledged":-1}',
        ["/v1/sessions/99999999999999999999"] = "",
      } do
        assert.are.equal(400, c:http("n1", "POST", path, body).status, path)
      end
      assert.are.equal(405, c:http("n1", "GET", "/v1/sessions/" .. id).status)
      local closed = c:http("n1", "DELETE", "/v1/sessions/" .. id)
      assert.are.same({ 200, '{"closed":true}' }, { closed.status, closed.body })
      assert.are.equal("session_expired", add("n2", 10))
      assert.are.equal(409, c:http("n3", "POST", "/v1/sessions/" .. id).status)
      for _, headers in ipairs {
        { ["moonclave-session"] = id },
        { ["moonclave-sequence"] = 1 },
        { ["moonclave-session"] = "x", ["moonclave-sequence"] = 1 },
        { ["moonclave-session"] = id, ["moonclave-sequence"] = 1, ["idempotency-key"] = "k" },
        { ["idempotency-key"] = ("x"):rep(256) },
        { ["idempotency-key"] = '""' },
      } do
        local answer = c:http("n1", "POST", "/v1/command/add", "{}", { headers = headers })
        assert.are.same(
          { 400, "bad_request" },
          { answer.status, answer.body:match '"code":"([^"]+)"' }
        )
      end
      assert.are.equal("2", c:http("n1", "GET", "/v1/query/get").body)
    end
  )
end)

-- ---- msgpack-RPC, as any stock client speaks it ----

local function rpc(port)
  local self = { socket = uv.new_tcp(), buffer = "", id = 0 }
  cluster.await(function(resume) self.socket:connect("127.0.0.1", port, resume) end)
  -- Returns the error and the result.
  function self.call(method, ...)
    self.id = self.id + 1
    local params = { ... }
    return cluster.await(function(resume)
      self.socket:read_start(function(_, chunk)
        self.buffer = self.buffer .. (chunk or "")
        local response = base.unpack(self.buffer)
        if not response and chunk then return end
        self.socket:read_stop()
        self.buffer = ""
        resume(response and response[3], response and response[4])
      end)
      self.socket:write(
        "\x94\x00" .. base.pack(self.id) .. base.pack(method) .. base.pack(params)
      )
    end)
  end
  return self
end

describe("sessions over msgpack-RPC", function()
  cluster.it("can be opened, used, renewed and closed by a generic client", function()
    local c <close> = counter()
    c:start()
    local one, two = rpc(c.nodes.n1.port), rpc(c.nodes.n2.port)
    local function code(err) return err and err.code end
    local _, opened = one.call "session/open"
    assert.are.same({ 128, 3600000 }, { opened.window, opened.timeout_ms })
    local once = { session = opened.session, sequence = 1 }
    local _, first = one.call("add", { by = 5 }, once)
    local _, again = two.call("add", { by = 5 }, once)
    assert.are.same({ 5, 5 }, { first, again })
    local err = two.call("add", { by = 6 }, once)
    assert.are.equal("idempotency_conflict", code(err))
    _, first = one.call("command/add", { by = 1 }, { key = "k" })
    _, again = two.call("add", { by = 1 }, { key = "k" })
    assert.are.same({ 6, 6 }, { first, again })
    local _, renewed = two.call("session/renew", { session = opened.session, acknowledged = 1 })
    assert.are.equal(opened.session, renewed.session)
    assert.are.equal("sequence_too_old", code(one.call("add", { by = 5 }, once)))
    for _, bad in ipairs {
      { "add", {}, { session = 3 } },
      { "add", {}, { sequence = 3 } },
      { "add", {}, { session = "x", sequence = 1 } },
      { "add", {}, { key = 7 } },
      { "add", {}, { key = "" } },
      { "add", {}, { key = "k", session = 3, sequence = 1 } },
      { "session/renew" },
      { "session/close", { session = -1 } },
      { "session/close", {} },
    } do
      assert.are.equal("bad_request", code(one.call(table.unpack(bad))), bad[1])
    end
    local _, closed = two.call("session/close", { session = opened.session })
    assert.are.same({ closed = true }, closed)
    assert.are.equal(
      "session_expired",
      code(one.call("add", { by = 5 }, { session = opened.session, sequence = 2 }))
    )
    one.socket:close()
    two.socket:close()
  end)
end)
