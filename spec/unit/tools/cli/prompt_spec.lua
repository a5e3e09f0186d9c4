-- The time that a user takes to answer a question does not count against --timeout. The clock and
-- the terminal are simulated.
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local forecast = require "moonclave.cli.forecast"
local moonclave = require "moonclave"
local sessions = require "moonclave.cli.repl.session"
local terminal = require "moonclave.cli.shell.terminal"
local tty = require "moonclave.tty"

describe("a user who answers after 63 seconds #extra", function()
  local stderr, client = io.stderr, {}
  local now, stubs

  local function answer()
    now = now + 63
    return "y"
  end

  function client.members() end
  function client.leader() end
  function client.rpc(_, method)
    local members = { { id = "n1", role = "voter" }, { id = "n2", role = "learner" } }
    return method == "members" and members or { state = "healthy" }
  end
  function client.admin(_, _, _, options) return { timeout = options.timeout } end

  before_each(function()
    now, stubs = 1000, assert:snapshot()
    stub(channel, "clock", function() return now end)
    stub(moonclave, "connect", function() return client end)
    -- The forecast would wait for a leader, by a clock that stands still here.
    stub(forecast, "admin", function(cluster, ...) return cluster:admin(...), {} end)
    stub(tty, "isatty", true)
    stub(tty, "discard_input")
    stub(tty, "stdin", function() return { read = answer } end)
    rawset(io, "stderr", io.tmpfile())
  end)

  after_each(function()
    rawset(io, "stderr", stderr)
    stubs:revert()
  end)

  it("leaves a command the time that it had before the question", function()
    local cluster = terminal.connect { addr = "node:5001", timeout = 60 }
    now = now + 10
    assert.same({ timeout = 50 }, cluster:remove "n2")
    assert.equal(1073, now)
  end)

  it("uses up no time with several questions, whichever view of the cluster asks", function()
    local cluster = terminal.connect { addr = "node:5001", timeout = 60 }
    cluster.address = nil
    backups.one_node(cluster):confirm "the first question"
    cluster:confirm "the second question"
    now = now + 5
    assert.equal(55, cluster:left())
  end)

  it("leaves a function of the REPL its whole timeout", function()
    local session = sessions.new { client = client, ask = answer }
    assert.same({ timeout = 30 }, session.environment.member.remove "n2")
    assert.equal(1063, now)
  end)
end)
