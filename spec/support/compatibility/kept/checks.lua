-- The checks of the current program against a kept release, as from releases.open. Each raises an
-- error that says what differs, and what the author of the change should do about it.
local cluster = require "support.cluster"
local nodes = require "support.compatibility.kept.nodes"
local observe = require "support.compatibility.kept.observe"
local records = require "support.compatibility.kept.records"
local releases = require "support.compatibility.releases"
local shapes = require "support.compatibility.kept.shapes"
local shell = require "support.shell"

local M = {}

local SHOWN = 5
local NEW_LEVEL = "Keep the old behaviour and formats at this level, and make your change depend "
  .. "on a new level."

-- Returns a text with the first lines of `lines` that `others` lacks, or "".
local function only_in(lines, others, label)
  local known, found = {}, {}
  for _, line in ipairs(others) do
    known[line] = true
  end
  for _, line in ipairs(lines) do
    if not known[line] and #found < SHOWN then
      found[#found + 1], known[line] = ("  %s %s\n"):format(label, line), true
    end
  end
  return table.concat(found)
end

local function assert_same(released, now)
  local text = only_in(released, now, "released:") .. only_in(now, released, "now:     ")
  if text ~= "" then error(text, 0) end
end

local function recorded(release, name)
  return releases.read_lines(("%s/%s.txt"):format(release.path, name))
end

-- Replaces the backup in `folder` by one that has the scenario's app, with this program's modules.
local function convert(folder)
  local _ <close> = nodes.use_zones(folder .. "/zones")
  local old, new, app = folder .. "/backup", folder .. "/converted", folder .. "/scenario/app"
  nodes.must("restore", old, "--app", app, "--output", new, "--force", "--yes")
  assert(os.rename(new, old))
end

local function with_advice(advice, check)
  return function(release, ...)
    local passes, problem = pcall(check, release, ...)
    if passes then return end
    local text = "This tree is not compatible with release %s (level %d):\n%s\n%s Never rewrite "
      .. 'the kept data. See "Changing replicated behaviour" in src/replicated/README.md.'
    error(text:format(release.version, release.level, problem, advice), 0)
  end
end

M.files = with_advice(
  "Restore these files from git.",
  function(release) shell.must("cd '%s' && sha256sum --check --quiet SHA256SUMS", release.path) end
)

M.records = with_advice("Put these expectations back. " .. NEW_LEVEL, function(release)
  local text =
    only_in(recorded(release, "records"), records(release.level), "changed or removed in")
  if text ~= "" then error(text, 0) end
end)

M.backup = with_advice("The backups of all releases must stay readable.", function(release)
  local folder <close> = releases.unpack(release, "backup")
  assert_same(observe.shorten(recorded(release, "backup")), observe.backup(folder.path))
end)

M.replay = with_advice(NEW_LEVEL, function(release)
  local folder <close> = releases.unpack(release)
  assert_same(recorded(release, "replay"), observe.replay(folder.path))
end)

---Must be called within cluster.run.
M.formats = with_advice(NEW_LEVEL, function(release)
  local folder <close> = releases.unpack(release, "scenario")
  nodes.record(folder.path, release.level)
  assert_same(recorded(release, "formats"), observe.formats(folder.path))
end)

-- Returns the lines about those modules that have the same version in `others`.
local function of_same_versions(lines, others)
  local versions, selected = {}, {}
  for _, line in ipairs(others) do
    versions[line:match "^[^:]*"] = true
  end
  for _, line in ipairs(lines) do
    if versions[line:match "^[^:]*"] then selected[#selected + 1] = line end
  end
  return selected
end

local NEW_VERSION =
  "A module whose data changes shape needs a higher `version`, a `migrate` and a `rollback`."

M.modules = with_advice(NEW_VERSION, function(release)
  local folder <close> = releases.unpack(release, "scenario")
  local released, now = recorded(release, "modules"), shapes(folder.path)
  assert_same(of_same_versions(released, now), of_same_versions(now, released))
end)

---Takes a release, and the further arguments of nodes.continue. The backup of 1.0.0-rc1 is
---restored with `--app`. Must be called within cluster.run.
M.continue = with_advice(
  "The program must keep running the release's copies of the modules, and the current modules must "
    .. "take over their data. "
    .. NEW_LEVEL,
  function(release, source, ...)
    local folder <close> = releases.unpack(release)
    if releases.is_rc1(release) and source == "backup" then convert(folder.path) end
    nodes.continue(folder.path, source, ...)
  end
)

-- ---- 1.0.0-rc1, whose level has changed since ----

-- Returns a line with the checksum of each file in a folder.
local function checksums(path)
  return shell.lines(shell.must("cd '%s' && find . -type f -exec sha256sum {} +", path))
end

local function assert_is_rejected(code, text)
  assert(code > 0 and code < 128, "its data folder or its archive is accepted:\n" .. text)
  assert(text:find "backup", "the error does not advise a backup:\n" .. text)
  assert(not text:find "damaged", "the error reports damage:\n" .. text)
end

---Checks that the program neither runs nor changes the release's data folders and archive, and
---advises a backup. Must be called within cluster.run.
function M.needs_backup(release)
  local folder <close> = releases.unpack(release)
  local before, archive = checksums(folder.path), folder.path .. "/archive"
  local output = "--output=" .. folder.path .. "/output"
  assert_is_rejected(cluster.moonclave("restore", archive, "--to=latest", output))
  assert_is_rejected(cluster.moonclave("restore", "--verify", archive))
  for _, source in ipairs { "data", "killed" } do
    local c <close>, path = cluster.new { nodes = 1, app = false }, folder.path .. "/" .. source
    c.nodes.n1.data = path
    assert_is_rejected(cluster.execute(cluster.program, c:arguments "n1"))
    assert_is_rejected(cluster.moonclave("repair", "doctor", path, "--alone"))
    assert_is_rejected(cluster.moonclave("repair", "recover", path, "--yes"))
    assert_is_rejected(cluster.moonclave("repair", "salvage", path, output))
    assert_is_rejected(cluster.moonclave("inspect", "log", path))
  end
  assert_same(before, checksums(folder.path))
end

return M
