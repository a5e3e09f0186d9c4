-- The idempotency keys of workflows and jobs in real clusters that run the same app.
local cluster = require "support.cluster"
local expect = require "support.expect"
local moonclave = require "moonclave"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.use("jobs", require "moonclave.queue")
function flows.define.pay(flow) flow:call "charge" end
return fsm]]

local function tool(c, command, ...)
  expect.exit(0, cluster.moonclave(command, "--addr=" .. c:address "n1", ...))
end

local function send(c, name, arguments)
  local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
  return assert(client:command(name, arguments))
end

-- Starts a workflow. Returns the key of its call, and that of the job which is ready.
local function keys_of(c)
  send(c, "flows.start", { id = "payout", name = "pay" })
  local call = send(c, "flows.work", { actions = { "charge" } }).calls[1]
  return { call = call.key, job = send(c, "jobs.take", {}).key }
end

describe("the keys of workflows and jobs", function()
  cluster.it("differ between clusters, and move with a backup or an export", function()
    local folder <close> = shell.folder()
    local app, backup, export =
      folder.path .. "/fsm.lua", folder.path .. "/backup", folder.path .. "/export"
    shell.write(app, APP)
    local first <close> = cluster.started { nodes = 1, app = app }
    local second <close> = cluster.started { nodes = 1, app = app }
    assert.equal(send(first, "jobs.push", {}), send(second, "jobs.push", {}))
    tool(first, "backup", backup)
    tool(first, "export", export)
    local original, other = keys_of(first), keys_of(second)
    assert.not_equal(original.call, other.call)
    assert.not_equal(original.job, other.job)

    tool(second, "restore", backup, "--yes", "--release")
    assert.same(original, keys_of(second))

    local third <close> = cluster.started { nodes = 1, app = app }
    tool(third, "import", export, "--mode=replace", "--yes")
    assert.same(original, keys_of(third))
  end)
end)
