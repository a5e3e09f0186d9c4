local flags = require "moonclave.cli.shell.flags"
local view = require "moonclave.cli.shell.view"

return {
  summary = "list the members, or replace the voters",
  usage = "[set ID ID ...] [flags]",
  help = [[
Prints a row for each member, as the leader sees it. `members set` makes exactly the named nodes the voters, in one
step (joint consensus): learners among them are promoted, voters that are not named are removed.

  moonclave members
  moonclave members set n1 n4 n5
]],
  connects = true,
  arguments = { "set", "ID..." },
  flags = {
    { "yes", "do not ask for confirmation; --json needs it" },
    { "force", "set: even if a learner has not caught up, or no majority of responding voters would be left" },
  },
  check = function(options)
    if options[1] and not (options[1] == "set" and options[2]) then
      flags.usage('"%s": only `members set ID ID ...` takes arguments', options[1])
    end
  end,
  run = function(options, cluster)
    if options[1] then cluster:set_voters({ table.unpack(options, 2) }, options) end
    local members = cluster:members()
    return members, view.members(members)
  end,
}
