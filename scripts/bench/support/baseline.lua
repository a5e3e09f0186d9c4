-- The program that some benchmarks compare with: a release, unless --against names another.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local uv = require "luv"

local M = {}
local built = uv.fs_realpath(cluster.program)
local release

-- Selects the release with this version, and returns a row for kit.options.
function M.option(version)
  for _, recorded in ipairs(releases.list()) do
    if recorded.version == version then release = recorded end
  end
  return { "against", "", "the program to compare with, instead of release " .. release.version }
end

-- Builds the release if `options.against` is empty, and stores its path there. Returns the title of
-- the other program.
function M.choose(options)
  if options.against ~= "" then return "the other" end
  if cluster.program ~= built then
    kit.reject "--program needs --against, with a program that was built in the same way"
  end
  kit.say("building release %s, unless an earlier run has done so ...", release.version)
  options.against = programs.of_commit(release.commit)
  return release.version
end

return M
