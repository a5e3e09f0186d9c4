-- Tests the client against fake nodes that break connections at every byte, stay silent, send
-- garbage and reject requests. The client must never return a wrong result, execute a command
-- twice, or exceed its timeout.
local base = require "native.base"
local cluster = require "support.cluster"
local fake = require "support.faults.fake_nodes"
local moonclave = require "moonclave"
local uv = require "luv"

local connect, with, strike_once, ANSWER_BYTES =
  fake.connect, fake.with, fake.strike_once, fake.ANSWER_BYTES

local function seconds() return uv.hrtime() / 1e9 end

describe("when a connection breaks during a response,", function()
  for how, outcome in pairs { close = "closed the connection", reset = "reset" } do
    it(
      "a command in a session is applied once, with the right result (" .. how .. ")",
      function()
        with(2, {}, function(client, nodes)
          local expected = 0
          for cut = 0, ANSWER_BYTES do
            for _, node in ipairs(nodes) do
              strike_once(node, "command/add", { first = cut, after = how })
              expected = expected + 1
              local result, err = client:command("add", { by = 1 })
              assert.are.equal(expected, result, tostring(err))
            end
          end
          assert.are.same({ expected, expected }, { nodes.machine.total, nodes.machine.done })
        end)
      end
    )

    it(
      "a command without a session is not resent, and its outcome is unknown (" .. how .. ")",
      function()
        with(1, {}, function(client, nodes)
          local done = 0
          for cut = 0, ANSWER_BYTES - 1 do
            strike_once(nodes[1], "command/add", { first = cut, after = how })
            local result, err = client:command("add", {}, { session = false })
            done = done + 1
            assert.is_nil(result)
            assert.are.equal("timeout", err.code)
            assert.is_truthy(err.message:find(outcome, 1, true), err.message)
            assert.are.equal(done, nodes.machine.done)
          end
          strike_once(nodes[1], "command/add", { first = ANSWER_BYTES, after = "close" })
          assert.are.equal(done + 1, client:command("add", {}, { session = false }))
        end)
      end
    )

    it("a query is retried (" .. how .. ")", function()
      with(2, {}, function(client, nodes)
        nodes.machine.total = 77
        for cut = 0, ANSWER_BYTES do
          strike_once(nodes[1], "query/get", { first = cut, after = how })
          assert.are.equal(77, client:query "get")
        end
      end)
    end)
  end

  it("each of many concurrent commands still gets its own result", function()
    with(2, { timeout = 20 }, function(client, nodes)
      local strikes, bodies, results = 0, {}, {}
      for _, node in ipairs(nodes) do
        node.fault = function(request)
          if request.method ~= "command/add" or strikes == 40 or math.random() > 0.3 then
            return nil
          end
          strikes = strikes + 1
          return {
            first = math.random(0, ANSWER_BYTES),
            after = math.random() < 0.5 and "close" or "reset",
            lose = math.random() < 0.3 or nil,
          }
        end
      end
      for i = 1, 100 do
        bodies[i] = function()
          local result, err = client:command("add", { by = 1 })
          assert.is_truthy(result, tostring(err))
          results[i] = result
        end
      end
      cluster.all(bodies)
      table.sort(results)
      for i = 1, 100 do
        assert.are.equal(i, results[i])
      end
      assert.is_true(strikes > 10, strikes .. " connections were cut")
      assert.are.equal(100, nodes.machine.done)
    end)
  end)
end)

describe("a command without a session", function()
  it("is sent to another node if its request was never sent completely", function()
    with(2, { timeout = 10 }, function(client, nodes)
      client:members { node = "n1" }
      nodes[1].deaf = true
      client.connections[nodes[1].address]:close "for the spec"
      local big = ("x"):rep(8 * 1024 * 1024)
      cluster.spawn(function()
        cluster.eventually(
          "a deaf connection",
          function() return next(nodes[1].connections) end
        )
        cluster.sleep(50)
        nodes[1]:close()
      end)
      assert.are.equal(1, client:command("add", { pad = big }, { session = false }))
      assert.are.equal(1, nodes.machine.done)
    end)
  end)

  it("is sent to another node if the leader refuses the connection", function()
    with(3, {}, function(client, nodes)
      nodes[1]:close()
      for i = 1, 5 do
        assert.are.equal(i, client:command("add", {}, { session = false }))
      end
      assert.are.equal(5, nodes.machine.done)
      nodes[2]:close()
      for i = 6, 8 do
        assert.are.equal(i, client:command("add", {}, { session = false }))
      end
    end)
  end)
end)

describe("a slow query", function()
  it("gets all the remaining time after a node has reported a timeout", function()
    with(1, { timeout = 600 }, function(client, nodes)
      local limits = {}
      nodes[1].fault = function(request)
        if request.method ~= "query/get" then return nil end
        limits[#limits + 1] = base.unpack(request.params)[2].timeout
        return #limits == 1 and { err = "timeout" } or nil
      end
      assert.equal(0, client:query "get")
      assert.is_true(limits[1] <= 3 and limits[#limits] > 300)
    end)
  end)
end)

describe("a silent node", function()
  it("is left during a long poll, however long the timeout is", function()
    with(2, { timeout = 3600 }, function(client, nodes)
      nodes[1].fault = function() return { lose = true } end
      nodes[2].happened = 1
      assert.equal("n2", client:rpc("events", { { after = 0, wait_ms = 0 } }).events[1].node)
    end)
  end)

  it("is left during a pipeline, before its connection counts as dead", function()
    with(2, {}, function(client, nodes)
      local connection = client.connections[nodes[1].address]
      nodes[1].fault = function() return { lose = true } end
      nodes[2].fault = function() return { err = "conflict" } end
      assert.equal(0, client:pipeline_admin("restore", { {}, {} }, 3600))
      assert.equal("it does not respond in time", connection.why)
      assert.equal("conflict", select(2, client:pipeline_admin("restore", { {} }, 3600)).code)
    end)
  end)

  it("gets more time in later pipelines, because the link may only be slow #extra", function()
    with(2, {}, function(client, nodes)
      for _, node in ipairs(nodes) do
        node.fault = function()
          cluster.sleep(1800)
          return { err = "conflict" }
        end
      end
      local err
      for _ = 1, 5 do
        err = err or select(2, client:pipeline_admin("restore", { {} }, 3600))
      end
      assert.equal("conflict", err and err.code)
    end)
  end)

  it("is not used if its host name has another address", function()
    with(2, {}, function(client, nodes)
      nodes[1].deaf = true
      client.waiter.resolve = nodes.addresses
      assert.equal(0, client:query("get", nil, { address = "nodes.test:1", timeout = 20 }))
    end)
  end)

  it("delays a request, which another node then answers", function()
    with(2, { timeout = 4 }, function(client, nodes)
      assert.are.equal(1, client:command "add")
      nodes[1].fault = function(request)
        return request.method:find "/" and { lose = true } or nil
      end
      local began = seconds()
      assert.are.equal(2, client:command "add")
      assert.are.equal(2, client:query "get")
      assert.is_true(seconds() - began < 3.5)
      assert.are.equal(2, nodes.machine.done)
    end)
  end)

  it("causes a timeout at the deadline if all nodes are silent, even with retries", function()
    with(2, {}, function(client, nodes)
      assert.are.equal(1, client:command "add")
      for _, node in ipairs(nodes) do
        node.fault = function() return { lose = true } end
      end
      for _, options in ipairs { {}, { session = false }, { key = "k" } } do
        options.timeout = 0.3
        local began = seconds()
        local result, err = client:command("add", {}, options)
        local took = seconds() - began
        assert.are.same({ nil, "timeout" }, { result, err.code })
        assert.is_true(took > 0.25 and took < 2, took .. " s")
      end
      local _, err = client:query("get", nil, { timeout = 0.2 })
      assert.are.equal("timeout", err.code)
      assert.is_truthy(
        tostring(err):find("get was not answered in time", 1, true),
        tostring(err)
      )
    end)
  end)

  it("does not delay the other nodes' answers when all are asked at once", function()
    with(4, {}, function(client, nodes)
      nodes[1].fault = function() return { lose = true } end
      nodes[2].fault = nodes[1].fault
      local addresses, began = { "127.0.0.1:1" }, seconds()
      for i, node in ipairs(nodes) do
        addresses[i + 1] = node.address
      end
      local answers = client:ask_each(addresses, "members", 5)
      assert.is_true(seconds() - began < 9, "each silent node took its own timeout")
      assert.matches("^127.0.0.1:1: .*refused", answers[1].err.message)
      for i = 2, 3 do
        assert.equal(addresses[i] .. ": it does not respond in time", answers[i].err.message)
      end
      for i = 4, 5 do
        assert.equal(4, #answers[i].result)
        assert.is_true(answers[i].seconds < 5 and answers[i].err == nil)
      end
    end)
  end)

  cluster.it(
    "that never completes a connection does not get the command after the timeout",
    function()
      local nodes <close> = fake.nodes(1)
      -- A listener whose queue is full: to connect there takes for ever.
      local full, fillers = uv.new_tcp(), {}
      full:bind("127.0.0.1", 0)
      full:listen(1, function() end)
      local port = full:getsockname().port
      local client <close> =
        connect(nodes, { addresses = { nodes[1].address, "127.0.0.1:" .. port }, timeout = 3 })
      uv.sleep(0)
      for i = 1, 8 do
        fillers[i] = uv.new_tcp()
        fillers[i]:connect("127.0.0.1", port, function() end)
      end
      local _, err = client:rpc(
        "command/add",
        {},
        { address = "127.0.0.1:" .. port, timeout = 0.3 }
      )
      full:close()
      for _, filler in ipairs(fillers) do
        filler:close()
      end
      assert.is_truthy(err.code == "unavailable" or err.code == "timeout", tostring(err))
      assert.are.equal(1, client:command("add", {}, { session = false }))
      assert.are.equal(1, nodes.machine.done)
    end
  )
end)

describe("a response", function()
  it("is read correctly when it arrives one byte at a time", function()
    with(1, {}, function(client, nodes)
      nodes[1].fault = function() return { by_byte = true } end
      for i = 1, 5 do
        assert.are.equal(i, client:command "add")
      end
      assert.are.equal(5, client:query "get")
      local _, err = client:command("add", { reject = "conflict" })
      assert.are.same({ "conflict", "as asked" }, { err.code, err.message })
    end)
  end)
end)

describe("a malformed response", function()
  local HTTP = "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n"
  local strangers = {
    HTTP,
    "\x00",
    "\xff\xff\xff\xff",
    "SSH-2.0-x\r\n",
    "\x16\x03\x01\x00\x05",
    "\x94\x01\xce\xff\xff\xff\xff\xc0\x01", -- an answer to what was not asked yet
    "\x94\x00\x01\xa3put\x90",
    "\x93\x02\xa3put\x90", -- a request, a notification
    "\x93\x01\x01\x01",
    "\x94\x05\x01\xc0\xc0",
    "\x94\x01\xa1x\xc0\xc0",
    "\x94\x01\x01\xdd\xff\xff\xff\xff",
    "\x94\x01\x01\xc0\xdf\xff\xff\xff\xff",
    "\x94\x01\x01\xc0\xc6\xff\xff\xff\xff",
    "\x94\x01\x01\xc0" .. ("\x91"):rep(200) .. "\xc0",
    "\x94\x01\x01\xc0\xc1",
    "\x94\x01\x01\xc0\xd4\x05\x00",
    "\x94\x01\x01\xc0\x81\xc3\x01", -- a key that is neither string nor integer
  }

  cluster.it(
    "from the only node gives an error that says that it does not speak msgpack-RPC",
    function()
      local nodes <close> = fake.nodes(1)
      for _, bytes in ipairs(strangers) do
        nodes[1].fault = function() return { bytes = bytes } end
        local began = seconds()
        local client, err =
          moonclave.connect { addresses = nodes.addresses(), loop = "luv", timeout = 2 }
        assert.is_nil(client, ("%q"):format(bytes))
        assert.are.equal("unavailable", err.code)
        assert.is_true(seconds() - began < 1.9, ("%q: %s"):format(bytes, err))
      end
      local _, err = moonclave.connect { addresses = nodes.addresses(), loop = "luv" }
      assert.is_truthy(err.message:find("does not speak msgpack-RPC", 1, true), err.message)
    end
  )

  it("causes a retry on another node, or an unknown outcome without a session", function()
    with(2, {}, function(client, nodes)
      local expected = 0
      for _, bytes in ipairs(strangers) do
        strike_once(nodes[1], "command/add", { bytes = bytes })
        expected = expected + 1
        assert.are.equal(expected, client:command "add")
        strike_once(nodes[1], "query/get", { bytes = bytes })
        assert.are.equal(expected, client:query "get")
      end
      assert.are.equal(expected, nodes.machine.done)
      client:leader()
      nodes[2]:close()
      nodes[1].fault = function(request)
        return request.method == "command/add" and { bytes = HTTP } or nil
      end
      local result, err = client:command("add", {}, { session = false })
      assert.are.same({ nil, "timeout" }, { result, err.code })
    end)
  end)
end)

describe("a large response", function()
  it("arrives intact", function()
    with(1, { timeout = 30 }, function(client, nodes)
      local text, list = ("0123456789abcdef"):rep(768 * 1024), {}
      for i = 1, 300000 do
        list[i] = i
      end
      local served = nodes.machine.serve
      nodes.machine.serve = function(self, method, params)
        if method == "query/text" then return text end
        if method == "query/list" then return list end
        return served(self, method, params)
      end
      assert.is_true(text == client:query "text")
      local got = client:query "list"
      assert.are.same({ 300000, 1, 150000, 300000 }, { #got, got[1], got[150000], got[300000] })
      assert.are.equal(1, client:command "add")
    end)
  end)
end)

describe("an error response", function()
  local AGAIN = { "not_leader", "unavailable", "shutting_down", "overloaded", "disk_full" }

  it("that is definite and temporary causes a retry, even without a session", function()
    with(2, {}, function(client, nodes)
      local expected = 0
      for _, code in ipairs(AGAIN) do
        for _, options in ipairs { { session = false }, {}, { key = code } } do
          for _, node in ipairs(nodes) do
            strike_once(node, "command/add", { err = code })
          end
          expected = expected + 1
          assert.are.equal(expected, client:command("add", {}, options), code)
        end
      end
      assert.are.equal(expected, nodes.machine.done)
    end)
  end)

  it("that persists is returned at the deadline", function()
    with(2, {}, function(client, nodes)
      for _, code in ipairs(AGAIN) do
        for _, node in ipairs(nodes) do
          node.fault = function() return { err = code } end
        end
        cluster.eventually("it is told " .. code, function()
          -- unless the last attempt was overtaken by the deadline
          local result, err = client:command("add", {}, { session = false, timeout = 0.15 })
          assert.is_nil(result)
          return err.code == code, err.code
        end)
      end
      assert.are.equal(0, nodes.machine.done)
    end)
  end)

  it("with an unknown outcome causes a retry only in a session", function()
    with(2, {}, function(client, nodes)
      local expected = 0
      for _, code in ipairs { "timeout", "commit_unknown", "internal" } do
        for _, node in ipairs(nodes) do
          strike_once(node, "command/add", { err = code })
        end
        expected = expected + 1
        assert.are.equal(expected, client:command "add")
        for _, node in ipairs(nodes) do
          node.fault = function() return { err = code } end
        end
        local _, err = client:command("add", {}, { session = false })
        assert.are.equal(code, err.code)
        for _, node in ipairs(nodes) do
          node.fault = nil
        end
      end
      assert.are.equal(expected, nodes.machine.done)
    end)
  end)

  it("after an attempt that may have been applied is reported as a timeout", function()
    with(1, {}, function(client, nodes)
      assert.are.equal(1, client:command "add")
      for _, code in ipairs {
        "too_large",
        "sequence_too_old",
        "session_expired",
        "unauthorized",
        "no_such_command",
        "bad_request",
        "idempotency_conflict",
      } do
        local first = true
        nodes[1].fault = function(request)
          if request.method ~= "command/add" then return nil end
          if not first then return { err = code } end
          first = false
          return { first = 0, after = "close" } -- done, and not answered
        end
        local result, err = client:command "add"
        assert.are.same({ nil, "timeout" }, { result, err.code }, code)
        assert.is_truthy(err.message:find(code, 1, true), err.message)
        nodes[1].fault = nil
      end
    end)
  end)

  it("does not settle the key of an earlier call whose outcome was unknown", function()
    with(1, {}, function(client, nodes)
      local function send(key, ...)
        local faults = { ... }
        nodes[1].fault = function(request)
          return request.method == "command/add" and table.remove(faults, 1) or nil
        end
        local result, err = client:command("add", {}, { key = key })
        return result or err.code
      end
      local lost, forbidden = { first = 0, after = "close" }, { err = "forbidden" }
      assert.are.equal("timeout", send("a", lost, forbidden))
      assert.are.equal("timeout", send("a", forbidden))
      assert.are.equal("forbidden", send("b", forbidden))
      assert.are.equal(1, send "a")
      assert.are.equal("forbidden", send("a", forbidden))
    end)
  end)

  it("of the app that means 'try again' is a timeout after an unknown attempt", function()
    with(1, {}, function(client, nodes)
      for _, case in ipairs {
        { "limited", 429, "timeout" },
        { "closed", 503, "timeout" },
        { "overloaded", nil, "timeout" },
        { "sold_out", 410, "sold_out" },
        { "overloaded", 409, "overloaded" },
      } do
        local first = true
        nodes[1].fault = function(request)
          if request.method ~= "command/add" then return nil end
          if not first then
            return { err = { code = case[1], status = case[2], rejected = true } }
          end
          first = false
          return { first = 0, after = "close" }
        end
        assert.are.equal(case[3], select(2, client:command "add").code)
        -- its only attempt was rejected
        assert.are.equal(case[1], select(2, client:command "add").code)
      end
    end)
  end)

  it("of the app is returned without a retry, whatever its code", function()
    with(2, {}, function(client, nodes)
      for _, code in ipairs {
        "unavailable",
        "timeout",
        "not_leader",
        "session_expired",
        "overloaded",
        "mine",
      } do
        for _, options in ipairs { {}, { session = false } } do
          local before = #nodes[1].seen + #nodes[2].seen
          local result, err = client:command("add", { reject = code }, options)
          assert.are.same({ nil, code, "as asked" }, { result, err.code, err.message })
          assert.are.equal(code .. ": as asked", tostring(err))
          assert.is_true(#nodes[1].seen + #nodes[2].seen - before <= 3, "asked again: " .. code)
        end
      end
    end)
  end)
end)
