-- The programs of examples/workers, on real nodes. `scripts/deps --all` installs their languages.
local cluster = require "support.cluster"
local shell = require "support.shell"
local shop = require "support.workloads.shop"

local function serve_orders(name)
  -- The app is started without api.lua, so that only the external worker runs actions.
  local app <close> = shell.folder()
  shell.must("cp examples/orders/fsm.lua examples/orders/payouts.lua '%s'", app.path)
  local c <close> = cluster.new { nodes = 1, app = app.path }
  local s <close> = shop.open(c)
  c:start()
  s:stock(1000)
  s:hire(name, "n1")
  for number = 1, 20 do
    s:order(number)
  end
  cluster.eventually("all orders have ended", function() return s:is_quiet() end)
  -- Lua cannot handle signals.
  assert.equal(name == "Lua" and 128 + 15 or 0, s:dismiss(name, "sigterm"))
  assert.is_true(s.requests[name] >= 21)
  s:audit(20)
end

describe("the workers in Lua, Python and Node #extra", function()
  cluster.it("each charge, refund and retry", function()
    cluster.all {
      function() serve_orders "Lua" end,
      function() serve_orders "Python" end,
      function() serve_orders "Node" end,
    }
  end)
end)

describe("the worker in Lua #extra", function()
  it("rejects an https URL, whose certificate it would not verify", function()
    local _, text = shell.run "PAY_URL=https://127.0.0.1:1 lua5.4 examples/workers/worker.lua"
    assert.matches("PAY_URL must begin with http://", text, 1, true)
  end)
end)
