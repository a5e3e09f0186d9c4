-- `moonclave log`, on a node with a plain log and one with a JSON log.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local API = [[
return { routes = {
  ["POST /say"] = function(request) log(request.body, { n = 1 }) return 200 end,
  ["POST /fail"] = function() error "broken" end,
  ["POST /flood"] = function(request)
    for i = 1, 200 do log("flood " .. i .. request.body) end
    return 200
  end,
} }]]
local FORGED = " 2031-01-01T00:00:00.000Z ERROR raft   forged"

describe("moonclave log", function()
  local folder, c
  local function log(code, ...)
    return (expect.exit(code, cluster.moonclave("log", "--addr=" .. c:address "n1", ...)))
  end
  local function lines(...) return json.decode(log(0, "--json", ...)).lines end

  lazy_setup(function()
    folder = cluster.folder()
    shell.write_files(folder, { ["fsm.lua"] = "return { commands = {} }", ["api.lua"] = API })
    cluster.run(function()
      local function wrap(_, name, program, arguments)
        if name == "n2" then table.insert(arguments, "--log-json") end
        return program, arguments
      end
      c = cluster.started { nodes = 2, app = folder, flags = { "--access-log" }, wrap = wrap }
    end)
  end)

  lazy_teardown(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)

  cluster.it("finds the lines of all nodes, of one node, of a level or of a request", function()
    local id = c:http("n2", "POST", "/fail", "").headers["x-request-id"]
    assert.matches(
      "^%S+Z n2 ERROR app    id " .. id .. ": [^\n]*broken[^\n]*\n$",
      log(0, "--grep", id)
    )
    assert.same(lines("--grep", id), lines("--level=error", "--limit=1"))
    assert.equal("No such lines are kept.\n", log(0, "n1", "--grep", id))
    assert.matches("^The last 2 of %d+ lines[^\n]*\n[^\n]+\n[^\n]+\n$", log(0, "--limit=2"))
    assert.matches("n9 is no member: the members are n1, n2", log(1, "n9"))

    c:http("n1", "POST", "/say", "in order")
    c:http("n2", "POST", "/say", "in order")
    assert.matches("^%S+ n1 [^\n]*\n%S+ n2 [^\n]*\n$", log(0, "--grep=in order"))
  end)

  for _, node in ipairs { "n1", "n2" } do
    cluster.it(
      "gives a client of " .. node .. " no way to forge a line or send a control",
      function()
        c:http(
          node,
          "POST",
          "/say",
          "said\n" .. FORGED .. "\27[2J\u{9b}\r mct1.read.a.1.ff \xff"
        )
        local text = log(0, node, "--grep=forged")
        assert.matches("^[^%c]* said [^%c]*forged %[2J +mct1%.%*+ [^%c]*\n$", text)
        assert.truthy(utf8.len(text))
      end
    )
  end

  cluster.it("keeps only the newest lines, and no part of an overwritten one", function()
    c:http("n2", "POST", "/flood", FORGED:rep(40))
    local kept = lines("n2", "--grep=forged", "--limit=1000")
    assert(#kept > 100 and #kept < 200)
    for i, line in ipairs(kept) do
      assert.equal(200 - #kept + i, tonumber(line.text:match "flood (%d+) "))
    end
  end)

  cluster.it("works without a majority, and names the node that is missing", function()
    c:kill "n2"
    assert.matches(" n1 INFO .*\nn2 did not answer", log(1))
    log(0, "n1")
  end)
end)
