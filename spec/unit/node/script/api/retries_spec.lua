-- The ways in which api.lua has a command applied exactly once: the request's Idempotency-Key, or a
-- key that the handler chooses.
local sessions = require "native.sessions"
local support = require "support.units.api"

local HEAD = [[
local cluster = require "moonclave.cluster"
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
      local _, a = pcall(cluster.command, "a", {})
      local q = cluster.query("q")
      local b = cluster.command("b", {}, { timeout_ms = 2000 })
      return 200, { a, b }
    end,
    ["POST /own"] = function(request)
      cluster.command("a", {}, { key = "mine" })
      cluster.command("b", {}, { key = false })
      return 200, { (cluster.command("d", {})) }
    end,
    ["POST /bad"] = function(request) cluster.command("a", {}, { key = request.body }) end,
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

  it("sends hashes of the request and of the call with each command", function()
    local node = node_with(api .. [[
      ["POST /each"] = function()
        for item = 1, 2 do pcall(cluster.command, "a", { item = item }) end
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
      return { request = command.request_hash, call = command.call_hash }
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
      assert.are_not.equal(first.call, other.call)
    end
    for _, other in ipairs {
      hashes("POST /two", "x", { cookie = "bob" }),
      hashes("POST /two", "x", { cookie = "ann", authorization = "Basic Ym9iOg==" }),
      hashes("POST /two", "x", { cookie = "ann" }, "another result"),
    } do
      assert.are.same(first, other)
    end
    node:request("POST /each", "", { ["idempotency-key"] = "abc" })
    local rejected, instead = node:reply(error_of "unavailable", "unavailable"), node:reply(1)
    assert.are.equal(rejected.session, instead.session)
    -- The arguments differ, so neither command can get the other's reply.
    assert.are_not.equal(rejected.call_hash, instead.call_hash)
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

  it("does not apply the key to a command that has its own key option", function()
    local node = node_with(api)
    node:request("POST /own", "", { ["idempotency-key"] = "abc" })
    local own = node:reply(1)
    assert.are.same(key "mine", { own.kind, own.session, own.sequence })
    assert.are.same({ "command", 0, 0, "b" }, step(node, 1))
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
    assert.are.equal("bad_request", node:answer("POST /bad", "").value.error.code)
    assert.are.equal("bad_request", node:answer("POST /bad", ("x"):rep(256)).value.error.code)
    assert.are.equal(500, node:answer("POST /type").status)
    assert.is_truthy(node:logged "key is a string, or false")
  end)
end)
