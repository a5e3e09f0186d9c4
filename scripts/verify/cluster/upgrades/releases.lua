-- Finds the releases that a cluster goes through, and builds those whose programs are not given.
local cluster = require "support.cluster"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

---@param program string
---@return string
local function version_of(program)
  return shell.must("%s version", shell.quote(program)):match "^moonclave (%S+)"
end

---Returns the release `from`, the newest release of each higher level, and this program. Each is a
---{ version, level, program }, and only the recorded ones have a `commit`.
---@param from string a version, or "" for the previous release
---@param given string paths of built releases, separated by commas
---@return table[]
return function(from, given)
  local level = require("moonclave.channel").level_max
  local this =
    { version = version_of(cluster.program), level = level, program = cluster.program }
  local built = {}
  for program in given:gmatch "[^,]+" do
    built[version_of(program)] = program
  end

  local chain = {}
  for _, release in ipairs(releases.list()) do
    if release.version == this.version then
      local advice = "this program is still called %s: build it with `make VERSION=X.Y.Z`"
      assert(release.level == level, advice:format(this.version))
    elseif from == "" or release.version == from then
      chain = { release }
    elseif chain[1] and release.level > chain[1].level and release.level < level then
      chain[release.level - chain[1].level + 1] = release
    end
  end
  assert(chain[1], "no earlier release is recorded as " .. from)

  for _, release in ipairs(chain) do
    release.program = built[release.version] or programs.of_commit(release.commit)
    built[release.version] = nil
  end
  assert(not next(built), ("the run does not need the program of %s"):format((next(built))))
  table.insert(chain, this)
  return chain
end
