-- A client that sends long SELECTs while the load writes. Each must see a single moment from its
-- first row to its last, and that moment must lie between its request and its response.
local assert = require "luassert"
local cluster = require "support.cluster"

local M = {}

local PAUSE_MS = 1000
local COUNTED = "long SELECTs"

local function select_once(t, rows)
  local before = t:call("query/state").counts.changes
  local found = t:call("query/long?timeout=10", { rows = rows })
  local after = t:call("query/state").counts.changes

  local changes, sum = found[1].changes, rows * (rows + 1) // 2
  assert.same({ { sum = sum, lowest = changes, highest = changes, changes = changes } }, found)
  local complaint = "a SELECT has seen %d changes, but there were between %d and %d"
  assert(before <= changes and changes <= after, complaint:format(changes, before, after))
end

---Runs `body` while the client works. The load must have written before.
---@param t table the testbed
---@param rows integer that each SELECT computes; 0: no SELECTs
---@param body fun()
function M.during(t, rows, body)
  t.has_selects = rows > 0
  cluster.with_clients(t.has_selects and 1 or 0, function(_, going)
    while going() do
      t:try(select_once, t, rows)
      t:count(COUNTED)
      cluster.sleep(PAUSE_MS)
    end
  end, body)
  t.has_selects = false
end

---Waits until another SELECT has ended.
---@param t table the testbed
function M.progress(t)
  local before = t.counts[COUNTED]
  t:await(
    "a long SELECT ends",
    function() return not t.has_selects or t.counts[COUNTED] ~= before end
  )
end

return M
