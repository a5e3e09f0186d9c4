-- A command, a timer and a migration each block the log, and are skipped. The supervisor takes up
-- to two seconds to restart a node, which is the delay of the shipped systemd unit.
local blocked = require "support.faults.blocked"
local cluster = require "support.cluster"
local uv = require "luv"

local NAMED_MS, SERVED_MS, RESTART_MS = 10000, 15000, 2000

local CASES = {
  { "command", "a", function(b) b:send("put", "a") end },
  { "timer", "a", function(b) b:send("schedule", "a") end },
  {
    "migration",
    "migration",
    function(b)
      cluster.spawn(function() b:run("deploy", b.next_app, "--yes", "--skip-dry-run") end)
    end,
  },
}

cluster.run(function()
  for _, case in ipairs(CASES) do
    local name, gate, block = table.unpack(case)
    local b <close> = blocked.new()
    b:supervise(RESTART_MS)
    b:close_gate(gate)

    local began = uv.now()
    block(b)
    local index = b:await_named()
    local named_ms = uv.now() - began

    began = uv.now()
    local code, output = b:skip(index)
    assert(code == 0, output)
    b:await_agreement "a"
    local served_ms = uv.now() - began

    local report =
      "a %s was named after %.1f s; all nodes served again %.1f s after `repair skip`"
    print(report:format(name, named_ms / 1000, served_ms / 1000))
    assert(named_ms <= NAMED_MS and served_ms <= SERVED_MS, "that took too long")
  end
end)
