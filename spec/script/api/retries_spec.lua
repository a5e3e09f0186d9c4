-- The ways in which api.lua has a command applied exactly once: the request's Idempotency-Key, a
-- key that the handler chooses, and sessions.
local base = require "native.base"
local sessions = require "native.sessions"
local support = require "script.api.support"

local HEAD = [[
local cluster = require "moonclave.cluster" local shared
local function told(result, err)
  return 200, { result = result, code = err and err.code, message = err and err.message }
end
]]

local nodes = {}
local function node_with(body)
  nodes[#nodes + 1] = support.new(HEAD .. "return { routes = {" .. body .. "} }")
  return nodes[#nodes]
end

after_each(function()
  while #nodes > 0 do
    table.remove(nodes):close()
  end
end)

-- Answers the oldest pending request, and returns its kind, session, sequence and name.
local function step(node, value, code)
  local request = node:reply(value, code)
  return { request.kind, request.session, request.sequence, request.name }
end

local function error_of(code) return { code = code, message = "as told" } end

local function key(text, nth) return { "keyed", sessions.key(text, nth) } end

describe("a request with an Idempotency-Key", function()
  local api = [[
    ["POST /two"] = function()
      local a = cluster.command("a", {})
      local q = cluster.query("q")
      local b = cluster.command("b", {}, { timeout = 2 })
      return 200, { a, b }
    end,
    ["POST /own"] = function(request)
      cluster.command("a", {}, { key = "mine" })
      cluster.command("b", {}, { key = false })
      cluster.command("c", {}, { session = 7, sequence = 8 })
      return 200, { (cluster.command("d", {})) }
    end,
    ["POST /bad"] = function(request) return told(cluster.command("a", {}, { key = request.body })) end,
    ["POST /both"] = function() cluster.command("a", {}, { key = "k", session = 1, sequence = 1 }) end,
    ["POST /type"] = function() cluster.command("a", {}, { key = 7 }) end,
  ]]

  it("sends its first command under the key, and numbers the later commands", function()
    local node = node_with(api)
    local request = node:request("POST /two", "", { ["idempotency-key"] = "abc" })
    local first = node:reply(1)
    assert.are.same(key("abc"), { first.kind, first.session, first.sequence })
    local query = node:reply(2)
    assert.are.same({ "query", 0, 0 }, { query.kind, query.session, query.sequence })
    local second = node:reply(3)
    assert.are.same(key("abc", 1), { second.kind, second.session, second.sequence })
    assert.are.equal(2000, second.timeout_ms)
    assert.are.same({ 1, 3 }, node.answers[request].value)
  end)

  it("reuses a command's number for the next command unless the reply was final", function()
    local node = node_with(api)
    for _, case in ipairs {
      { "timeout", 0 },
      { "unavailable", 0 },
      { "overloaded", 0 },
      { "state_full", 0 },
      { "idempotency_conflict", 0 },
      { "rejected", 0, 429 },
      { "rejected", 1, 409 },
      { "command_failed", 1 },
    } do
      node:request("POST /two", "", { ["idempotency-key"] = "abc" })
      node:reply({ code = case[1], status = case[3] }, case[1])
      node:reply(2)
      local second = node:reply(3)
      assert.are.same(
        key("abc", case[2]),
        { second.kind, second.session, second.sequence },
        case[1]
      )
    end
  end)

  it("sends hashes of the request and of the inputs with each command", function()
    local node = node_with(api .. [[
      ["POST /each"] = function()
        for item = 1, 2 do cluster.command("a", { item = item }) end
        return 204
      end,
    ]])
    -- Returns the hashes that are sent with the second command, which follows the query.
    local function hashes(line, body, headers, result)
      headers["idempotency-key"] = "abc"
      node:request(line, body, headers)
      node:reply(1)
      node:reply(result or 2)
      local command = node:reply(3)
      return { request = command.request_hash, inputs = command.inputs_hash }
    end
    local first = hashes("POST /two", "x", { cookie = "ann", host = "n1" })
    assert.are.same(
      first,
      hashes("POST /two", "x", { cookie = "ann", host = "n2", traceparent = "7" })
    )
    for _, other in ipairs {
      hashes("POST /two", "y", { cookie = "ann" }),
      hashes("POST /two?x", "", { cookie = "ann" }),
    } do
      assert.are_not.equal(first.request, other.request)
      assert.are_not.equal(first.inputs, other.inputs)
    end
    for _, other in ipairs {
      hashes("POST /two", "x", { cookie = "bob" }),
      hashes("POST /two", "x", { cookie = "ann", authorization = "Basic Ym9iOg==" }),
      hashes("POST /two", "x", { cookie = "ann" }, "another result"),
    } do
      assert.are.equal(first.request, other.request)
      assert.are_not.equal(first.inputs, other.inputs)
    end
    node:request("POST /each", "", { ["idempotency-key"] = "abc" })
    local rejected, instead = node:reply(error_of "unavailable", "unavailable"), node:reply(1)
    assert.are.equal(rejected.session, instead.session)
    -- The inputs differ, so neither command can get the other's reply.
    assert.are_not.equal(rejected.inputs_hash, instead.inputs_hash)
  end)

  it("may quote or pad the key, and a request without a key sends plain commands", function()
    local node = node_with(api)
    for _, text in ipairs { "abc", '"abc"', "  abc\t", ' "abc" ' } do
      node:request("POST /two", "", { ["idempotency-key"] = text })
      local first = node:reply(1)
      assert.are.same(key "abc", { first.kind, first.session, first.sequence })
      node:reply(2)
      node:reply(3)
    end
    node:request("POST /two", "")
    assert.are.same({ "command", 0, 0, "a" }, step(node, 1))
  end)

  it("does not apply the key to a command that has its own key or session", function()
    local node = node_with(api)
    node:request("POST /own", "", { ["idempotency-key"] = "abc" })
    local own = node:reply(1)
    assert.are.same(key "mine", { own.kind, own.session, own.sequence })
    assert.are.same({ "command", 0, 0, "b" }, step(node, 1))
    assert.are.same({ "command", 7, 8, "c" }, step(node, 1))
    local default = node:reply(1)
    assert.are.same(key "abc", { default.kind, default.session, default.sequence })
  end)

  it("is rejected if the key is empty or too long, as is an invalid key option", function()
    local node = node_with(api)
    for _, text in ipairs { "", '""', ("x"):rep(256) } do
      local answer = node:answer("POST /two", "", { ["idempotency-key"] = text })
      assert.are.same({ 400, "bad_request" }, { answer.status, answer.value.error.code })
    end
    assert.are.equal(0, #node.waiting)
    assert.are.equal("bad_request", node:answer("POST /bad", "").value.code)
    assert.are.equal("bad_request", node:answer("POST /bad", ("x"):rep(256)).value.code)
    assert.are.equal(500, node:answer("POST /both").status)
    assert.is_truthy(node:logged "not both")
    assert.are.equal(500, node:answer("POST /type").status)
    assert.is_truthy(node:logged "key is a string, or false")
  end)
end)

describe("cluster.session", function()
  local OPENED = { session = 42, window = 3, timeout_ms = 60000, expires_ms = 1 }
  local api = [[
    ["POST /one"] = function(request)
      local session, err = cluster.session { attempts = tonumber(request.query.attempts) }
      if not session then return told(nil, err) end
      return told(session:command("add", { by = 1 }, { timeout = 1.5 }))
    end,
    ["POST /shared"] = function()
      if not shared then shared = assert(cluster.session()) end
      return told(shared:command("add", {}))
    end,
    ["POST /renew"] = function() return told(shared:renew()) end,
    ["POST /close"] = function()
      local closed, err = shared:close()
      local _, after = shared:command("add", {})
      return 200, { closed = closed, code = after.code }
    end,
    ["POST /bad"] = function() cluster.session { attempts = 0 } end,
  ]]

  it("opens a session, and numbers its commands", function()
    local node = node_with(api)
    local request = node:request "POST /one"
    local opened = node:reply(OPENED)
    assert.are.same({ "session", 0, 0 }, { opened.kind, opened.session, opened.sequence })
    assert.are.equal(sessions.body "open", base.pack { opened.name })
    local first = node:reply(5)
    assert.are.same(
      { "command", 42, 1, "add", 1500 },
      { first.kind, first.session, first.sequence, first.name, first.timeout_ms }
    )
    assert.are.same({ result = 5 }, node.answers[request].value)
  end)

  it("retries a command with the same sequence number until it has an outcome", function()
    local node = node_with(api)
    local request = node:request "POST /one?attempts=5"
    node:reply(OPENED)
    for _, code in ipairs { "timeout", "unavailable", "timeout", "not_leader" } do
      assert.are.same({ "command", 42, 1, "add" }, step(node, error_of(code), code))
      assert.is_nil(node.answers[request])
    end
    assert.are.same({ "command", 42, 1, "add" }, step(node, 9))
    assert.are.same({ result = 9 }, node.answers[request].value)
  end)

  it("gives up after max attempts, and returns timeout if the outcome is unknown", function()
    for _, case in ipairs {
      { { "unavailable", "unavailable", "unavailable" }, "unavailable" },
      { { "unavailable", "timeout", "unavailable" }, "timeout" },
      { { "timeout", "session_expired" }, "timeout" },
      { { "timeout", "overloaded" }, "timeout" },
      { { "timeout", "sequence_too_old" }, "timeout" },
      { { "session_expired" }, "session_expired" },
      { { "overloaded" }, "overloaded" },
      { { "timeout", "command_failed" }, "command_failed" },
      { { "timeout", "timeout", "timeout" }, "timeout" },
    } do
      local node = node_with(api)
      local request = node:request "POST /one"
      node:reply(OPENED)
      for i, code in ipairs(case[1]) do
        assert.is_nil(node.answers[request], "answered before attempt " .. i)
        step(node, error_of(code), code)
      end
      assert.are.equal(case[2], node.answers[request].value.code)
      assert.are.equal(0, #node.waiting)
    end
  end)

  it("treats a rejection by the app as the outcome, even if its code is timeout", function()
    local node = node_with(api)
    local request = node:request "POST /one"
    node:reply(OPENED)
    step(node, error_of "timeout", "rejected")
    assert.are.same({ code = "timeout", message = "as told" }, node.answers[request].value)
  end)

  it("returns timeout for the app's 429 if an earlier attempt may have been applied", function()
    for status, code in pairs { [429] = "timeout", [410] = "mine" } do
      local node = node_with(api)
      local request = node:request "POST /one"
      node:reply(OPENED)
      step(node, error_of "timeout", "timeout")
      step(node, { code = "mine", status = status }, "rejected")
      assert.are.equal(code, node.answers[request].value.code)
    end
  end)

  it("returns the error if the session cannot be opened", function()
    local node = node_with(api)
    local request = node:request "POST /one"
    step(node, error_of "overloaded", "overloaded")
    assert.are.equal("overloaded", node.answers[request].value.code)
    assert.are.equal(500, node:answer("POST /bad").status)
    assert.is_truthy(node:logged "attempts must be a whole number, at least 1")
  end)

  it("has no more commands in flight than the cluster keeps replies for", function()
    local node = node_with(api)
    local requests = { node:request "POST /shared" }
    node:reply(OPENED)
    for i = 2, 4 do
      requests[i] = node:request "POST /shared"
    end
    assert.are.equal(3, #node.waiting)
    assert.are.equal("overloaded", node.answers[requests[4]].value.code)
    local second = table.remove(node.waiting, 2)
    node.vm:reply(second.request_id, "ok", base.pack(2))
    local more = node:request "POST /shared" -- 1 is still in flight: 4 would evict its reply
    assert.are.equal("overloaded", node.answers[more].value.code)
    assert.are.same({ "command", 42, 1, "add" }, step(node, 1))
    more = node:request "POST /shared"
    assert.are.same({ "command", 42, 3, "add" }, step(node, 3))
    assert.are.same({ "command", 42, 4, "add" }, step(node, 4))
    assert.are.same({ result = 4 }, node.answers[more].value)
  end)

  it("no longer counts a command as in flight after its client disconnects", function()
    local node = node_with(api)
    node:request "POST /shared"
    node:reply(OPENED)
    node:reply(1)
    for _ = 1, 10 do
      local request = node:request "POST /shared"
      assert.is_nil(node.answers[request])
      node.vm:cancel(request)
    end
    node:request "POST /shared"
    local last = node.waiting[#node.waiting]
    assert.are.same({ "command", 42, 12 }, { last.kind, last.session, last.sequence })
  end)

  it("acknowledges its replies when it renews, and rejects commands once closed", function()
    local node = node_with(api)
    node:request "POST /shared"
    node:reply(OPENED)
    node:reply(1)
    node:request "POST /shared"
    node:reply(2)
    node:request "POST /renew"
    local renewed = node:reply(OPENED)
    assert.are.same(
      { "session", 42, "renew", 2 },
      { renewed.kind, renewed.session, renewed.name, renewed.arguments }
    )
    local request = node:request "POST /close"
    local closed = node:reply { closed = true }
    assert.are.same({ "session", 42, "close" }, { closed.kind, closed.session, closed.name })
    assert.are.same(
      { closed = { closed = true }, code = "session_expired" },
      node.answers[request].value
    )
  end)
end)
