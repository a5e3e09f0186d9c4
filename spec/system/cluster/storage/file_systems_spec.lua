-- File systems on which the files that a node maps into memory can fail.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shim = require "support.shim"

local APP = [[
local tables = { t = { columns = { n = "integer" }, key = { "n" } } }
local function add(_, _, ctx) ctx.sql.put("t", { n = 7 }) end
return { commands = { add = add }, sql = { tables = tables } }]]

local function start_with_row(c)
  c.app = c.folder .. "/app.lua"
  cluster.write_file(c.app, APP)
  c:start()
  assert.equal(200, c:http("n1", "POST", "/v1/command/add", "{}").status)
  expect.exit(0, cluster.moonclave("snapshot", "--addr", c:address "n1"))
end

describe("a file system without shared mmap #plain", function()
  local function run(c, arguments)
    local preload = shim.no_shared_mmap(c.folder .. "/mmap")
    c.nodes.n1.process = cluster.process(
      "env",
      { preload[1], preload[2], cluster.program, table.unpack(arguments) },
      { log = c.folder .. "/n1.log" }
    )
    return cluster.wait(c.nodes.n1.process), c:log "n1"
  end

  cluster.it("is rejected at the start of a node, even if the app has no SQL table", function()
    local c <close> = cluster.new { nodes = 1 }
    assert.matches("/n1: .*shared mmap.*ext4 or XFS", expect.exit(2, run(c, c:arguments "n1")))
  end)

  cluster.it("is named as the reason why a tool cannot open SQL tables", function()
    local c <close> = cluster.new { nodes = 1 }
    local backup = c.folder .. "/backup"
    start_with_row(c)
    expect.exit(0, cluster.moonclave("backup", backup, "--addr", c:address "n1"))
    c:stop "n1"
    local code, text = run(c, { "restore", "--verify", backup })
    assert.not_equal(0, code)
    assert.matches("shared mmap.*ext4 or XFS", text)
  end)
end)
