-- Clusters of the real earlier releases that go to level 7, and what that level rejects and adds.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local expect = require "support.expect"
local from_1_0 = require "support.compatibility.upgrades.from_1_0"
local json = require "moonclave.json"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local commit
for _, release in ipairs(releases.list()) do
  if release.version == "1.1.0" then commit = release.commit end
end
if not programs.has_commit(commit) then
  return pending "nodes of 1.1.0: git lacks that commit; use a full clone"
end
local OLD = programs.of_commit(commit)

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local columns = { id = "integer", ends = "integer?", %s }
fsm.sql.tables.files = { key = { "id" }, columns = columns, indexes = { by_end = { "ends" } } }
fsm.sql.queries.files = "SELECT * FROM files ORDER BY id LIMIT 9"
function fsm.commands.put(_, row, ctx) ctx.sql.put("files", { id = row.id, ends = row.ends }) end
function fsm.queries.due(_, _, ctx)
  return ctx.sql.range("files.by_end", "all", { %s to = 5 })()
end
return fsm]]
local UNSAFE, SAFE = APP:format("", ""), APP:format("", "from = 0,")
local TAGGED =
  APP:format([[tags = { type = "list", items = "string", default = { "it's" } }]], "from = 0,")
local NEWEST = channel.level_max
local FINDING = "at level %d, fsm.lua:7 would fail: [^\n]*`from = null`"

local function call(c, path, arguments)
  return json.decode(cluster.eventually(path .. " succeeds", function()
    local response = c:http("n1", "POST", "/v1/" .. path, arguments or "{}")
    return response and response.status == 200 and response.body, response and response.body
  end))
end

local function deploy(c, source)
  shell.write(c:path "next.lua", source)
  return c:run(c.new, "deploy", c:path "next.lua", "--yes")
end

local function add_rows(c)
  call(c, "command/put", '{"id":1}')
  call(c, "command/put", '{"id":2,"ends":3}')
end

from_1_0.it(
  "level 5 goes to the newest in one finalize, once its ranges have a `from` #extra",
  function()
    local c <close> = from_1_0.cluster { nodes = 1, fsm = UNSAFE }
    add_rows(c)
    c:must(c.old, "backup", c:path "old.backup")
    assert.matches(
      "n1 runs 1.0.0, which is too old",
      expect.exit(1, c:run(c.new, "upgrade", "check"))
    )
    c:restart_with(OLD)
    assert.matches(FINDING, expect.exit(1, c:run(c.new, "upgrade", "check")))
    c:restart_with(c.new)
    assert.matches(FINDING, expect.exit(1, c:run(c.new, "upgrade", "finalize", "--yes")))
    assert.same({ 5, 1 }, { c:facts().level, call(c, "query/due").id })

    expect.exit(0, deploy(c, SAFE))
    local raised = json.decode(c:must(c.new, "upgrade", "finalize", "--yes", "--json"))
    assert.same({ 5, NEWEST }, { raised.previous_level, raised.level })
    assert.equal(2, call(c, "query/due").id)
    assert.matches(FINDING, c:must(c.new, "rollback", "--dry-run"))

    -- The old backup would bring the range back. A node that has restarted rejects it too.
    assert.matches(
      FINDING,
      expect.exit(1, c:run(c.new, "restore", c:path "old.backup", "--yes"))
    )
    c:must(c.new, "restore", c:path "old.backup", "--yes", "--force")
    c:must(c.new, "snapshot")
    c:restart_with(c.new)
    assert.matches("`to` needs a `from`", c:http("n1", "GET", "/v1/query/due").body)
  end
)

from_1_0.it(
  "a member of 1.1.0 keeps level 6, and level 7 has document defaults #extra",
  function()
    local c <close> = from_1_0.cluster { nodes = 2, fsm = SAFE }
    local function restart(name, program)
      c:stop(name)
      c.programs[name] = program
      c:start(name)
      c:catch_up(name)
    end
    local function finalize()
      return cluster.eventually("the level rises", function()
        local code, text = c:run(c.new, "upgrade", "finalize", "--yes")
        return code == 0 and text, text
      end)
    end
    local function tags()
      local list = {}
      for i, row in ipairs(call(c, "query/files")) do
        list[i] = table.concat(row.tags)
      end
      return table.concat(list, " ")
    end

    add_rows(c)

    -- A rolling upgrade from 1.0.0 goes through 1.1.0, and a node that has skipped it says so.
    c:stop "n1"
    c.programs.n1 = c.new
    c:launch "n1"
    cluster.eventually(
      "n1 rejects n2",
      function() return c:log("n1"):find "n2 runs 1%.0%.0, [^\n]*every node to 1%.1%.0 first" end
    )
    restart("n1", OLD)
    restart("n2", OLD)
    restart("n1", c.new)
    assert.matches("now at level 6", finalize())
    assert.matches(
      "n2 runs a release",
      expect.exit(1, c:run(c.new, "upgrade", "finalize", "--yes"))
    )
    assert.matches("needs level 7.*upgrade n2", expect.exit(1, deploy(c, TAGGED)))
    restart("n2", c.new)
    assert.matches("now at level " .. NEWEST, finalize())

    expect.exit(0, deploy(c, TAGGED))
    c:must(c.new, "rollback", "--yes")
    call(c, "command/put", '{"id":3}')
    expect.exit(0, deploy(c, TAGGED))
    assert.equal("it's it's it's", tags())

    c:must(c.new, "backup", c:path "new.backup")
    c:must(c.new, "export", c:path "export")
    local exported, count = shell.read(c:path "export"):gsub(',"tags":%["it\'s"%]', "", 1)
    assert.equal(1, count)
    shell.write(c:path "export", (exported:gsub("it's\"%]", 'own"]', 1)))
    c:must(c.new, "import", c:path "export", "--mode=replace", "--yes")
    assert.equal("it's own it's", tags())
    c:must(c.new, "restore", c:path "new.backup", "--yes")
    assert.equal("it's it's it's", tags())

    c:must(c.new, "snapshot")
    c:stop "n1"
    for _, old in ipairs { c.old, OLD } do
      for _, words in ipairs { c:arguments "n1", { "restore", "--verify", c:path "new.backup" } } do
        assert.matches(
          "level " .. NEWEST .. ", .*The data is intact",
          expect.exit(1, cluster.execute(old, words))
        )
      end
    end
    c:start "n1"
    assert.equal("it's it's it's", tags())
  end
)
