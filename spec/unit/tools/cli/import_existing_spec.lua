-- How the plan of an import looks up the keys that a cluster already has.
local existing = require "moonclave.cli.import.existing"

-- Returns a node that gives these responses in turn. Each is { page } or { nil, error }.
local function node_with(responses)
  return {
    client = { rpc = function() return table.unpack(table.remove(responses, 1), 1, 2) end },
    where = function() return {} end,
    sleep = function() end,
    explain_call = function(err) error(err.code, 0) end,
  }
end

describe("the lookup of existing keys", function()
  it("asks again while the node is busy with a long command", function()
    local busy = { nil, { code = "unavailable" } }
    local node = node_with { busy, busy, { { items = { "a" } } } }
    assert.is_true(existing.new(node):has_keys { "users" })
  end)

  it("fails if the node stays unavailable", function()
    local node = node_with {}
    function node.client.rpc() return nil, { code = "unavailable" } end
    assert.has_error(function() existing.new(node):has_keys { "users" } end, "unavailable")
  end)
end)
