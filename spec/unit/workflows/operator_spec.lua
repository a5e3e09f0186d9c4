-- What an operator's retries and dismissals do to workflows, and what a deploy leaves to them.
local workflows = require "support.workflows"

local function listed(app) return assert(app:query("$failures", { kind = "flows" })).items end

local function operate(app, action, id)
  local reply = app:must("$failures." .. action, { kind = "flows", id = id })
  app:pass()
  return reply
end

local function settle(app)
  for _ = 1, 30 do
    app:pass()
  end
end

describe("the dry run of a dismissal", function()
  local BILLS = [[
    function flows.define.invoice(flow, n)
      if n == 3 then flow:command "typo" end
      flow:add_compensation("note", { text = "refund" })
    end
    function flows.define.region(flow) return flow:map("invoice", { 1, 2, 3, 4, 5 }) end
    function flows.define.main(flow) return flow:child("region", nil, { id = "north" }) end]]

  local function preview(app, asked)
    asked.kind, asked.dry_run = "flows", true
    return app:command("$failures.dismiss", asked)
  end

  it("names every ancestor that the failure of a child reaches, and changes nothing", function()
    local app = workflows.new(BILLS)
    app:start "w"
    settle(app)
    local id = listed(app)[1].id
    local expected = {
      { id = id, name = "invoice", children = 0 },
      { id = "north", name = "region", children = 5 },
      { id = "w", name = "main", children = 1 },
    }
    assert.same(expected, preview(app, { id = id }).compensates)
    assert.same(expected, preview(app, { all = true }).compensates)
    settle(app)
    assert.same({ "suspended", "" }, { app:get(id).status, app:notes() })
    assert.same(expected, operate(app, "dismiss", id).compensates)
    settle(app)
    assert.same(
      { "failed", "refund refund refund refund" },
      { app:get("w").status, app:notes() }
    )
  end)

  it("names a shared parent once", function()
    local app = workflows.new((BILLS:gsub("n == 3", "n >= 3")))
    app:must("flows.start", { id = "north", name = "region" })
    settle(app)
    local reply = preview(app, { all = true })
    assert.same({ 3, 4 }, { reply.count, #reply.compensates })
  end)
end)
