-- Each action behaves as its input says, so that bad calls can also go to the healthy action.
-- luacheck: read globals sleep
local KINDS = {
  work = function(input) sleep(input.ms) end,
  hang = function() sleep(86400000) end,
  block = function()
    os.execute "sleep 6"
    error "the program has failed"
  end,
  fail = function() error "the service is down" end,
}

local api = { actions = {}, routes = {} }

for name in pairs(KINDS) do
  api.actions[name] = function(input)
    KINDS[input.kind](input)
    return true
  end
end

api.routes["GET /ping"] = function() return 200, "pong" end

return api
