-- The status of an error that follows a handler's command (guide/routes.md).
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("quota", require "moonclave.limiter", { limit = 1, window_ms = 3600000 })
function fsm.init() return { paid = 0 } end
function fsm.commands.pay(state) state.paid = state.paid + 1 end
function fsm.commands.reject(_, arguments) error { code = "no", status = arguments.status } end
function fsm.queries.refuse(_, arguments) error { code = "no", status = arguments.status } end
function fsm.queries.paid(state) return state.paid end
return fsm]]

-- The body of a request is the code of its handler.
local API = [[
local cluster = require "moonclave.cluster"
local api = { routes = {} }
api.routes["POST /"] = function(request)
  return assert(load("local cluster = ... " .. request.body))(cluster)
end
%s
return api]]

local PAY = 'cluster.command "pay" '
local BUSY = 'error { code = "busy", status = 503 } '
local LIMITED =
  'for _ = 1, 2 do cluster.command("quota.take", { name = "a" }, { key = false }) end'

local function start(more, nodes)
  local folder <close> = shell.folder()
  shell.write_files(folder.path, { ["fsm.lua"] = FSM, ["api.lua"] = API:format(more or "") })
  return sim.cluster { app = folder.path, nodes = nodes or 1 }
end

local function run(c, code, key)
  return assert(c:request { path = "/", body = code, headers = { ["idempotency-key"] = key } })
end

describe("an uncaught error of a handler", function()
  it("becomes a 504 after a command only if its status denies any effect", function()
    local c <close> = start()
    for raised, sent in pairs { [429] = 504, [503] = 504, [507] = 504, [409] = 409, [502] = 502 } do
      local code = ('error { code = "busy", status = %d }'):format(raised)
      assert.same({ raised, sent }, { run(c, code).status, run(c, PAY .. code).status })
    end
  end)

  it("keeps its code, its fields and Retry-After when it becomes a 504", function()
    local c <close> = start()
    local response = run(c, PAY .. LIMITED)
    local err = response:json().error
    assert.same({ 504, "exhausted", 504 }, { response.status, err.code, err.status })
    assert.matches("may have taken effect.*the quota is used up", err.message)
    assert.equal(
      math.ceil(err.retry_after_ms / 1000),
      tonumber(response.headers["retry-after"])
    )
  end)

  it("keeps its status after queries, rejections and commands with key = false", function()
    local c <close> = start()
    for _, before in ipairs {
      'cluster.query "paid" ',
      'moonclave.try(cluster.command, "reject") ',
      'pcall(cluster.command, "reject", { status = 429 }) ',
      'pcall(cluster.command, "missing") ',
      'cluster.command("pay", nil, { key = false }) ',
    } do
      assert.equal(503, run(c, before .. BUSY).status, before)
      assert.equal(503, run(c, before .. BUSY, before:gsub("%W", "")).status, before)
      assert.equal(504, run(c, PAY .. before .. BUSY).status, before)
    end
    assert.equal(429, run(c, LIMITED).status)
  end)

  it("becomes a 504 after a command whose stored result was returned", function()
    local c <close> = start()
    for _ = 1, 2 do
      assert.equal(504, run(c, PAY .. BUSY, "k").status)
      assert.equal(504, run(c, 'cluster.command("pay", nil, { key = "own" }) ' .. BUSY).status)
    end
    assert.equal(2, c:query "paid")
  end)

  it("becomes a 504 if the node loses its leader between two commands", function()
    local c <close> = start(nil, 3)
    local exchange =
      c:start_request { path = "/", body = PAY .. "sleep(9000) " .. PAY, node = "n1" }
    c:run(1)
    c:isolate "n1"
    local response = c:wait(exchange)
    assert.same({ 504, "unavailable" }, { response.status, response:json().error.code })
  end)

  it("becomes a 504 after a command whose reply the handler did not wait for", function()
    local c <close> = start()
    -- The command is sent, but the handler cannot yield within table.sort.
    local code =
      'pcall(table.sort, { 1, 2 }, coroutine.wrap(function() cluster.command "pay" end)) '
    assert.equal(504, run(c, code .. BUSY).status)
    assert.equal(1, c:query "paid")
  end)

  it("becomes a 504 if it is raised again, but not if its status is returned", function()
    local c <close> = start "api.route_middleware = { function(r, next) return next(r) end }"
    local caught = PAY .. 'local _, err = pcall(cluster.command, "reject", { status = 429 }) '
    assert.equal(504, run(c, caught .. "error(err)").status)
    assert.equal(429, run(c, caught .. "return err.status").status)
  end)

  it("becomes a 504 if middleware raises it after the handler has returned", function()
    local c <close> =
      start("api.route_middleware = { function(r, next) next(r) " .. BUSY .. "end }")
    assert.same(
      { 503, 504 },
      { run(c, "return 204").status, run(c, PAY .. "return 204").status }
    )
  end)

  it("reaches api.format_error as a 504, which cannot deny the effect again", function()
    local c <close> = start [[
      function api.format_error(err)
        if err.code == "odd" then error { code = "again", status = 503 } end
        return err.code == "exhausted" and 429 or err.status, err.status .. " " .. err.code
      end]]
    for code, body in pairs { [BUSY] = "504 busy", [LIMITED] = "504 exhausted" } do
      local response = run(c, PAY .. code)
      assert.same({ 504, body }, { response.status, response.body })
    end
    assert.equal(504, run(c, PAY .. 'error { code = "odd" }').status)
    assert.equal(429, run(c, LIMITED).status)
  end)
end)

describe("moonclave.try", function()
  local function try(call, status, options)
    local code = "return 200, { (moonclave.try(%s, { status = %d }, %s)) }"
    return code:format(call, status, options)
  end
  local COMMAND, QUERY = 'cluster.command, "reject"', 'cluster.query, "refuse"'

  it("catches only the rejections of a handler's commands that the cluster stores", function()
    local c <close> = start()
    local expected = { [409] = 200, [500] = 200, [408] = 408, [429] = 429, [503] = 503 }
    for status, sent in pairs(expected) do
      assert.equal(sent, run(c, try(COMMAND, status)).status)
      assert.equal(sent, run(c, try(COMMAND, status), status).status)
      assert.equal(sent, run(c, try(COMMAND, status, ('{ key = "%d" }'):format(status))).status)
    end
  end)

  it("catches a 429 of a query, of the handler itself, or with key = false", function()
    local c <close> = start()
    assert.same({ false }, run(c, try(COMMAND, 429, "{ key = false }"), "k"):json())
    assert.equal(200, run(c, try(QUERY, 429), "k").status)
    assert.equal(200, run(c, try("error", 429), "k").status)
  end)

  it("lets a rate-limited request succeed when it is retried with its key", function()
    local c <close> = start()
    local code = 'moonclave.try(cluster.command, "quota.take", { name = "a" }) '
      .. PAY
      .. "return 204"
    assert.same({ 204, 429 }, { run(c, code, "first").status, run(c, code, "second").status })
    c:run(3600)
    assert.same({ 204, 2 }, { run(c, code, "second").status, c:query "paid" })
  end)

  it("catches a command's 429 in a task", function()
    local c <close> = start [[
      api.tasks = { a = function()
        print("caught:", (moonclave.try(cluster.command, "reject", { status = 429 })))
      end }]]
    c:run(1)
    assert.matches("caught: false", table.concat(c:log()))
  end)
end)
