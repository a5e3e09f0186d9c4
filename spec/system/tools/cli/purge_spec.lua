-- The outcome of `moonclave purge` for nodes that real ones cannot imitate in a test.
-- spec/system/node/storage/purge_spec.lua tests the command with real nodes.
local purge = require "moonclave.cli.command.purge"

-- Runs the command against a single node that has finished, and has SQL tables of this size.
local function run(bytes, is_old)
  local members = { { id = "n1", address = "127.0.0.1:1" } }
  local status =
    { id = "n1", purge_index = 7, purged_index = 7, tables_file = { bytes = bytes } }
  if not is_old then status.work_held = false end
  local function returning(value)
    return function() return value end
  end
  local _, text, code = purge.run({}, {
    admin = returning { index = 7 },
    ask_leader = returning(status),
    members = returning(members),
    left = returning(1),
    where = returning(),
    wait_text = returning(),
    client = { rpc = returning(members), ask_each = returning { { result = status } } },
  })
  return code, text
end

describe("moonclave purge", function()
  it("fails if a file of SQL tables is too large for all its pages to be scrubbed", function()
    assert.equal(0, (run((64 << 30) - 4096)))
    local code, text = run(64 << 30)
    assert.equal(1, code)
    assert.matches("^n1: partial: .*64 GiB.*NOT complete", text)
  end)

  it("fails if a node runs a release that leaves copies and integer keys", function()
    local code, text = run(4096, true)
    assert.equal(1, code)
    assert.matches("^n1: partial: .*DATA.removed.*integer keys.*NOT complete", text)
  end)
end)
