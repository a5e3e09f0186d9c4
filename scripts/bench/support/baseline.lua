-- The program that some benchmarks compare with: a release, unless --against names another.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local programs = require "support.upgrades.programs"
local releases = require "support.releases"
local uv = require "luv"

local M = {}
local RELEASE, built = releases.list(true)[1], uv.fs_realpath(cluster.program)

-- A row for kit.options.
M.OPTION =
  { "against", "", "the program to compare with, instead of release " .. RELEASE.version }

-- Builds the release if `options.against` is empty, and stores its path there. Returns the title of
-- the other program.
function M.choose(options)
  if options.against ~= "" then return "the other" end
  if cluster.program ~= built then
    kit.reject "--program needs --against, with a program that was built in the same way"
  end
  kit.say("building release %s, unless an earlier run has done so ...", RELEASE.version)
  options.against = programs.of_commit(RELEASE.commit)
  return RELEASE.version
end

return M
