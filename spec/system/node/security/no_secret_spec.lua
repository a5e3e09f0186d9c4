-- A node without a secret gives full access to programs on this machine, and none to web pages of
-- other sites. Here its HTTP port has a certificate, which is renewed in place.
local cluster = require "support.cluster"
local shell = require "support.shell"

-- Creates a certificate for 127.0.0.1 and its private key, as NAME.pem and NAME.key.
local function certify(folder, name)
  shell.must(
    "cd '%s' && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 "
      .. "-subj /CN=%s -addext subjectAltName=IP:127.0.0.1,DNS:localhost -keyout "
      .. "%s.key -out %s.pem",
    folder,
    name,
    name,
    name
  )
end

describe("a node without a secret", function()
  local c, base_url

  -- Returns the status that curl gets, and all of its output.
  local function curl(path, ...)
    local arguments =
      { "-sS", "--max-time", "10", "--cacert", c.folder .. "/all.pem", "-w", "\n%{http_code}" }
    for _, header in ipairs { ... } do
      arguments[#arguments + 1] = header:find "^%-" and header or "-H"
      if not header:find "^%-" then arguments[#arguments + 1] = header end
    end
    arguments[#arguments + 1] = base_url .. path
    local _, text = cluster.execute("/usr/bin/env", { "curl", table.unpack(arguments) })
    return text:match "(%d*)$", text
  end

  setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1 }
      certify(c.folder, "first")
      certify(c.folder, "second")
      shell.must(
        "cd '%s' && cat first.pem second.pem > all.pem && cp first.pem now.pem && cp "
          .. "first.key now.key",
        c.folder
      )
      c.flags = {
        "--tls-cert=" .. c.folder .. "/now.pem",
        "--tls-key=" .. c.folder .. "/now.key",
        "--http-origins=https://shop.example,http://localhost:3000",
        "--insecure",
        "--log-level=debug",
      }
      base_url = "https://127.0.0.1:" .. c.nodes.n1.http_port
      c:launch()
      cluster.eventually(
        "n1 is ready",
        function() return curl "/readyz" == "200", c:log "n1" end
      )
    end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("serves curl, same-origin requests and links from other sites", function()
    local own = base_url:match "//(.*)"
    for _, headers in ipairs {
      {},
      { "Host: localhost:1234" },
      { "Host: " .. own, "Origin: " .. base_url, "Sec-Fetch-Site: same-origin" },
      { "Sec-Fetch-Site: none", "Sec-Fetch-Mode: navigate" },
      { "Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate" },
    } do
      assert.are.equal(
        "200",
        (curl("/v1/status", table.unpack(headers))),
        table.concat(headers, ", ")
      )
    end
    assert.are.equal("200", (curl("/kv/a", "-XPUT", "-d1", "Origin: " .. base_url)))
  end)

  cluster.it("rejects requests from web pages of other sites", function()
    for _, header in ipairs {
      "Host: evil.example",
      "Host: 127.0.0.1.evil.example:80",
      "Host: localhost.evil.example",
      "Origin: https://evil.example",
      "Origin: null",
      "Origin: http://127.0.0.1:1",
      "Origin: http://localhost",
      "Sec-Fetch-Site: cross-site",
      "Sec-Fetch-Site: same-site",
    } do
      for _, path in ipairs { "/v1/status", "/v1/events", "/kv/a", "/v1/backup", "/metrics" } do
        local status, text = curl(path, header)
        assert.are.equal("403", status, header .. path .. text)
      end
      assert.are.equal("403", (curl("/kv/a", "-XPUT", "-d2", header)), header)
      assert.are.equal("403", (curl("/v1/admin/deploy", "-XPOST", "-d{}", header)), header)
    end
    assert.are.equal(
      "403",
      (
        curl(
          "/v1/command/put",
          "-XPOST",
          "-d{}",
          "Sec-Fetch-Site: cross-site",
          "Sec-Fetch-Mode: navigate"
        )
      )
    )
    assert.are.equal("400", (curl("/v1/status", "Origin: " .. base_url, "Origin: null")))
    assert.matches(
      "is not a name of this node",
      select(2, curl("/v1/status", "Host: evil.example"))
    )
  end)

  cluster.it(
    "answers probes for any Host, and other requests for the hosts in --http-origins",
    function()
      for _, path in ipairs { "/healthz", "/readyz" } do
        assert.are.equal("200", (curl(path, "Host: upstream")))
        assert.are.equal("403", (curl(path, "Host: upstream", "-XPOST")))
      end
      assert.are.equal("200", (curl("/v1/status", "Host: shop.example")))
      assert.are.equal("403", (curl("/v1/status", "Host: shop.example:9091")))
      assert.are.equal(
        "403",
        (curl("/v1/status", "Host: shop.example", "Origin: https://evil.example"))
      )
    end
  )

  cluster.it(
    "serves the sites in --http-origins, and lets their pages read the responses",
    function()
      for _, origin in ipairs { "https://shop.example", "http://localhost:3000" } do
        local status, text =
          curl("/v1/status", "-i", "Origin: " .. origin, "Sec-Fetch-Site: cross-site")
        assert.are.equal("200", status)
        assert.matches("access-control-allow-origin: " .. origin .. "\r\n", text, 1, true)
        status, text = curl(
          "/v1/command/put",
          "-i",
          "-XOPTIONS",
          "Origin: " .. origin,
          "Access-Control-Request-Method: POST"
        )
        assert.are.equal("204", status)
        assert.matches("access%-control%-allow%-methods: [%u, ]*POST", text)
      end
      local _, text = curl("/v1/status", "-i", "Origin: https://shop.example.evil.example")
      assert.is_nil(text:find("access-control", 1, true))
      assert.are.equal("403", (curl("/v1/status", "Origin: https://shop.example.evil.example")))
    end
  )

  cluster.it("warns of a data folder that other users can read #extra", function()
    local data = c.nodes.n1.data
    local function warns(_, text)
      return text:find "other users .*can read.*: chmod 700 /" ~= nil
    end
    c:stop "n1"
    assert.is_false(warns(cluster.execute(cluster.program, { "repair", "doctor", data })))
    shell.must("chmod -R go+rX '%s'", data)
    assert.is_true(warns(cluster.execute(cluster.program, { "repair", "doctor", data })))
    shell.must("chmod 2770 '%s'", data) -- as Kubernetes shares a volume with its fsGroup
    assert.is_false(warns(cluster.execute(cluster.program, { "repair", "doctor", data })))
    shell.must("chmod o+rx '%s'", data)
    c:launch()
    cluster.eventually("health warns", function() return warns(curl "/v1/health") end)
    shell.must("chmod 700 '%s'", data)
    assert.is_false(warns(curl "/v1/health"))
  end)

  cluster.it("does not accept TLS on its msgpack-RPC port", function()
    local code, text = cluster.execute(
      "/usr/bin/env",
      { "curl", "-sS", "--max-time", "10", "https://127.0.0.1:" .. c.nodes.n1.port }
    )
    assert.are_not.equal(0, code, text)
    cluster.eventually(
      "the log says why",
      function() return c:log "n1":find("this node has no --secret-file", 1, true) end
    )
  end)

  cluster.it("cannot use its certificate to pose as a node that has the secret", function()
    shell.must("'%s' secret > '%s/secret'", cluster.program, c.folder)
    local _, text = cluster.execute(cluster.program, {
      "status",
      "--addr=127.0.0.1:" .. c.nodes.n1.http_port,
      "--secret-file=" .. c.folder .. "/secret",
    })
    assert.matches("shows a certificate instead of the cluster's secret", text, 1, true)
  end)

  cluster.it(
    "does not start if its private key and certificate have different key types",
    function()
      shell.must("openssl genpkey -algorithm ed25519 -out '%s/other.key'", c.folder)
      local other <close> = cluster.new {
        nodes = 1,
        flags = { c.flags[1], "--tls-key=" .. c.folder .. "/other.key" },
      }
      other:launch()
      assert.are.equal(2, (cluster.wait(other.nodes.n1.process)))
      assert.matches("other.key cannot be used for TLS", other:log "n1", 1, true)
    end
  )

  cluster.it("closes a TLS 1.2 connection that tries to renegotiate", function()
    shell.run("echo R | openssl s_client -tls1_2 -connect 127.0.0.1:%d", c.nodes.n1.http_port)
    cluster.eventually(
      "n1 ends it",
      function() return c:log "n1":find "a client left: TLS: no renegotiation" end
    )
  end)

  cluster.it("reloads its certificate when the two files change, in either order", function()
    local function subject()
      return shell
        .must(
          "openssl s_client -connect 127.0.0.1:%d </dev/null 2>/dev/null | "
            .. "openssl x509 -noout -subject",
          c.nodes.n1.http_port
        )
        :match "CN ?= ?(%w+)"
    end
    assert.are.equal("first", subject())
    for _, step in ipairs { { "second", "pem", "key" }, { "first", "key", "pem" } } do
      local before = select(2, c:log "n1":gsub("cannot be used for TLS", ""))
      shell.must("cd '%s' && cp %s.%s now.%s", c.folder, step[1], step[2], step[2])
      cluster.eventually(
        "half of it is of no use",
        function() return select(2, c:log "n1":gsub("cannot be used for TLS", "")) > before end
      )
      assert.are.equal("200", (curl "/v1/status"))
      shell.must("cd '%s' && cp %s.%s now.%s", c.folder, step[1], step[3], step[3])
      cluster.eventually("the new one is served", function() return subject() == step[1] end)
    end
  end)
end)
