-- The limits that an app declares for its routes and users (guide/security.md).
local shell = require "support.shell"
local sim = require "moonclave.sim"

local API = [[
local api = { routes = {} }
function api.authenticate(request)
  local id = request.headers.authorization
  return id and { id = id, rate_per_node = tonumber(id) }
end
local function size(request) return 200, #request.body end
api.routes["POST /limited"] = { access = "public", limits = %s, handler = size }
api.routes["POST /plain"] = { access = "public", handler = size }
api.routes["POST /closed"] = { limits = { body_bytes = 1e6 }, handler = size }
return api]]

describe("the limits of a route", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function app(limits)
    shell.write_files(folder.path, {
      ["fsm.lua"] = "return { commands = { nothing = function() end } }",
      ["api.lua"] = API:format(limits),
    })
    return folder.path
  end

  local function start(limits)
    return sim.cluster { app = app(limits), nodes = 1, secret = true }
  end

  local function post(c, path, caller, size)
    local headers, body = { authorization = caller }, ("x"):rep(size or 0)
    return assert(c:request { method = "POST", path = path, headers = headers, body = body })
  end

  -- Returns how many of 40 requests are served.
  local function served(c, path, caller)
    local count = 0
    for _ = 1, 40 do
      if post(c, path, caller, 5000).status == 200 then count = count + 1 end
    end
    return count
  end

  for _, max in ipairs { 0, 100, 200000 } do
    it(("allow every caller a body of exactly %d bytes"):format(max), function()
      local c <close> = start(("{ body_bytes = %d }"):format(max))
      for _, caller in ipairs { false, "ann", "Bearer " .. c:token("admin", "bob") } do
        assert.equal(max, post(c, "/limited", caller or nil, max):json())
        assert.equal(413, post(c, "/limited", caller or nil, max + 1).status)
      end
      local body = post(c, "/limited", "Bearer " .. c:token("admin", "bob"), 300000).body
      assert.matches(max .. " bytes, the limit of this route", body)
      assert.equal(413, post(c, "/plain", "ann", 200000).status)
      assert.equal(413, post(c, "/closed", "ann", 200000).status)
    end)
  end

  it("count each caller's requests, apart from other routes and across deploys", function()
    local c <close> = start "{ rate_per_node = 0.01 }"
    for _, caller in ipairs { false, "ann", "1000", "Bearer " .. c:token("admin", "bob") } do
      assert.equal(1, served(c, "/limited", caller or nil))
      assert.equal(40, served(c, "/plain", caller or nil))
    end
    assert(c:deploy(app "{ rate_per_node = 0.01, body_bytes = 9 }"))
    local response = post(c, "/limited", "ann")
    assert.equal(429, response.status)
    c:run(tonumber(response.headers["retry-after"]))
    assert.equal(200, post(c, "/limited", "ann").status)
  end)

  it("do not loosen the rate that api.authenticate gives a user", function()
    local c <close> = start "{ rate_per_node = 1000 }"
    assert.near(10, served(c, "/limited", "1"), 1)
    assert.near(20, served(c, "/plain", "2"), 1)
    assert.equal(500, post(c, "/plain", "0").status)
  end)

  it("keep the app from loading if they are not valid", function()
    for limits, message in pairs {
      ["false"] = "`limits` is a table",
      ["{ rate = 1 }"] = "there is no limit `rate`",
      ["{ rate_per_node = 0 }"] = "rate_per_node is from",
      ["{ stream_ms = 0 }"] = "stream_ms is an integer from",
      ["{ body_bytes = 1.5 }"] = "body_bytes is an integer",
    } do
      assert.error_matches(function() start(limits) end, message)
    end
  end)
end)
