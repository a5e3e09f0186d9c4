-- Tests moonclave.jwt and moonclave.crypto in the single worker of a real node. The spec acts as
-- the identity provider and controls the clock.
local cluster = require "support.cluster"
local oidc = require "support.external.oidc"
local shell = require "support.shell"
local uv = require "luv"

-- POST /run executes its body as Lua. who(token, options) verifies a bearer token, and returns the
-- user's id or the error.
local API = [[
local jwt, time = require "moonclave.jwt", os.time
local shared = setmetatable({ jwt = jwt, crypto = require "moonclave.crypto", json = require "moonclave.json",
  base64 = require "moonclave.base64", SECRET = ("s"):rep(32) }, { __index = _G })
os.time = function() return shared.now or time() end
function shared.who(token, options)
  local user, err = jwt.verifier(options) { headers = { authorization = "Bearer " .. token } }
  return user and user.id or "" .. err
end
function shared.read(name)
  local file <close> = assert(io.open("@folder@/" .. name))
  return file:read "a"
end
return { routes = { ["POST /run"] = function(request)
  shared.ISSUER = request.query.issuer
  local _, result = pcall(assert(load(request.body, "=code", "t", shared)))
  return 200, type(result) == "table" and result.code or tostring(result)
end } }]]

local OTHER_KEY = "unauthorized: the token was signed by another key, or was changed"
local OTHER_ALGORITHM = "unauthorized: the token has another algorithm than its key"
local DOWN = "unavailable: the keys of the token's issuer cannot be fetched: try again"

local function without_proxy(_, _, program, arguments)
  return "env", { "no_proxy=*", program, table.unpack(arguments) }
end

describe("in api.lua", function()
  local c, folder, server, provider
  local providers = 0

  -- Each spec has a provider of its own, which is a path of this server. `held` collects answers
  -- that are not sent yet.
  local function accept()
    local socket, got = uv.new_tcp(), ""
    server:accept(socket)
    socket:read_start(function(_, chunk)
      if not chunk then return socket:close() end
      got = got .. chunk
      local name = got:match "^GET %S*/([^/ ]+) .*\r\n\r\n"
      if not name then return end
      local body = name == "keys" and provider.keys
        or ('{"issuer":"%s","jwks_uri":"%s"}'):format(
          provider.named or provider.issuer,
          provider.keys_url or provider.issuer .. "/keys"
        )
      provider.requests = provider.requests + 1
      local function answer()
        socket:write(
          ("HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s"):format(
            provider.status or 200,
            #body,
            body
          )
        )
      end
      if provider.held then
        table.insert(provider.held, answer)
      else
        answer()
      end
    end)
  end

  local function run(code, ...)
    return assert(c:http("n1", "POST", "/run?issuer=" .. provider.issuer, code:format(...))).body
  end
  local function pass(seconds) run("now = now + %d", seconds) end

  -- Returns the Ed25519 key in the file NAME as a JWK.
  local function jwk(name, more)
    local x = shell
      .must(
        "openssl pkey -in '%s/%s' -pubout -outform DER | tail -c 32 | basenc --base64url",
        folder,
        name
      )
      :match "[^=]*"
    return ('{"kty":"OKP","crv":"Ed25519","kid":"%s","x":"%s"%s}'):format(name, x, more or "")
  end
  local function publish(...) provider.keys = '{"keys":[' .. table.concat({ ... }, ",") .. "]}" end
  local function who(token)
    return run('return who("%s", { issuer = ISSUER, audience = "app" })', token)
  end
  local function signed(key, key_id)
    return run(
      'return jwt.sign({ sub = "ada" }, { issuer = ISSUER, audience = "app", key = read "%s", '
        .. 'key_id = "%s", lifetime_s = 1e6 })',
      key,
      key_id or key
    )
  end

  lazy_setup(function()
    folder, server = cluster.folder(), uv.new_tcp()
    assert(server:bind("127.0.0.1", 0))
    assert(server:listen(64, accept))
    for name, how in pairs {
      a = "ed25519",
      b = "ed25519",
      rsa = "rsa",
      small = "rsa -pkeyopt rsa_keygen_bits:1024",
      p256 = "ec -pkeyopt ec_paramgen_curve:P-256",
      p384 = "ec -pkeyopt ec_paramgen_curve:P-384",
    } do
      shell.must(
        "cd '%s' && openssl genpkey -quiet -algorithm %s -out %s && openssl pkey -in %s "
          .. "-pubout -out %s.pub",
        folder,
        how,
        name,
        name,
        name
      )
    end
    cluster.write_file(folder .. "/secret.pub", ("s"):rep(32))
    cluster.write_file(folder .. "/fsm.lua", "return { commands = {} }")
    cluster.write_file(folder .. "/api.lua", (API:gsub("@folder@", folder)))
    cluster.run(
      function()
        c = cluster.started {
          nodes = 1,
          app = folder,
          flags = { "--api-workers=1" },
          wrap = without_proxy,
        }
      end
    )
  end)
  lazy_teardown(function()
    server:close()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)
  before_each(function()
    providers = providers + 1
    provider = {
      issuer = ("http://127.0.0.1:%d/%d"):format(server:getsockname().port, providers),
      requests = 0,
    }
    cluster.run(function() run("now = %d", os.time()) end)
  end)

  describe("moonclave.crypto", function()
    cluster.it("writes any number of bytes in hexadecimal", function()
      assert.equal("", run 'return crypto.hex ""')
      assert.equal(
        ("000f7f80ff"):rep(2000),
        run [[return crypto.hex(("\0\15\127\128\255"):rep(2000))]]
      )
    end)

    cluster.it("matches the test vectors of SHA-256 (FIPS 180) and HMAC (RFC 4231)", function()
      assert.equal(
        "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad",
        run 'return crypto.hex(crypto.sha256 "abc")'
      )
      assert.equal(
        "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843",
        run 'return crypto.hex(crypto.hmac("Jefe", "what do ya want for nothing?"))'
      )
      assert.equal(
        "b613679a0814d9ec772f95d778c35fc5ff1697c493715653c6c712144292c5ad",
        run 'return crypto.hex(crypto.hmac("", ""))'
      )
    end)

    cluster.it("makes random bytes, compares strings, and rejects invalid arguments", function()
      assert.equal(
        "100 43 false",
        run [[
        return #crypto.random(100) .. " " .. #crypto.token() .. " " .. tostring(crypto.token() == crypto.token())]]
      )
      assert.equal(
        "[true,false,false,true]",
        run [[
        return json.encode { crypto.equal("a\0b", "a\0b"), crypto.equal("a\0b", "a\0c"), crypto.equal("a", "ab"),
          crypto.equal("", "") }]]
      )
      assert.matches(
        "^code:1: crypto.equal: argument 2 must be a string, not nil",
        run 'crypto.equal("a", nil)'
      )
      assert.matches("^code:1: crypto.random: give a number of bytes", run "crypto.random(-1)")
    end)

    cluster.it(
      "verifies the scrypt test vector of RFC 7914, and rejects a malformed hash",
      function()
        local check = 'return crypto.verify_password("%s", "$scrypt$ln=%d,r=8,p=16$TmFDbA$'
          .. '/bq+HJ00cgB4VucZDQHp/nxq18vII3gw53N2Y0s3MWI")'
        assert.equal("true", run(check, "password", 10))
        assert.equal("false", run(check, "Password", 10))
        assert.matches("is not a hash from crypto.hash_password", run(check, "password", 64))
        assert.matches("scrypt has failed", run(check, "password", 0))
        assert.matches(
          "is not a hash from crypto.hash_password",
          run 'return crypto.verify_password("a", "a")'
        )
      end
    )

    cluster.it("hashes a password while other handlers run", function()
      cluster.all {
        function()
          run 'hash = nil; began = true; hash = crypto.hash_password "a\\0b"; began = nil'
        end,
        function()
          cluster.eventually("a handler runs meanwhile", function()
            local seen = run 'return began and "meanwhile" or hash and "only afterwards"'
            return seen == "meanwhile"
              or assert.are_not.equal("only afterwards", seen) and false
          end)
        end,
      }
      assert.matches("^%$scrypt%$ln=14,r=8,p=5%$[%w+/]+%$[%w+/]+$", run "return hash")
      assert.equal("true", run 'return crypto.verify_password("a\\0b", hash)')
      assert.equal("false", run 'return crypto.verify_password("", nil)')
    end)

    cluster.it(
      "rejects a password that is too long, and a hash while 64 others wait",
      function()
        assert.equal("bad_request", run 'return crypto.hash_password(("x"):rep(4097))')
        -- Reading a named pipe blocks the worker while the requests arrive, so it starts them all
        -- before any hash has finished.
        local check =
          'return crypto.verify_password("a", "$scrypt$ln=1,r=1,p=1$$" .. ("A"):rep(43))'
        local gate, answers = folder .. "/gate", { ["false"] = 0, overloaded = 0 }
        shell.must("mkfifo '%s'", gate)
        local function waiting()
          return c:http("n1", "GET", "/metrics").body
            :match "\nmoonclave_api_waiting_requests (%d+)"
        end
        local clients = { function() run 'read "gate"' end }
        for i = 2, 71 do
          clients[i] = function()
            cluster.eventually("the worker is held", function() return waiting() ~= "0" end)
            local answer = run(check)
            answers[answer] = answers[answer] + 1
          end
        end
        clients[72] = function()
          cluster.eventually("all have arrived", function() return waiting() == "71" end)
          cluster.write_file(gate, "open")
        end
        cluster.all(clients)
        assert.same({ ["false"] = 64, overloaded = 6 }, answers)
        assert.equal("false", run(check))
      end
    )
  end)

  describe("an app's own token", function()
    local KEYS = {
      RS256 = "rsa",
      RS384 = "rsa",
      RS512 = "rsa",
      PS256 = "rsa",
      ES256 = "p256",
      ES384 = "p384",
      EdDSA = "a",
      Ed25519 = "a",
    }
    local function own(algorithm)
      return run(
        'return jwt.sign({ sub = "%s" }, { algorithm = "%s", %s })',
        algorithm,
        algorithm,
        KEYS[algorithm] and ('key = read "%s"'):format(KEYS[algorithm]) or "secret = SECRET"
      )
    end
    local function with_claims(claims, options)
      return run(
        "return who(jwt.sign(%s, { secret = SECRET }), { secret = SECRET, %s })",
        claims,
        options or ""
      )
    end

    cluster.it("is accepted with each algorithm, and rejected after any change", function()
      for algorithm, key in pairs(KEYS) do
        local token, check = own(algorithm), 'return who("%s", { key = read "%s.pub" })'
        assert.equal(algorithm, run(check, token, key))
        local header, claims, signature = token:match "^(.-)%.(.-)%.(.*)$"
        assert.equal(
          OTHER_KEY,
          run(check, header .. own("HS256"):match "%..-%." .. signature, key)
        )
        for _, other in ipairs {
          "",
          "AAAA",
          ("A"):rep(#signature),
          "____" .. signature:sub(5),
          "AAAA" .. signature,
        } do
          assert.equal(
            OTHER_KEY,
            run(check, header .. "." .. claims .. "." .. other, key),
            algorithm
          )
        end
      end
      assert.equal("HS256", run('return who("%s", { secret = SECRET })', own "HS256"))
      assert.equal(OTHER_KEY, run('return who("%s", { secret = SECRET .. "x" })', own "HS256"))
      assert.equal(OTHER_KEY, run('return who("%s", { key = read "b.pub" })', own "EdDSA"))
    end)

    cluster.it(
      "is accepted when a number in its ECDSA signature begins with a zero byte",
      function()
        assert.equal(
          "ada",
          run [[
        local options = { key = read "p256" }
        for _ = 1, 5000 do
          local token = jwt.sign({ sub = "ada" }, options)
          local signature = base64.decode_url(token:match "[^.]*$")
          if signature:byte(1) == 0 or signature:byte(33) == 0 then return who(token, options) end
        end]]
        )
      end
    )

    cluster.it("is rejected if its algorithm is missing or does not match the key", function()
      assert.equal(
        OTHER_ALGORITHM,
        run(
          'return who(jwt.sign({ sub = "a" }, { secret = read "rsa.pub" }), '
            .. '{ key = read "rsa.pub" })'
        )
      )
      assert.equal(
        OTHER_ALGORITHM,
        run('return who("%s", { key = read "p384.pub" })', own "ES256")
      )
      assert.equal(
        OTHER_ALGORITHM,
        run('return who("%s", { key = read "rsa.pub", algorithm = "RS256" })', own "PS256")
      )
      local forged = 'return who(base64.encode_url [[%s]] .. "%s", { secret = SECRET })'
      local claims = own("HS256"):match "%..-%."
      assert.matches(
        "has an algorithm that is not supported",
        run(forged, '{"alg":"none"}', claims)
      )
      assert.matches("has an algorithm that is not supported", run(forged, "{}", claims))
      assert.matches(
        "needs an extension",
        run(forged, '{"alg":"HS256","crit":["b64"]}', claims)
      )
    end)

    cluster.it(
      "is rejected if its claims are invalid, allowing for a small clock skew",
      function()
        for claims, wanted in pairs {
          ['{ sub = "ada", exp = now - 9.5 }'] = "^ada$",
          ['{ sub = "ada", exp = now - 10 }'] = "has expired",
          ['{ sub = "ada", nbf = now + 10 }'] = "^ada$",
          ['{ sub = "ada", nbf = now + 11 }'] = "is not valid yet",
          ['{ sub = "ada", exp = null }'] = "does not say when",
          ['{ sub = "ada", exp = "9e9" }'] = "does not say when",
          ['{ sub = "ada", iss = "x" }'] = "another issuer",
          ['{ sub = "ada", aud = "x" }'] = "another audience",
          ["{}"] = "does not name its user",
          ['{ sub = "ada", exp = 1e300 }'] = "^ada$",
        } do
          assert.matches(wanted, with_claims(claims))
        end
        assert.equal(
          "ada",
          with_claims('{ sub = "ada", aud = { "x", "app" } }', 'audience = "app"')
        )
        assert.matches(
          "another audience",
          with_claims('{ sub = "ada", aud = { "x" } }', 'audience = "app"')
        )
        assert.matches("another audience", with_claims('{ sub = "ada" }', 'audience = "app"'))
        assert.matches("another issuer", with_claims('{ sub = "ada" }', 'issuer = "me"'))
        for _, text in ipairs {
          "..",
          "a.b.c",
          "e30.e30.e30.e30",
          "W10.W10.",
          "e30.bnVsbA.",
        } do
          assert.matches(
            "^unauthorized: the token is not a JSON Web Token",
            run('return who("%s", { secret = SECRET })', text)
          )
        end
      end
    )

    cluster.it(
      "identifies the user from a header or a cookie, and an invalid cookie is ignored",
      function()
        local ask = [[
        local options = { secret = SECRET, cookie = "s", claims = { "email", "absent" }, lifetime_s = 0.5, skew_s = 1 }
        now = 1000
        local token = jwt.sign({ sub = "ada", email = "a@b", other = 1 }, options)
        local user, err = jwt.verifier(options) { headers = %s }
        return user and json.encode(user) or tostring(err)]]
        local user = '{"email":"a@b","expires":1001500,"id":"ada"}'
        assert.equal(user, run(ask, '{ authorization = "bearer " .. token }'))
        assert.equal(user, run(ask, '{ cookie = "a=b; s=" .. token }'))
        assert.equal("nil", run(ask, '{ cookie = "s=x" .. token }'))
        assert.equal("nil", run(ask, "{}"))
        assert.matches(
          "^unauthorized",
          run(ask, '{ authorization = "Bearer x.y.z", cookie = "s=" .. token }')
        )
        assert.equal("nil", run(ask, '{ authorization = "Bearer x", cookie = "s=" .. token }'))
      end
    )

    cluster.it("cannot be signed or verified with unsafe options", function()
      for code, wanted in pairs {
        ['jwt.verifier { issuer = "https://a" }'] = "^code:1: jwt.verifier: give an issuer "
          .. "and an audience",
        ['jwt.verifier { issuer = "http://127.0.0.1.evil", audience = "a" }'] = "must begin with https://",
        ['jwt.verifier { issuer = "http://localhost:1@evil", audience = "a" }'] = "must begin with https://",
        ['jwt.verifier { secret = "short" }'] = "fewer than 32 bytes",
        ['jwt.verifier { secret = SECRET, audiance = "a" }'] = "there is no option audiance",
        ['jwt.verifier { secret = SECRET, claims = { "id" } }'] = "other than id and expires",
        ['jwt.verifier { secret = SECRET, claims = { role = "admin" } }'] = "cannot require a value",
        ['jwt.verify("", { secret = SECRET, claims = { "a", b = "c" } })'] = "cannot require a value",
        ['jwt.verifier { secret = SECRET, ca_file = "a" }'] = "^code:1: .*ca_file has no effect",
        ['jwt.verifier { issuer = ISSUER, audience = "a", lifetime_s = 1 }'] = "is for signing",
        ['jwt.verifier { issuer = ISSUER, audience = "a", key_id = "a" }'] = "is for signing",
        ['jwt.sign({}, { key = read "small" })'] = "2048 bits or more",
        ['jwt.sign({}, { key = "text" })'] = "the key must be PEM",
        ['jwt.sign({}, { key = read "a.pub" })'] = "the key is not private",
        ['jwt.sign({}, { key = read "rsa.pub" })'] = "the key is not private",
        ['jwt.sign({}, { key = read "a", algorithm = "HS256" })'] = "needs another kind of key",
      } do
        assert.matches(wanted, run(code))
      end
    end)

    cluster.it("is accepted by the jose library #extra", function()
      local arguments, names =
        { "check", "HS256", folder .. "/secret.pub", own "HS256" }, { "HS256" }
      for algorithm, key in pairs(KEYS) do
        table.move(
          { algorithm, ("%s/%s.pub"):format(folder, key), own(algorithm) },
          1,
          3,
          #arguments + 1,
          arguments
        )
        names[#names + 1] = algorithm
      end
      assert.matches(table.concat(names, "\n") .. "\n$", oidc.jose(table.unpack(arguments)))
    end)
  end)

  describe("a provider's token", function()
    -- The token is an ordinary one of another key. The error tells whether its `kid` is known.
    cluster.it("is not checked with an RSA key whose exponent is 1 or even", function()
      local modulus = run 'return base64.encode_url(("\\255"):rep(256))'
      local function rsa(exponent)
        return ('{"kty":"RSA","kid":"%s","n":"%s","e":"%s"}'):format(
          exponent,
          modulus,
          exponent
        )
      end
      publish(rsa "AQAB", rsa "Aw", rsa "AQ", rsa "AAAB", rsa "AA", rsa "Ag")
      for _, valid in ipairs { "AQAB", "Aw" } do
        assert.equal(OTHER_ALGORITHM, who(signed("a", valid)), valid)
      end
      for _, invalid in ipairs { "AQ", "AAAB", "AA", "Ag" } do
        assert.equal(OTHER_KEY, who(signed("a", invalid)), invalid)
      end
    end)

    cluster.it(
      "is verified with keys that are fetched once, skipping the unusable keys",
      function()
        publish(
          "7",
          '{"kty":"oct","k":"c3M"}',
          '{"kty":"RSA","n":"","e":5}',
          '{"kty":"EC","crv":"P-256","x":"AA","y":"AA"}',
          '{"kty":"OKP","crv":"Ed25519","x":"AA"}',
          jwk("b", ',"use":"enc"'),
          jwk "a"
        )
        local token, clients = signed "a", {}
        provider.held = {}
        for i = 1, 10 do
          clients[i] = function()
            assert.equal(
              "ada",
              run(
                'asked = (asked or 0) + 1; return who("%s", { issuer = ISSUER, audience = "app" })',
                token
              )
            )
          end
        end
        clients[11] = function()
          cluster.eventually(
            "all wait",
            function() return run "return asked" == "10" and provider.held[1] end
          )
          local held = provider.held
          provider.held = nil
          for _, answer in ipairs(held) do
            answer()
          end
        end
        cluster.all(clients)
        assert.equal(OTHER_KEY, who(signed("b", "a")))
        assert.equal(OTHER_ALGORITHM, who(signed("rsa", "a")))
        assert.equal(2, provider.requests)
        assert.equal(OTHER_KEY, who(signed "b"))
      end
    )

    cluster.it("is accepted if its key has empty fields, or ordinary base64 #extra", function()
      local modulus = shell
        .must(
          "openssl rsa -in '%s/rsa' -noout -modulus | cut -d= -f2 "
            .. "| basenc -d --base16 | base64 -w0",
          folder
        )
        :match "%S+"
      for _, case in ipairs {
        { "a", jwk("a", ',"key_ops":[]') },
        { "a", jwk("a", ',"use":null,"key_ops":null') },
        { "a", jwk("a", ',"alg":null') },
        { "a", (jwk "a":gsub('"kid":"a"', '"kid":null')) },
        { "rsa", ('{"kty":"RSA","n":"%s","e":"AQAB"}'):format(modulus) },
      } do
        publish(case[2])
        pass(300)
        assert.equal("ada", who(signed(case[1])), case[2])
      end

      publish(jwk("a", ',"use":"enc","key_ops":[]'), jwk("b", ',"key_ops":["encrypt"]'))
      pass(300)
      assert.same({ OTHER_KEY, OTHER_KEY }, { who(signed "a"), who(signed "b") })
    end)

    cluster.it("makes the node log the unusable signing keys, once #extra", function()
      local function warnings_after(...)
        publish(...)
        pass(300)
        who(signed "a")
        local mark = "fetched at " .. run "return now"
        run('print("%s", ISSUER)', mark)
        local log = cluster.eventually("the log is written", function()
          local text = c:log "n1"
          return text:find(mark .. "%s+" .. provider.issuer:gsub("%p", "%%%0")) and text
        end)
        local found = {}
        for url, text in log:gmatch "WARN[^\n]* the keys at (%S+)/keys: ([^\n]*)" do
          if url == provider.issuer then table.insert(found, text) end
        end
        return found
      end
      local encrypts, short =
        jwk("b", ',"use":"enc"'), '{"kty":"RSA","kid":"s","n":"AQAB","e":"AQAB"}'

      assert.same({}, warnings_after(jwk "a", encrypts))
      for _ = 1, 2 do
        local found = warnings_after(jwk "a", short, jwk("b", ',"alg":"ES512"'))
        assert.equal(1, #found)
        assert.matches(
          '^the key "s" is not .* 2048 bits.*; the key "b" has the algorithm ES512',
          found[1]
        )
      end
      assert.equal("no key can check signatures", warnings_after(encrypts)[2])
      assert.equal(OTHER_KEY, who(signed "a"))
    end)

    cluster.it("may spell the issuer in two ways only if that is Google #extra", function()
      publish(jwk "a")
      local function issuer_of(named, wanted)
        return run(
          [[local token = jwt.sign({ iss = "%s", aud = "app" }, { key = read "a" })
          local claims, err = jwt.verify(token, { issuer = "%s", audience = "app", keys_url = ISSUER .. "/keys" })
          return claims and claims.iss or err.message]],
          named,
          wanted
        )
      end

      local long, short = "https://accounts.google.com", "accounts.google.com"
      assert.same({ long, long }, { issuer_of(long, long), issuer_of(short, long) })
      assert.same({ short, short }, { issuer_of(long, short), issuer_of(short, short) })
      assert.matches("another issuer", issuer_of("http://" .. short, long))
      assert.matches("another issuer", issuer_of(short, "https://login.test"))
      assert.matches("another issuer", issuer_of("login.test", "https://login.test"))
    end)

    cluster.it(
      "is accepted although the client that triggered the key fetch has left",
      function()
        publish(jwk "a")
        local token, socket = signed "a", uv.new_tcp()
        local code = (
          "local _ <close> = setmetatable({}, { __close = function() left = true end }) "
          .. 'who("%s", { issuer = ISSUER, audience = "app" })'
        ):format(token)
        provider.held = {}
        cluster.await(
          function(done) socket:connect("127.0.0.1", c.nodes.n1.http_port, done) end
        )
        socket:write(
          ("POST /run?issuer=%s HTTP/1.1\r\ncontent-length: %d\r\n\r\n%s"):format(
            provider.issuer,
            #code,
            code
          )
        )
        local answer = cluster.eventually(
          "the provider is asked",
          function() return provider.held[1] end
        )
        socket:close_reset()
        cluster.eventually(
          "the handler is cancelled",
          function() return run "return left" == "true" end
        )
        provider.held = nil
        answer()
        assert.same({ "ada", 2 }, { who(token), provider.requests })
      end
    )

    cluster.it(
      "is accepted at once with a new key, and for five minutes with a removed key",
      function()
        publish(jwk "a")
        assert.equal("ada", who(signed "a"))
        publish(jwk "a", jwk "b")
        assert.equal("ada", who(signed "b"))
        publish(jwk "b")
        pass(299)
        assert.equal("ada", who(signed "a"))
        pass(1)
        assert.equal(OTHER_KEY, who(signed "a"))
        assert.equal(6, provider.requests)
      end
    )

    cluster.it(
      "causes at most one fetch in ten seconds for unknown keys, and none for another issuer",
      function()
        publish(jwk "a")
        assert.matches(
          "another issuer",
          who(run 'return jwt.sign({}, { key = read "a", issuer = "https://x" })')
        )
        assert.equal(0, provider.requests)
        for i = 1, 20 do
          assert.equal(OTHER_KEY, who(signed("b", "unknown" .. i)))
          pass(1)
        end
        assert.equal(4, provider.requests)
        assert.equal("ada", who(signed "a"))
      end
    )

    cluster.it(
      "cannot be verified while the provider is down, unless its key was fetched within a day",
      function()
        publish(jwk "a")
        provider.status = 500
        for _ = 1, 5 do
          assert.equal(DOWN, who(signed "a"))
        end
        assert.equal(1, provider.requests)
        assert.matches(
          "the keys that sign tokens cannot be fetched: http[^\n]* status 500",
          c:log "n1"
        )
        provider.status = 200
        pass(2)
        assert.equal("ada", who(signed "a"))
        provider.status = 500
        pass(86399)
        for _ = 1, 5 do
          assert.equal("ada", who(signed "a"))
        end
        assert.equal(DOWN, who(signed "b"))
        assert.equal(OTHER_KEY, who(signed("b", "a")))
        assert.equal(4, provider.requests)
        pass(1)
        assert.equal(DOWN, who(signed "a"))
      end
    )

    cluster.it(
      "cannot be verified if the provider is unreachable or its answers are invalid",
      function()
        local token = signed "a"
        publish(jwk "a")
        for _, wrong in ipairs {
          { "named", "https://other" },
          { "keys_url", "http://keys.example" },
          { "keys", "{}" },
          { "keys", "<html>" },
          { "keys_url", "http://127.0.0.1:" .. cluster.free_port() },
        } do
          local field, before = wrong[1], provider[wrong[1]]
          provider[field] = wrong[2]
          assert.equal(DOWN, who(token), wrong[2])
          provider[field] = before
          pass(2)
        end
        assert.equal("ada", who(token))
      end
    )

    cluster.it("is accepted in every form that the jose library produces #extra", function()
      local printed, count = oidc.jose("make", provider.issuer, "app"), 0
      provider.keys = printed:match '{"keys"[^\n]*'
      for name, token in printed:gmatch "(%S+) (eyJ%S+)" do
        count = count + 1
        assert.equal(
          name,
          name ~= "HS256" and who(token)
            or run(
              'return who("%s", { issuer = ISSUER, audience = "app", secret = SECRET })',
              token
            )
        )
      end
      assert.same({ 14, 2 }, { count, provider.requests })
    end)
  end)
end)

describe("an app behind a real OpenID provider #extra", function()
  cluster.it(
    "authenticates users across key rotations, and while the provider is down",
    function()
      local provider <close> = oidc.start { audience = "app" }
      local c <close> = cluster.new { nodes = 1, wrap = without_proxy }
      c.app, c.flags =
        c.folder .. "/app", { "--api-workers=1", "--secret-file=" .. c.folder .. "/secret" }
      shell.must(
        "cd '%s' && mkdir app && umask 077 && '%s' secret > secret",
        c.folder,
        cluster.program
      )
      cluster.write_file(
        c.app .. "/fsm.lua",
        [[return { commands = { who = function(_, _, ctx) return ctx.user.id end },
          declare = { who = { access = "user" } } }]]
      )
      cluster.write_file(
        c.app .. "/api.lua",
        ([[return {
      authenticate = require "moonclave.jwt".verifier { issuer = "%s", audience = "app" } }]]):format(
          provider.issuer
        )
      )
      c:start()
      local function who(token)
        local answer = c:http(
          "n1",
          "POST",
          "/v1/command/who",
          "",
          { headers = { authorization = "Bearer " .. token } }
        )
        return answer.status == 200 and answer.body:match '"(.*)"' or answer.status
      end
      local ada, ada_id = provider:tokens "ada"
      assert.same({ "ada", "ada", 1 }, { who(ada), who(ada_id), provider:key_fetches() })
      local unused, removed = provider:tokens "dan"
      provider:change_keys(true)
      assert.same(
        { "bob", "dan", 2 },
        { who((provider:tokens "bob")), who(unused), provider:key_fetches() }
      )
      provider:change_keys()
      local eve, eve_id = provider:tokens "eve"
      assert.same({ "eve", 401, 4 }, { who(eve), who(removed), provider:key_fetches() })
      provider:close()
      assert.equal("eve", who(eve_id))
    end
  )
end)
