-- Health, the metrics and the log report certificates and tokens before they expire.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local DAY_S = 86400

describe("a node with a secret and a certificate", function()
  local c, file
  local issued = "20200101000000Z"

  -- Replaces the node's certificate with a chain of certificates that last so many days. A negative
  -- number gives one that has expired.
  local function certify(...)
    local chain = ""
    for _, days in ipairs { ... } do
      local dates = os.date(
        "!-startdate " .. issued .. " -enddate %Y%m%d%H%M%SZ",
        os.time() + math.floor(days * DAY_S)
      )
      chain = chain
        .. shell.must(
          "cd '%s' && : >issued && openssl ca -batch -config ca -selfsign -keyfile key -in request "
            .. "-md sha256 -outdir . -rand_serial -notext %s 2>/dev/null",
          c.folder,
          dates
        )
    end
    cluster.write_file(c.folder .. "/next", chain)
    assert(os.rename(c.folder .. "/next", c.folder .. "/chain"))
  end

  local function token(name, days)
    return assert(secret.token(file, "read", name, os.time() + math.floor(days * DAY_S)))
  end

  local function get(path, bearer)
    local url = ("https://127.0.0.1:%d%s"):format(c.nodes.n1.http_port, path)
    local header = "Authorization: Bearer " .. bearer
    return select(2, cluster.execute("/usr/bin/env", { "curl", "-sk", "-H", header, url }))
  end

  local monitor
  local function problem(code)
    for _, found in ipairs(require "moonclave.json".decode(get("/v1/health", monitor)).problems) do
      if found.code == code then return found end
    end
  end

  local function await_problem(code, text)
    cluster.eventually(
      code,
      function() return ((problem(code) or {}).text or ""):find(text) end
    )
    return problem(code)
  end

  local function metric_days(pattern)
    local seconds = get("/metrics", monitor):match("\nmoonclave_" .. pattern .. " (%S+)")
    return seconds and tonumber(seconds) // DAY_S
  end

  setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1 }
      file = c.folder .. "/secret"
      cluster.write_file(file, secret.make() .. "\n")
      cluster.write_file(
        c.folder .. "/ca",
        "[ca]\ndefault_ca=own\n[own]\ndatabase=issued\nserial=serial\npolicy=any\n"
          .. "[any]\nCN=supplied\n"
      )
      shell.must(
        "cd '%s' && chmod 600 secret && openssl req -newkey ec -pkeyopt "
          .. "ec_paramgen_curve:prime256v1 -nodes -subj /CN=node -keyout key -out request 2>&1",
        c.folder
      )
      certify(14.5)
      monitor = token("monitor", 14.5)
      c.flags = {
        "--secret-file=" .. file,
        "--tls-cert=" .. c.folder .. "/chain",
        "--tls-key=" .. c.folder .. "/key",
      }
      c:launch()
      c:deploy_first()
      cluster.eventually(
        "n1 serves",
        function() return get("/v1/query/list", monitor):find "^%[" end
      )
    end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("reports no credentials that last longer than two weeks", function()
    assert.is_nil(problem "certificate")
    assert.is_nil(problem "token")
    assert.equal(14, metric_days "certificate_remaining_seconds")
  end)

  cluster.it(
    "reports the first certificate of its chain to expire, until it is renewed",
    function()
      certify(90, 13.5)
      assert.is_true(await_problem("certificate", "expires in 13 days").note)
      certify(-3)
      assert.is_false(await_problem("certificate", "expired 3 days ago").note)
      assert.is_true(metric_days "certificate_remaining_seconds" < 0)
      certify(90)
      await_problem("certificate", "^$")
      assert.matches("chain expires at %d.*chain expired at %d", c:log "n1")
    end
  )

  cluster.it(
    "reports a certificate of six days only in the last quarter of its life",
    function()
      local function certify_at_age(days)
        issued = os.date("!%Y%m%d%H%M%SZ", os.time() - math.floor(days * DAY_S))
        certify(6 - days)
        cluster.eventually(
          "the new certificate",
          function() return metric_days "certificate_remaining_seconds" == math.floor(6 - days) end
        )
      end
      local logged = #c:log "n1"
      certify_at_age(3.5)
      assert.is_nil(problem "certificate")
      assert.equal(1, metric_days "certificate_notice_seconds")
      certify_at_age(4.75)
      assert.is_true(problem "certificate".note)
      cluster.eventually(
        "a warning",
        function() return c:log "n1":find("chain expires", logged) end
      )
      assert.equal(1, select(2, c:log "n1":sub(logged):gsub("chain expires", "")))
      certify_at_age(0.5)
    end
  )

  cluster.it("keeps its key if the new one has a passphrase, and would not start", function()
    shell.must(
      "cd '%s' && cp key plain && openssl pkey -in key -aes256 -passout pass:example -out locked "
        .. "&& mv locked key",
      c.folder
    )
    cluster.eventually("the log", function() return c:log "n1":find "key cannot be used" end)
    local text, other = problem "credentials".text, "--data=" .. c.folder .. "/other"
    local ports = { cluster.free_port(c.claims), cluster.free_port(c.claims) }
    local flags = { other, "--addr=127.0.0.1:" .. ports[1], "--http-port=" .. ports[2] }
    table.insert(flags, "--advertise=" .. c:address "n1")
    local code, output = cluster.execute(cluster.program, c:arguments("n1", flags))
    assert(os.rename(c.folder .. "/plain", c.folder .. "/key"))
    await_problem("credentials", "^$")

    assert.matches("key cannot be used for TLS: it has a passphrase", text)
    assert.matches("key cannot be used for TLS: it has a passphrase", output)
    assert.equal(2, code)
    assert.not_matches("pass phrase", c:log "n1" .. output)
  end)

  cluster.it("names an expiring token for as long as some client has not renewed it", function()
    local old, new = token("billing", 13.5), token("billing", 90)
    get("/v1/status", old)
    assert.matches("token billing expires in 13 days", problem "token".text)
    assert.equal(13, metric_days 'token_remaining_seconds{token="billing"}')
    cluster.eventually(
      "a warning",
      function() return c:log "n1":find "token billing expires" end
    )
    get("/v1/status", new)
    assert.is_nil(problem "token")
    get("/v1/status", old)
    get("/v1/status", new)
    assert.matches("token billing", problem "token".text)
    assert.equal(
      0,
      (
        cluster.moonclave(
          "token",
          "--revoke=billing",
          "--secret-file",
          file,
          "--addr",
          c:address "n1"
        )
      )
    )
    assert.is_nil(problem "token")
  end)

  cluster.it(
    "names an expired token that a client still tries, but not a forged one",
    function()
      local expired = token("nightly", -3.5)
      assert.matches("was modified", get("/v1/status", (expired:gsub("nightly", "forged"))))
      assert.is_nil(problem "token")
      assert.matches("has expired", get("/v1/status", expired))
      assert.matches("token nightly expired 3 days ago", problem "token".text)
    end
  )

  cluster.it("names a token from a failed TLS handshake only if the client has it", function()
    local function is_listed(name) return get("/v1/status", monitor):find(name) ~= nil end
    shell.must(
      "! openssl s_client -connect %s -psk %s -psk_identity read.invented.1 </dev/null 2>&1",
      c:address "n1",
      ("ab"):rep(32)
    )
    local variable = "MOONCLAVE_TOKEN=" .. token("genuine", -1)
    cluster.execute(
      "/usr/bin/env",
      { variable, cluster.program, "status", "--addr", c:address "n1" }
    )
    assert.same({ false, true }, { is_listed "invented", is_listed "genuine" })
  end)

  cluster.it("logs one warning for many tokens with the same name", function()
    for _, days in ipairs { 5.5, 3.5, 7.5, 4.5, 3.5, 6.5 } do
      get("/v1/status", token("fleet", days))
    end
    assert.equal(3, metric_days 'token_remaining_seconds{token="fleet"}')
    get("/v1/status", token("last", 9))
    cluster.eventually("the log", function() return c:log "n1":find "token last expires" end)
    assert.equal(1, select(2, c:log "n1":gsub("token fleet expires", "")))
  end)

  cluster.it("names the most urgent of more tokens than it can list #extra", function()
    for i = 1, 40 do
      get("/v1/status", token("agent" .. i, 10))
    end
    get("/v1/status", token("urgent", 1.5))
    assert.equal(1, metric_days 'token_remaining_seconds{token="urgent"}')
  end)

  cluster.it("reports a secret file or a key with which it could not start again", function()
    shell.must("cd '%s' && chmod 644 secret && mv key moved", c.folder)
    await_problem("credentials", "could not start again.*secret")
    shell.must("chmod 600 '%s'", file)
    await_problem("credentials", "key cannot be used for TLS")
    assert(os.rename(c.folder .. "/moved", c.folder .. "/key"))
    await_problem("credentials", "^$")
  end)
end)
