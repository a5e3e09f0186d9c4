-- The functions that a handler needs to serve an existing protocol.
local json = require "moonclave.json"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local API = [[
local crypto, http = require "moonclave.crypto", require "moonclave.http"
local json = require "moonclave.json"
local routes = {}
routes["GET /query"] = function(r)
  return 200, { r.query_string, assert(http.parse_query(r.query_string)) }
end
routes["POST /form"] = function(r) return 200, assert(http.parse_multipart(r)) end
routes["POST /json"] = function(r) return 200, json.encode_plain(json.decode_plain(r.body)) end
routes["POST /hashes"] = function(r)
  return 200, { crypto.hex(crypto.md5(r.body)), crypto.hex(crypto.sha1(r.body)) }
end
routes["GET /surplus"] = function()
  local errors = {}
  for _, name in ipairs { "hmac", "sha256", "sha1", "md5" } do
    errors[name] = select(2, pcall(crypto[name], "sha256", "key", "message"))
  end
  return 200, errors
end
routes["GET /clock"] = function()
  local before = moonclave.time_ms()
  sleep(1250)
  return 200, { slept = moonclave.time_ms() - before, ms = moonclave.time_ms(), s = os.time() }
end
routes["GET /dated"] = function() return 200, require "moonclave.cluster".live "q", { Date = "x" } end
routes["GET /events"] = function() return 200, function() end end
for _, name in ipairs { "GET /item/a", "GET /item/:id", "PUT /item/:id", "PUT /v1/command/none" } do
  routes[name] = function() return 200, "", { Date = "the handler's" } end
end
return { routes = routes }]]

describe("a handler", function()
  local folder, cluster
  lazy_setup(function()
    folder = shell.folder()
    shell.write_files(folder.path, {
      ["fsm.lua"] = "return { commands = { none = function() end }, queries = { q = function() end } }",
      ["api.lua"] = API,
      ["public/hashes"] = "a file",
    })
    cluster = sim.cluster { app = folder.path }
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster:close()
  end)

  it("gets an error from a hash function that would ignore a part of its text", function()
    local errors = assert(cluster:request { path = "/surplus" }):json()
    for _, name in ipairs { "hmac", "sha256", "sha1", "md5" } do
      assert.matches("has no further argument", errors[name])
    end
  end)

  local function send(path, body) return assert(cluster:request { path = path, body = body }) end

  it("reads the raw query string, and all values of a repeated parameter", function()
    local text = "b=2&a=x+%79&b=1&c"
    assert.same(
      { text, { a = { "x y" }, b = { "2", "1" }, c = { "" } } },
      send("/query?" .. text):json()
    )
    assert.equal("", send("/query"):json()[1])
  end)

  it(
    "responds with status 400 if it asserts that a malformed form is valid",
    function() assert.equal(400, send("/form", "x").status) end
  )

  it("reads and writes $bytes and $float as ordinary keys of plain JSON", function()
    local echoed = send("/json", '[{"$bytes":"aGk="},{"a":{"$float":"?"}}]').body
    assert.same(
      { { ["$bytes"] = "aGk=" }, { a = { ["$float"] = "?" } } },
      json.decode_plain(echoed)
    )
  end)

  it("cannot write binary strings or infinities as plain JSON", function()
    for _, value in ipairs { "\255", { ["\255"] = 1 }, { { math.huge } }, 0 / 0 } do
      assert.error_matches(function() json.encode_plain(value) end, "plain JSON cannot hold")
    end
  end)

  it(
    "computes MD5 and SHA-1",
    function()
      assert.same(
        { "900150983cd24fb0d6963f7d28e17f72", "a9993e364706816aba3e25717850c26c9cd0d89d" },
        send("/hashes", "abc"):json()
      )
    end
  )

  it("has its method listed in the header Allow of a 405", function()
    for path, methods in pairs {
      ["/item/a"] = "GET, HEAD, PUT",
      ["/form"] = "POST",
      ["/hashes"] = "GET, HEAD, POST",
      ["/v1/command/none"] = "POST, PUT",
    } do
      local response = assert(cluster:request { method = "DELETE", path = path })
      assert.same({ 405, methods }, { response.status, response.headers.allow })
    end
  end)

  it("responds with the node's Date, unless it sets its own", function()
    for _ = 1, 2 do
      local response = send "/clock"
      assert.equal(os.date("!%a, %d %b %Y %T GMT", response:json().s), response.headers.date)
    end
    for _, path in ipairs { "/missing", "/events", "/v1/query/q?live" } do
      assert.matches("GMT$", send(path).headers.date)
    end
    assert.equal("the handler's", send("/item/a").headers.date)
  end)

  it("cannot give a live query a second Date", function()
    assert.equal(500, send("/dated").status)
    assert.matches("sets the Date", table.remove(cluster:log()))
  end)

  it("reads the virtual clock in milliseconds", function()
    local clock = send("/clock"):json()
    assert.near(1250, clock.slept, 20)
    assert.equal(clock.s, clock.ms // 1000)
  end)
end)
