-- How the Python and Lua clients treat their options before they send anything. No node is needed.
local moonclave = require "moonclave_client"
local shell = require "support.shell"

describe("the Lua client", function()
  local SECOND = "the options must be one table"

  it("rejects a second table of options, but no other result of a nested call", function()
    local options, more =
      { addresses = { "http://127.0.0.1:1" }, timeout = 0.01 }, { timeout = 1 }
    assert.error_matches(function() moonclave.connect(options, more) end, SECOND)

    local client = moonclave.connect(assert(options, { code = "missing" }))
    client:close()
    for _, method in ipairs { "command", "query", "live", "feed" } do
      assert.error_matches(function() client[method](client, "a", {}, {}, more) end, SECOND)
    end
    assert.error_matches(function() client:lock("a", {}, more) end, SECOND)
    assert.error_matches(function() client:lease({}, more) end, SECOND)
    assert.error_matches(function() client:worker({ a = print }, {}, more) end, SECOND)
  end)
end)

describe("the Python client", function()
  it("rejects a callback that it could not run", function()
    local program = [[
import moonclave
async def later(error): pass
client = moonclave.connect("http://127.0.0.1:1")
client.close()
for misuse in (
    lambda: client.lock("a", on_lost=later),
    lambda: client.lease(on_lost="exit"),
    lambda: moonclave.connect("http://127.0.0.1:1", log=True),
):
    try: misuse()
    except TypeError as error: print(str(error).split()[2])]]
    local text = shell.must(
      "PYTHONPATH=src/clients/python /usr/bin/python3 -B -c %s",
      shell.quote(program)
    )
    assert.same({ "on_lost", "on_lost", "log" }, shell.lines(text))
  end)

  it("loads the trusted certificates once for all of its HTTPS addresses", function()
    local program = [[
import moonclave, ssl
ssl.SSLContext.load_default_certs = lambda *_: print("loaded")
moonclave.connect(["http://127.0.0.1:1", "https://127.0.0.1:2", "https://127.0.0.1:3"])]]
    local text = shell.must(
      "PYTHONPATH=src/clients/python /usr/bin/python3 -B -c %s",
      shell.quote(program)
    )
    assert.same({ "loaded" }, shell.lines(text))
  end)
end)
