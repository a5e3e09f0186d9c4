-- One event loop iteration handles all waiting requests. The spec shows this by counting, not by
-- timing.
local cluster = require "support.cluster"

-- Returns the integer at `key`, found anywhere in the JSON text of the status.
local function number(status, key)
  local value = status:match('"' .. key .. '":(%d+)')
  assert(value, "the status has no " .. key .. ": " .. status)
  return tonumber(value)
end

describe("64 clients that write at once", function()
  cluster.it("share commits, appends and write calls", function()
    local c <close> = cluster.started()
    local leader = c:leader()
    local addresses = c:address(leader)
    local before = assert(c:status(leader))
    local code, text = cluster.execute(
      cluster.program,
      { "bench", "--addr", addresses, "--clients", "64", "--size", "256", "--seconds", "3" }
    )
    assert.are.equal(0, code, text)
    local after = assert(c:status(leader))
    assert.is_truthy(
      after:find('"role":"leader"', 1, true),
      "the leader changed: run it on a quieter machine"
    )
    local function grown(key) return number(after, key) - number(before, key) end

    local entries, commits = grown "disk_entries", grown "disk_commits"
    assert.is_true(entries > 640, text)
    assert.is_true(
      entries / commits >= 8,
      ("%d entries in %d commits"):format(entries, commits)
    )
    local sent, messages = grown "append_entries", grown "append_messages"
    assert.is_true(sent / messages >= 8, ("%d entries in %d appends"):format(sent, messages))
    for _, name in ipairs(c.names) do
      assert.are.equal(1, number(assert(c:status(name)), "writes_per_turn_max"), name)
    end
  end)
end)
