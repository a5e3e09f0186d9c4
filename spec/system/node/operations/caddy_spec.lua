-- Debian's Caddy in front of the public ports of three nodes, with the configuration of
-- examples/deploy. Only the addresses are replaced, and Caddy's own certificate authority
-- stands in for ACME.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local CADDY = shell.here .. "/build/unpacked/usr/bin/caddy"
if not uv.fs_stat(CADDY) then
  return pending "#extra Caddy is missing: remove build/unpacked, and run scripts/deps --all"
end

-- HTTP/3 is off, because cluster.free_port claims a port by binding it for UDP.
local GLOBAL_OPTIONS = [[
{
  admin off
  local_certs
  skip_install_trust
  auto_https disable_redirects
  default_bind 127.0.0.1
  https_port %d
  servers {
    protocols h1 h2
  }
}
]]

local FILES = { ["public/large.html"] = ("<p>text"):rep(1000) }
FILES["fsm.lua"] = [[
local fsm = { commands = {}, queries = {} }
function fsm.commands.add(state, args) state[args.id] = (state[args.id] or 0) + 1 end
function fsm.queries.count(state, args) return state[args.id] or 0 end
return fsm]]
FILES["api.lua"] = [[
local api = { routes = {}, access = { ["*"] = "public", ["POST /*"] = "public" } }
api.routes["POST /echo"] = function(request) return 200, request.address .. " " .. request.body end
return api]]

describe("#extra with Caddy in front of three nodes,", function()
  local c, caddy, port, site

  local function curl_arguments(path, ...)
    local root = c.folder .. "/caddy/pki/authorities/local/root.crt"
    local address = ("shop.example.com:%d:127.0.0.1"):format(port)
    return {
      "-sN",
      "--noproxy",
      "*",
      "--compressed",
      "--cacert",
      root,
      "--resolve",
      address,
      site .. path,
      ...,
    }
  end

  local function curl(...) return (select(2, cluster.execute("curl", curl_arguments(...)))) end

  local function launch_nodes(public_port)
    shell.must(
      [[cd '%s' && mkdir -p app/public && install -m 600 /dev/null secret &&
      openssl req -x509 -newkey ed25519 -nodes -keyout tls.key -out tls.crt -subj /CN=node \
      -addext subjectAltName=DNS:shop.example.com 2>&1]],
      c.folder
    )
    cluster.write_file(c.folder .. "/secret", secret.make())
    c.app = c.folder .. "/app"
    for name, text in pairs(FILES) do
      cluster.write_file(c.app .. "/" .. name, text)
    end
    c.flags = {
      "--secret-file=" .. c.folder .. "/secret",
      "--tls-cert=" .. c.folder .. "/tls.crt",
      "--tls-key=" .. c.folder .. "/tls.key",
      "--trusted-proxies=127.0.0.1",
    }
    c.options.wrap = function(_, name, program, arguments)
      table.insert(arguments, ("--public-http=127.0.0.%s:%d"):format(name:sub(2), public_port))
      return program, arguments
    end
    c:launch()
    c:deploy_first()
    for i = 1, 3 do
      local url = ("https://127.0.0.%d:%d/readyz"):format(i, public_port)
      cluster.eventually(
        "a node is ready",
        function()
          return cluster.execute("curl", { "-sfk", "--noproxy", "*", url }) == 0,
            c:log("n" .. i)
        end
      )
    end
  end

  local function launch_caddy(public_port)
    local in_guide = shell.read("src/guide/cluster.md"):match 'public_http = ".-:(%d+)"'
    local text = shell
      .read("examples/deploy/Caddyfile")
      :gsub("10(%.0%.0%.%d:)" .. in_guide, "127%1" .. public_port)
    cluster.write_file(c.folder .. "/Caddyfile", GLOBAL_OPTIONS:format(port) .. text)
    caddy = cluster.process("env", {
      "XDG_DATA_HOME=" .. c.folder,
      "XDG_CONFIG_HOME=" .. c.folder,
      "SSL_CERT_FILE=tls.crt",
      CADDY,
      "run",
    }, { cwd = c.folder, log = c.folder .. "/caddy.log" })
    cluster.eventually(
      "Caddy serves",
      function() return curl "/readyz" == '{"ready":true}', cluster.read_file(caddy.log) end
    )
  end

  lazy_setup(function()
    cluster.run(function()
      c = cluster.new()
      port = cluster.free_port(c.claims)
      site = "https://shop.example.com:" .. port
      local public_port = cluster.free_port(c.claims)
      launch_nodes(public_port)
      launch_caddy(public_port)
    end)
  end)

  lazy_teardown(function()
    cluster.run(function()
      if caddy then
        cluster.signal(caddy, "sigkill")
        cluster.wait(caddy)
      end
      c:close()
    end)
  end)

  cluster.it(
    "the app's files are compressed over HTTP/2, and the dashboard is absent",
    function()
      assert.matches("^HTTP/2 200.*content%-encoding: .*<p>text", curl("/large.html", "-i"))
      for _, path in ipairs { "/", "/ui/", "/metrics" } do
        assert.matches("^HTTP/2 404", curl(path, "-i"))
      end
    end
  )

  cluster.it(
    "a handler sees the visitor's address, which the visitor cannot forge",
    function()
      assert.equal(
        "127.0.0.9 a",
        curl("/echo", "-da", "--interface", "127.0.0.9", "-HX-Forwarded-For: 10.1.1.1")
      )
    end
  )

  cluster.it("only the site's own pages may send cookies", function()
    assert.equal("127.0.0.1 a", curl("/echo", "-da", "-ba=1", "-HOrigin: " .. site))
    assert.matches("forbidden", curl("/echo", "-da", "-ba=1", "-HOrigin: https://other.test"))
  end)

  cluster.it("each result of a live query arrives at once", function()
    local live = cluster.process(
      "curl",
      curl_arguments "/v1/query/count?live&id=a",
      { log = c.folder .. "/live" }
    )
    local _ <close> = setmetatable(
      {},
      { __close = function() cluster.signal(live, "sigkill") end }
    )
    for count = 0, 2 do
      cluster.eventually(
        "result " .. count,
        function() return cluster.read_file(live.log):find("data: " .. count) end
      )
      curl("/v1/command/add", '-d{"id":"a"}')
    end
  end)

  cluster.it(
    "no GET fails after a node is killed, and no POST once Caddy has noticed",
    function()
      local logged = #cluster.read_file(caddy.log)
      c:kill "n2"
      local statuses = curl("/large.html?[1-30]", "-o/dev/null", "-w%{http_code}") -- 30 requests
      assert.equal(("200"):rep(30), statuses)
      cluster.eventually(
        "two health checks have failed",
        function()
          return cluster.read_file(caddy.log):find(("/readyz[^\n]*refused.*"):rep(2), logged)
        end
      )
      assert.equal(("127.0.0.1 a"):rep(30), curl("/echo?[1-30]", "-da"))
    end
  )
end)
