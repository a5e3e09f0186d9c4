-- Completes the host's view of the cluster (src/node/host/members/policy_view.c) for the functions
-- of a policy. The simulator gives the same view to the conditions in an app's sim.lua.
--
-- Reading an unknown field raises an error. A misspelled `member.helthy` would otherwise be nil,
-- and make every member look unhealthy.
local error, ipairs, setmetatable, tostring, type = error, ipairs, setmetatable, tostring, type
local OPTIONAL = { zone = true, pin = true, rtt_ms = true } -- fields of a member

-- Returns a metatable that rejects all absent fields except those in the set `optional`.
local function strict(what, optional, on_unknown)
  return {
    __index = function(_, name)
      if not optional[name] then
        if on_unknown then on_unknown() end
        error(("%s has no field `%s`"):format(what, tostring(name)), 2)
      end
    end,
  }
end

local function complete_member(member, metatable)
  member.zone = member.labels.zone
  member.leaving, member.wiped = member.leaving or false, member.wiped or false
  return setmetatable(member, metatable)
end

-- Changes the view in place. Returns it, and the node that asks to join if there is one.
-- The optional function `on_unknown` is called before an unknown field raises its error.
return function(view, on_unknown)
  if type(view) ~= "table" or type(view.members) ~= "table" then
    error("the view has no members", 0)
  end
  local candidate, of_member = view.candidate, strict("a member", OPTIONAL, on_unknown)
  view.voters, view.learners, view.candidate = {}, {}, nil
  for _, member in ipairs(view.members) do
    local list = member.role == "learner" and view.learners or view.voters
    list[#list + 1] = complete_member(member, of_member)
  end
  setmetatable(view.settings, strict("view.settings", {}, on_unknown))
  setmetatable(view, strict("the view", {}, on_unknown))
  return view, candidate and complete_member(candidate, of_member)
end
