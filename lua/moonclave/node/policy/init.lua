-- The default membership policy, for everything that an app's policy.lua does not define. Every
-- node is admitted, and every stable learner votes.
local function admit() return true end

local function plan(view)
  local voters = {}
  for _, member in ipairs(view.members) do
    local is_stable = member.healthy and member.stable_ms >= view.settings.stable_ms
    if member.role == "voter" or is_stable then voters[#voters + 1] = member.id end
  end
  return { voters = voters }
end

return function() return { admit = admit, plan = plan } end
