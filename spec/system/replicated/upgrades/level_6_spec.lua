-- The tools and the SQL tables of a cluster that goes from level 5 to level 6.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local json, types = require "moonclave.json", require "moonclave.types"
fsm.use("flows", require "moonclave.workflows")
local t = { key = { "id" }, columns = { id = "string", text = "string" }, search = { "text" },
  indexes = { by_text = { "text" } } }
fsm.sql.tables.t = t
function fsm.commands.fill(_, _, ctx)
  for i = 1, 20 do ctx.sql.put("t", { id = "k" .. i * 7 %% 20, text = "w" .. i }) end
end
%s
return fsm]]
local DECODES = "function fsm.commands.parse(_, text) return json.decode_plain(text) end"

describe("a cluster that begins at level 5", function()
  local c
  local function run(code, ...)
    local words = { ... }
    table.insert(words, "--addr=" .. c:address "n1")
    return (expect.exit(code, cluster.execute(cluster.program, words)))
  end
  local function app(more)
    shell.write(c.app, APP:format(more))
    return c.app
  end
  local function start()
    c = cluster.new { nodes = 1, flags = { "--initial-level=5" } }
    c.app = c.folder .. "/fsm.lua"
    app ""
    c:start()
  end
  after_each(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("keeps the layout and the rows of its tables when the level rises", function()
    local function query(sql) return json.decode(run(0, "sql", "--json", sql)) end
    local function rows() return query "SELECT *, _index AS i, _number AS j FROM t ORDER BY id" end
    local function layout() return query "SELECT * FROM sqlite_schema WHERE name GLOB 't*'" end
    start()
    run(0, "repl", "-e", "command.fill()")
    local before = { layout(), rows() }
    assert.equal(20, #before[2])
    assert.matches(
      "WITHOUT ROWID",
      query("SELECT sql FROM sqlite_schema WHERE name = 't'")[1].sql
    )

    run(0, "upgrade", "finalize", "--yes")
    assert.same(before, { layout(), rows() })
    c:kill "n1"
    c:start()
    assert.same(before, { layout(), rows() })

    assert.matches("rewrites the table t", run(0, "deploy", app "t.large_rows = true", "--yes"))
    assert.same(before[2], rows())
    assert.same({ { id = "k7" } }, query "SELECT id FROM t_search('w1')")
  end)

  cluster.it("is told to finalize by a deploy that needs level 6", function()
    start()
    local column = 't.columns.l = types.optional(types.list("string", { renamed_from = "m" }))'
    assert.matches("needs level 6.*upgrade finalize", run(1, "deploy", app(column), "--yes"))
    local use =
      "fsm.lua:%d+:? uses [^\n]*decode_plain, which level 5 lacks[^\n]*upgrade finalize"
    assert.matches("nothing was sent: " .. use, run(1, "deploy", app(DECODES), "--yes"))

    -- The app may test for the function, so neither a later deploy nor an upgrade is stopped.
    run(0, "deploy", c.app, "--yes", "--force")
    run(0, "deploy", app("\n" .. DECODES), "--yes")
    assert.matches("warning: +" .. use, run(0, "upgrade", "check"))
  end)

  cluster.it("is told to finalize by a first deploy that needs level 6", function()
    c = cluster.new { nodes = 1, app = false, flags = { "--initial-level=5" } }
    c:launch()
    c.app = c.folder .. "/fsm.lua"
    cluster.eventually("n1 responds", function() return c:status "n1" end)

    local use = "nothing was sent: fsm.lua:%d+: uses [^\n]*decode_plain, which level 5 lacks"
    assert.matches(use, run(1, "deploy", app(DECODES), "--first", "--yes"))
    run(0, "deploy", c.app, "--first", "--yes", "--force")
  end)

  cluster.it("has backups that take an app of level 6 only after it is finalized", function()
    local function convert(name)
      local backup = c.folder .. "/" .. name
      run(0, "backup", backup)
      return cluster.moonclave(
        "restore",
        backup,
        "--app",
        app(DECODES),
        "--output",
        backup .. "2"
      )
    end
    start()
    assert.matches("decode_plain, which level 5 lacks", expect.exit(1, convert "old"))
    run(0, "upgrade", "finalize", "--yes")
    expect.exit(0, convert "new")
  end)
end)

describe("upgrade finalize stops before its dry run", function()
  local old = releases.list()[3]
  local it_with_release = programs.has_commit(old.commit) and cluster.it or pending

  local function finalize(c, name)
    local address = "--addr=" .. c:address(name)
    return expect.exit(1, cluster.moonclave("upgrade", "finalize", "--yes", address))
  end

  it_with_release("if a follower runs 1.1.0, even if that follower is asked", function()
    assert.equal("1.1.0", old.version)
    local program_of = { n1 = cluster.program, n2 = programs.of_commit(old.commit) }
    local c <close> = cluster.started {
      nodes = 2,
      wrap = function(_, name, _, words) return program_of[name], words end,
    }
    cluster.eventually("n1 leads", function()
      c:http("n1", "POST", "/v1/admin/transfer", '{"id":"n1"}')
      return c:leader() == "n1"
    end)

    for _, name in ipairs(c.names) do
      assert.matches("^moonclave: upgrade finalize: n2 runs a release that", finalize(c, name))
    end
  end)

  cluster.it("if the node that is asked has lost the majority", function()
    local c <close> = cluster.started { nodes = 2, flags = { "--initial-level=5" } }
    c:kill "n2"
    assert.matches("nothing was changed: no node can confirm", finalize(c, "n1"))
  end)
end)
