-- The limits for users and anonymous clients (guide/security.md). The tests act as a
-- trusted proxy, so that each has its own addresses.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local FSM = [[
return {
  commands = { crash = function() error "a bug" end, pay = function() end },
  queries = { one = function() return 1 end },
  declare = { crash = { access = "public" }, one = { access = "public" } },
}]]

local API = [[
local crypto = require "moonclave.crypto"
local api, calls = { routes = {} }, 0
function api.authenticate(request)
  local name = (request.headers.authorization or ""):match "^Bearer (.+)"
  calls = calls + 1
  if name == "raises" then error "a bug" end
  if name == "invented" then error { code = "unauthorized" } end
  if name == "by-body" then return { id = request.body } end
  return name and { id = name, rate_per_node = tonumber(name) }
end
local function route(pattern, handler, limits)
  api.routes[pattern] = { access = "public", handler = handler, limits = limits }
end
route("POST /address", function(request) return 200, request.address end)
route("POST /calls", function() return 200, calls end)
route("POST /crash", function() error "a bug" end)
local function ok() return 200 end
route("POST /upload", ok, { body_bytes = 8e6 })
route("POST /hook", ok, { rate_per_node = 1000 })
route("POST /steady", ok, { rate_per_node = 1, body_bytes = 8e6 })
route("POST /megabytes", ok, { rate_per_node = 1, body_bytes = 3e6 })
route("POST /user", function(request) return 200, request.user.id end)
local function echo(request) return 200, request.body end
route("POST /echo", echo, { rate_per_node = 1 / 60, body_bytes = 8e6 })
route("POST /rare", ok, { rate_per_node = 1 / 60 })
api.routes["POST /closed"] = { limits = { rate_per_node = 1000 }, handler = ok }

local cluster = require "moonclave.cluster"
route("POST /pay", function(request)
  if request.query.pay then cluster.command "pay" end
  if request.body == "live" then return 200, cluster.live "one" end
  if request.body == "events" then return 200, function() end end
  error { code = "exhausted", status = 429 }
end)

local function check(log_n)
  local hash = ("$scrypt$ln=%d,r=8,p=1$$%s"):format(log_n, ("A"):rep(43))
  return (pcall(crypto.verify_password, "a", hash))
end
local flooding, full
route("POST /flood", function()
  flooding = true
  for _ = 1, 65 do
    require "moonclave.worker.attempts".spawn(function()
      while flooding and check(8) do end
      full = true
    end)
  end
  repeat sleep(1) until full
  return 200, "full"
end)
route("POST /sign-in", function()
  local checked = check(1)
  flooding = false
  return 200, checked
end)
return api]]

describe("a node that serves strangers", function()
  local c, folder, admin
  -- At one request a second, this body uses up a client's limit for almost a minute.
  local LARGE = ("x"):rep(65536)

  local function post(address, token, path, body, headers)
    headers = headers or {}
    headers["x-forwarded-for"], headers.authorization = address, token and "Bearer " .. token
    return assert(c:http("n1", "POST", path or "/address", body, { headers = headers }))
  end

  -- Deploys the app with another start of its count of calls, and perhaps one more line.
  local function deploy(calls, line)
    cluster.write_file(
      folder .. "/app/api.lua",
      (API:gsub("}, 0\n", ("}, %d\n%s\n"):format(calls, line or "")))
    )
    shell.must(
      "'%s' deploy '%s/app' --yes --addr %s --secret-file '%s/secret'",
      cluster.program,
      folder,
      c:address "n1",
      folder
    )
    cluster.eventually(
      "the new app runs",
      function() return post(nil, admin, "/calls").body == tostring(calls) end
    )
  end

  setup(function()
    cluster.run(function()
      folder = cluster.folder()
      local file = folder .. "/secret"
      cluster.write_file(file, secret.make() .. "\n")
      shell.must("chmod 600 '%s' && mkdir '%s/app'", file, folder)
      cluster.write_file(folder .. "/app/fsm.lua", FSM)
      cluster.write_file(folder .. "/app/api.lua", API)
      admin = assert(secret.token(file, "admin", "ann", 4102444800))
      c = cluster.new {
        nodes = 1,
        app = folder .. "/app",
        flags = {
          "--secret-file=" .. file,
          "--api-workers=1",
          "--trusted-proxies=127.0.0.1,172.16.0.0/12,fd00::/8",
          "--client-memory-max=20000000",
          "--user-rate-max=1",
          "--user-streams-max=1",
        },
      }
      c.headers = { authorization = "Bearer " .. admin }
      c:start()
      c:leader()
    end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)

  cluster.it("reads X-Forwarded-For from the right, as far as proxies are trusted", function()
    for header, address in pairs {
      ["10.9.9.9, 10.0.0.1"] = "10.0.0.1",
      ["10.0.0.1,172.31.0.1 , fd00::1"] = "10.0.0.1",
      ["10.0.0.1, 172.32.0.1"] = "172.32.0.1",
      ["10.0.0.1:4711"] = "10.0.0.1",
      ["::ffff:10.0.0.1"] = "10.0.0.1",
      ["::FFFF:10.0.0.1"] = "10.0.0.1",
      ["64:ff9b::10.0.0.1"] = "64:ff9b::10.0.0.1",
      ["fe80::1%eth0.5"] = "fe80::1%eth0.5",
      ["[2001:db8::1]:4711"] = "2001:db8::1",
      ["10.0.0.1, unknown"] = "127.0.0.1",
      ["["] = "127.0.0.1",
      [","] = "127.0.0.1",
    } do
      assert.equal(address, post(header, admin).body)
    end
  end)

  cluster.it("limits a body without a token, also after decompression", function()
    cluster.write_file(folder .. "/body", LARGE .. "x")
    local packed = shell.output("gzip -nc " .. folder .. "/body")
    for body, headers in pairs {
      [LARGE .. "x"] = {},
      [packed] = { ["content-encoding"] = "gzip" },
    } do
      assert.equal(200, post("10.0.1.1", admin, nil, body, headers).status)
      assert.equal(401, post("10.0.1.1", "mct1.admin.dev", nil, body, headers).status)
      assert.equal(413, post("10.0.1.1", "ann", nil, body, headers).status)
      assert.not_matches("_max", post("10.0.1.1", nil, nil, body, headers).body)
      local command = post("10.0.1.1", nil, "/v1/command/crash", body, headers)
      assert.matches("user_body_bytes_max", command.body)
    end
    cluster.eventually(
      "the log has advice",
      function() return c:log("n1"):find "413: .*user_body_bytes_max" end
    )
  end)

  local function post_gzip(address, token, path, text)
    cluster.write_file(folder .. "/body", text)
    local packed = shell.output("gzip -nc " .. folder .. "/body")
    return post(address, token, path, packed, { ["content-encoding"] = "gzip" })
  end

  cluster.it("checks the rate and the access before it decompresses a body", function()
    -- Only decompression can find out that this body is not gzip.
    local function status(path)
      return post("10.0.14.1", nil, path, "plain", { ["content-encoding"] = "gzip" }).status
    end
    assert.equal(200, post("10.0.14.1").status) -- Now the node knows that this is no user.
    assert.equal(400, status "/address")
    assert.equal(401, status "/closed")
    assert.equal(200, post("10.0.14.1", nil, nil, LARGE).status)
    assert.equal(429, status "/address")
  end)

  cluster.it("counts what it decompresses, even if the body proves too large", function()
    assert.equal(200, post_gzip("10.0.15.1", nil, nil, LARGE).status)
    assert.equal(429, post("10.0.15.1").status)
    assert.equal(200, post_gzip("10.0.15.2", nil, "/steady", LARGE:rep(50)).status)
    assert.equal(429, post("10.0.15.2", nil, "/steady").status)
    assert.equal(200, post_gzip("10.0.15.3", "gil", "/steady", LARGE:rep(50)).status)
    assert.equal(429, post("10.0.15.3", "gil", "/steady").status)
    assert.equal(200, post("10.0.15.4").status)
    assert.equal(413, post_gzip("10.0.15.4", nil, "/megabytes", LARGE:rep(60)).status)
    assert.equal(429, post("10.0.15.4", nil, "/megabytes").status)
  end)

  cluster.it(
    "charges a compressed request once, and gives its whole body to the app",
    function()
      local numbers = {}
      for i = 1, 100000 do
        numbers[i] = i * i
      end
      local text = table.concat(numbers, ",")
      assert.is_true(text == post_gzip("10.0.16.1", nil, "/echo", text).body)
      assert.is_true(text == post_gzip("10.0.16.2", "hal", "/echo", text).body)
      assert.equal("signed", post_gzip("10.0.16.3", "by-body", "/user", "signed").body)
    end
  )

  cluster.it("grants a route's higher rate only to those who may call the route", function()
    assert.equal(401, post("10.0.99.1", nil, "/closed", LARGE).status)
    assert.equal(429, post("10.0.99.1", nil, "/closed").status)
  end)

  cluster.it("limits the rate of an address, but not its users, tokens or probes", function()
    assert.equal(200, post("10.0.2.1", nil, nil, LARGE).status)
    local answer = post "10.0.2.1"
    assert.equal(429, answer.status)
    assert.equal(200, post("10.0.2.2").status)
    assert.equal(200, post("10.0.2.1", "bob").status)
    assert.equal(200, post("10.0.2.1", admin).status)
    local options = { headers = { ["x-forwarded-for"] = "10.0.2.1" } }
    assert.equal(200, c:http("n1", "GET", "/readyz", nil, options).status)
    assert.matches("\nmoonclave_rate_limited_total [1-9]", c:http("n1", "GET", "/metrics").body)
    cluster.eventually(
      "the log has advice",
      function() return c:log("n1"):find "%-%-trusted%-proxies" end
    )
    assert.matches('"retry_after_ms":%d+', answer.body)
  end)

  cluster.it("replaces user_rate_max with the rate of a route or a user", function()
    for _ = 1, 20 do
      assert.equal(200, post("10.0.8.1", nil, "/hook", LARGE).status)
      assert.equal(200, post("10.0.8.1", "1000", nil, LARGE).status)
    end
    assert.equal(200, post("10.0.8.1").status)
  end)

  cluster.it("counts a large upload as no more than 65 requests", function()
    assert.equal(200, post("10.0.9.1", nil, "/upload", LARGE:rep(30)).status)
    assert.is_true(tonumber(post("10.0.9.1").headers["retry-after"]) <= 56)
  end)

  cluster.it("counts each 4 KiB of headers as a request, under every kind of limit", function()
    -- Two such requests count as 32, which is more than three bursts.
    local function status_of_third(address, token, path)
      local function send()
        return post(address, token, path, nil, { cookie = LARGE:sub(-62000) })
      end
      assert.not_equal(429, send().status)
      send()
      return send().status
    end
    assert.equal(429, status_of_third "10.0.12.1")
    assert.equal(429, status_of_third("10.0.12.2", nil, "/steady"))
    assert.equal(429, status_of_third("10.0.12.3", "1"))
    assert.equal(429, status_of_third("10.0.12.4", "invented"))
    assert.equal(200, status_of_third("10.0.12.5", admin, "/steady"))
  end)

  cluster.it("does not let large cookies multiply the interval of a low rate", function()
    assert.equal(
      200,
      post("10.0.13.1", nil, "/rare", nil, { cookie = LARGE:sub(-5000) }).status
    )
    assert.is_true(tonumber(post("10.0.13.1", nil, "/rare").headers["retry-after"]) <= 52)
  end)

  cluster.it("counts an unfinished upload against the memory of its address", function()
    local stream <close> = streams.open(c, "n1", "/readyz")
    stream.socket:write {
      "POST /upload HTTP/1.1\r\nhost: a\r\nx-forwarded-for: 10.0.10.1\r\n",
      "content-length: 8000000\r\n\r\n",
      LARGE:rep(90),
    }
    stream:sees "HTTP/1.1 429"
  end)

  cluster.it("counts an IPv6 /64 as one address, and a user across addresses", function()
    assert.equal(200, post("2001:db8:0:1::1", nil, nil, LARGE).status)
    assert.equal(429, post("2001:db8:0:1:ffff::2").status)
    assert.equal(200, post("2001:db8:0:2::1").status)
    assert.equal(200, post("10.0.3.1", "cat", nil, LARGE).status)
    assert.equal(429, post("10.0.3.2", "cat").status)
    assert.equal(200, post("10.0.3.1", "dan").status)
  end)

  cluster.it("stops checking invented credentials, but still checks known ones", function()
    assert.equal(200, post("10.0.4.1", "eve").status)
    assert.equal(401, post("10.0.4.1", "invented", nil, LARGE).status)
    local calls = post(nil, admin, "/calls").body
    assert.equal(429, post("10.0.4.1", "invented").status)
    assert.equal(calls, post(nil, admin, "/calls").body)
    -- A deploy makes the node forget the answers of api.authenticate.
    deploy(-1000)
    assert.equal("-999", post("10.0.4.1", "eve", "/calls").body)
  end)

  cluster.it(
    "authenticates every request if the cache is off, and still knows users",
    function()
      deploy(-2000, "api.authenticate_cache_ms = 0")
      assert.equal("-1999", post("10.0.11.1", "fay", "/calls").body)
      assert.equal(401, post("10.0.11.1", "invented", nil, LARGE).status)
      assert.equal(429, post("10.0.11.1", "invented").status)
      assert.equal("-1997", post("10.0.11.1", "fay", "/calls").body)
    end
  )

  cluster.it("limits the live queries of each anonymous address", function()
    local function open(address)
      return streams.open(c, "n1", "/v1/query/one?live", "x-forwarded-for: " .. address)
    end
    local first <close> = open "10.0.5.1"
    first:sees "data: 1"
    local second <close> = open "10.0.5.1"
    second:sees "user_streams_max"
    local other <close> = open "10.0.5.2"
    other:sees "data: 1"
  end)

  cluster.it("sends a 429 that follows a command as 504, and counts it as 429", function()
    local open <close> =
      streams.open(c, "n1", "/v1/query/one?live", "x-forwarded-for: 10.0.8.1")
    open:sees "data: 1"
    local codes = { raise = "exhausted", live = "overloaded", events = "overloaded" }
    for body, code in pairs(codes) do
      for path, status in pairs { ["/pay?pay=1"] = 504, ["/pay"] = 429 } do
        local response = post("10.0.8.1", nil, path, body)
        assert.same({ status, code }, { response.status, response.body:match '"code":"(.-)"' })
      end
    end
    local metrics = c:http("n1", "GET", "/metrics").body
    local function count(name) return metrics:match(name .. '_total{[^}]*"POST /pay"} (%d+)') end
    assert.same({ "6", "0" }, { count "rejections", count "errors" or "0" })
  end)

  cluster.it("checks a password while another address keeps the queue full", function()
    assert.equal("full", post("10.0.6.1", nil, "/flood").body)
    assert.equal("true", post("10.0.6.2", nil, "/sign-in").body)
  end)

  cluster.it("logs a bounded number of the failures that strangers cause", function()
    local began = os.time()
    for i = 1, 80 do
      assert.equal(500, post("10.0.7." .. i, nil, "/v1/command/crash").status)
      assert.equal(500, post("10.0.7." .. i, nil, "/crash").status)
      assert.equal(500, post("10.0.7." .. i, "raises").status)
    end
    local id = post(nil, admin, "/crash").body:match '"id":"(%x+)"'
    cluster.eventually(
      "a token's failure is logged",
      function() return c:log("n1"):find(id) end
    )
    local _, lines = c:log("n1"):gsub("a bug[^\n]*", "")
    assert.is_true(lines > 100 and lines <= 105 + 2 * (os.time() - began), lines)
  end)
end)
