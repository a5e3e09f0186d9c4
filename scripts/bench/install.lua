-- Times `luarocks install` of the last commit and of release 1.0.0-rc2, each from a fresh copy of
-- its source into an empty tree. Changes that are not committed are not measured.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local RELEASE = releases.list()[1]
local options = kit.options {
  { "rounds", 1, "how often each commit is installed" },
  { "against", RELEASE.commit, "the commit to compare with" },
}
if not shell.has "luarocks" then kit.reject "luarocks is missing: install it first" end

-- The options and variables of `make bench` must not reach the build, and no cache may shorten it.
local INSTALL = 'env -i PATH="$PATH" HOME="$PWD" USER="$(id -un)" CCACHE_DISABLE=1 '
  .. "luarocks install --lua-version 5.4 --tree tree moonclave-scm-1.rockspec"

local function install(subject)
  local result
  cluster.in_folder(function(path)
    local folder = shell.quote(path)
    shell.must("git archive %s | tar -x -C %s", shell.quote(subject.commit), folder)

    local began = kit.now()
    local output = shell.must("cd %s && %s", folder, INSTALL)
    result = { seconds = kit.now() - began, output_kb = #output / 1000 }

    shell.must("%s/tree/bin/moonclave version", folder)
  end)
  return result
end

local other = options.against == RELEASE.commit and RELEASE.version or options.against
local rows = { { "luarocks install", "the last commit", other, "ratio", "range" } }

local function compare()
  local subjects = {
    { name = "own", commit = "HEAD" },
    { name = "other", commit = options.against },
  }
  local results = kit.alternate(subjects, install)
  rows[2] = { "elapsed seconds", kit.paired(results.own, results.other, "seconds") }
  rows[3] = { "kB of output", kit.paired(results.own, results.other, "output_kb") }
end

kit.main({ { "install", compare } }, function()
  print(kit.machine())
  kit.markdown(rows)
end)
