-- A result of api.authenticate that depends on the cluster is not cached, unless the app says so.
local cluster = require "support.cluster"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.keys = { columns = { id = "string" }, key = { "id" } }
local function is_valid(_, args, ctx) return ctx.sql.get("keys", { id = args.key }) ~= nil end
fsm.queries.is_valid, fsm.commands.use = is_valid, is_valid
function fsm.commands.issue(_, args, ctx) ctx.sql.put("keys", { id = args.key }) end
function fsm.commands.revoke(_, args, ctx) ctx.sql.delete("keys", { id = args.key }) end
fsm.declare = { is_valid = { access = "user" } }
return fsm]]

-- Each key is named after the way in which it is checked. The test can hold runs before they end.
local API = [[
local cluster = require "moonclave.cluster"
local api, runs, held = { routes = {}, authenticate_cache_ms = CACHE_MS }, 0, false
local ways = {}
function ways.query(args) return cluster.query("is_valid", args) end
function ways.command(args) return cluster.command("use", args, { key = false }) end
function ways.sql(args) return cluster.sql("SELECT id FROM keys WHERE id = :key", args)[1] end
function ways.live(args) for result in cluster.live("is_valid", args) do return result end end
function ways.coroutine(args) return coroutine.wrap(ways.query)(args) end
function ways.failure() return not pcall(cluster.query, "missing") end
function ways.status() return cluster.status() end
function ways.signature() return true end
function api.authenticate(request)
  local key = request.headers["x-key"]
  if not key then return nil end
  runs = runs + 1
  local is_valid = ways[key] { key = key }
  while held do sleep(5) end
  if not is_valid then error { code = "unauthorized" } end
  return { id = key }
end
api.routes["GET /me"] = { access = "user", handler = function() return 200, "welcome" end }
api.routes["GET /runs"] = function() return 200, tostring(runs) end
api.routes["POST /hold/:on"] = function(request) held = request.params.on == "on" return 200 end
return api]]

local ADMIN = { headers = { authorization = "Bearer mct1.admin.dev" } }

local function with_app(cache_ms)
  local app, c, folder = {}, nil, nil

  function app.admin(method, path, body)
    local response = assert(c:http("n1", method, path, body, ADMIN))
    assert.equal(200, response.status, response.body)
    return response.body
  end
  function app.command(name, key)
    app.admin("POST", "/v1/command/" .. name, ('{"key":"%s"}'):format(key))
  end
  function app.runs() return tonumber(app.admin("GET", "/runs")) end
  function app.status(key, path)
    return assert(c:http("n1", "GET", path or "/me", nil, { headers = { ["x-key"] = key } })).status
  end
  function app.open(key) return streams.open(c, "n1", "/me", "x-key: " .. key) end

  -- A slow machine can outlast a cached result, so this tries until two requests are close enough.
  function app.caches(key)
    cluster.eventually("a request needs no run", function()
      assert.equal(200, app.status(key))
      local before = app.runs()
      assert.equal(200, app.status(key))
      return app.runs() == before
    end)
  end

  setup(function()
    cluster.run(function()
      folder = cluster.folder()
      local api = API:gsub("CACHE_MS", tostring(cache_ms))
      shell.write_files(folder, { ["fsm.lua"] = FSM, ["api.lua"] = api })
      local flags = { "--api-workers=1", "--api-stall-ms=60000" }
      c = cluster.new { nodes = 1, app = folder, flags = flags }
      c:start()
      c:leader()
      cluster.eventually("the app runs", function() return pcall(app.runs) end)
    end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)
  return app
end

describe("api.authenticate without authenticate_cache_ms", function()
  local app = with_app(nil)

  for _, way in ipairs { "query", "command", "sql", "live", "coroutine" } do
    cluster.it(("rejects a revoked key at once, if a %s checks it"):format(way), function()
      app.command("issue", way)
      assert.equal(200, app.status(way))
      app.command("revoke", way)
      assert.equal(401, app.status(way))
      assert.equal(401, app.status(way, "/v1/query/is_valid?key=a&live"))
    end)
  end

  cluster.it(
    "runs for each request after a failed query, or after reading the status",
    function()
      local before = app.runs()
      for _, way in ipairs { "failure", "failure", "status", "status" } do
        assert.equal(200, app.status(way))
      end
      assert.equal(before + 4, app.runs())
    end
  )

  cluster.it("is cached for the credentials that need no lookup", function()
    app.command("issue", "query")
    assert.equal(200, app.status "query")
    app.caches "signature"
  end)

  cluster.it("neither shares a lookup with a later request, nor makes it wait", function()
    app.caches "signature"
    app.command("issue", "query")
    assert.equal(200, app.status "query")

    local before = app.runs()
    app.admin("POST", "/hold/on")
    local _ <close> = app.open "query"
    cluster.eventually("the run begins", function() return app.runs() == before + 1 end)
    app.command("revoke", "query")
    local later <close> = app.open "query"
    cluster.eventually("a second run begins", function() return app.runs() == before + 2 end)
    app.admin("POST", "/hold/off")
    later:sees "HTTP/1.1 401"
  end)
end)

describe("api.authenticate with authenticate_cache_ms", function()
  local app = with_app(5000)

  cluster.it("is cached although it asks the cluster", function()
    app.command("issue", "query")
    app.caches "query"
  end)
end)
