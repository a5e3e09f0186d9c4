-- Streams that a handler writes, in the test kit.
local shell = require "support.shell"
local sim = require "moonclave.sim"

describe("a handler's stream in the test kit", function()
  local c
  local function get(path, method) return assert(c:request { path = path, method = method }) end

  setup(
    function() c = sim.cluster { app = shell.here .. "/spec/support/apps/streaming", nodes = 1 } end
  )
  teardown(function() c:close() end)

  it("has the handler's status, headers and exact bytes", function()
    for method, body in pairs { GET = "\0\r\n\255" .. ("~"):rep(200000), HEAD = "" } do
      local response = get("/raw?bytes=200000", method)
      assert.equal(206, response.status)
      assert.is_nil(response.headers["content-length"])
      assert.equal("a, b", response.headers["x-own"])
      assert.equal("application/octet-stream", response.headers["content-type"])
      assert.equal(body, method == "GET" and response:read_all() or response.body)
    end
  end)

  it("is truncated by any error, which adds nothing to raw bytes", function()
    for _, ending in ipairs { "bug", "rejection", "table" } do
      local response = get("/raw?ending=" .. ending)
      assert.same({ nil, "truncated" }, { response:read_all() })
      assert.equal("\0\r\n\255", response.body)
    end
    assert.same({ nil, "timeout" }, { get("/raw?ending=never"):read_all(0.01) })
  end)

  it("lets server-sent events replace a default header, and reports their failure", function()
    local response = get "/events"
    assert.same({ 201, "no-cache" }, { response.status, response.headers["cache-control"] })
    assert.equal("retry: 1000\n\ndata: one\n\n", response:read_all())
    response = get "/events?ending=rejection"
    assert.same({ nil, "truncated" }, { response:read_all() })
    assert.matches('one\n\nevent: failed\ndata: {"code":"sold_out"', response.body)
  end)

  it("can be a live query with any headers except a content type", function()
    local response = get "/live?x-own=1&content-length=0"
    assert.equal("1", response.headers["x-own"])
    assert.equal(1, response:next_event():json())
    assert.equal(500, get("/live?Content-Type=text/html").status)
  end)

  it("fails with 500 before it begins if its status or a header is invalid", function()
    for _, query in ipairs { "status=204", "status=205", "status=99", "header=a%0Ab" } do
      assert.equal(500, get("/raw?" .. query).status)
    end
  end)
end)
