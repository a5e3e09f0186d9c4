-- A `fill` follows its inputs at level 3, but not at level 4. The tools say so beforehand.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local services = require "support.upgrades.service"
local shell = require "support.shell"

local NEW = cluster.program
local APP = [[
local filled = { type = "integer?", fill_from = { "n" }, fill = function(row) return row.n end }
local t = { key = { "id" }, columns = { id = "integer", n = "integer", %s } }
return { commands = {}, sql = { tables = { t = t } } }]]
local WARNING = "no longer follow their inputs: t.a, t.b (dormant), t.c (after a rollback). "

local function write_app(service, columns)
  service.cluster.app = service.cluster.folder .. "/fsm.lua"
  shell.write(service.cluster.app, APP:format(columns))
  return service.cluster.app
end

local function start(columns)
  local service = services.new(NEW, { nodes = 1, flags = { "--initial-level=3" } })
  write_app(service, columns)
  service.cluster:start()
  return service
end

local function warns(text) assert.matches(WARNING, text, 1, true) end
local function is_silent(text) assert.not_matches("follow their inputs", text) end

describe("the fills of level 3", function()
  cluster.it("are named by the check, and before finalizing or restoring them", function()
    local service <close> = start "a = filled, b = filled, c = filled"
    local function run(code, ...) return (expect.exit(code, service:run(NEW, ...))) end
    local old, new = service.cluster.folder .. "/old", service.cluster.folder .. "/new"
    local app = write_app(service, "a = filled, c = 'integer?'")
    service:must(NEW, "deploy", app, "--keep-data", "--yes")
    run(0, "backup", old)
    is_silent(run(0, "restore", old, "--dry-run"))
    warns(run(0, "upgrade", "check"))
    warns(run(2, "upgrade", "finalize"))
    assert.equal(3, service:status("n1").level)
    warns(json.decode(run(0, "upgrade", "finalize", "--yes", "--json")).warning)

    is_silent(run(0, "upgrade", "check"))
    run(0, "backup", new)
    is_silent(run(0, "restore", new, "--dry-run"))
    warns(run(2, "restore", old, "--force"))
    warns(json.decode(run(0, "restore", old, "--yes", "--json")).preview.fills)
  end)

  cluster.it("are named before an archive is restored into a new cluster #extra", function()
    local folder <close> = shell.folder()
    shell.must("tar -xJf spec/rules/releases/0.5.0/data.tar.xz -C '%s' archive", folder.path)
    local c <close> = cluster.started { nodes = 1 }
    local words =
      { "restore", folder.path .. "/archive", "--to=latest", "--addr", c:address "n1" }
    local text = expect.exit(2, cluster.execute(NEW, words))
    assert.matches("their inputs: codes.upper (dormant), notes.size. ", text, 1, true)
  end)

  cluster.it("are not mentioned if the app has none #extra", function()
    local service <close> = start ""
    is_silent(service:must(NEW, "upgrade", "check"))
    is_silent(service:must(NEW, "upgrade", "finalize", "--yes"))
  end)
end)
