-- Short runs of `scripts/verify/cluster/run calls`, whose file describes the faults and the checks.
local shell = require "support.shell"

local SMALL = "commands=2000 clients=js:100,js:100 rounds=1 every=6 delay_ms=5 late_ms=500 "
  .. "election_ms=400"

local function run(expected_code, options)
  local folder <close> = shell.folder() -- A failed run keeps its data.
  local code, report =
    shell.run("TMPDIR='%s' scripts/verify/cluster/run calls %s %s", folder.path, SMALL, options)
  assert.equal(expected_code, code, report)
  return report
end

describe("gathered calls through a proxy that loses and repeats them #extra", function()
  it("are applied once and in order, while leaders are killed, frozen and cut off", function()
    local report = run(0, "")
    assert.matches("faults: partition of a leader.*\npassed", report)
  end)

  it("fail the audit if a repeat and a stale read are planted", function()
    local report = run(1, "faults= plant=repeat,stale")
    assert.matches("FAILURE: a command was applied twice", report, 1, true)
    assert.matches("FAILURE: the history is not linearizable", report, 1, true)
  end)

  it("fail the audit if a library takes a new key after any session_expired #deep", function()
    local report = run(1, "faults= plant=resend")
    assert.matches("FAILURE: a command was applied twice", report, 1, true)
  end)
end)
