-- Tells `moonclave sim` which nodes join, and what the membership policy must achieve. The
-- invariants are checked whenever the policy has had time to act.
local invariants = {}

function invariants.every_member_has_a_zone(view)
  for _, member in ipairs(view.members) do
    if not member.zone then return false, member.id .. " has no zone" end
  end
  return true
end

function invariants.replicas_do_not_vote(view)
  for _, voter in ipairs(view.voters) do
    if voter.labels.role == "replica" then return false, voter.id .. " votes" end
  end
  return true
end

function invariants.every_zone_votes(view)
  local votes = {}
  for _, voter in ipairs(view.voters) do
    if voter.healthy then votes[voter.zone] = true end
  end
  for _, learner in ipairs(view.learners) do
    if learner.healthy and learner.labels.role ~= "replica" and not votes[learner.zone] then
      return false,
        ("zone %s has no vote, although %s is healthy"):format(learner.zone, learner.id)
    end
  end
  return true
end

-- With voters in fewer than three zones, no policy can achieve this.
function invariants.survives_the_loss_of_a_zone(view)
  local votes, zones, largest = {}, 0, 0
  for _, voter in ipairs(view.voters) do
    if not voter.healthy then return true end
    if not votes[voter.zone] then zones = zones + 1 end
    votes[voter.zone] = (votes[voter.zone] or 0) + 1
    largest = math.max(largest, votes[voter.zone])
  end
  return zones < 3 or #view.voters - largest >= view.quorum,
    ("one zone has %d of %d votes"):format(largest, #view.voters)
end

function invariants.leader_is_at_home(view)
  local candidate
  for _, voter in ipairs(view.voters) do
    if voter.zone == "a" and voter.leader then return true end
    if voter.zone == "a" and voter.healthy then candidate = voter.id end
  end
  return candidate == nil, ("%s should lead"):format(candidate)
end

return {
  membership = {
    labels = { { zone = "a" }, { zone = "b" }, { zone = "c" } },
    join = function(random)
      return {
        zone = random:boolean(0.9) and random:choice { "a", "b", "c" } or nil,
        role = random:boolean(0.2) and "replica" or nil,
      }
    end,
    invariants = invariants,
  },
}
