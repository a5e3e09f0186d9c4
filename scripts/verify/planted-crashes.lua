-- Plants a crash on each line of the commands of five apps (spec/support/planted_crashes.lua). The
-- dry run of a deploy must stop 80% of those on lines that the traffic ran, and must not claim to
-- have tested a command that cannot succeed.
-- Usage: scripts/verify/planted-crashes [PROGRAM COMMIT], for a release with its own apps.
local cluster = require "support.cluster"
local planted = require "support.planted_crashes"
local shell = require "support.shell"

local program, commit = arg[1], arg[2]
assert(not program or commit, "usage: scripts/verify/planted-crashes [PROGRAM COMMIT]")
cluster.program = program or cluster.program

local ran, missed, commands, claimed = 0, 0, 0, 0
for _, app in ipairs(planted.APPS) do
  local text = commit and shell.must("git show %s", shell.quote(commit .. ":" .. app.path))
    or shell.read(app.path)
  cluster.run(function()
    local result = planted.measure(app, text)
    local summary = "%s: %d lines, %d ran, %d of those stopped"
    print(summary:format(app.path, result.planted, result.ran, result.ran - #result.missed))
    for _, line in ipairs(result.missed) do
      print("  missed:  " .. line:match "%S.*")
    end
    for _, name in ipairs(result.claimed) do
      print("  claimed: " .. name)
    end
    ran, missed = ran + result.ran, missed + #result.missed
    commands, claimed = commands + result.commands, claimed + #result.claimed
  end)
end
local share = 100 * (ran - missed) / ran
print(("stopped %d of %d crashes on lines that ran: %.0f%%"):format(ran - missed, ran, share))
print(("claimed %d of %d commands that could not succeed"):format(claimed, commands))
os.exit(share >= 80 and claimed == 0)
