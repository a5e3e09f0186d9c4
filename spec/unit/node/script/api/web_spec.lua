-- moonclave.cookie, surplus arguments, and the mistakes in api.cors and api.secrets that keep
-- api.lua from loading.
local base = require "native.base"
local apivm = require "native.apivm"
local support = require "support.units.api"

-- Loads api.lua on a node that has the secret KEY. Returns the error if it does not load, and
-- otherwise the last line that it has printed.
local function outcome(api)
  local printed
  local vm = apivm.new {
    log = function(_, text) printed = text end,
    ["secret/KEY"] = function() return base.pack "value" end,
    ["secret/ELSEWHERE"] = function() end,
    ["secret/ABSENT"] = function() return base.pack(false) end,
  }
  local _, _, problem =
    vm:load(support.bundle { ["fsm.lua"] = "", ["api.lua"] = api }, base.pack {})
  vm:close()
  return problem or printed
end

local function rejects(format, cases)
  for code, wanted in pairs(cases) do
    assert.matches(wanted, outcome(format:format(code)) or "it loads", 1, true)
  end
end

describe("moonclave.cookie", function()
  local CALL = "print(moonclave.cookie(%s)) return {}"

  it("has safe defaults, and escapes the value", function()
    for arguments, wanted in pairs {
      ['"s", "a.b-c="'] = "s=a.b-c=; Path=/; SameSite=Lax; Secure; HttpOnly",
      ['"s", "a; b%\\r\\n\\255"'] = "s=a%3B%20b%25%0D%0A%FF; Path=/; SameSite=Lax; "
        .. "Secure; HttpOnly",
      ['"s"'] = "s=; Path=/; SameSite=Lax; Max-Age=0; Secure; HttpOnly",
      ['"s", "", { path = "/a", domain = "b", max_age_s = 6e1, secure = false, http_only = false }'] = "s=; Path=/a; SameSite=Lax; Domain=b; Max-Age=60",
      ['"s", "", { same_site = "None" }'] = "s=; Path=/; SameSite=None; Secure; HttpOnly",
    } do
      assert.equal(wanted, outcome(CALL:format(arguments)))
    end
  end)

  it(
    "rejects a cookie that a browser would drop or misread",
    function()
      rejects(CALL, {
        ['"a;b", ""'] = "api.lua:1: moonclave.cookie: a name is",
        ['"s", 1'] = "the value is a string",
        ['"s", "", { path = "/; Domain=x" }'] = "without a space or a semicolon",
        ['"s", "", { maxage = 1 }'] = "there is no option maxage",
        ['"s", ("x"):rep(4096)'] = "more than 4096 bytes",
        ['"s", "", { same_site = "None", secure = false }'] = "only if it is secure",
        ['"__Host-s", "", { domain = "x" }'] = "allows no domain",
      })
    end
  )
end)

describe("a function of api.lua that takes options", function()
  local API = 'local cluster, http, jwt = require "moonclave.cluster", require "moonclave.http", '
    .. 'require "moonclave.jwt" local own = { secret = ("s"):rep(32) } %s return {}'
  local CALLS = {
    ["cluster.admin"] = '"snapshot", {}, {}',
    ["cluster.command"] = '"a", {}, nil',
    ["cluster.live"] = '"a", {}, {}',
    ["cluster.query"] = '"a", {}, {}',
    ["cluster.sql"] = '"SELECT 1", {}, {}',
    ["http.request"] = '{ url = "" }',
    ["jwt.sign"] = "{}, own",
    ["jwt.verifier"] = "own",
    ["jwt.verify"] = '"", own',
    ["moonclave.cookie"] = '"a", "b", {}',
  }

  local function outcome_with(name, extra)
    return outcome(API:format(("%s(%s, %s)"):format(name, CALLS[name], extra))) or "it loads"
  end

  it("rejects a second table of options", function()
    for name in pairs(CALLS) do
      local expected = "api.lua:1: " .. name .. " takes one table of options"
      assert.matches(expected, outcome_with(name, "{ public_only = true }"), 1, true)
    end
  end)

  it("accepts the further results of a nested call", function()
    for name in pairs(CALLS) do
      for _, extra in ipairs { "1", '"text"', "{}", '{ code = "missing" }' } do
        assert.equal(outcome_with(name, "nil"), outcome_with(name, extra))
      end
    end
  end)
end)

describe("api.cors", function()
  it("is rejected if browsers could not match it, or if it is unsafe", function()
    rejects("return { cors = %s }", {
      ["true"] = "must list origins",
      ['{ origins = "*" }'] = "origins must be a table",
      ['{ origins = { "https://a.example/" } }'] = "is not an origin",
      ['{ origins = { "null" } }'] = "is not an origin",
      ['{ origins = { "https://a.example:443" } }'] = "is not an origin",
      ['{ origins = { "https://*.example" } }'] = "is not an origin",
      ['{ origins = { "*" }, credentials = true }'] = "would let every site act as your users",
      ['{ origins = {}, headers = { "a\\r\\nb" } }'] = "is not the name of a header",
      ["{ origins = {}, methods = {} }"] = "has no `methods`",
    })
    assert.is_nil(
      outcome 'return { cors = { origins = { "http://[::1]:3000", "capacitor://localhost" } } }'
    )
  end)
end)

describe("api.token_header", function()
  it(
    "must name a header that has no other purpose",
    function()
      rejects("return { %s }", {
        ["token_header = true"] = "must be a header name",
        ['token_header = "x-token: "'] = "must be a header name",
        ['token_header = ("x"):rep(65)'] = "at most 64 bytes",
        ['token_header = "Cookie"'] = "has another purpose",
        ['tokenheader = "x-token"'] = "it has `token_header`",
      })
    end
  )
end)

describe("api.secrets", function()
  it("provides the node's secrets, and placeholders if there is no node", function()
    local api = 'print(moonclave.secret "%s") return { secrets = { "KEY", "ELSEWHERE" } }'
    assert.equal("value", outcome(api:format "KEY"))
    assert.matches("^a stand%-in for ELSEWHERE", outcome(api:format "ELSEWHERE"))
  end)

  it(
    "must list each secret, and the node must have it",
    function()
      rejects("%s", {
        ['return { secrets = { "ABSENT" } }'] = "this node lacks the secret ABSENT",
        ['moonclave.secret "KEY" return {}'] = 'list the secret: api.secrets = { "KEY" }',
        ['return { secrets = { KEY = "value" } }'] = "a list of names, without their values",
        ['return { secrets = { "../KEY" } }'] = "cannot name a secret",
        ['return { secrets = { "MOONCLAVE_TOKEN" } }'] = "cannot name a secret",
      })
    end
  )
end)

describe("moonclave.crypto without a worker", function()
  it(
    "verifies a password synchronously",
    function()
      assert.equal(
        "true",
        outcome [[
      local crypto = require "moonclave.crypto"
      print(crypto.verify_password("password",
        "$scrypt$ln=10,r=8,p=16$TmFDbA$/bq+HJ00cgB4VucZDQHp/nxq18vII3gw53N2Y0s3MWI"))
      return {}]]
      )
    end
  )
end)
