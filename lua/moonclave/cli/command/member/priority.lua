local flags = require "moonclave.cli.shell.flags"

return {
  summary = "set which node should lead",
  usage = "ID NUMBER [flags]",
  help = [[
Sets a node's priority for becoming the leader. The cluster transfers leadership to the voter with
the highest priority, once that voter has caught up. All nodes start with priority 0, so by default
no node is preferred.

  moonclave member priority n2 10
]],
  connects = true,
  arguments = { "ID", "NUMBER" },
  needs = 2,
  check = function(options)
    options.priority = options[2]:find "^%d+$" and math.tointeger(tonumber(options[2]))
    if not options.priority or options.priority > 0xffffffff then
      flags.usage('"%s" is not a number from 0 to 4294967295', options[2])
    end
  end,
  run = function(options, cluster)
    return cluster:priority(options[1], options.priority),
      ("%s has priority %d"):format(options[1], options.priority)
  end,
}
