-- The behavior that all client libraries share. Each scenario runs for all clients at the same
-- time, on one cluster.
local cluster = require "support.cluster"
local hosts = require "system.clients.plain.hosts_support"
local json = require "moonclave.json"
local shell = require "support.shell"
local support = require "system.clients.conformance_support"

local PACKAGES = { "javascript", "python", "lua" }
-- Only waits, locks and workers behave differently in the Lua hosts that have threads.
local WITH_THREADS = { table.unpack(PACKAGES) }
for _, host in ipairs { "nginx", "neovim", "tarantool" } do
  if hosts.has(host) then table.insert(WITH_THREADS, host) end
end

local function error_response(status, code, message)
  local body = json.encode { error = { code = code, message = message or code } }
  return { status = status, body = body }
end

-- What a node answers under api.require_key. spec/unit/tools/kit/api_spec.lua checks these words.
local function key_required()
  return error_response(400, "bad_request", "this command needs the header Idempotency-Key")
end

describe("every client library #extra", function()
  local c, folder, released
  local serial = 0

  setup(function()
    folder = support.install()
    released = support.unpack_release(folder, "1.2.0")
    local flags = {
      "--heartbeat-ms=50",
      "--election-timeout-ms=500",
      "--value-bytes-max=1MiB",
      "--http-body-bytes-max=64KiB",
    }
    cluster.run(
      function() c = cluster.started { app = "spec/system/clients/fsm.lua", flags = flags } end
    )
  end)
  teardown(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)

  local function unique()
    serial = serial + 1
    return "name" .. serial
  end

  -- Sends a command or query without any of the clients.
  local function ask(path, args)
    local options = { headers = { ["idempotency-key"] = unique() } }
    local response = cluster.eventually(path, function()
      local one = c:http(c:leader(), "POST", "/v1/" .. path, json.encode(args), options)
      return one and one.status <= 500 and one
    end)
    assert.equal(200, response.status, response.body)
    return (json.decode(response.body))
  end

  local function addresses()
    local leader, list = c:leader(), {}
    for i, name in ipairs { leader, table.unpack(c:others(leader)) } do
      list[i] = "http://127.0.0.1:" .. c.nodes[name].http_port
    end
    return list
  end

  -- Runs body(t) for each client. `t.name` is unique, t.start(verb, name, args, options, URL...)
  -- starts a driver, and t.together(step) runs a step once, when all clients have come to it.
  -- `t.order` has more fields for the orders of the drivers.
  local function scenario(title, body)
    local names = title:find "#threads" and WITH_THREADS or PACKAGES
    cluster.it(title, function()
      local bodies, arrivals, steps = {}, 0, 0
      local function together(step)
        local before = steps
        arrivals = arrivals + 1
        if arrivals % #names == 0 then
          step()
          steps = steps + 1
        end
        cluster.eventually("all clients are ready", function() return steps > before end)
      end
      for i, client in ipairs(names) do
        local t, drivers = { client = client, name = unique(), together = together }, {}
        function t.start(verb, name, args, options, ...)
          local order = { verb = verb, name = name, args = args, options = options }
          order.addresses = ... and { ... } or addresses()
          for field, value in pairs(t.order or {}) do
            order[field] = value
          end
          table.insert(drivers, support.driver(client, folder, order))
          return drivers[#drivers]
        end
        bodies[i] = function()
          local fine, problem = xpcall(body, debug.traceback, t)
          for _, driver in ipairs(drivers) do
            local _ <close> = driver
          end
          if not fine then error(client .. ": " .. tostring(problem), 0) end
        end
      end
      cluster.all(bodies)
    end)
  end

  -- Starts a workflow that calls the scenario's action once, and returns its id.
  local function call(t, input, options)
    local id, args = unique(), { action = t.name, input = input, options = options }
    ask("command/flows.start", { name = "one", id = id, input = args })
    return id
  end

  local function outcome(id)
    return cluster.eventually("the workflow has ended or is suspended", function()
      local workflow = ask("query/flows.get", { id = id })
      local problem = workflow.problem and { message = workflow.problem }
      return workflow.result or workflow.error or problem, json.encode(workflow)
    end)
  end

  local function count_requests(proxy, text)
    local count = 0
    for _, request in ipairs(proxy.requests) do
      if (request.path .. request.body):find(text, 1, true) then count = count + 1 end
    end
    return count
  end

  local function await_requests(proxy, text, count)
    cluster.eventually(
      text .. " is sent",
      function() return count_requests(proxy, text) >= count end
    )
  end

  it(
    "has types that tsc accepts, in JavaScript",
    function()
      shell.must(
        "cd '%s' && cp node_modules/moonclave/client.* . && mv client.js source.mjs"
          .. " && '%s/build/linters/node_modules/typescript-7/bin/tsc' --noEmit"
          .. " --module nodenext --target esnext --skipDefaultLibCheck --allowJs --checkJs"
          .. " --strict false types.mts source.mjs",
        folder,
        shell.here
      )
    end
  )

  -- ---- values ----

  -- What the app must see, and the expressions for that value in each language.
  local VALUES = {
    ["bytes 1 2"] = { javascript = { "Uint8Array.of(1, 2)" }, python = { "bytes([1, 2])" } },
    ["bytes 0 255"] = {
      javascript = {
        "Uint8Array.of(7, 0, 255, 7).subarray(1, 3)",
        "Uint8Array.of(0, 255).buffer",
        "new DataView(Uint8Array.of(7, 0, 255).buffer, 1)",
        "Buffer.from([0, 255])",
      },
      python = { "bytearray([0, 255])", "memoryview(bytes([0, 7, 255]))[::2]" },
      lua = { "string.char(0, 255)" },
    },
    ["float 10000000000000000"] = {
      javascript = { "1e16" },
      python = { "1e16" },
      lua = { "1e16" },
    },
    ["float -9007199254740994"] = {
      javascript = { "-(2 ** 53) - 2" },
      python = { "-(2.0 ** 53) - 2" },
      lua = { "-2 ^ 53 - 2" },
    },
    ["float inf"] = {
      javascript = { "Infinity" },
      python = { "float('inf')" },
      lua = { "math.huge" },
    },
    ["float -inf"] = {
      javascript = { "-Infinity" },
      python = { "-float('inf')" },
      lua = { "-math.huge" },
    },
    ["table $bytes"] = {
      javascript = {
        "({ $bytes: 'aGk=' })",
        "({ $bytes: '?' })",
        "({ $bytes: Uint8Array.of(255) })",
      },
      python = { "{'$bytes': 'aGk='}", "{'$bytes': '?'}", "{'$bytes': bytes([255])}" },
      lua = { "{ ['$bytes'] = 'aGk=' }", "{ ['$bytes'] = string.char(255) }" },
    },
    ["table $bytes:/w=="] = {
      javascript = { "({ '$bytes:/w==': 1 })" },
      python = { "{'$bytes:/w==': 1}" },
      lua = { "{ ['$bytes:/w=='] = 1 }" },
    },
    ["table $float"] = {
      javascript = { "({ $float: 'inf' })", "({ $float: 'nan' })" },
      python = { "{'$float': 'inf'}", "{'$float': 'nan'}" },
      lua = { "{ ['$float'] = 'inf' }" },
    },
    ["integer 9007199254740991"] = { javascript = { "2 ** 53 - 1" } },
    ["integer 9007199254740993"] = {
      javascript = { "2n ** 53n + 1n" },
      python = { "2 ** 53 + 1" },
      lua = { "9007199254740993" },
    },
    ["not sent"] = {
      javascript = {
        "new Map()",
        "new Set()",
        "NaN",
        "2n ** 63n",
        "new Blob(['a'])",
        "Float32Array.of(1)",
        "Promise.resolve(1)",
        "new Date(NaN)",
        "new Error('a')",
        "() => 1",
      },
      python = { "{1}", "float('nan')", "2 ** 63", "[{7: 1}]", "{None: 1}" },
      lua = { "print", "{ [7] = 1 }", "{ 1, a = 2 }" },
    },
  }

  scenario("sends a value exactly and can send it back, or raises an error", function(t)
    local sources, expected, seen = {}, {}, {}
    for description, languages in pairs(VALUES) do
      for _, source in ipairs(languages[t.client] or {}) do
        sources[#sources + 1], expected[source] = source, description
      end
    end
    local driver = t.start("values", t.name, sources)
    for i, source in ipairs(sources) do
      seen[source] = driver:await("value", i)
    end
    assert.same(expected, seen)
  end)

  scenario(
    "sends back the tags of a result, and the data that only looks like them",
    function(t)
      assert.is_true(t.start("return", "tags", { is_lua = t.client == "lua" }):await "result")
    end
  )

  -- ---- retries ----

  scenario("returns an app's rejection at once, even with the status 429", function(t)
    local proxy <close> = support.proxy(c)
    local fields = { code = "exhausted", status = 429, detail = "grüß\n" }
    local err = t.start("command", "reject", fields, nil, proxy.url):await "error"
    err.message = nil
    assert.same(fields, err)
    assert.equal(1, #proxy.requests)
  end)

  scenario(
    "asks again if a rejection is cut off, and returns the app's error #threads",
    function(t)
      local is_cut = false
      local proxy <close> = support.proxy(c, function(_, forward)
        local response = forward()
        if is_cut then return response end
        is_cut = true
        return { status = response.status, cut = response.body:sub(1, 10) }
      end)
      local err = t.start("command", "reject", { code = "taken" }, nil, proxy.url):await "error"
      assert.equal("taken", err.code)
    end
  )

  scenario("applies a command once although its responses are lost", function(t)
    local losses = {
      false,
      error_response(504, "timeout"),
      { status = 502, body = "<html>" },
      error_response(429, "overloaded"),
      error_response(500, "internal"),
    }
    local proxy <close> = support.proxy(c, function(_, forward)
      local response = forward()
      if #losses == 0 then return response end
      return table.remove(losses)
    end)
    assert.equal(1, t.start("command", "add", { name = t.name }, nil, proxy.url):await "result")
    assert.same({}, losses)
    assert.is_true(#proxy.connections < #proxy.requests, "connections are used again")
  end)

  scenario("reports an unknown outcome with its key, but not if nothing was sent", function(t)
    local args, is_revoked = { name = t.name }, false
    local proxy <close> = support.proxy(c, function(_, forward)
      if is_revoked then return error_response(401, "unauthorized") end
      is_revoked = forward()
      return false
    end)
    local err = t.start("command", "add", args, nil, proxy.url):await "error"
    assert.same({ "timeout", true }, { err.code, err.outcome_unknown })
    assert.equal(1, t.start("command", "add", args, { key = err.key }):await "result")

    -- On a busy machine, a short time may end before the connection is refused.
    local down, timeout = "http://127.0.0.1:" .. cluster.free_port(c.claims), 0.15
    repeat
      timeout = timeout * 2
      err = t.start("command", "add", args, { timeout = timeout }, down):await "error"
    until err.code ~= "timeout" or timeout > 10
    assert.same({ "unavailable" }, { err.code, err.outcome_unknown })
  end)

  scenario("reports an unknown outcome if a rate limit follows a timeout", function(t)
    local responses = { error_response(429, "exhausted"), error_response(504, "timeout") }
    local proxy <close> = support.proxy(c, function() return table.remove(responses) end)
    local err = t.start("command", "add", { name = t.name }, nil, proxy.url):await "error"
    assert.same({ "timeout", true, 2 }, { err.code, err.outcome_unknown, #proxy.requests })
  end)

  -- Sends one command `times` times, and returns the outcomes and the tokens of all requests. Each
  -- request gets the next of the `responses`: "lost", "passed", or an error as "STATUS CODE".
  local function resend(t, times, responses, tokens, key)
    local args, sent = { name = unique() }, {}
    local proxy <close> = support.proxy(c, function(request, forward)
      table.insert(sent, request.token or "none")
      local response = responses[#sent] or "passed"
      if response == "passed" then return forward() end
      if response == "lost" then return forward() and false end
      local status, code = response:match "(%d+) (.*)"
      return error_response(tonumber(status), code)
    end)
    t.order = { times = times, tokens = tokens }
    local driver = t.start("resend", "add", args, key and { key = key }, proxy.url)
    driver:await("outcome", times)
    return driver:events "outcome", sent
  end

  scenario("keeps an outcome unknown until the command's own reply arrives", function(t)
    local responses = {
      "lost",
      "404 no_such_command", -- This ends the first call. Each further response ends another.
      "400 bad_request",
      "409 idempotency_conflict",
      "403 forbidden",
      "409 sequence_too_old",
      "passed",
      "403 forbidden",
    }
    assert.same(
      { "timeout?", "timeout?", "timeout?", "timeout?", "sequence_too_old?", 1, "forbidden" },
      (resend(t, 7, responses))
    )
    responses = { "404 no_such_command", "504 timeout", "404 not_found", "400 bad_request" }
    assert.same(
      { "no_such_command", "not_found", "bad_request" },
      (resend(t, 3, responses, nil, unique()))
    )
  end)

  scenario(
    "reports an unknown outcome if a purge has erased another client's reply",
    function(t)
      local args, key = { name = t.name }, unique()
      assert.equal(1, t.start("command", "add", args, { key = key }):await "result")
      t.together(function() ask("admin/purge", {}) end)
      local err = t.start("command", "add", args, { key = key }):await "error"
      assert.same({ "sequence_too_old", true, key }, { err.code, err.outcome_unknown, err.key })
    end
  )

  scenario("retries an unknown attempt only with a token of the same name", function(t)
    local old, renewed = "mct1.write.shop.1.a", "mct1.admin.shop.2.b"
    local other, responses = "mct1.write.shop-2.2.c", { "lost", "401 unauthorized" }
    assert.same({ { 1 }, { old, old, renewed } }, { resend(t, 1, responses, { old, renewed }) })
    assert.same(
      { { "timeout?", "timeout?" }, { old, old } },
      { resend(t, 2, responses, { old, other }) }
    )
    -- Only the program knows whether two tokens are those of one user.
    assert.same(
      { { "timeout?", 1 }, { "ann-1", "ann-1", "ann-2" } },
      { resend(t, 2, responses, { "ann-1", "ann-2" }) }
    )
    assert.same(
      { { 1 }, { old, other, other } },
      { resend(t, 1, { "401 unauthorized", "lost" }, { old, other }) }
    )
  end)

  scenario("does not retry a command after the computer has slept for a day", function(t)
    local driver
    local proxy <close> = support.proxy(c, function()
      driver:open_gate()
      return false
    end)
    driver = t.start("suspend", "add", { name = t.name }, nil, proxy.url)
    assert.same({ true, 1 }, { driver:await "error".outcome_unknown, #proxy.requests })
  end)

  it("does not count a long poll's wait towards its timeout, in Lua", function()
    local client = require "moonclave_client".connect { addresses = { "http://a", "http://b" } }
    local now = 0
    client.host = { now = function() return now end }
    function client.host.request(node, request, deadline)
      if request.path:find "after=$" then
        return 200, '{"changed":true,"result":1,"tag":"1"}'
      end
      if node.name == "b" then return 200, '{"changed":true,"result":2,"tag":"2"}' end
      now = deadline
      return nil, "timeout", true
    end
    local next_result = client:live("count", {}, { timeout = 5 })
    assert.same({ 1, 2 }, { next_result(), next_result() })
  end)

  cluster.it("shares no connection with a forked child, in Lua", function()
    if not hosts.has "luajit" then return end
    local proxy <close> = support.proxy(c)
    local script = [[
      local ffi = require "ffi"
      ffi.cdef "int fork(void); int wait(int *);"
      local client = require "moonclave_client".connect { addresses = { %q }, timeout = 60 }
      assert(client:query("count", { name = "" }))
      if ffi.C.fork() > 0 then ffi.C.wait(nil) end
      assert(client:query("count", { name = "" }))]]
    hosts.run("luajit", script:format(proxy.url))
    assert.same({ 3, 2 }, { #proxy.requests, #proxy.connections })
  end)

  scenario("does not follow a redirect, which would drop the arguments", function(t)
    local moved = { { status = 301, body = "", location = addresses()[1] .. "/v1/status" } }
    local proxy <close> = support.proxy(
      c,
      function(_, forward) return table.remove(moved) or forward() end
    )
    assert.equal(1, t.start("command", "add", { name = t.name }, nil, proxy.url):await "result")
  end)

  scenario("rejects a misspelled option", function(t)
    local driver = t.start("command", "add", { name = t.name }, { idempotency_key = "k" })
    assert.equal(1, cluster.wait(driver.process))
    assert.matches("idempotency_key", driver:output())
  end)

  -- ---- lists of calls, and sessions ----

  local LIST, OPENING = "/v1/command/$calls", "/v1/sessions?spare"

  -- Returns a step of the verb `series` that adds to the scenario's count `times` times at once.
  local function adding(t, step)
    step.calls = { { "command", "add", { name = t.name, padding = step.padding } } }
    return step
  end

  -- Asserts that the outcomes are the counts from `first` to `last`, in any order.
  local function assert_counts(first, last, outcomes)
    local expected, seen = {}, {}
    for n = first, last do
      expected[n] = 1
    end
    for _, n in ipairs(outcomes) do
      seen[n] = (seen[n] or 0) + 1
    end
    assert.same(expected, seen)
  end

  local function count_of(t) return ask("query/count", { name = t.name }) end

  local function session_of(request) return request.headers["moonclave-session"] end

  -- A stalled machine may miss the short attempt to open a session. So this waits until the driver
  -- has sent commands in one, and otherwise starts another driver. Its step 2 waits for the gate.
  local function start_in_session(t, proxy, steps)
    for _ = 1, 5 do
      local first = { calls = { { "command", "add", { name = unique() } } }, rounds = 40 }
      local driver = t.start("series", t.name, { first, table.unpack(steps) }, nil, proxy.url)
      driver:await "outcomes"
      local session = session_of(proxy.requests[#proxy.requests])
      if session then return driver, session end
    end
    error "the client opens no session"
  end

  scenario("sends a list in few requests, and a wrong call fails no other #threads", function(t)
    local proxy <close> = support.proxy(c)
    local add, other, key =
      { "command", "add", { name = t.name } }, { name = unique() }, unique()
    ask("command/add", other)
    local calls = {
      add,
      { "command", "misspelled", {} },
      { "command", "reject", { code = "taken" } },
      { "query", "count", other, { consistency = "stale" } },
      { "command", "add", { name = unique() }, { key = key } },
      { "query", "echo", { text = "]\n[0,200,1]\n" } },
      add,
    }
    local driver = t.start("series", t.name, { { calls = calls, times = 50 } }, nil, proxy.url)
    local outcomes, counts = driver:await "outcomes", {}
    for i = 0, 49 do
      table.move({ outcomes[7 * i + 1], outcomes[7 * i + 7] }, 1, 2, #counts + 1, counts)
      assert.same(
        { { code = "no_such_command" }, { code = "taken" }, 1, 1, calls[6][3] },
        { table.unpack(outcomes, 7 * i + 2, 7 * i + 6) }
      )
    end
    assert_counts(1, 100, counts)
    assert.is_true(#proxy.requests < 35 and count_requests(proxy, '"stale"]') > 0)
  end)

  scenario("reports a malformed entry of a list at its position", function(t)
    if t.client == "javascript" then return end -- It has no lists.
    local add = { "command", "add", { name = t.name } }
    local wrong = {
      "add",
      { "add", {} },
      { "command", 7 },
      { "command", "add", {}, "key" },
      { "command", "add", {}, { key = "a\nb" } },
      { "command", "add", {}, { consistency = "stale" } },
      { "query", "count", {}, { consistency = "old" } },
    }
    local calls, expected = { add, table.unpack(wrong) }, { 1 }
    for i = 1, #wrong do
      expected[i + 1] = { code = "bad_request" }
    end
    assert.same(expected, t.start("series", t.name, { { calls = calls } }):await "outcomes")
  end)

  scenario(
    "applies a list once although its requests are repeated and cut #threads",
    function(t)
      local faults = 0
      local proxy <close> = support.proxy(c, function(request, forward)
        local response = forward()
        if not request.path:find(LIST, 1, true) then return response end
        faults, response = faults + 1, forward()
        local half = response.body:sub(1, #response.body // 2)
        local responses = { { cut = half }, { status = 200, body = half }, false, response }
        return responses[faults % 4 + 1]
      end)
      local steps = { adding(t, { times = 100, rounds = 3 }) }
      assert_counts(1, 300, t.start("series", t.name, steps, nil, proxy.url):await "outcomes")
      assert.is_true(faults >= 3)
    end
  )

  scenario("keeps the results of a cut response, and the keys of the other calls", function(t)
    local is_cut = false
    local proxy <close> = support.proxy(c, function(request, forward)
      if is_cut then return error_response(403, "forbidden") end
      is_cut = request.path:find(LIST, 1, true)
      return is_cut and { cut = forward().body:match "^.-\n.-\n.." } or forward()
    end)
    local driver = t.start("series", t.name, { adding(t, { times = 5 }) }, nil, proxy.url)
    local counts, again = {}, {}
    for _, one in ipairs(driver:await "outcomes") do
      if type(one) == "table" then
        assert.same({ "timeout", true }, { one.code, one.outcome_unknown })
        table.insert(again, { "command", "add", { name = t.name }, { key = one.key } })
      else
        table.insert(counts, one)
      end
    end
    assert.equal(3, #again)
    assert_counts(
      1,
      5,
      table.move(
        t.start("series", t.name, { { calls = again } }):await "outcomes",
        1,
        3,
        3,
        counts
      )
    )
  end)

  -- These are the responses of a node of 1.2.0, to a user, to an anonymous caller, and of a proxy.
  scenario("sends calls alone, with the same keys, if a node takes no lists", function(t)
    for _, rejection in ipairs {
      error_response(404, "no_such_command"),
      error_response(403, "forbidden"),
      error_response(401, "unauthorized"),
      { status = 405, body = "<html>" },
    } do
      t.name = unique()
      local proxy <close> = support.proxy(c, function(request, forward)
        local response = forward() -- A proxy may have delivered another copy.
        return request.path:find(LIST, 1, true) and rejection or response
      end)
      local steps = { adding(t, { times = 3, rounds = 2 }) }
      assert_counts(1, 6, t.start("series", t.name, steps, nil, proxy.url):await "outcomes")
      assert.equal(1, count_requests(proxy, LIST))
    end
  end)

  scenario("sends smaller requests after one was too large", function(t)
    local rejected = 0
    local proxy <close> = support.proxy(c, function(request, forward)
      if #request.body < 10000 then return forward() end
      rejected = rejected + 1
      return error_response(413, "too_large")
    end)
    local steps = { adding(t, { times = 8, rounds = 6, padding = ("x"):rep(2000) }) }
    assert_counts(1, 48, t.start("series", t.name, steps, nil, proxy.url):await "outcomes")
    assert.is_true(rejected == 1 or rejected == 2, rejected)
  end)

  scenario("gives up the rest of a list in an outage, but not after a slow query", function(t)
    if t.client == "javascript" then return end
    local keys = {}
    local down <close> = support.proxy(c, function(request)
      keys[request.body:match '"(%x+)"%]'] = true
      return error_response(504, "timeout")
    end)
    local steps = { adding(t, { times = 1000 }) }
    local outcomes = t.start("series", t.name, steps, { timeout = 0.5 }, down.url)
      :await "outcomes"
    assert.is_nil(next(keys, (next(keys))), "only the first part is sent")
    for i = 129, 1000 do
      assert.same({ code = "unavailable" }, outcomes[i])
    end

    local slow <close> = support.proxy(c, function(request, forward)
      if request.path:find(LIST, 1, true) then return error_response(404, "no_such_command") end
      return request.path:find "echo" and error_response(504, "timeout") or forward()
    end)
    local function is_shown(timeout)
      local calls = { { "query", "echo", {} }, { "query", "count", { name = t.name } } }
      local driver = t.start(
        "series",
        t.name,
        { { calls = calls } },
        { timeout = timeout },
        slow.url
      )
      outcomes = driver:await "outcomes"
      return outcomes[1].code == "timeout" and outcomes[2] == 0
    end
    assert.is_true(is_shown(0.5) or is_shown(4), json.encode(outcomes))
  end)

  scenario("keeps an outcome unknown when its key is in the unsent rest of a list", function(t)
    local down <close> = support.proxy(c, function(request)
      if request.headers["idempotency-key"] then return error_response(503, "unavailable") end
      if request.body:find "count" then return error_response(404, "no_such_command") end
      return error_response(504, "timeout")
    end)
    local keyed, unknown = {}, {}
    for i, key in ipairs { "$session.9.1", "first", "later-part" } do -- The first is sent alone.
      keyed[i] = { "command", "add", { name = t.name }, { key = key } }
      unknown[i] = { code = "timeout", key = key, outcome_unknown = true }
    end
    local again = { keyed[2], keyed[1] }
    for i = 3, 128 do
      again[i] = { "query", "count", { name = t.name } }
    end
    again[129], again[130] = keyed[3], { "command", "add", { name = t.name }, { key = "new" } }

    local function start(timeout)
      local steps = { { calls = keyed }, { calls = again } }
      local driver = t.start("series", t.name, steps, { timeout = timeout }, down.url)
      local first = driver:await "outcomes"
      return first[1].outcome_unknown and first[3].outcome_unknown and driver
    end
    local driver = start(0.5) or start(4) -- A stalled machine may send nothing in the short time.
    local outcomes = driver:await("outcomes", 2)
    assert.same(unknown, { outcomes[2], outcomes[1], outcomes[129] })
    -- JavaScript sends every call, and its time may end during an attempt.
    if t.client ~= "javascript" then assert.same({ code = "unavailable" }, outcomes[130]) end
  end)

  scenario("uses up no memory for keys with the results that it has received", function(t)
    -- The memory has space for fewer than a thousand of these keys.
    local flags = { "--idempotency-bytes-max=1MiB" }
    local small <close> =
      cluster.started { app = "spec/system/clients/fsm.lua", nodes = 1, flags = flags }
    local echo = { "command", "echo", { text = ("x"):rep(1000) } }
    local steps =
      { { calls = { echo }, rounds = 40 }, { calls = { echo }, times = 50, rounds = 30 } }
    local url = "http://127.0.0.1:" .. small.nodes.n1.http_port
    local outcomes = t.start("series", t.name, steps, nil, url):await("outcomes", 2)
    assert.same({ 1500, echo[3] }, { #outcomes, outcomes[1500] })
    local metrics = small:http("n1", "GET", "/metrics").body
    assert.is_true(tonumber(metrics:match "\nmoonclave_session_bytes (%d+)") < 120000)
  end)

  scenario("settles a command of a session with its key, in any library #threads", function(t)
    local is_lost = false
    local proxy <close> = support.proxy(c, function(request, forward)
      if not request.body:find(t.name .. '"', 1, true) then return forward() end
      if is_lost then return error_response(403, "forbidden") end
      is_lost = forward()
      return false
    end)
    local later =
      { calls = { { "command", "add", { name = unique() } } }, times = 20, rounds = 2 }
    local driver, session = start_in_session(t, proxy, { adding(t, { gate = true }), later })
    driver:open_gate()
    local err = driver:await("outcomes", 2)[1]
    assert.matches("^%$session%." .. session .. "%.%d+$", err.key)
    assert.same({ "timeout", true }, { err.code, err.outcome_unknown })
    assert_counts(1, 40, driver:await("outcomes", 3))

    local direct <close> = support.proxy(c)
    local function resend_from(client, installed, url)
      local order =
        { verb = "command", name = "add", args = { name = t.name }, addresses = { url } }
      order.options = { key = err.key }
      local other <close> = support.driver(client, installed, order)
      assert.equal(1, other:await "result")
    end
    resend_from(
      t.client == "python" and "lua" or t.client == "lua" and "javascript" or "python",
      folder,
      direct.url
    )
    assert.same(
      { session },
      { session_of(direct.requests[1]), direct.requests[1].headers["idempotency-key"] }
    )
    if released and support.is_package(t.client) then
      resend_from(t.client, released, addresses()[1])
    end
  end)

  scenario("continues with a key if its session has ended before the command", function(t)
    local proxy <close> = support.proxy(c)
    local driver, session =
      start_in_session(t, proxy, { adding(t, { gate = true, times = 3 }) })
    c:http(c:leader(), "DELETE", "/v1/sessions/" .. session)
    driver:open_gate()
    assert_counts(1, 3, driver:await("outcomes", 2))

    -- A retry of the session's key arrives at the same new key, and so gets the same result.
    local sequence = proxy.requests[#proxy.requests].body:match(
      '"ended%.' .. session .. '%.(%d+)"'
    ) or proxy.requests[#proxy.requests].headers["idempotency-key"]:match "%d+$"
    local options = { key = ("$session.%s.%s"):format(session, sequence) }
    assert.is_true(t.start("command", "add", { name = t.name }, options):await "result" <= 3)
    assert.equal(3, count_of(t))
  end)

  scenario("does not repeat a command whose session has ended after a copy of it", function(t)
    local proxy <close> = support.proxy(c, function(request, forward)
      if session_of(request) and request.body:find(t.name .. '"', 1, true) then
        forward()
        c:http(c:leader(), "DELETE", "/v1/sessions/" .. session_of(request))
      end
      return forward()
    end)
    local fields = { code = "session_expired", status = 409, unused = true, key = "k" }
    local imitation = { calls = { { "command", "reject", fields } }, gate = true }
    local driver, session = start_in_session(t, proxy, { imitation, adding(t, {}) })
    driver:open_gate()
    assert.equal("session_expired", driver:await("outcomes", 2)[1].code)
    local err = driver:await("outcomes", 3)[1]
    assert.same({ "sequence_too_old", true, 1 }, { err.code, err.outcome_unknown, count_of(t) })
    assert.matches("^%$session%." .. session, err.key)
    assert.equal(1, count_requests(proxy, "/command/reject"))
  end)

  scenario("goes on with keys if it cannot open a session, and does not insist", function(t)
    local proxy <close> = support.proxy(
      c,
      function(request, forward)
        return request.path:find(OPENING, 1, true) and error_response(400, "bad_request")
          or forward()
      end
    )
    local steps = { adding(t, { times = 40, rounds = 3 }) }
    assert_counts(1, 120, t.start("series", t.name, steps, nil, proxy.url):await "outcomes")
    assert.equal(1, count_requests(proxy, OPENING))
  end)

  scenario("leaves its session when its token gets another name", function(t)
    local old, new = "mct1.write.shop.1.a", "mct1.write.other.2.b"
    local proxy <close> = support.proxy(c, function(request, forward)
      local is_expired = request.token == old and request.body:find(t.name .. '"', 1, true)
      return is_expired and error_response(401, "unauthorized") or forward()
    end)
    t.order = { tokens = { old, new } }
    local driver = start_in_session(t, proxy, { adding(t, { gate = true, rounds = 2 }) })
    driver:open_gate()
    assert.same({ 1, 2 }, driver:await("outcomes", 2))
    for _, request in ipairs(proxy.requests) do
      assert.is_nil(request.token == new and session_of(request) or nil)
    end
  end)

  cluster.it("shares no session with a forked child, in Python and LuaJIT", function()
    local t = { name = unique() }
    local steps = { adding(t, { times = 40 }), adding(t, { fork = true }) }
    local order = { verb = "series", name = t.name, args = steps, addresses = addresses() }
    local driver <close> = support.driver("python", folder, order)
    driver:join()
    assert.same({ { 41 }, { 42 } }, { table.unpack(driver:events "outcomes", 2) })

    if not hosts.has "luajit" then return end
    local script = [[
      local ffi = require "ffi"
      ffi.cdef "int fork(void); int wait(int *);"
      local client = require "moonclave_client".connect { addresses = { %q }, timeout = 60 }
      local function add() return assert(client:command("add", { name = %q })) end
      for _ = 1, 33 do add() end
      if ffi.C.fork() > 0 then ffi.C.wait(nil) end
      say(add())]]
    assert.equal("34\n35\n", hosts.run("luajit", script:format(addresses()[1], unique())))
  end)

  -- ---- silent and slow nodes ----

  local function silent_proxy(readiness)
    local proxy = support.proxy(c, function() end)
    proxy.readiness = readiness
    return proxy
  end

  -- A client that had waited for the end of its attempt would try the second address next. So does
  -- any client on a stalled machine, which is why the run is repeated.
  for how, readiness in pairs {
    ["is silent #threads"] = false,
    ["is cut off or far behind"] = 503,
  } do
    scenario("moves to a ready node from one that " .. how, function(t)
      local function is_shown(verb, name)
        local first <close> = silent_proxy(readiness)
        local second <close> = silent_proxy(503)
        local driver <close> =
          t.start(verb, name, { name = t.name }, nil, first.url, second.url, addresses()[1])
        driver:await "result"
        return #second.requests == 0
      end
      for verb, name in pairs { command = "add", live = "count" } do
        assert.is_true(is_shown(verb, name) or is_shown(verb, name) or is_shown(verb, name))
      end
    end)
  end

  for how, readiness in pairs { ["its node is ready"] = 200, ["no node is ready"] = 503 } do
    scenario("sends a slow request only once while " .. how, function(t)
      local function is_shown(verb, name)
        local held
        local other <close> = support.proxy(c)
        local slow <close> = support.proxy(c, function(_, forward)
          cluster.eventually(
            "three checks",
            function() return held.checks >= 3 or other.requests[1] end
          )
          return forward()
        end)
        held, slow.readiness, other.readiness = slow, readiness, readiness
        t.start(verb, name, { name = t.name }, nil, slow.url, other.url):await "result"
        return #other.requests == 0
      end
      for verb, name in pairs { command = "add", query = "count" } do
        assert.is_true(is_shown(verb, name) or is_shown(verb, name) or is_shown(verb, name))
      end
    end)
  end

  scenario(
    "gives a query all the remaining time after a node has reported a timeout",
    function(t)
      local late = { error_response(504, "timeout") }
      local proxy <close> = support.proxy(
        c,
        function(_, forward) return table.remove(late) or forward() end
      )
      t.start("query", "count", { name = t.name }, { timeout = 600 }, proxy.url):await "result"
      assert.is_true(tonumber(proxy.requests[2].path:match "timeout=([^&]+)") > 300)
    end
  )

  -- ---- tokens ----

  scenario("gets a new token after a 401, once for each request #threads", function(t)
    local proxy <close> = support.proxy(
      c,
      function(request, forward)
        return request.token == "new" and forward() or error_response(401, "unauthorized")
      end
    )
    local function run(...)
      t.order = { tokens = { ... }, twice = true }
      local driver = t.start("command", "add", { name = t.name }, nil, proxy.url)
      driver:open_gate()
      cluster.wait(driver.process)
      assert.same({ "first", "again" }, driver:events "sign_in")
      return driver
    end
    -- A token that was read from a file may have a byte order mark and a line end.
    assert.same({ 1, 2 }, run("old", "\u{feff}new\r\n"):events "result")
    assert.equal("unauthorized", run("old", "forged", "new"):await "error".code)
    assert.equal("unauthorized", run("old"):await "error".code)
  end)

  -- ---- closing and cancelling ----

  scenario("ends every wait and renewal when it is closed #threads", function(t)
    t.order = { closes = true }
    local args, holder = { name = t.name }, t.start("lock", t.name, nil, { ttl = 600 })
    holder:await "token"
    local function close_during(path, verb, name)
      local proxy <close> = support.proxy(
        c,
        function(request, forward) return not request.path:find(path) and forward() or nil end
      )
      local driver = t.start(verb, name, args, nil, proxy.url)
      await_requests(proxy, path, 1)
      driver:open_gate()
      assert.equal(0, cluster.wait(driver.process), driver:output())
      return driver:await "error"
    end
    assert.is_true(close_during("add", "command", "add").outcome_unknown)
    assert.equal("closed", close_during("locks.holder", "lock", t.name).code)
    assert.equal("closed", close_during("events", "feed", "events").code)
    assert.equal("closed", close_during("flows.work", "worker", t.name).code)
    holder:open_gate()
    assert.equal("lock_lost", holder:await "lost")
  end)

  cluster.it("ends a wait that asyncio cancels, and keeps no lock for it, in Python", function()
    local path, script = "PYTHONPATH=" .. folder .. "/python", "spec/system/clients/cancel.py"
    local words = { path, "/usr/bin/python3", script, unique(), table.unpack(addresses()) }
    assert.same({ 0, "" }, { cluster.execute("env", words) })
  end)

  -- ---- feeds ----

  scenario("reads a feed in pages that fit, and resumes within a command's rows", function(t)
    ask("command/add", { name = t.name, times = 505 })
    ask("command/add", { name = t.name, times = 3, size = 400000 })
    local feed = t.start("feed", "events", { name = t.name })
    assert.equal(508, feed:await("row", 508)[1])
    local resumed = t.start(
      "feed",
      "events",
      { name = t.name },
      { cursor = feed:await("row", 3)[2] }
    )
    local n, _, has_hidden_columns = table.unpack(resumed:await "row")
    assert.same({ 4, false }, { n, has_hidden_columns })
    assert.equal("bad_feed", t.start("feed", "count", { name = t.name }):await "error".code)
  end)

  scenario("rejects the cursor of another cluster", function(t)
    ask("command/add", { name = t.name })
    local feed = t.start("feed", "events", { name = t.name }, { cursor = "abc-0-1-1" })
    assert.equal("cursor_invalid", feed:await "error".code)
  end)

  scenario("reports an expired cursor, unless it has checked the expired rows", function(t)
    local function page(index, rows)
      local format = '{"changed":true,"cluster":"a","index":%d,"result":[%s],"tag":"1"}'
      return { status = 200, body = format:format(index, rows or "") }
    end
    local expired, checked = error_response(409, "cursor_expired"), {}
    local row = '{"_index":30,"_number":1,"n":1}'
    local responses = { page(10), page(20), expired, page(30, row), expired }
    local proxy <close> = support.proxy(c, function(request)
      table.insert(checked, json.decode(request.body).checked or 0)
      return table.remove(responses, 1)
    end)
    local feed = t.start("feed", "events", { name = t.name }, nil, proxy.url)
    assert.equal("cursor_expired", feed:await "error".code)
    assert.same({ { 0, 10, 10, 20, 0 }, 1 }, { checked, #feed:events "row" })
  end)

  -- ---- locks ----

  scenario("waits for a lock that has the same label, and gets a higher token", function(t)
    local proxy <close> = support.proxy(c)
    local options = { ttl = 600, owner = "same" }
    local first = t.start("lock", t.name, nil, options)
    local token = first:await "token"
    local second = t.start("lock", t.name, nil, options, proxy.url)
    assert.equal("held", t.start("lock", t.name, nil, { wait = 0.01 }):await "error".code)
    await_requests(proxy, "locks.holder", 2)
    assert.same({}, second:events "token")
    first:open_gate()
    first:await "released"
    first:join()
    assert.is_true(second:await "token" > token)
  end)

  -- A stalled machine may lose a short lease, or report that late. So the lease is doubled until
  -- the run shows what a faulty client would never show.
  scenario("renews a lock, and reports its loss before the lease ends #threads", function(t)
    local function is_shown(ttl)
      local name, granted = unique(), 0
      local proxy <close> = support.proxy(c, function(_, forward)
        granted = granted + 1
        return granted <= 3 and forward() or nil
      end)
      local holder = t.start("lock", name, nil, { ttl = ttl }, proxy.url)
      assert.equal("lock_lost", holder:await "lost")
      local lease = ask("query/locks.holder", { name = name })
      return granted > 3 and type(lease) == "table" and lease.token == holder:await "token"
    end
    assert.is_true(is_shown(1) or is_shown(4) or is_shown(16))
  end)

  scenario("loses a lock that was released for it, and does not take it again", function(t)
    local proxy <close> = support.proxy(c, function(request, forward)
      local response, args =
        forward(), { name = t.name, owner = json.decode(request.body).owner }
      c:http(c:leader(), "POST", "/v1/command/locks.release", json.encode(args))
      return response
    end)
    assert.equal("lock_lost", t.start("lock", t.name, nil, { ttl = 1 }, proxy.url):await "lost")
  end)

  scenario("reports the loss of a lock while its token function hangs #threads", function(t)
    if t.client == "lua" then return end -- Without threads, the holder itself is in that function.
    local proxy <close> = support.proxy(
      c,
      function(request, forward)
        return request.body:find '"token"' and error_response(401, "unauthorized") or forward()
      end
    )
    t.order = { tokens = { "first" }, hangs = true }
    assert.equal("lock_lost", t.start("lock", t.name, nil, { ttl = 1 }, proxy.url):await "lost")
  end)

  scenario("renews a lock whose grant was slow, even without time to wait", function(t)
    local proxy <close> = support.proxy(c, function(_, forward)
      cluster.sleep(50)
      return forward()
    end)
    cluster.wait(t.start("lock", t.name, nil, { ttl = 0.01, wait = 0 }, proxy.url).process)
    assert.equal(2, count_requests(proxy, "locks.acquire"))
  end)

  scenario("releases a lock that it may have acquired when it gives up", function(t)
    local is_granted = false
    local proxy <close> = support.proxy(c, function(request, forward)
      if request.path:find "release" then return forward() end
      if is_granted then return error_response(401, "unauthorized") end
      is_granted = forward()
      return false
    end)
    local driver = t.start("lock", t.name, nil, { ttl = 600, wait = 0 }, proxy.url)
    cluster.wait(driver.process)
    assert.equal("timeout", driver:await "error".code)
    t.start("lock", t.name, nil, { ttl = 600, wait = 0 }):await "token"
  end)

  cluster.it("keeps a lock when a forked child leaves its `with` block, in Python", function()
    local order = { verb = "fork", name = unique(), addresses = addresses() }
    local driver <close> = support.driver("python", folder, order)
    driver:join()
    assert.same(
      { { false, true }, { true } },
      { driver:events "held", driver:events "released" }
    )
  end)

  cluster.it("rejects a `with` statement for a released lock or lease, in Python", function()
    local order = { verb = "reenter", name = unique(), addresses = addresses() }
    local driver <close> = support.driver("python", folder, order)
    driver:join()
    assert.same(
      { { true, true }, { "lock_lost", "lease_lost" } },
      { driver:events "entered", driver:events "lost" }
    )
  end)

  cluster.it("releases a lock if Ctrl-C arrives as its renewals begin, in Python", function()
    local order = { verb = "interrupt", name = unique(), addresses = addresses() }
    local driver <close> = support.driver("python", folder, order)
    driver:join()
    assert.same({ false }, driver:events "held")
  end)

  -- ---- leases ----

  local function leased_value(name)
    local entry = ask("query/leases.get", { name = name })
    return type(entry) == "table" and entry.value or false
  end

  -- Starts a proxy at which on_renewal(request, forward) handles the renewals. In the cluster its
  -- leases last ten minutes, so a stalled machine cannot lose them.
  local function lease_proxy(on_renewal)
    return support.proxy(c, function(request, forward)
      if request.path:find "leases.renew" then return on_renewal(request, forward) end
      return {
        status = 200,
        body = json.encode(ask("command/leases.grant", { ttl_ms = 600000 })),
      }
    end)
  end

  scenario("attaches values to a lease, which end at its release #threads", function(t)
    local args = { put = unique(), delete = unique() }
    local function values()
      return { leased_value(t.name), leased_value(args.put), leased_value(args.delete) }
    end
    local options = { ttl = 600, values = { [t.name] = 1, [args.delete] = 1 } }
    local holder = t.start("lease", t.name, args, options)
    holder:await "confirmed"
    assert.same({ 1, 2, false }, values())
    holder:open_gate()
    holder:await "released"
    assert.equal("lease_lost", holder:await "error".code)
    assert.same({ { false, false, false }, {} }, { values(), holder:events "lost" })
  end)

  scenario(
    "keeps an unconfirmed lease until the cluster says it has ended #threads",
    function(t)
      local is_down = true
      local proxy <close> = lease_proxy(
        function(_, forward) return not is_down and forward() end
      )
      local holder = t.start("lease", t.name, nil, { ttl = 0.5 }, proxy.url)
      holder:await "unconfirmed"
      cluster.sleep(2000)
      is_down = false
      holder:await("confirmed", #holder:events "confirmed" + 1)
      assert.same({}, holder:events "lost")
      ask("command/leases.revoke", { id = holder:await "id" })
      assert.equal("lease_lost", holder:await "lost")
    end
  )

  -- Returns how often the proxy has seen each lease in a batch, or else in a single renewal.
  local function renewals(proxy, in_batches)
    local counts = setmetatable({}, { __index = function() return 0 end })
    for _, request in ipairs(proxy.requests) do
      local args = json.decode(request.body)
      for _, id in ipairs(in_batches and (args.ids or {}) or { args.id }) do
        counts[id] = counts[id] + 1
      end
    end
    return counts
  end

  local function await_renewals(proxy, in_batches, ids)
    local before = renewals(proxy, in_batches)
    for _, id in ipairs(ids) do
      cluster.eventually(
        "the lease is renewed",
        function() return renewals(proxy, in_batches)[id] >= before[id] + 2 end
      )
    end
  end

  scenario(
    "renews similar leases together, and loses only the one that ends #threads",
    function(t)
      local proxy <close> = lease_proxy(function(_, forward) return forward() end)
      local holder = t.start("leases", t.name, { 600, 0.6, 0.6, 0.7 }, nil, proxy.url)
      local long, a, b, revoked = table.unpack(holder:await "ids")
      await_renewals(proxy, true, { a, b, revoked })
      ask("command/leases.revoke", { id = revoked })
      assert.matches(("lease %d is lost: .*has ended"):format(revoked), holder:await "lost")
      await_renewals(proxy, true, { a, b })
      assert.same({ 1, 0 }, { #holder:events "lost", renewals(proxy, true)[long] })
    end
  )

  scenario(
    "renews leases together even if each renewal takes longer than their interval #threads",
    function(t)
      local proxy <close> = lease_proxy(function(_, forward)
        cluster.sleep(300)
        return forward()
      end)
      local holder = t.start("leases", t.name, { 0.6, 0.6, 0.7 }, nil, proxy.url)
      await_renewals(proxy, true, holder:await "ids")
    end
  )

  scenario("renews leases singly if a batch exceeds a limit #threads", function(t)
    local is_limited = false
    local proxy <close> = lease_proxy(
      function(request, forward)
        return is_limited and request.body:find '"ids"' and error_response(413, "too_large")
          or forward()
      end
    )
    local holder = t.start("leases", t.name, { 0.6, 0.6, 0.6 }, nil, proxy.url)
    local ids = holder:await "ids"
    await_renewals(proxy, true, ids)
    is_limited = true
    await_renewals(proxy, false, ids)
    assert.same({}, holder:events "lost")
  end)

  scenario("says that it was paused when that has cost it a lease", function(t)
    local is_paused = false
    local proxy <close> = lease_proxy(
      function(_, forward) return is_paused and error_response(409, "not_held") or forward() end
    )
    local holder = t.start("leases", t.name, { 0.5 }, nil, proxy.url)
    await_renewals(proxy, false, holder:await "ids")
    cluster.signal(holder.process, "sigstop")
    cluster.sleep(1500)
    is_paused = true
    cluster.signal(holder.process, "sigcont")
    assert.matches("this program was paused or too busy", holder:await "lost")
  end)

  scenario("renews locks and leases without idempotency keys or sessions", function(t)
    for _, verb in ipairs { "lock", "lease" } do
      local proxy <close> = support.proxy(
        c,
        function() return { status = 200, body = '{"id":1,"token":1}' } end
      )
      local function renewal(ttl)
        local holder <close> = t.start(verb, t.name, nil, { ttl = ttl }, proxy.url)
        return cluster.eventually("a renewal is sent", function()
          local last = proxy.requests[#proxy.requests]
          local is_renewal = last and (last.body:find '"id"' or last.body:find '"token"')
          return is_renewal and last or holder:events "lost"[1] and {}
        end).headers
      end
      assert.same({}, renewal(1) or renewal(16)) -- A stalled machine may lose a short lock.
    end
  end)

  -- Takes a lock and a lease, and returns what their releases return through such a proxy.
  local function release_both(t, new_handler)
    local results = {}
    for i, verb in ipairs { "lock", "lease" } do
      local on_release = new_handler()
      local proxy <close> = support.proxy(c, function(request, forward)
        if not request.path:find "release" then return forward() end
        return on_release(request.headers["idempotency-key"], forward)
      end)
      local holder = t.start(verb, t.name, nil, { ttl = 600 }, proxy.url)
      holder:await(verb == "lock" and "token" or "id")
      holder:open_gate()
      cluster.wait(holder.process)
      results[i] = holder:events "released"[1]
    end
    return results
  end

  scenario(
    "releases locks and leases when it has no keys left, and a reply is lost",
    function(t)
      local results = release_both(t, function()
        local replies = 0
        return function(key, forward)
          if key then return error_response(429, "overloaded") end
          replies = replies + 1
          return forward() and replies > 1 and forward()
        end
      end)
      assert.same({ true, true }, results)
    end
  )

  scenario("releases locks and leases with a key if the app requires one", function(t)
    local results = release_both(t, function()
      return function(key, forward) return key and forward() or key_required() end
    end)
    assert.same({ true, true }, results)
  end)

  scenario(
    "renews locks and leases with new keys if the app requires them #threads",
    function(t)
      for verb, ttl in pairs { lock = 5, lease = 0.5 } do
        local keys = {}
        local proxy <close> = support.proxy(c, function(request, forward)
          local key, args =
            request.headers["idempotency-key"], json.decode(request.body or "{}")
          if not request.path:find "/command/" then return forward() end
          if not key then return key_required() end
          if not (args.id or args.token) then return forward() end
          table.insert(keys, key)
          return { status = 200, body = "{}" } -- A stalled machine cannot lose this renewal.
        end)
        local holder = t.start(verb, t.name, nil, { ttl = ttl }, proxy.url)
        cluster.eventually("two renewals have keys", function() return keys[2] end)
        assert.are_not.equal(keys[1], keys[2])
        assert.same({}, holder:events "lost")
      end
    end
  )

  scenario("keeps a lease through rejected tokens, unless that lasts for its ttl", function(t)
    local valid = "third"
    local proxy <close> = lease_proxy(
      function(request, forward)
        return request.token == valid and forward() or error_response(401, "unauthorized")
      end
    )
    t.order = { tokens = { "first", "second", "third" } }
    local holder = t.start("lease", t.name, nil, { ttl = 1 }, proxy.url)
    await_requests(proxy, "leases.renew", 5)
    assert.same({}, holder:events "lost")
    valid = "none"
    assert.equal("lease_lost", holder:await "lost")
  end)

  scenario("repeats a grant whose reply is lost in time, and gets the same lease", function(t)
    local first
    local proxy <close> = support.proxy(c, function(_, forward)
      if first then return forward() end
      first = forward()
      return false
    end)
    local id = t.start("lease", t.name, nil, { ttl = 8 }, proxy.url):await "id"
    assert.equal(json.decode(first.body).id, id)
    assert.is_true(tonumber(proxy.requests[1].path:match "timeout=([^&]+)") <= 2)
  end)

  scenario("learns after a suspension that its lease has expired", function(t)
    local holder = t.start("lease", t.name, nil, { ttl = 0.5, values = { [t.name] = 1 } })
    holder:await "id"
    cluster.signal(holder.process, "sigstop")
    cluster.eventually("the lease expires", function() return not leased_value(t.name) end)
    cluster.signal(holder.process, "sigcont")
    assert.equal("lease_lost", holder:await "lost")
  end)

  scenario("loses a lease when it is closed, and lets the lease expire #threads", function(t)
    t.order = { closes = true }
    local holder = t.start("lease", t.name, nil, { ttl = 600, values = { [t.name] = 1 } })
    holder:await "id"
    holder:open_gate()
    assert.same({ "lease_lost", 1 }, { holder:await "lost", leased_value(t.name) })
  end)

  -- ---- workers ----

  scenario("reports results, rejections, failures, timeouts and unusable results", function(t)
    local once = { attempts = 1 }
    local retried, rejected =
      call(t, { fail = 2 }, { retry_ms = 1 }), call(t, { reject = "no" })
    local failures = {
      [call(t, { fail = 1 }, once)] = "broken",
      [call(t, { cycle = true })] = "cannot be sent",
      [call(t, { tag = "aGk=" })] = "reserved", -- A retry would keep the workflow from ending.
      [call(t, { depth = 127 })] = "cannot be sent",
      [call(t, { unprintable = true }, once)] = "cannot be converted to text",
      [call(t, { garbled = true }, once)] = "garbled",
      [call(t, { size = 300000 })] = "262144 are allowed",
      [call(t, { size = 66000 })] = "cannot be sent", -- the node rejects the whole request
      [call(t, { wait = true }, { attempts = 1, timeout_ms = 50 })] = "timeout_ms of 50",
    }
    if t.client ~= "lua" then -- Lua has no larger integers, and sends NaN exactly.
      failures[call(t, { bits = 63 }, once)] = "64 bits"
      failures[call(t, { set = true }, once)] = "cannot be sent"
      failures[call(t, { nan = true }, once)] = "cannot be sent"
    end
    local binary = call(t, { echo = "\255" })
    t.start("worker", t.name)
    assert.equal("\255", outcome(binary))
    assert.equal(3, outcome(retried))
    assert.same({ "no", 7 }, { outcome(rejected).code, outcome(rejected).detail })
    for id, reason in pairs(failures) do
      assert.matches(reason, outcome(id).message)
    end
  end)

  scenario("reports a result of 100 levels", function(t)
    local id = call(t, { depth = 100 })
    t.start("worker", t.name)
    assert.equal(("["):rep(100) .. ("]"):rep(100), json.encode(outcome(id)))
  end)

  scenario("counts an attempt whose request meets a temporary error", function(t)
    local waiting = call(t, { ask = { code = "later", status = 503 } }, { attempts = 1 })
    t.start("worker", t.name)
    assert.equal("call_failed", outcome(waiting).code)
  end)

  scenario("reports an outcome whose workflow waits for an index", function(t)
    local proxy <close> = support.proxy(c, function(request, forward)
      local work = request.body:find '"token"' and json.decode(request.body)
      if not work or work.careful then return forward() end
      return error_response(503, "index_not_ready")
    end)
    local id = call(t, { size = 1 })
    t.start("worker", t.name, nil, nil, proxy.url)
    assert.equal("x", outcome(id))
  end)

  scenario("keeps an outcome and its lease until the cluster has space for it", function(t)
    local is_full = true
    local proxy <close> = support.proxy(c, function(request, forward)
      local work = request.body:find '"token"' and json.decode(request.body)
      if not (is_full and work) then return forward() end
      if #request.body > 1024 then return error_response(507, "disk_full") end
      local is_modest = work.take == 0 and (work.careful or work.answers[1].renew)
      return is_modest and forward() or error_response(507, "state_full")
    end)
    local small, large = call(t, { size = 1 }), call(t, { size = 5000 })
    local worker = t.start("worker", t.name, nil, nil, proxy.url)
    assert.equal("x", outcome(small))
    await_requests(proxy, '"waiting_for"', 1)
    is_full = false
    assert.same({ 5000, 2 }, { #outcome(large), #worker:events "began" })
  end)

  scenario(
    "renews a slow action's lease, and cancels it with its workflow #threads",
    function(t)
      local proxy <close> = support.proxy(c)
      local id = call(t, { wait = true })
      local worker = t.start("worker", t.name, nil, { lease = 1 }, proxy.url)
      await_requests(proxy, '"renew"', 2)
      ask("command/flows.cancel", { id = id, force = true })
      worker:await "cancelled"
    end
  )

  scenario(
    "cancels an action with a concurrency limit if it cannot renew its lease",
    function(t)
      local worker
      local proxy <close> = support.proxy(
        c,
        function(_, forward) return not worker:events "began"[1] and forward() end
      )
      t.name = t.client
      call(t, { wait = true, blocks = true })
      worker = t.start("worker", t.name, nil, { lease = 0.5 }, proxy.url)
      worker:await "cancelled"
    end
  )

  scenario("ignores the outcome of an action that has seen its cancellation", function(t)
    local options = { attempts = 1, timeout_ms = 100 }
    local returns = call(t, { wait = true, quit = "returns" }, options)
    local rejects = call(t, { wait = true, quit = "rejects" }, options)
    t.start("worker", t.name)
    for _, id in ipairs { returns, rejects } do
      assert.matches('"code":"call_failed"', json.encode(outcome(id)))
    end
  end)

  scenario("runs `concurrency` actions, and finishes them at a stop #threads", function(t)
    local ids, concurrency = {}, t.client == "lua" and 1 or 3
    local worker = t.start("worker", t.name, nil, { concurrency = concurrency, grace = 600 })
    for i = 1, concurrency do
      ids[i] = call(t, { wait = true, stop = i == concurrency or nil })
      worker:await("began", i)
    end
    call(t, { fail = 0 })
    worker:open_gate()
    worker:join()
    assert.equal(concurrency, #worker:events "began")
    for _, id in ipairs(ids) do
      assert.equal(1, ask("query/flows.get", { id = id }).result)
    end
  end)

  scenario("loses no job with a response or a session, and releases one at a stop", function(t)
    local sent = 0
    local proxy <close> = support.proxy(c, function(request, forward)
      if not request.path:find "%.work" then return forward() end
      sent = sent + 1
      if sent == 1 then
        c:http(c:leader(), "DELETE", "/v1/sessions/" .. request.headers["moonclave-session"])
      end
      local response = forward()
      return sent ~= 2 and response
    end)
    for _, body in ipairs { { fail = 0 }, { wait = true, stop = true } } do
      ask("command/" .. t.client .. ".push", { body = body, attempts = body.wait and 2 or 1 })
    end
    local options = { module = t.client, concurrency = 1, lease = 600, grace = 0 }
    t.start("worker", "job", nil, options, proxy.url):join()
    assert.same(
      { pushed = 2, done = 1, ready = 1, dead = 0 },
      ask("query/" .. t.client .. ".counts", {})
    )
  end)

  scenario("fails an only attempt that outlasts the grace period", function(t)
    local id = call(t, { wait = true, stop = true }, { attempts = 1 })
    t.start("worker", t.name, nil, { grace = 0 }):join()
    assert.same({ "call_failed", true }, { outcome(id).code, outcome(id).outcome_unknown })
  end)

  scenario(
    "ends a worker after an error that no retry can fix #threads",
    function(t)
      assert.equal(
        "no_such_command",
        t.start("worker", "job", nil, { module = "typo" }):await "error".code
      )
    end
  )

  scenario("leaves a stuck node before a lease of the app's length ends", function(t)
    local proxy <close> = support.proxy(c)
    local id = call(t, { wait = true }, { lease_ms = 2000 })
    local worker = t.start("worker", t.name, nil, nil, proxy.url)
    await_requests(proxy, '"renew"', 1)
    worker:open_gate()
    outcome(id)
    local seconds = {}
    for _, request in ipairs(proxy.requests) do
      local kind = request.body:match '"(renew)"' or request.body:match '"(result)"' or "other"
      seconds[kind] = seconds[kind] or tonumber(request.path:match "timeout=([^&]+)")
    end
    assert.is_true(seconds.renew <= 1 and seconds.result <= 1, json.encode(seconds))
  end)

  scenario("ends at Ctrl-C during an action", function(t)
    call(t, { wait = true })
    local worker = t.start("worker", t.name)
    worker:await "began"
    cluster.signal(worker.process, "sigint")
    cluster.eventually(
      "the worker reacts",
      function() return worker.process.exited or worker:events "began"[2] end
    )
    assert.equal(1, #worker:events "began")
  end)

  it("reports an action that has blocked beyond the grace period, in Lua", function()
    local client = require "moonclave_client".connect { addresses = { "http://a" } }
    local now, last, worker = 0, nil, nil
    local calls = {
      { action = "job", key = "k", token = 1, attempt = 1, lease_ms = 1e6, timeout_ms = 1e6 },
    }
    client.host = { now = function() return now end }
    function client.host.request(_, request)
      last = request.body
      return 200, json.encode { session = 1, rejected = {}, calls = now == 0 and calls or {} }
    end
    worker = client:worker {
      job = function()
        worker:stop()
        now = 60
        return "late"
      end,
    }
    worker:run()
    assert.matches('"result":"late"', last)
  end)

  -- ---- failures of the cluster ----

  scenario("rejects a cursor from before a restore, and offers one for new rows", function(t)
    local args = { name = t.name }
    local function operate(...)
      local code, text = cluster.moonclave(...)
      assert.equal(0, code, text)
    end
    local file, address = folder .. "/backup", "--addr=" .. c:address "n1"
    local proxy <close> = support.proxy(c)
    local counter = { name = unique() }
    local busy = start_in_session(t, proxy, { adding(counter, { gate = true, times = 3 }) })
    ask("command/add", args)
    t.together(function() operate("backup", file, address) end)
    ask("command/add", args)
    local first = t.start("feed", "events", args)
    first:await("row", 2)
    t.together(function() operate("restore", file, address, "--yes", "--release") end)
    ask("command/add", args)
    local err = first:await "error"
    assert.same({ "cursor_invalid", 2 }, { err.code, #first:events "row" })
    assert.equal(2, t.start("feed", "events", args, { cursor = err.cursor }):await "row"[1])

    -- The restore has also ended the session of a busy program, which notices nothing.
    busy:open_gate()
    assert_counts(1, 3, busy:await("outcomes", 2))
  end)

  scenario("loses and repeats nothing when its node, the leader, is killed", function(t)
    local args, slow = { name = t.name }, call(t, { wait = true })
    local live, feed = t.start("live", "count", args), t.start("feed", "events", args)
    local lock = t.start("lock", t.name, nil, { ttl = 600 })
    local worker = t.start("worker", t.name, nil, { lease = 600 })
    live:await "result"
    lock:await "token"
    worker:await "began"
    t.together(function() end) -- Busy writers would delay the start of the other drivers.
    local writer = t.start("repeat", "add", args)
    feed:await("row", 3)
    t.together(function() c:kill(c:leader()) end)
    writer:await("result", #writer:events "result" + 5)
    for _, driver in ipairs { writer, lock, worker } do
      driver:open_gate()
    end
    writer:join()

    local total = ask("query/count", args)
    feed:await("row", total)
    local results, rows = writer:events "result", feed:events "row"
    assert.same({ total, total }, { #results, #rows })
    for n = 1, total do
      assert(results[n] == n and rows[n][1] == n, "a gap or a repeat at " .. n)
    end
    local counts = cluster.eventually("the live query has the total", function()
      local seen = live:events "result"
      return seen[#seen] == total and seen
    end)
    for i = 2, #counts do
      assert.is_true(counts[i] > counts[i - 1])
    end
    lock:await "released"
    assert.same({ 1, 1 }, { outcome(slow), outcome(call(t, { fail = 0 })) })
  end)
end)
