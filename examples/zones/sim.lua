-- Tells `moonclave sim` which nodes join, and what the membership policy must achieve. The
-- invariants are checked a minute after an event, and again after days. An operator's pins and
-- drains take precedence over the policy, so the invariants allow for them.
local invariants = {}

local function has_orders(view)
  for _, member in ipairs(view.members) do
    if member.pin or member.drained then return true end
  end
  return false
end

function invariants.every_member_has_a_zone(view)
  for _, member in ipairs(view.members) do
    if not member.zone then return false, member.id .. " has no zone" end
  end
  return true
end

function invariants.replicas_do_not_vote(view)
  for _, voter in ipairs(view.voters) do
    -- After its pin is released, a replica votes for as long as the cluster cannot spare it.
    local is_needed = #view.voters <= view.settings.voters_min
    if voter.labels.role == "replica" and not (voter.pin or is_needed) then
      return false, voter.id .. " votes"
    end
  end
  return true
end

-- With healthy members in fewer than three zones, no policy can achieve this.
function invariants.survives_the_loss_of_a_zone(view)
  local votes, zones, working, largest = {}, 0, 0, 0
  for _, member in ipairs(view.members) do
    if member.healthy and member.labels.role ~= "replica" then
      if not votes[member.zone] then zones = zones + 1 end
      local vote = member.role == "voter" and 1 or 0
      votes[member.zone], working = (votes[member.zone] or 0) + vote, working + vote
      largest = math.max(largest, votes[member.zone])
    end
  end
  return zones < 3 or has_orders(view) or working - largest >= view.quorum,
    ("one zone has %d of %d working voters"):format(largest, working)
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
