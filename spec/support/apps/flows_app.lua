-- The fsm.lua of an app whose workflows wait, branch and get suspended, for the specs of the
-- dashboard and the REPL.
return [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
function flows.define.trip(flow, trip)
  flow:all { function() return flow:call("hotel", trip) end,
    function() flow:sleep(86400000) end }
end
function flows.define.ask(flow)
  flow:now()
  local answer = flow:wait("answer") -- <img src=//evil.test/line>
  return answer.text:upper()
end
function flows.define.survey(flow)
  flow:map("ask", { 1, 2, 3 }, { concurrency = 2 })
end
function fsm.init()
  for i = 1, 60 do flows.start { id = ("a%02d"):format(i), name = "ask" } end
  return {}
end
return fsm
]]
