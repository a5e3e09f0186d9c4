-- The number of pieces that a transfer puts into one round trip.
local windows = require "moonclave.cli.window"

-- Returns the sizes of a window in twenty round trips, if a link has these two costs.
local function sizes(window, latency_s, piece_s)
  local list = {}
  for i = 1, 20 do
    list[i] = window.pieces
    window:adapt(latency_s + window.pieces * piece_s)
  end
  return table.concat(list)
end

describe("the window of a transfer", function()
  it("grows to eight pieces on a distant link, or to its own limit", function()
    assert.equal("12345678888888888888", sizes(windows.new(), 0.07, 0.004))
    assert.equal("12345678888888888888", sizes(windows.new(30), 0.07, 0.004))
    assert.equal("12333333333333333333", sizes(windows.new(3), 0.07, 0.004))
  end)

  it("stays small on a slow link, and shrinks when a link becomes slow", function()
    assert.equal("12323232323232323232", sizes(windows.new(), 0.07, 2))
    local window = windows.new()
    sizes(window, 0.07, 0.004)
    assert.equal("87654321111111111111", sizes(window, 0.07, 2))
  end)

  it("keeps to one piece if even that takes longer than its limit", function()
    assert.equal("11111111111111111111", sizes(windows.new(nil, 0.06), 0.005, 0.13))
    assert.equal("12345678888888888888", sizes(windows.new(nil, 0.19), 0.07, 0.004))
    assert.equal("12323232323232323232", sizes(windows.new(nil, 0.052), 0.001, 0.005))
  end)

  it("stays below a size that has failed, unless that was a single piece", function()
    local window = windows.new()
    window:back_off()
    sizes(window, 0.07, 0.004)
    window:back_off()
    assert.equal("12345677777777777777", sizes(window, 0.07, 0.004))
  end)

  it("gives a larger read of a backup more time", function()
    local asked = {}
    local read = windows.reader {
      rpc = function(_, _, params, seconds) table.insert(asked, { params[1].bytes, seconds }) end,
    }
    read()
    read()
    assert.same({ { 256 << 10, 60 }, { 512 << 10, 120 } }, asked)
  end)
end)
