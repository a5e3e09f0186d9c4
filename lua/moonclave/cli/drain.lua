-- Drains a member or a zone, and waits until it may be stopped. The leader judges that (the admin
-- action `drained`). The forecast only says whether a vote is still going to move.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local forecasts = require "moonclave.cli.forecast"
local trim = require "moonclave.base.format".trim

local M = {}

local POLL_S = 0.2
local VERDICT_S = 2.0 -- how long to wait for one response of the leader

local function name_of(target) return target.id or "zone " .. target.zone end

local function is_in(target, member)
  return member.id == target.id or target.zone ~= nil and member.labels.zone == target.zone
end

local function list(members) return table.concat(collections.pluck(members, "id"), ", ") end

-- The leader rejects a drain if no spare could take a vote, but it does not know whether the policy
-- would use the spares.
local function check_policy_follows(forecast, target)
  local function suppose(member) member.drained = member.drained or is_in(target, member) end
  if not forecast:update(suppose) or forecast.idle then return end

  local kept, spares, voters, remaining = {}, {}, 0, 0
  for _, member in ipairs(forecast.members) do
    local stays = member.healthy and not (member.drained or member.leaving)
    if member.wanted == "voter" then
      voters, remaining = voters + 1, remaining + (stays and 1 or 0)
      if member.drained then kept[#kept + 1] = member end
    elseif stays and not member.pin then
      spares[#spares + 1] = member
    end
  end
  if remaining > voters // 2 or not (kept[1] and spares[1]) then return end

  local text = (
    "nothing was changed: only %d of %d voters would remain, because the policy would keep the "
    .. "vote of %s, and give none to %s"
  ):format(remaining, voters, list(kept), list(spares))
  fail("membership_denied", "%s", forecasts.with_reason(text, spares[1]))
end

local function state_of(forecast, member)
  if member.role == "learner" then return member.id .. " does not vote" end
  if member.leader then return member.id .. " still votes and leads" end
  if member.keeps_vote then
    return ("%s keeps its vote, because %s"):format(member.id, member.obstacle)
  end
  if member.wanted ~= "voter" then return member.id .. " has not lost its vote yet" end
  if forecast.idle then
    return ("%s keeps its vote, because the policy %s"):format(member.id, forecast.idle)
  end
  return forecasts.with_reason(member.id .. " keeps its vote by the policy's plan", member)
end

-- Returns a line for each of the target's members, and whether a vote is still going to move.
local function describe(forecast, target)
  local lines, moves = {}, false
  for _, member in ipairs(forecast.members) do
    if is_in(target, member) then
      if not member.drained then
        fail("conflict", "%s was undrained meanwhile: do not stop it", member.id)
      end
      lines[#lines + 1] = state_of(forecast, member)
      moves = moves
        or member.role == "voter" and member.wanted ~= "voter" and not member.keeps_vote
    end
  end
  return lines, moves
end

-- Returns why the drained members may not be stopped yet, or nil if they may.
local function find_obstacle(cluster, index)
  local verdict = cluster.client:admin("drained", nil, cluster:where(VERDICT_S))
  if not verdict or verdict.index < index then return "no leader confirms the drain" end
  return not verdict.safe and verdict.reason or nil
end

local function fail_in_time(forecast, target, obstacle, lines)
  local stuck = forecast.status.stuck_reason or ""
  if stuck ~= "" then lines[#lines + 1] = "the policy's plan is stuck: " .. stuck end
  local verdict = obstacle and "Do not stop it: " .. obstacle
    or "A majority would remain without it"
  table.insert(lines, 1, verdict)
  fail(
    "timeout",
    "%s is marked as drained, but the drain has not finished in time. %s\n"
      .. "Repeat the command to wait longer, or end the drain with `moonclave member undrain %s`",
    name_of(target),
    table.concat(lines, "\n"),
    target.id or "--zone " .. target.zone
  )
end

---Drains `target`, which has an `id` or a `zone`. Returns the response of the admin action and a
---text, or raises an error that says in which state the members are.
function M.run(cluster, target)
  target = { id = target.id, zone = target.zone and trim(target.zone) }
  local forecast = forecasts.new(cluster)
  check_policy_follows(forecast, target)
  local response = cluster:admin("drain", target)

  local deadline = channel.clock() + cluster:left()
  local _ <close> = setmetatable({}, { __close = function() cluster:wait_text(nil) end })
  while true do
    local lines, moves, obstacle = {}, false, find_obstacle(cluster, response.index)
    if forecast:update() then
      lines, moves = describe(forecast, target)
    else
      obstacle = obstacle or "there is no leader"
    end

    if not (obstacle or moves) then
      table.insert(lines, 1, name_of(target) .. " is drained, and may be stopped")
      return response, table.concat(collections.append(lines, forecast:changes {}), "\n")
    end

    if channel.clock() > deadline then fail_in_time(forecast, target, obstacle, lines) end
    cluster:wait_text(obstacle or "waiting for the policy to move the votes")
    cluster.sleep(POLL_S)
  end
end

return M
