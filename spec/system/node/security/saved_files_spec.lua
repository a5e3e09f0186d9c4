-- Secrets, tokens and certificates as Windows, a shell or a certificate authority leaves them. Each
-- works as its clean form does, or is rejected with its cause.
local cluster = require "support.cluster"
local shell = require "support.shell"

local MARK, UTF16 = "\u{feff}", "\xff\xfea\0b\0c\0\r\0\n\0"
local BINARY = MARK .. "\x80\r\n\0\r\n"

local API = [[
return {
  secrets = { "CRLF", "MARK", "LINES", "BINARY", "UTF16", "VARIABLE" },
  routes = {
    ["GET /:name"] = function(request)
      return 200, select(2, pcall(moonclave.secret, request.params.name))
    end,
  },
}
]]

describe("an app's secrets", function()
  local function new(...)
    local c = cluster.new {
      nodes = 1,
      wrap = function(_, _, program, arguments)
        return "env", { "VARIABLE=abc\r", program, table.unpack(arguments) }
      end,
    }
    c.app, c.flags = c.folder .. "/app", { "--app-secrets=" .. c.folder .. "/secrets", ... }
    shell.write_files(c.folder, {
      ["app/fsm.lua"] = 'return require "moonclave.fsm" { version = 1 }',
      ["app/api.lua"] = API,
      ["secrets/CRLF"] = "abc\r\n",
      ["secrets/MARK"] = MARK .. "abc\n",
      ["secrets/LINES"] = " a\r\nb \r\n",
      ["secrets/BINARY"] = BINARY,
      ["secrets/UTF16"] = UTF16,
    })
    return c
  end

  local function values(c, ...)
    local list = {}
    for i, name in ipairs { ... } do
      list[i] = assert(c:http("n1", "GET", "/" .. name)).body
    end
    return list
  end

  cluster.it("are read as if they were saved with LF, and binary ones stay whole", function()
    local c <close> = new()
    c:start()
    assert.same(
      { "abc", "abc", "abc", " a\nb ", BINARY },
      values(c, "CRLF", "MARK", "VARIABLE", "LINES", "BINARY")
    )
    assert.matches("UTF16 is saved as UTF-16", values(c, "UTF16")[1], 1, true)
    assert.matches("UTF16 is saved as UTF-16", c:log "n1", 1, true)
  end)

  cluster.it(
    "keep their values at level 6, which is not left while one would change",
    function()
      local c <close> = new("--initial-level=6")
      local function finalize()
        return cluster.moonclave(
          "upgrade",
          "finalize",
          "--yes",
          "--force",
          "--addr",
          c:address "n1"
        )
      end
      c:start()
      assert.same(
        { "abc\r", MARK .. "abc", "abc\r", BINARY:sub(1, -2), UTF16 },
        values(c, "CRLF", "MARK", "VARIABLE", "BINARY", "UTF16")
      )
      local code, text = finalize()
      assert.equal(1, code)
      assert.matches("on n1 the secret VARIABLE has a carriage return", text)
      local response = assert(c:http("n1", "POST", "/v1/admin/finalize", "{}"))
      assert.equal(409, response.status)
      assert.matches("the secret VARIABLE has a carriage return", response.body)

      -- A deploy makes the node read its secrets again.
      for _, name in ipairs { "CRLF", "MARK", "LINES", "BINARY", "UTF16" } do
        shell.write(c.folder .. "/secrets/" .. name, "abc\n")
      end
      shell.write(c.app .. "/api.lua", (API:gsub(', "VARIABLE"', "")))
      code, text = cluster.moonclave("deploy", c.app, "--yes", "--addr", c:address "n1")
      assert.equal(0, code, text)
      local backup, address = c.folder .. "/level6.backup", "--addr=" .. c:address "n1"
      assert.equal(0, (cluster.moonclave("backup", backup, address)))
      assert.matches("is now at level", (select(2, finalize())))

      -- A restore takes the backup's data to level 7 too.
      assert.equal(0, (cluster.moonclave("restore", backup, address, "--dry-run")))
      shell.write(c.folder .. "/secrets/CRLF", "abc\r\n")
      code, text = cluster.moonclave("restore", backup, address, "--yes")
      assert.equal(1, code, text)
      assert.matches("on n1 the secret CRLF has a carriage return", text)
    end
  )
end)

describe("a command", function()
  cluster.it("accepts credentials with a line end or a byte order mark", function()
    local c <close> = cluster.new { nodes = 1 }
    local file = c.folder .. "/secret"
    shell.write(file, MARK .. select(2, cluster.moonclave "secret"):gsub("\n", "\r\n"))
    shell.must("chmod 600 '%s'", file)
    c.flags = { "--secret-file=" .. file }
    c:start()
    local _, token =
      shell.moonclave { "token", "--name=ci", "--role=read", "--secret-file=" .. file }
    token = token:match "%S+"

    local function status(...)
      local words = { ... }
      table.move(
        { cluster.program, "status", "--addr", c:address "n1" },
        1,
        4,
        #words + 1,
        words
      )
      return cluster.execute("env", words)
    end
    assert.equal(0, (status("MOONCLAVE_TOKEN=" .. MARK .. token .. "\r")))
    assert.equal(0, (status("MOONCLAVE_TOKEN=\r", "MOONCLAVE_SECRET_FILE=" .. file .. "\r")))
    local _, text = status('MOONCLAVE_TOKEN="' .. token .. '"')
    assert.matches("^moonclave: status: the token is malformed", text)
    local headers = { authorization = "Bearer " .. token .. "\r" }
    local response = assert(c:http("n1", "GET", "/v1/status", nil, { headers = headers }))
    assert.matches("stray carriage return", response.body)
  end)
end)

describe("a node that cannot use its files for TLS", function()
  cluster.it("names the cause", function()
    local c <close> = cluster.new { nodes = 1, app = false }
    shell.must(
      [[cd '%s' && for name in own other; do
          openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name \
            -keyout $name.key -out $name.pem || exit 1
        done
        openssl x509 -in own.pem -outform der -out der && openssl req -new -key own.key -subj /CN=a -out csr &&
        openssl genpkey -algorithm ed25519 -out ed.key && cat other.pem own.pem > reversed &&
        tr -d '\n' < own.pem > joined]],
      c.folder
    )
    shell.write(c.folder .. "/utf16", UTF16)

    for _, row in ipairs {
      { "der", "own.key", "der cannot be used for TLS: it is not PEM" },
      { "own.key", "own.pem", "are --tls-cert and --tls-key swapped?" },
      { "own.pem", "own.pem", "a certificate and no private key" },
      { "csr", "own.key", "a request for a certificate" },
      { "reversed", "own.key", "not the key of the first certificate" },
      { "own.pem", "ed.key", "not the key of the first certificate" },
      { "joined", "own.key", "lacks line ends" },
      { "own.pem", "utf16", "utf16 cannot be used for TLS: it is saved as UTF-16" },
      { "own.pem", "absent", "absent cannot be used for TLS: No such file" },
    } do
      local files = {
        "--tls-cert=" .. c.folder .. "/" .. row[1],
        "--tls-key=" .. c.folder .. "/" .. row[2],
      }
      local code, text = cluster.execute(cluster.program, c:arguments("n1", files))
      assert.matches(row[3], text, 1, true)
      assert.equal(2, code)
    end
  end)
end)
