return {
  summary = "print the version",
  usage = "",
  help = [[
Prints the version of this program, and the commit that it was built from.

  moonclave version
]],
  run = function()
    local version, commit =
      require "moonclave.channel".version, require "moonclave.library".commit
    return nil, ("moonclave %s (commit %s)"):format(version, commit)
  end,
}
