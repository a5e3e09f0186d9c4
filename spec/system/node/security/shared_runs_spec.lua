-- Concurrent requests share a run of api.authenticate as far as they would share its cached result.
-- Each run waits until the test lets it end, so that the requests are sure to overlap.
local cluster = require "support.cluster"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local API = [[
local api, runs, is_open = { routes = {}, authenticate_cache_ms = CACHE_MS }, 0, false
function api.authenticate(request)
  local name = request.headers["x-key"] or "nobody"
  runs = runs + 1
  local number = runs
  if name:find "^http:" then
    local headers = { authorization = request.headers.authorization, ["x-key"] = "ann" }
    local response = require "moonclave.http".request { url = name, headers = headers }
    return { id = assert(response).body:match "%a+" }
  end
  repeat sleep(5) until is_open and (name ~= "stuck" or number > 1)
  if name == "wrong" then error { code = "unauthorized" } end
  return { id = name == "by-path" and request.path or name }
end
api.routes["GET /me/:n"] = {
  access = "user",
  handler = function(request) return 200, ("<%s in VERSION>"):format(request.user.id) end,
}
api.routes["GET /runs"] = function() return 200, "VERSION:" .. runs end
api.routes["POST /open"] = function() is_open = true return 200 end
return api]]

describe("concurrent requests that need api.authenticate", function()
  local c, folder
  local version = 0
  local ADMIN = { headers = { authorization = "Bearer mct1.admin.dev" } }

  local function runs()
    local body = assert(c:http("n1", "GET", "/runs", nil, ADMIN)).body
    return tonumber(body:match("^" .. version .. ":(%d+)$"))
  end
  local function let_runs_end()
    assert.equal(200, c:http("n1", "POST", "/open", nil, ADMIN).status)
  end

  local function write_app(cache_ms)
    version = version + 1
    local api = API:gsub("CACHE_MS", cache_ms or 5000):gsub("VERSION", version)
    cluster.write_file(folder .. "/api.lua", api)
  end

  local function deploy(cache_ms)
    write_app(cache_ms)
    shell.must("'%s' deploy '%s' --yes --addr %s", cluster.program, folder, c:address "n1")
    cluster.eventually("the new app runs", runs)
  end

  -- Sends the requests, and returns their streams once the node has read all of them.
  local function send(count, key)
    local all = {}
    for i = 1, count do
      all[i] = streams.open(c, "n1", "/me/" .. i, "x-key: " .. key)
    end
    runs() -- This request arrives after the others.
    return all
  end

  local function expect(all, text)
    for i, stream in ipairs(all) do
      local _ <close> = stream
      stream:sees((text:gsub("#", i):gsub("VERSION", version)))
    end
  end

  local function start(...)
    folder = cluster.folder()
    cluster.write_file(
      folder .. "/fsm.lua",
      "return { commands = { nothing = function() end } }"
    )
    write_app()
    c = cluster.new { nodes = 1, app = folder, flags = { "--api-workers=1", ... } }
    c:start()
    c:leader()
    cluster.eventually("the app runs", runs)
  end
  after_each(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)
  local PATIENT = "--api-stall-ms=60000"

  cluster.it(
    "share one run for each user, before the node knows which header counts",
    function()
      start(PATIENT)
      local ann, bob = send(100, "ann"), send(20, "bob")
      let_runs_end()
      expect(ann, "<ann in VERSION>")
      expect(bob, "<bob in VERSION>")
      assert.equal(2, runs())
    end
  )

  -- The run may be waiting for that very request, as when moonclave.jwt fetches the app's own keys.
  cluster.it("do not make a request without credentials wait for a user's run", function()
    start(PATIENT)
    local ann = send(1, "ann")
    cluster.eventually("the run begins", function() return runs() == 1 end)
    local _ <close> = streams.open(c, "n1", "/me/1")
    cluster.eventually("a second run begins", function() return runs() == 2 end)
    let_runs_end()
    expect(ann, "<ann in VERSION>")
  end)

  cluster.it("do not wait for a run that has sent their credentials to the node", function()
    start(PATIENT)
    let_runs_end()
    local url = ("http://127.0.0.1:%d/me/1"):format(c.nodes.n1.http_port)
    expect(send(1, url .. "\r\nauthorization: Key ann"), "<ann in VERSION>")
  end)

  cluster.it("share the next run if the client of the first one disconnects", function()
    start(PATIENT)
    local first = send(1, "ann")[1]
    cluster.eventually("the run begins", function() return runs() == 1 end)
    local others = send(10, "ann")
    first.socket:close_reset()
    table.remove(others).socket:close_reset()
    cluster.eventually("another run begins", function() return runs() >= 2 end)
    let_runs_end()
    expect(others, "<ann in VERSION>")
    assert.equal(2, runs())
  end)

  cluster.it("do not share a rejection, or a result that depends on the path", function()
    start(PATIENT)
    local wrong, by_path = send(5, "wrong"), send(5, "by-path")
    let_runs_end()
    expect(wrong, "HTTP/1.1 401")
    expect(by_path, "</me/# in VERSION>")
    assert.equal(10, runs())
  end)

  cluster.it("do not share a result if the cache is off", function()
    start(PATIENT)
    deploy(0)
    local all = send(5, "ann")
    let_runs_end()
    expect(all, "<ann in VERSION>")
    assert.equal(5, runs())
  end)

  cluster.it("get their own runs if the first one takes too long", function()
    start "--api-stall-ms=2000"
    let_runs_end()
    local first = send(1, "stuck")
    local others = send(3, "stuck")
    expect(first, "HTTP/1.1 503")
    expect(others, "<stuck in VERSION>")
  end)

  cluster.it("share a run of the new app if the first run outlasts a deploy", function()
    start(PATIENT)
    local first = send(1, "ann")[1]
    cluster.eventually("the run begins", function() return runs() == 1 end)
    local before = send(5, "ann")
    deploy()
    local after = send(5, "ann")
    let_runs_end()
    expect(after, "<ann in VERSION>")
    first.socket:close_reset()
    expect(before, "<ann in VERSION>")
  end)
end)
