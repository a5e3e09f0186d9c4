-- A node that is configured entirely by its Lua config file. The command line takes precedence over
-- the file.
local cluster = require "support.cluster"
local uv = require "luv"

-- Writes the config file, and makes it the only argument of `start` apart from `extra`.
local function configured(c, text, extra)
  local path = c.folder .. "/node.lua"
  cluster.write_file(path, text)
  function c.arguments() return { "start", "--config=" .. path, table.unpack(extra or {}) } end
end

local FILE = [[
local port = %d
return {
  id = "n1", addr = "127.0.0.1:" .. port, http_port = %d, peers = { "n1=127.0.0.1:" .. port }, data = %q,
  app = %q, app_config = { value_bytes_max = 10 }, election_timeout_ms = 200, heartbeat_ms = 50,
}
]]

local function file_of(c, http_port)
  local node = c.nodes.n1
  return FILE:format(
    node.port,
    http_port or node.http_port,
    node.data,
    uv.cwd() .. "/examples/kv"
  )
end

describe("a config file", function()
  cluster.it("can hold all of a node's options, including the app's config", function()
    local c <close> = cluster.new { nodes = 1 }
    configured(c, file_of(c))
    c:start()
    assert.are.equal(200, assert(c:http("n1", "PUT", "/kv/a", "ten bytes!")).status)
    assert.are.equal(413, assert(c:http("n1", "PUT", "/kv/a", "more than ten")).status)
  end)

  cluster.it(
    "may have a byte order mark, CRLF, globals and origins as people write them",
    function()
      local c <close> = cluster.new { nodes = 1 }
      local more = [[
      label = unset, lease_reads = false, policy = policy,
      http_origins = { "HTTPS://Shop.example:443/", " http://[::1]:3000\r" },]]
      local text = 'unset, policy = os.getenv "NOT_SET", "default"\n'
        .. file_of(c):gsub("return {", "%0" .. more)
      configured(c, "\u{feff}" .. text:gsub("\n", "\r\n"))
      c:start()
      for origin, status in pairs {
        ["https://shop.example"] = 200,
        ["http://[::1]:3000"] = 200,
        ["http://shop.example"] = 403,
      } do
        local options = { headers = { origin = origin } }
        assert.are.equal(
          status,
          assert(c:http("n1", "PUT", "/kv/a", "x", options)).status,
          origin
        )
      end
    end
  )

  cluster.it("cannot allow an origin that no browser sends", function()
    local c <close> = cluster.new { nodes = 1 }
    for origin, part in pairs {
      ["https://*.example"] = "no wildcards",
      ["https://bücher.example"] = "xn--",
      ["https://ann@shop.example"] = "a scheme and a host",
      ["https://a.example https://b.example"] = "a scheme and a host",
      ["https://shop.example:70000"] = "a scheme and a host",
    } do
      configured(c, file_of(c), { "--http-origins=" .. origin, "--force" })
      local code, out = cluster.execute(cluster.program, c:arguments())
      assert.matches(part, out, 1, true)
      assert.are.equal(2, code)
    end
  end)

  cluster.it("is overridden by the command line", function()
    local c <close> = cluster.new { nodes = 1 }
    configured(c, file_of(c, cluster.free_port()), { "--http-port=" .. c.nodes.n1.http_port })
    c:start()
  end)

  cluster.it(
    "with an unknown name or an invalid value is rejected with an error that locates it",
    function()
      local c <close> = cluster.new { nodes = 1 }
      for text, part in pairs {
        ['return { id = "n1", frob = 3 }'] = "frob",
        ['return { id = "n1", peers = { {} } }'] = "peers",
        ["return 5"] = "table",
        ["return {"] = "node.lua:1",
        ["\xff\xfer\0e\0t\0"] = "UTF-16",
        ['-- \xe9\nreturn { app_config = { name = "Zo\xeb" } }'] = ":2: this string is not UTF-8",
        ["return {\n policy = statefulset }"] = "node.lua:2: statefulset is not defined",
        ['return { peers = { "n1=a:1", n2 = "b:1" } }'] = 'as in { "n2=...", ... }',
        ['return { peers = { "a:1", nil, "b:1" } }'] = "peers lacks item 2",
        ['return { peers = { "a:1", os.getenv "NOT_SET" } }'] = "NOT_SET is not set",
        ['local b = os.getenv "NOT_SET" return { join = { "a:1", b } }'] = "NOT_SET is not set",
        ['\u{feff}return { label = "zone=a",\n label = "rack=1" }'] = ":2: label is given twice",
        ['policy = "statefulset" return {}'] = "policy has no effect here",
        ['return { id = "n1" }, { policy = "statefulset" }'] = "one table",
        ['return { config = "other.lua" }'] = "cannot name another",
        ['return { data = { "a", "b" } }'] = "data: takes one value",
        ["return { secret_file = false }"] = "secret_file: takes a value, not false",
      } do
        configured(c, text)
        local code, out = cluster.execute(cluster.program, c:arguments())
        assert.is_true(code == 1 or code == 2, out)
        assert.is_truthy(out:find("node.lua", 1, true) and out:find(part, 1, true), out)
      end
    end
  )
end)
