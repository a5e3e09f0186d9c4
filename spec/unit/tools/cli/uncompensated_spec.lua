-- The finding of `moonclave check` about a call that states no compensation. In each app, a line
-- that ends with the comment `--!` must be reported, and no other line.
local analyser = require "moonclave.cli.check.analyser"
local fsm = require "moonclave.fsmcore"

local HEAD = 'local fsm = require "moonclave.fsm" { version = 1 } '
local USE = 'local flows = fsm.use("flows", require "moonclave.workflows") '

local function check(source, use)
  local files = { ["fsm.lua"] = HEAD .. (use or USE) .. source .. "\nreturn fsm" }
  local machine = fsm.new()
  local code, problem = machine:load(fsm.bundle(files), {}, { index = 1, term = 1 })
  assert.equal("ok", code, problem)

  local expected, found, number = {}, {}, 0
  for line in source:gmatch "([^\n]*)\n?" do
    number = number + 1
    expected[#expected + 1] = line:find "%-%-!$" and number or nil
  end
  for i, one in ipairs(analyser.apply({ machine = machine, files = files }, "compensations")) do
    found[i] = one.line
  end
  assert.same(expected, found)
end

describe("the rule about compensations", function()
  it(
    "reports a call without the option, however it is written",
    function()
      check [[
      local RETRIES = { attempts = 3 }
      local PRICES = { call = 5 }
      local function helper(f, order) return f:call("mail", order) end --!
      function flows.define.main(flow, order)
        flow:call "mail" --!
        local id = flow:call("mail", tostring(order)) --!
        flow:call("mail", order, { attempts = 1 }) --!
        flow:call("mail", order, RETRIES) --!
        flow:call(order.action, order, nil) --!
        flow:call("mail", order, { compensation = nil }) --!
        flow:call("mail", { compensation = false }) --!
        moonclave.try(flow.call, flow, "mail", order) --!
        xpcall(flow.call, tostring, flow, "mail", order) --!
        flow.call(flow, "mail") --!
        flow:first { function() return flow:call("mail", id) end } --!
        flow:add_compensation("undo", order)
      end]]
    end
  )

  it(
    "accepts a call that states it, or whose options the source does not show",
    function()
      check [[
      local HARMLESS = { compensation = false }
      local function step(flow, ...) return flow:call(...) end
      local function with(flow, name, options) return flow:call(name, {}, options) end
      function flows.define.main(flow, order)
        flow:call("mail", order, HARMLESS)
        flow:call("mail", table.unpack { order, HARMLESS })
        flow:call("charge", order, { compensation = "refund", attempts = 3 })
        flow:call("charge", order, { ["compensation"] = { name = "refund" } })
        moonclave.try(flow.call, flow, "mail", order, { compensation = false })
        local options = { attempts = 1 }
        options.compensation = "refund"
        flow:call("charge", order, options)
        local booking = flow:call("book", order)
        flow:add_compensation("unbook", booking)
        flow:call("transfer", order, { irreversible = true })
        flow:call("transfer", order) -- check: ignore
        -- flow:call "mail"
      end]]
    end
  )

  it("leaves the app's own method `call` alone", function()
    check [[
      local Breaker = {}
      function Breaker:call(f) return f() end
      function flows.define.main(flow)
        Breaker:call(print)
        flow:call "mail" --!
      end]]
    check('function fsm.commands.run(_, object) return object:call "x" end', "")
  end)
end)
