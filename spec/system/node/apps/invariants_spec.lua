-- Invariants, as real nodes check them and tell each other. spec/unit/node/script has the timing.
local cluster = require "support.cluster"
local json = require "dkjson"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local FSM = [=[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.t = { columns = { n = "integer", b = "bytes?" }, key = { "n" } }
function fsm.commands.put(_, n, ctx) ctx.sql.put("t", { n = n }) end
function fsm.commands.delete(_, n, ctx) ctx.sql.delete("t", { n = n }) end
%s
return fsm]=]
local SMALL = 'fsm.invariants.small = "SELECT n FROM t WHERE n > 9; -- a comment"\n'
local FAILING = [[fsm.invariants.odd = "SELECT n FROM t WHERE json_extract('{}', 'x' || n)"]]
local VALUE = "8675309"

local function write_app(folder, code)
  shell.write_files(folder.path, { ["app/fsm.lua"] = FSM:format(code) })
  return folder.path .. "/app"
end

-- Waits until these nodes report exactly these problems of invariants, and these metrics.
local function expect(c, names, expected)
  for _, name in ipairs(names) do
    cluster.eventually(name .. " reports " .. expected, function()
      local report, metrics = c:http(name, "GET", "/v1/health"), c:http(name, "GET", "/metrics")
      assert.not_matches(VALUE .. "['\"]", report.body .. metrics.body .. c:log(name))
      local found = {}
      for _, problem in ipairs(json.decode(report.body).problems) do
        found[#found + 1] = problem.code:match "^invariant_(.*)"
      end
      for label, rows in metrics.body:gmatch 'invariant_rows{name="(.-)"} (%d+)' do
        found[#found + 1] = label .. "=" .. rows
      end
      return table.concat(found, " ") == expected, table.concat(found, " ")
    end)
  end
end

describe("an invariant", function()
  cluster.it(
    "is named by every node while it is broken, and only operators see rows",
    function()
      local folder <close> = shell.folder()
      local file = folder.path .. "/secret"
      shell.write(file, secret.make() .. "\n")
      shell.must("chmod 600 '%s'", file)
      local c <close> =
        cluster.new { app = write_app(folder, SMALL), flags = { "--secret-file=" .. file } }
      local token = secret.token(file, "write", "service", 4102444800)
      c.headers = { authorization = "Bearer " .. token }
      c:start()
      local leader = c:leader()
      local function run(...)
        local arguments = { ... }
        table.insert(arguments, "--addr=" .. c:address(leader))
        table.insert(arguments, "--secret-file=" .. file)
        return cluster.moonclave(table.unpack(arguments))
      end
      local function command(name)
        assert.equal(200, c:http(leader, "POST", "/v1/command/" .. name, VALUE).status)
      end

      command "put"
      expect(c, c.names, "broken small=1")
      local code, text = run "health"
      assert.equal(4, code, text)
      assert.matches("the invariant small is broken by 1 row", text)
      assert.equal(200, c:http(leader, "GET", "/readyz").status)
      assert.matches(VALUE .. "\n1 row", select(2, run("sql", "--invariant=small")))
      assert.matches("did you mean small", select(2, run("sql", "--invariant=smal")))

      assert.equal(0, run("deploy", write_app(folder, FAILING), "--yes", "--force"))
      expect(c, c.names, "unchecked")
      assert.matches("x" .. VALUE, select(2, run("health", "--json")))
      assert.equal(0, run("rollback", "--yes", "--force"))
      expect(c, c.names, "broken small=1")

      local checker = c:others(leader)[1]
      c:kill(checker)
      command "delete"
      expect(c, c:others(checker), "small=0")
    end
  )

  cluster.it("that SQLite cannot prepare is rejected by check, a deploy and a node", function()
    local folder <close> = shell.folder()
    local c <close> = cluster.started { app = write_app(folder, SMALL), nodes = 1 }
    expect(c, c.names, "small=0")
    local app = write_app(folder, 'fsm.invariants.wrong = "SELECT n FROM other;"')
    for _, arguments in ipairs { { "check", app }, { "deploy", app, "--addr", c:address "n1" } } do
      local code, text = cluster.moonclave(table.unpack(arguments))
      assert.equal(1, code)
      assert.matches("fsm.lua:5: invariants.wrong: no such table", text)
      assert.not_matches("sim.lua", text)
    end

    local other <close> = cluster.new { app = app, nodes = 1 }
    local _, text = cluster.moonclave(table.unpack(other:arguments "n1"))
    assert.matches("fsm.lua: invariants.wrong: no such table", text)

    write_app(folder, [[fsm.invariants.blind = "SELECT n FROM t WHERE b LIKE 'a%'"]])
    assert.matches(
      "invariants.blind: LIKE on the bytes",
      select(2, cluster.moonclave("check", app))
    )
  end)
end)
