-- Views for membership policies, written as short texts, and the plans that a policy makes of them.
local base = require "native.base"
local merged = require "support.merged"
local policyvm = require "native.policyvm"

local M = {}

local SETTINGS = { dead_ms = 86400000, stable_ms = 10000, voters_min = 3 }

local function member_of(id, marks)
  local function has(mark) return marks:find(mark, 1, true) ~= nil end
  local silent_ms = has "!" and SETTINGS.dead_ms
    or has "-" and SETTINGS.stable_ms
    or has "w" and 1000
  return {
    id = id,
    address = "127.0.0.1:5001",
    role = has "?" and "learner" or "voter",
    leader = has "*",
    healthy = not (silent_ms or has "f"),
    fitness = has "u" and "halted" or "fit",
    stable_ms = (silent_ms or has "~" or has "f") and 0 or 1000000,
    silent_ms = silent_ms or 0,
    unhealthy_ms = has "f" and SETTINGS.stable_ms or 0,
    lag = 0,
    load = 0,
    leaving = has ">",
    wiped = has "w",
    drained = has "d",
    pin = has "V" and "voter" or has "L" and "learner" or nil,
    labels = base.object {
      zone = id:match "^%a%f[%d]",
      role = has "r" and "replica" or has "t" and "tiebreaker" or nil,
    },
  }
end

-- Builds a view from a text such as "a1* b1 c1:- c2:?". A letter before an id's number is the
-- member's zone. The marks, which may follow a colon, are:
--
--   *  leader       ?  learner        ~  not yet stable   -  silent      !  dead
--   >  leaving      w  wiped          d  drained          u  unfit       f  unhealthy for long
--   V  pinned voter L  pinned learner r  role=replica     t  role=tiebreaker
function M.view(text, settings)
  local view =
    { members = {}, settings = merged(SETTINGS, settings), term = 3, time = 43200000 }
  local voters, healthy = 0, 0
  for id, marks in text:gmatch "([%a-]*%d+)(%S*)" do
    local member = member_of(id, marks)
    table.insert(view.members, member)
    if member.leader then view.leader = id end
    if member.role == "voter" then
      voters, healthy = voters + 1, healthy + (member.healthy and 1 or 0)
    end
  end
  view.quorum = voters // 2 + 1
  view.tolerance = healthy - view.quorum
  return view
end

-- Returns a function that gives a view to this policy.lua in the leader's VM, and returns the
-- answer.
function M.policy(source)
  local vm = policyvm.new()
  local files = base.object { ["fsm.lua"] = "", ["policy.lua"] = source }
  local loaded, _, why = vm:load(base.pack { version = 1, hash = 0, files = files })
  assert(loaded, why)
  return function(view)
    local bytes, _, problem = vm:decide(base.pack(view))
    return (base.unpack(assert(bytes, problem)))
  end
end

-- Returns a plan as a text such as "a1 b1 c2, leader a1, remove c1".
function M.words(plan)
  local parts = { table.concat(plan.voters, " ") }
  if plan.leader then table.insert(parts, "leader " .. plan.leader) end
  if plan.remove and plan.remove[1] then
    table.insert(parts, "remove " .. table.concat(plan.remove, " "))
  end
  return table.concat(parts, ", ")
end

return M
