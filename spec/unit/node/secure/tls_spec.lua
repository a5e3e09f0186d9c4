-- TLS with pre-shared keys derived from the cluster's secret. Both ends run in memory.
local hellos = require "support.clients.hellos"
local secure = require "native.secure"
local shell = require "support.shell"
local uv = require "luv"

local function secrets_of(...)
  local folder <close> = shell.folder()
  local path = folder.path .. "/secret"
  shell.write(path, table.concat({ ... }, "\n"))
  assert(uv.fs_chmod(path, tonumber("600", 8)))
  return assert(secure.read(path))
end

-- Moves bytes in both directions until neither side has output. Returns the data that each side has
-- read, or nil and the errors of both sides.
local function talk(client, server, asked, answered)
  local heard, sent = "", ""
  local to_server, to_client = client:seal(asked), server:seal(answered)
  while to_server ~= "" or to_client ~= "" do
    local plain, code, why = server:open(to_server)
    local back = server:seal()
    if not plain then
      local _, client_code, client_why = client:open(to_client .. back)
      return nil, code, why, client_code, client_why
    end
    heard = heard .. plain
    plain, code, why = client:open(to_client .. back)
    if not plain then return nil, nil, nil, code, why end
    sent = sent .. plain
    to_server, to_client = client:seal(), server:seal()
  end
  return heard, sent
end

local function resident() return 1024 * shell.read "/proc/self/status":match "VmRSS:%s*(%d+)" end

local secret, other = secure.make(), secure.make()

describe("two TLS ends with the same secret", function()
  it("authenticate each other, and exchange data", function()
    local secrets = secrets_of(secret)
    local client, server = secrets:connect "operator", secrets:listen()
    local long = ("0123456789abcdef"):rep(10000)
    assert.same({ long, "hello" }, { talk(client, server, long, "hello") })
    assert.is_true(client:ready() and server:ready())
    assert.equal("operator", server:identity())
    assert.same({ "more", long }, { talk(client, server, "more", long) })
    assert.is_false(server:ended())
    assert.equal("", server:open(client:finish()))
    assert.is_true(server:ended())
  end)

  it("work when the bytes arrive one at a time", function()
    local secrets = secrets_of(secret)
    local client, server = secrets:connect "node", secrets:listen()
    local heard = ""
    for _ = 1, 4 do
      for byte in client:seal(client:ready() and "x" or ""):gmatch "." do
        heard = heard .. server:open(byte)
      end
      for byte in server:seal():gmatch "." do
        assert.equal("", client:open(byte))
      end
    end
    assert.matches("^x+$", heard)
  end)

  it("renew their traffic key after a million records #extra", function()
    local secrets, longer = secrets_of(secret), {}
    local client, server = secrets:connect "node", secrets:listen()
    talk(client, server, "", "")
    for i = 0, (1 << 20) + 1 do
      local sealed = client:seal "x"
      if #sealed ~= 23 then longer[#longer + 1] = i end
      if server:open(sealed) ~= "x" then error("record " .. i .. " is lost") end
    end
    assert.same({ 1 << 20 }, longer)
  end)

  it("can connect at every stage of a change of secret", function()
    local before, between, after =
      secrets_of(secret), secrets_of(secret, other), secrets_of(other, secret)
    assert.equal("a", (talk(before:connect "node", between:listen(), "a", "")))
    assert.equal("b", (talk(after:connect "node", between:listen(), "b", "")))
    assert.equal("c", (talk(between:connect "node", after:listen(), "c", "")))
  end)
end)

describe("a TLS client with another secret", function()
  it("is rejected, and both sides get an explanation", function()
    local heard, code, why, client_code, client_why = talk(
      secrets_of(other):connect "node",
      secrets_of(secret):listen(),
      "let me in",
      "welcome"
    )
    assert.is_nil(heard)
    assert.same({ "unauthorized", "its secret differs from this cluster's" }, { code, why })
    assert.same({
      "unauthorized",
      "the node does not accept this secret or token: it is expired, "
        .. "revoked or from another cluster",
    }, { client_code, client_why })
  end)
end)

describe("a TLS server", function()
  it("rejects the replay of a recorded connection", function()
    local secrets = secrets_of(secret)
    local client, server = secrets:connect "operator", secrets:listen()
    local hello = client:seal()
    assert(server:open(hello))
    assert(client:open(server:seal()))
    local rest = client:seal "deploy"
    assert.equal("deploy", server:open(rest))
    local again = secrets:listen()
    assert.equal("", again:open(hello))
    again:seal()
    local plain, code = again:open(rest)
    assert.is_nil(plain)
    assert.equal("bad_request", code)
  end)

  it("rejects records that are modified, repeated, omitted or reflected", function()
    local secrets = secrets_of(secret)
    local attacks = {
      function(one) return one .. one end,
      function(_, two) return two end,
      function(_, _, own) return own end,
    }
    for at = 1, 25 do -- every byte of a record
      attacks[3 + at] = function(one, two)
        return one:sub(1, at - 1) .. string.char(one:byte(at) ~ 1) .. one:sub(at + 1) .. two
      end
    end
    for _, attack in ipairs(attacks) do
      local client, server = secrets:connect "operator", secrets:listen()
      talk(client, server, "", "")
      local changed = attack(client:seal "put", client:seal(("x"):rep(300)), server:seal "get")
      assert.same(
        { nil, "bad_request" },
        { (server:open(changed)), (select(2, server:open "")) }
      )
    end
  end)

  it("does not buffer input after the connection has ended or failed", function()
    local secrets, much = secrets_of(secret), ("x"):rep(1 << 20)
    for _, ends in ipairs { true, false } do
      local client, server = secrets:connect "operator", secrets:listen()
      talk(client, server, "", "")
      if ends then server:open(client:finish()) end
      local before = resident()
      for _ = 1, 200 do
        server:open(much)
      end
      assert.is_true(resident() - before < 100 * #much)
      assert.is_string(server:seal "an answer")
    end
  end)

  it("rejects input that is not TLS", function()
    for _, text in ipairs {
      "GET / HTTP/1.1\r\n\r\n",
      ("\0"):rep(100),
      "\x16\x03\x01\xff\xff" .. ("x"):rep(70000),
    } do
      local plain, code = secrets_of(secret):listen():open(text)
      assert.same({ nil, "bad_request" }, { plain, code })
    end
  end)
end)

describe("the limits of a TLS server with a secret", function()
  local function reason(hello) return (select(3, secrets_of(secret):listen():open(hello))) end

  it("allow four names of keys", function()
    assert.matches("its secret differs", reason(hellos.make(4)))
    assert.matches("too many names", reason(hellos.make(5)))
  end)

  it("allow a handshake of 16 KiB, including the headers of its records", function()
    assert.matches("its secret differs", reason(hellos.make(1, 16384 - 5)))
    assert.matches("larger than 16 KiB", reason(hellos.make(1, 16384 - 4)))
  end)
end)
