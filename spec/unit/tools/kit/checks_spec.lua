-- The simulator's own checks must not blame a correct cluster. Each of these situations once caused
-- a false alarm. Most tests also have a similar situation that the check must still report.
local checks = require "native.sim_checks"

describe("the simulator", function()
  it("waits for a node to become ready after the leader's disk has stalled", function()
    assert.is_nil(checks.end_with_unready_node "disk stalled")
    assert.equal("ready", checks.end_with_unready_node "none")
  end)

  it("waits for a node to become ready if an iteration of its event loop is due", function()
    assert.is_nil(checks.end_with_unready_node "iteration due")
    assert.equal("ready", checks.end_with_unready_node "none")
  end)

  it("moves no node before a disk has stored the first configuration", function()
    assert.is_false(checks.moves(false))
    assert.is_true(checks.moves(true))
  end)

  it(
    "judges a truncation that is retried after a full disk by the term that caused it",
    function()
      assert.is_nil(checks.truncate_late(true))
      assert.equal("truncates_conflict", checks.truncate_late(false))
    end
  )

  it("expects a shorter timeout to end a session even if no time has passed since", function()
    assert.equal(0, checks.sessions_left(5000, 5000))
    assert.equal(1, checks.sessions_left(5000, 5001))
  end)

  it("accepts that the migration of a correct version fails for lack of disk space", function()
    local message = "a disk has no space for a larger state"
    assert.is_nil(checks.fail_deploy(message, true))
    assert.equal("reply_sound", checks.fail_deploy(message, false))
    assert.equal("reply_sound", checks.fail_deploy("attempt to index a nil value", true))
  end)

  it("lets a policy remove only a dead server, and only while a majority is heard", function()
    assert.is_nil(checks.remove_learner(0x3, 0x7))
    assert.equal("policy_safe", checks.remove_learner(0x3, 0xF))
    assert.equal("policy_safe", checks.remove_learner(0x1, 0x7))
  end)

  it("heals all founders if the faults end before the cluster is founded", function()
    for seed = 1, 20 do
      assert.same({ 5, 5 }, { checks.healed_before_founding(seed) })
    end
  end)
end)
