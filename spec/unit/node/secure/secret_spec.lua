-- The cluster's secret: its file, and the keys and tokens that are derived from it.
local secure = require "native.secure"
local shell = require "support.shell"
local uv = require "luv"

local function read(text, mode)
  local folder <close> = shell.folder()
  local path = folder.path .. "/secret"
  shell.write(path, text)
  assert(uv.fs_chmod(path, tonumber(mode or "600", 8)))
  return path, secure.read(path)
end

local function secrets_of(text) return assert(select(2, read(text))) end

local function rejected(text, mode)
  local path, secrets, code, why = read(text, mode)
  assert.is_nil(secrets)
  return code, (why:gsub(path:gsub("%p", "%%%0"), "FILE"))
end

describe("a secret file", function()
  it(
    "may hold several secrets, comments and blank lines; the first secret makes tokens",
    function()
      local old, new = secure.make(), secure.make()
      assert.not_equal(old, new)
      assert.matches("^mcs1%.%x+$", new)
      local previous = secrets_of(old .. "\n")
      local both = secrets_of("# since March\n" .. new .. " \r\n\n" .. old)
      assert.is_true(both:accept(previous:token "read.grafana.1805241600"))
      assert.is_false(
        (previous:accept(both:token "read.grafana.1805241600")),
        "the first secret makes tokens"
      )
    end
  )

  it("may have a byte order mark, and is rejected by name if it is UTF-16", function()
    local secret = secure.make()
    local token = secrets_of(secret):token "read.grafana.1805241600"
    assert.is_true(secrets_of("\u{feff}" .. secret .. "\r\n"):accept(token))
    assert.same(
      { "usage", "FILE is saved as UTF-16: save it as UTF-8" },
      { rejected("\xff\xfe" .. secret:gsub(".", "%0\0")) }
    )
  end)

  it("is read to its end, or rejected if it is too long", function()
    local full = secure.make() .. "\n"
    full = full .. ("#"):rep(4096 - #full)
    assert.truthy(secrets_of(full))
    assert.same(
      { "usage", "the secret file FILE has more than 4096 bytes: shorten its comments" },
      { rejected(full .. "\n" .. secure.make()) }
    )
  end)

  it(
    "that is empty, malformed, missing or readable by others is rejected with advice",
    function()
      local secret = secure.make()
      assert.same(
        { "usage", "FILE is empty: `moonclave secret > FILE` makes a secret" },
        { rejected "# nothing\n" }
      )
      assert.same(
        { "usage", "FILE: line 2 is not a secret: `moonclave secret` makes one" },
        { rejected(secret .. "\n" .. secret:sub(1, -2) .. "\n") }
      )
      assert.same({
        "usage",
        "the secret file FILE is accessible to other users (mode 640): chmod 600 FILE",
      }, { rejected(secret, "640") })
      local as_root = uv.getuid() == 0 and uv.getgid() == 0 -- as systemd lends a credential
      assert.equal(as_root, select(2, read(secret, "440")) ~= nil)
      assert.same(
        { "usage", "FILE: more than 8 secrets: remove those that no node uses any more" },
        { rejected((secret .. "\n"):rep(9)) }
      )
      local _, code, why = secure.read "/nowhere/secret"
      assert.same({
        "unavailable",
        "cannot read the secret file /nowhere/secret: No such file or directory",
      }, { code, why })
    end
  )
end)

describe("a token", function()
  local secrets = secrets_of(secure.make())
  local token = secrets:token "write.shop.1805241600"

  it("is accepted, and yields its role, name and expiry time", function()
    assert.same({ true, "write.shop.1805241600" }, { secrets:accept(token) })
    assert.same(
      { role = "write", name = "shop", until_s = 1805241600 },
      secure.identity "write.shop.1805241600"
    )
    assert.same({ role = "admin", name = "operator", until_s = 0 }, secure.identity "operator")
  end)

  it("has the HKDF-SHA256 of its identity as its key, so it outlasts an upgrade", function()
    local key = "41d112bbd498fe6f98b28d5387241701dc75288752f4e9ade4e4e509cfd8db91"
    local fixed = secrets_of("mcs1." .. ("01234567"):rep(8))
    assert.equal("mct1.write.shop.1805241600." .. key, fixed:token "write.shop.1805241600")
  end)

  it("is rejected if any byte is changed, removed or added", function()
    for at = 1, #token do
      local byte = token:sub(at, at)
      for _, other in ipairs { byte == "0" and "1" or "0", "a", ".", "Z" } do
        if other ~= byte then
          assert.is_false(
            (secrets:accept(token:sub(1, at - 1) .. other .. token:sub(at + 1))),
            at .. other
          )
        end
      end
    end
    for size = 0, #token - 1 do
      assert.is_false((secrets:accept(token:sub(1, size))))
    end
    assert.is_false((secrets:accept(token .. "0")))
    assert.is_false((secrets:accept((token:gsub("write", "admin")))))
  end)

  it("of another cluster is not accepted", function()
    local other = secrets_of(secure.make())
    assert.is_false((other:accept(token)))
  end)

  it("needs a valid role, name and expiry time in its identity", function()
    for _, text in ipairs {
      "",
      "root",
      "read",
      "read.x",
      "read.x.",
      "read..1",
      "read.x.-1",
      "read.x.01",
      "node.x.1",
      "none.x.1",
      "read.a b.1",
      "read.x.1.1",
      "read." .. ("x"):rep(65) .. ".1",
      "Node",
      "operator.x.1",
    } do
      assert.is_nil(secure.identity(text), text)
    end
  end)
end)
