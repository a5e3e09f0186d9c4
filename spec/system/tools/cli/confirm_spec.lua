-- A confirmation applies only to the situation that its question described.
local cluster = require "support.cluster"
local expect = require "support.expect"
local screens = require "support.clients.screen"
local shell = require "support.shell"

local FSM = [[return { commands = {
  begin = function(_, _, ctx) ctx.after(1, "work") end,
  work = function() error "out of order" end,
} }]]

local function run(c, ...)
  local words = { ... }
  table.insert(words, "--addr=" .. c:address "n1")
  return (expect.exit(0, shell.moonclave(words)))
end

local function open(c, ...)
  local words = { cluster.program, ... }
  table.insert(words, "--addr=" .. c:address "n1")
  return screens.open(words, { columns = 250 })
end

describe("a change of the cluster while a question waits #extra", function()
  cluster.it("stops the removal of a learner that has become a voter", function()
    local c <close> = cluster.started { nodes = 1 }
    c:join("n2", "n1")
    c:wait_for_members("n1", "n1 voter, n2 voter")
    run(c, "member", "demote", "n2", "--yes")
    local screen <close> = open(c, "member", "remove", "n2")
    screen:expect "n2, a learner.*y/N"
    run(c, "member", "promote", "n2")
    screen:type "y\n"
    assert.equal(1, screen:ended())
    screen:expect "has changed.*removing n2 leaves 1 voter"
    c:wait_for_members("n1", "n1 voter, n2 voter")
  end)

  cluster.it("stops the dismissal of more failed work than the question named", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", FSM)
    local c <close> = cluster.started { nodes = 1, app = folder.path }
    local function lists(count) return run(c, "failures"):find("timer:work +" .. count) end
    local function fail_timer(count)
      c:http("n1", "POST", "/v1/command/begin", "{}")
      cluster.eventually("the timer has failed", function() return lists(count) end)
    end
    fail_timer(1)
    local screen <close> = open(c, "failures", "timer:work", "--dismiss", "--all")
    screen:expect "gives up 1 item.*y/N"
    fail_timer(2)
    screen:type "y\n"
    assert.equal(1, screen:ended())
    screen:expect "has changed.*gives up 2 items"
    local again <close> = open(c, "failures", "timer:work", "--dismiss", "--all")
    again:expect "y/N"
    again:type "y\n"
    again:expect "dismissed: 2"
  end)
end)
