-- examples/mcp in the test kit: cases that the protocol's conformance suite omits.
local json = require "moonclave.json"
local sim = require "moonclave.sim"

describe("examples/mcp", function()
  local c, token, session
  local HOUR_S = 3600

  local function ask(method, message, headers, other_token)
    headers = headers or {}
    headers["mcp-session-id"], headers["content-type"] = session, "application/json"
    if message then message.jsonrpc = "2.0" end
    local request =
      { method = method, path = "/mcp", headers = headers, token = other_token or token }
    request.body = message and json.encode(message)
    return assert(c:request(request))
  end

  local function open(capabilities)
    local params = { capabilities = capabilities }
    session =
      ask("POST", { id = 0, method = "initialize", params = params }).headers["mcp-session-id"]
  end

  local function call(id, name, arguments)
    return ask(
      "POST",
      { id = id, method = "tools/call", params = { name = name, arguments = arguments } }
    )
  end

  -- Returns the next message of a stream, and its event's id.
  local function receive(stream)
    local event
    repeat
      event = assert(stream:next_event(20))
    until event.data ~= ""
    return event:json(), event.id
  end

  local function outcome(message)
    return { message.result.isError, message.result.content[1].text }
  end

  local function answer(question, result)
    assert.equal(202, ask("POST", { id = question.id, result = result }).status)
  end

  local function is_free(seat)
    return receive(call("probe", "book", { seat = seat })).method ~= nil
  end

  before_each(function()
    c = sim.cluster { app = "examples/mcp", nodes = 1, secret = true }
    token, session = c:token("write", "ann"), nil
    open { elicitation = { form = true } }
  end)
  after_each(function() c:close() end)

  it("rejects clients without a token, and hides a session from other tokens", function()
    assert.equal(401, c:request({ method = "POST", path = "/mcp", body = "{}" }).status)
    assert.equal(
      404,
      ask("POST", { id = 1, method = "ping" }, nil, c:token("write", "bob")).status
    )
    assert.equal(200, ask("POST", { id = 1, method = "ping" }).status)
  end)

  it("does not let another session answer a call or read its stream", function()
    local stream = call(1, "book", { seat = 1 })
    local question, position = receive(stream)
    local first = session
    open { elicitation = { form = true } }
    answer(question, { action = "accept", content = { name = "Bob" } })
    assert.equal(410, ask("GET", nil, { ["last-event-id"] = position }).status)
    session = first
    answer(question, { action = "accept", content = { name = "Ann" } })
    assert.same({ false, "seat 1 is booked for Ann" }, outcome(receive(stream)))
  end)

  it("runs a repeated request once, and rejects another call with the same id", function()
    local question = receive(call(1, "book", { seat = 1 }))
    assert.same(question, (receive(call(1, "book", { seat = 1 }))))
    assert.equal(409, call(1, "book", { seat = 2 }).status)
  end)

  it("repeats the position when it resumes a stream, and keeps a result for an hour", function()
    local question, position = receive(call(1, "book", { seat = 1 }))
    answer(question, { action = "accept", content = { name = "Ann" } })
    local stream = ask("GET", nil, { ["last-event-id"] = position })
    assert.equal(position, stream:next_event().id)
    assert.is_false(receive(stream).result.isError)
    c:run(HOUR_S + 1)
    assert.equal(410, ask("GET", nil, { ["last-event-id"] = position }).status)
  end)

  it("tells the model about wrong arguments", function()
    for _, arguments in ipairs { { seat = 101 }, { seat = 1, row = 2 }, { saet = 1 } } do
      assert.is_true(call(1, "book", arguments):json().result.isError)
    end
    assert.equal(-32602, call(1, "missing"):json().error.code)
  end)

  it("does not show the client why an action has failed", function()
    local files = {}
    for _, name in ipairs { "fsm.lua", "api.lua", "methods.lua" } do
      local file <close> = assert(io.open("examples/mcp/" .. name))
      files[name] = file:read "a"
    end
    files["api.lua"] = files["api.lua"]:gsub(
      "return api\n$",
      [[api.actions = { mail = function() error { status = 503, code = "secret" } end } %0]]
    )
    files["tools.lua"] = [[return { mail = { arguments = { to = "string" },
      run = function(flow) flow:call("mail", nil, { attempts = 1 }) end } }]]
    assert(c:deploy(files))
    local result = outcome(receive(call(1, "mail", { to = "bob" })))
    assert.same({ true, "a service that this tool needs has failed" }, result)
  end)

  it("releases the seat if the answer is malformed", function()
    local stream = call(1, "book", { seat = 1 })
    answer(receive(stream), { action = "accept", content = { name = { 5 } } })
    assert.is_true(receive(stream).result.isError)
    assert.is_true(is_free(1))
  end)

  it("rejects an answer that it cannot store, and ignores one that comes too late", function()
    local stream = call(1, "book", { seat = 1 })
    local question, nested = receive(stream), {}
    for _ = 1, 122 do
      nested = { nested }
    end
    assert.equal(
      4,
      ask("POST", { id = question.id, result = { _meta = nested } }).status // 100
    )
    answer(question, { action = "accept", content = { name = "Ann" } })
    assert.is_false(receive(stream).result.isError)
    answer(question, { action = "decline" })
  end)

  it("releases the seat if the client cannot be asked", function()
    open { roots = { listChanged = true } }
    local result = outcome(receive(call(1, "book", { seat = 1 })))
    assert.same({ true, "the client cannot answer elicitation/create" }, result)
    open { elicitation = { form = true } }
    assert.is_true(is_free(1))
  end)

  it("releases the seat if the request is cancelled", function()
    local stream = call(1, "book", { seat = 1 })
    receive(stream)
    ask("POST", { method = "notifications/cancelled", params = { requestId = 1 } })
    assert.is_true(receive(stream).result.isError)
    assert.is_true(is_free(1))
  end)

  it("releases the seat if the session is deleted", function()
    receive(call(1, "book", { seat = 1 }))
    assert.is_false(is_free(1))
    assert.equal(204, ask("DELETE").status)
    assert.equal(404, ask("POST", { id = 2, method = "ping" }).status)
    open { elicitation = { form = true } }
    assert.is_true(is_free(1))
  end)
end)
