-- Real nodes continue from the data that each release has left (spec/rules/releases/README.md).
local channel = require "moonclave.channel"
local checks = require "support.compatibility.kept.checks"
local cluster = require "support.cluster"
local make = require "support.compatibility.kept.make"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local uv = require "luv"

-- The releases of one level share their formats, and differ only in their modules. Returns a tag
-- that leaves a spec to the deep run, unless this is the first release of its level. Data from
-- before 1.0.0 does not count as the first. The specs without a tag cover its modules.
local function deep_unless_first(release)
  for _, other in ipairs(releases.list()) do
    if other.level == release.level and not releases.is_before_1_0(other) then
      return other.version == release.version and "" or " #deep"
    end
  end
  return ""
end

for _, release in ipairs(releases.kept()) do
  local tag = deep_unless_first(release)

  describe("after release " .. release.version .. ", a node", function()
    cluster.it(
      "finishes the work in its backup with the current modules",
      function() checks.continue(release, "backup", true) end
    )

    if releases.is_rc1(release) then
      return cluster.it(
        "rejects its data folders and its archive without changing them #extra",
        function() checks.needs_backup(release) end
      )
    end

    cluster.it(
      "finishes the work in the data folder of a killed node" .. tag,
      function() checks.continue(release, "killed") end
    )

    cluster.it(
      "finishes the work in its data folder at the newest level, with the current modules #deep",
      function() checks.continue(release, "data", true) end
    )

    cluster.it(
      "finishes the work in its data folder after a deploy of the current modules and a rollback",
      function() checks.continue(release, "data", true, true) end
    )

    cluster.it(
      "finishes the work in its archive" .. tag,
      function() checks.continue(release, "archive") end
    )

    if releases.is_before_1_0(release) then return end
    cluster.it(
      "writes its formats while the cluster has its level" .. tag,
      function() checks.formats(release) end
    )
  end)
end

describe("the data that a release of this tree would keep #deep", function()
  local folder, release
  lazy_setup(function()
    folder = shell.folder()
    cluster.run(function() make(folder.path .. "/next", channel.level_max) end)
    release = releases.open(folder.path .. "/next")
  end)
  lazy_teardown(function() folder.remove() end)

  -- Runs a check after changing one recorded line. Returns the error, or nil.
  local function failure(check, name, pattern, replacement)
    local path = ("%s/%s.txt"):format(release.path, name)
    local original = shell.read(path)
    shell.write(path, (original:gsub(pattern, replacement, 1)))
    local _, text = pcall(check, release)
    shell.write(path, original)
    return text
  end

  cluster.it("passes the checks of a release", function()
    for _, name in ipairs { "files", "records", "backup", "replay", "modules" } do
      checks[name](release)
    end
    checks.continue(release, "data", true)
  end)

  for _, source in ipairs { "backup", "killed", "archive" } do
    cluster.it(
      ("lets a node finish the work in `%s`"):format(source),
      function() checks.continue(release, source, source == "backup") end
    )
  end

  cluster.it("has the same formats in each run", function() checks.formats(release) end)

  it("is small, and names no folder of this machine", function()
    assert.is_true(#shell.must("cat '%s'/*", release.path) < 450000)
    local all = shell.must("cd '%s' && xz -dc data.tar.xz && cat *.txt", release.path)
    for _, name in ipairs {
      uv.cwd() .. "/spec",
      shell.program,
      "/moonclave spec ",
      "/moonclave-spec-",
    } do
      assert.is_nil(all:find(name, 1, true), name)
    end
  end)

  it("uses every shipped module", function()
    local app = shell.read "spec/support/compatibility/kept/scenario/app/fsm.lua"
    for name in shell.must("ls lua/moonclave/modules"):gmatch "([%w_]+)[^\n]*" do
      if require("moonclave.fsmcore").public_names()["moonclave." .. name] then
        assert(app:find('"moonclave.' .. name .. '"', 1, true), "add to the scenario: " .. name)
      end
    end
  end)

  cluster.it("fails each check that finds a difference, and says what to do", function()
    for _, case in ipairs {
      { "files", "replay", "steps", "stops", "replay.txt: FAILED.*from git" },
      { "records", "records", "formats: ", "%0ff", "formats: ff.*Put these expectations back" },
      { "backup", "backup", "second", "other", "other.*second.*must stay readable" },
      { "replay", "replay", "compute takes ", "%09", "compute takes 9.*a new level" },
      { "formats", "formats", "mcL%d", "mcL0", "mcL0.*a new level" },
      { "modules", "modules", "%.owner", ".holder", "holder.*owner.*a higher `version`" },
    } do
      assert.matches(case[5], failure(checks[case[1]], table.unpack(case, 2, 4)))
    end
    assert.error_matches(function() checks.needs_backup(release) end, "is accepted")
  end)

  it("lets a module with a new version have another shape", function()
    local function older(text)
      return (
        text
          :gsub("\nlocks %d+: state", "\nlocks 0: state.old")
          :gsub("\nlocks %d+:", "\nlocks 0:")
      )
    end
    assert.is_nil(failure(checks.modules, "modules", ".+", older))
  end)
end)
