-- A search index of level 2 counts newer symbols as letters, and cannot ignore accents.
local cluster = require "support.cluster"
local expect = require "support.expect"
local programs = require "support.upgrades.programs"
local releases = require "support.releases"
local services = require "support.upgrades.service"

local NEW, COMMIT = cluster.program, releases.first_with(3).commit
local APP = [[
local t = { key = { "id" }, columns = { id = "integer", s = "string" }, search = { "s", %s } }
local fsm = { commands = {}, sql = { tables = { t = t } } }
function fsm.commands.put(_, row, ctx)
  ctx.sql.put("t", row)
  return {}
end
return fsm]]

describe("a search index of level 2 #extra", function()
  if not programs.has_commit(COMMIT) then
    return pending("git lacks the commit " .. COMMIT .. "; use a full clone")
  end

  local old
  lazy_setup(function() old = programs.of_commit(COMMIT) end)

  cluster.it("keeps its words through upgrades and restores, until the next deploy", function()
    local service <close> = services.new(old, { nodes = 1, flags = { "--initial-level=2" } })
    local c = service.cluster
    local function assert_finds(expected)
      local found = {}
      for _, text in ipairs { "café🥰", "café", "cafe" } do
        local select = "SELECT 'found' FROM t_search(words(?))"
        if service:must(NEW, "sql", select, text, "--json"):find '"found"' then
          found[#found + 1] = text
        end
      end
      assert.equal(expected, table.concat(found, " "))
    end
    local function deploy(option)
      cluster.write_file(c.app, APP:format(option))
      return service:run(NEW, "deploy", c.app, "--yes")
    end
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, APP:format "")
    c:start()
    service:call("command/put", { id = 1, s = "café🥰" })
    local backup = c.folder .. "/backup"
    service:must(old, "backup", backup)
    service:must(old, "upgrade", "finalize", "--yes")
    service:snapshot "n1"
    c.flags = { service.secret }
    service:restart("n1", NEW)

    service:must(NEW, "upgrade", "finalize", "--yes")
    assert_finds "café🥰"
    assert.matches("rebuilds the search index on t", expect.exit(0, deploy "  "))
    assert_finds "café🥰 café"
    service:snapshot "n1"
    service:restart("n1", NEW)
    assert_finds "café🥰 café"
    assert.not_matches("search index", expect.exit(0, deploy " "))
    local plain =
      { "-readonly", c.nodes.n1.data .. "/tables.db", "SELECT id FROM t_search('café')" }
    assert.matches("^1", expect.exit(0, cluster.execute("sqlite3", plain)))

    assert.matches("ignoring accents", expect.exit(0, deploy "ignore_accents = true"))
    assert_finds "café🥰 café cafe"
    service:must(NEW, "rollback", "--yes")
    assert_finds "café🥰 café"
    service:must(NEW, "backup", backup .. "4")
    service:must(NEW, "restore", backup, "--yes")
    assert_finds "café🥰"
    service:must(NEW, "restore", backup .. "4", "--yes")
    assert_finds "café🥰 café"
  end)
end)
