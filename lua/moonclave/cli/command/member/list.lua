local printer = require "moonclave.base.printer"
local view = require "moonclave.cli.shell.view"

local KEPT_PIN = "\n%s will be pinned as a %s if it joins again (`%s member unpin %s`)"

return {
  summary = "list the members",
  usage = "[flags]",
  help = [[
Prints a row for each member, as the leader sees it. `match` is the last log index that the member
has stored, `lag` is the number of entries that it is behind, and `contact` is the time since the
leader last heard from it. These columns appear only if a member has a value for them:

  unapplied  The entries that the member has yet to apply, if it is more than an election timeout
             behind the leader.
  zone       The member's label `zone`.
  pin        The role that an operator has pinned with `member promote`, `demote` or `set-voters`.
  drained    The member is drained for maintenance.
  wanted     The role that the member should get, if it has another one now.
  labels     The member's other labels.

The membership policy's reasons for the roles follow below the table. So do a pause, and the pins of
replaced nodes that have not yet joined again.

  moonclave member list
]],
  connects = true,
  run = function(_, cluster)
    local members = cluster:members()
    local text = view.members(members)
    local status = cluster:ask_leader("status", true)
    for _, id in ipairs(printer.sorted_keys(status.kept_pins or {})) do
      text = text .. KEPT_PIN:format(id, status.kept_pins[id], arg[0], id)
    end
    if status.policy.paused then
      text = ("%s\nthe membership policy is paused (`%s member resume`)"):format(text, arg[0])
    end
    return members, text
  end,
}
