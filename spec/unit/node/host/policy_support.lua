-- Helpers for the specs of the membership policy.
local base = require "native.base"
local members = require "unit.node.host.members_support"
local merged = require "support.merged"
local world = require "unit.node.host.world"

local M = {}

-- Returns the plan that changes nothing.
function M.keep(view)
  local voters = {}
  for _, member in ipairs(view.members) do
    if member.role == "voter" then voters[#voters + 1] = member.id end
  end
  return { voters = voters }
end

-- Returns a cluster that n1 leads, and a table `says` that controls its policy. says.plan is a
-- plan, a function of the view that returns one, false for no answer, or the text of an error. By
-- default the plan changes nothing. says.admit is the answer to an admission, or the text of an
-- error. says.views collects the views of the reviews, says.view is the last of them, and says.case
-- is the view of the last admission. options.n2 has settings for that node alone.
function M.cluster(options)
  local says = { plan = M.keep, admit = true, views = {} }
  options = merged({ nodes = 3 }, options)
  options.settings =
    merged({ policy_interval_ms = 100, policy_voters_min = 1 }, options.settings)
  function options.policy(view)
    local answer = says.admit
    if view.candidate then
      says.case = view
    else
      says.view, says.views[#says.views + 1], answer = view, view, says.plan
    end
    if type(answer) == "string" then return nil, answer end
    if type(answer) == "function" then return answer(view) end
    return answer
  end
  local w = world.new(options)
  if options.n2 then w.n2.options.settings = options.n2 end
  w:bootstrap()
  w:elect "n1"
  w:advance(150)
  return w, says
end

-- Returns an answer to an admission that rejects the node.
function M.rejects(reason)
  return function() return base.pack(reason) end
end

-- Advances time until the policy gets its next view, and returns that view.
function M.next_view(w, says)
  local before = #says.views
  for _ = 1, 100 do
    w:advance(50)
    if #says.views > before then return says.views[before + 1] end
  end
  error("no view", 2)
end

-- Carries out an operator's request at n1.
function M.order(w, action, arguments)
  local code, body = members.done(w, w.n1, w.n1:admin(action, arguments))
  assert(code == "ok", body.message)
end

-- Fires one node's timer until it is the leader, and returns before it has run another event loop
-- iteration or sent anything in its term. `meanwhile`, if given, is called after each request for
-- votes.
function M.elect_at_once(w, id, meanwhile)
  local node = w[id]
  for _ = 1, 50 do
    node:fire_timer()
    for _ = 1, 3 do
      node:iterate()
      if meanwhile then meanwhile() end
      node:flush()
      node:iterate()
      w:deliver_all(function(p) return p.to ~= id end)
      for _, other in ipairs(w.nodes) do
        if other ~= node then other:persist() end
      end
      w:deliver_all(function(p) return p.to == id end)
      if node.host:is_leader() then return end
    end
  end
  error(id .. " is not elected", 2)
end

function M.status(node) return node.host:status().policy end

return M
