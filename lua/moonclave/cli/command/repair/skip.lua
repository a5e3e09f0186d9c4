-- A skip is safe only if no member has ever applied the entry, and none still can. This command
-- therefore proposes it only after every member has agreed to halt before the entry, in one round
-- of requests. src/node/host/entries/skip.c has the members' side.
local check_release = require "moonclave.cli.cluster".check_release
local errors = require "moonclave.base.errors"
local flags = require "moonclave.cli.shell.flags"
local prompt = require "moonclave.base.prompt"

local fail = errors.fail

local RESPONSE_S = 3.0 -- how long to wait for the response of one member
local PAUSE_S = 0.2 -- between two rounds
local CANCEL_S = 10.0 -- how long to wait for members that must be told to continue

-- The errors of a member that may respond to the next request.
local TEMPORARY =
  { overloaded = true, shutting_down = true, timeout = true, unavailable = true }

local FORCE_LOSES = "If a member has applied the entry, its client may have been told that it "
  .. "succeeded. That write is then lost, and later commands may have other results than they had"
-- The nodes may still be replaying their logs when this command ends, so it cannot list the timers.
local TIMERS_WAIT = "Timers that were due at that entry have not run, including any that end the "
  .. "leases of locks and jobs.\nTheir work waits until you retry them: "
  .. "`moonclave failures` lists them."

-- ---- asking the members ----

-- Sends the action `halt` to a member. Returns its result, or a table with one of these texts:
--   refusal   why the member will never agree
--   absence   why the member has not responded
local function ask(cluster, member, arguments)
  local where = { address = member.current_address or member.address, timeout = RESPONSE_S }
  local status, err = cluster.client:rpc("status", nil, where)
  if not status then return { absence = "it cannot be asked: " .. err.message } end
  if status.id ~= member.id then return { absence = "another node has its address" } end
  check_release(status)

  local result
  result, err = cluster.client:admin("halt", arguments, where)
  if result then return result end
  if err.code == "conflict" then return { refusal = err.message } end
  if not TEMPORARY[err.code] then error(errors.of(err), 0) end
  return { absence = "it cannot be asked: " .. err.message }
end

-- Returns the responses of all members, each with its `id`.
local function ask_all(cluster, members, arguments_for)
  local responses = {}
  for i, member in ipairs(members) do
    responses[i] = ask(cluster, member, arguments_for(member))
    responses[i].id = member.id
  end
  return responses
end

local function any(responses, key)
  for _, response in ipairs(responses) do
    if response[key] then return response end
  end
end

-- Lets the members that have agreed to halt continue. Some of them may be restarting. `health`
-- reports any member that is not reached in time.
local function cancel(cluster, members, index)
  local deadline = prompt.clock() + CANCEL_S
  repeat
    local absent = {}
    for _, member in ipairs(members) do
      local response = ask(cluster, member, { index = index, cancel = true })
      if response.absence then absent[#absent + 1] = member end
    end
    members = absent
    if members[1] then cluster.sleep(PAUSE_S) end
  until not members[1] or prompt.clock() > deadline
end

-- Raises an error for a member's refusal, after letting these members continue.
local function fail_refused(cluster, members, index, response)
  cancel(cluster, members, index)
  fail(
    "conflict",
    "entry %d is not skipped, because %s refuses: %s. Let the other nodes finish the entry too. "
      .. "Restart those that have crashed on it gracefully, with more memory if they lacked it",
    index,
    response.id,
    response.refusal
  )
end

-- ---- before any member halts ----

-- Raises an error if the entry should not be skipped. Otherwise returns a line for each member that
-- needs --force, and the set of those members.
local function review(cluster, members, responses, index, force)
  local refusing = any(responses, "refusal")
  -- Members may still be halted by an earlier run of this command.
  if refusing then
    fail_refused(cluster, any(responses, "halts") and members or {}, index, refusing)
  end
  if not any(responses, "halts") and not any(responses, "running") then
    local absent = any(responses, "absence")
    fail(
      "conflict",
      "not done: no member has halted before entry %d, or has been running it for five seconds. "
        .. "`moonclave health` names the entry that holds up a node%s",
      index,
      absent and (".\n  %s: %s"):format(absent.id, absent.absence) or ""
    )
  end

  local lines, forced = {}, {}
  for _, response in ipairs(responses) do
    local doubt = response.absence or response.risk
    if doubt then
      lines[#lines + 1], forced[response.id] = ("  %s: %s"):format(response.id, doubt), true
    end
  end
  if lines[1] and not force then
    fail(
      any(responses, "absence") and "unavailable" or "conflict",
      "not done: it is not certain that no member has applied entry %d.\n%s\n"
        .. "Start any member that is down, and restart a halted one gracefully to let it try the "
        .. "entry again. If that cannot help, add --force. %s",
      index,
      table.concat(lines, "\n"),
      FORCE_LOSES
    )
  end
  return lines, forced
end

local function confirm(cluster, index)
  cluster:confirm(
    (
      "entry %d will never be applied on any node (`%s inspect log DATA --from %d --to %d` shows "
      .. "it on a stopped node). Nodes that are running it will exit, and must be started again"
    ):format(index, arg[0], index, index)
  )
end

-- ---- halting and skipping ----

-- Asks every member of the configuration in `status` to halt, and has the entry skipped if all
-- agree. Returns true, or false and the reason why another round is needed.
local function try_round(cluster, status, index, forced)
  local function arguments_for(member) return { index = index, force = forced[member.id] } end
  local responses = ask_all(cluster, status.configuration, arguments_for)
  if any(responses, "skipped") then return true end

  for _, response in ipairs(responses) do
    response.obstacle = not forced[response.id] and response.absence
  end
  local refusing, hindered = any(responses, "refusal"), any(responses, "obstacle")
  if refusing then fail_refused(cluster, status.configuration, index, refusing) end
  if hindered then return false, ("%s: %s"):format(hindered.id, hindered.obstacle) end

  -- `expected` fails if the members that have agreed are no longer those of the cluster.
  local arguments = { index = index, expected = status.configuration_index }
  local result, err = cluster.client:admin("skip", arguments, { timeout = RESPONSE_S })
  return result ~= nil, err and err.message
end

local function halt_and_skip(cluster, status, index, forced)
  local deadline = prompt.clock() + cluster:left()
  while true do
    local is_skipped, reason = try_round(cluster, status, index, forced)
    if is_skipped then return cluster:wait_text(nil) end
    if prompt.clock() > deadline then
      cluster:wait_text(nil)
      fail(
        "timeout",
        "entry %d may not be skipped yet (%s). Start the nodes that have exited, and repeat this "
          .. "command. To run the entry after all, restart the halted nodes gracefully",
        index,
        reason
      )
    end

    cluster:wait_text "waiting for all members to halt: start those that have exited"
    cluster.sleep(PAUSE_S)
    local newer = cluster.client:rpc("status", nil, { timeout = PAUSE_S })
    if newer and newer.configuration_index > status.configuration_index then status = newer end
  end
end

local function run(options, cluster)
  local index = options.index
  local function dry_run() return { index = index, dry_run = true } end
  local status = cluster:ask_leader("status", true)
  local members = status.configuration
  local responses = ask_all(cluster, members, dry_run)

  if not any(responses, "skipped") then
    local lines, forced = review(cluster, members, responses, index, options.force)
    if lines[1] then
      io.stderr:write("--force ignores:\n", table.concat(lines, "\n"), "\n", FORCE_LOSES, ".\n")
    end
    if not options.yes then
      confirm(cluster, index)
      -- The entry may have ended while the question was open.
      review(cluster, members, ask_all(cluster, members, dry_run), index, options.force)
    end
    halt_and_skip(cluster, status, index, forced)
  end

  return { skipped = index }, ("entry %d is skipped\n%s"):format(index, TIMERS_WAIT)
end

return {
  summary = "skip an entry that does not end, or that crashes every node",
  usage = "INDEX [--addr HOST:PORT] [--force] [flags]",
  help = [[
Every node applies the same entries in the same order, so one entry that does not end, or that
crashes the nodes, stops the whole cluster. `moonclave health` names such an entry. First stop any
client that keeps sending the command, or revoke its token. Otherwise the next copy blocks the
cluster again.

A skipped entry fails with command_failed on all nodes, and does not change the state. Timers that
are due at that entry end, including periodic ones, until you retry them with `moonclave failures`.

This command asks every member to halt before the entry. Nodes that are running the entry exit, and
the command waits until you or their supervisor have started them again. If any member has ever
applied the entry, nothing is skipped. However, a member can forget what it applied in the last half
minute before a power loss, so let nodes finish their replay after one.

Run `moonclave snapshot` after a skip, so that new members never receive the entry.

After a skipped deploy, or step of a fill or an index, you have a minute to deploy a corrected app.

--force is needed if a member does not respond, was removed, or has applied the entry earlier and
now crashes on it. It can lose an acknowledged write, and change the results of later commands.

  moonclave repair skip 4711 --addr 127.0.0.1:5001
]],
  connects = true,
  arguments = { "INDEX" },
  needs = 1,
  flags = {
    { "force", "even if a member may have applied the entry" },
    { "json", "print the result as JSON; needs --yes" },
    { "yes", "do not ask for confirmation" },
  },
  check = function(options)
    options.index = options[1]:find "^%d+$" and math.tointeger(tonumber(options[1]))
    if not options.index or options.index == 0 then
      flags.usage("%s: INDEX is an entry's index: a number, at least 1", options[1])
    end
  end,
  run = run,
}
