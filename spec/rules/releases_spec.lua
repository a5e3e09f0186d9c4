-- What a release has frozen stays unchanged (releases/README.md). The specs that start nodes from
-- its data are in spec/system/node/operations/releases_spec.lua.
local checks = require "support.compatibility.kept.checks"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local HOW = ': see "Making a release" in scripts/package/RELEASING.md'

for _, release in ipairs(releases.kept()) do
  describe("since release " .. release.version .. ",", function()
    it("its kept files are unchanged", function() checks.files(release) end)

    it(
      "each shipped module has the same shape or a new version",
      function() checks.modules(release) end
    )

    if not releases.is_before_1_0(release) then
      it("no golden value or record was rewritten", function() checks.records(release) end)
    end

    if not releases.is_rc1(release) then
      it(
        "its log replays with the same hashes, replies and steps",
        function() checks.replay(release) end
      )
    end

    it("its backup has the same contents", function() checks.backup(release) end)
  end)
end

describe("the releases", function()
  it("have kept data, and all but the current one have a commit", function()
    local levels, commits = {}, {}
    for _, release in ipairs(releases.kept()) do
      levels[release.version] = release.level
    end
    for _, release in ipairs(releases.list(true)) do
      assert.equal(levels[release.version], release.level, "the level of " .. release.version)
      commits[release.version] = release.commit
    end
    for version in shell.read("CHANGELOG.md"):gmatch "\n## (%d%S*)" do
      assert(levels[version], version .. " has no kept data" .. HOW)
      assert(
        commits[version] or version == releases.version(),
        version .. " has no commit" .. HOW
      )
    end
  end)

  it("have the same level if their versions differ only in the last number", function()
    local levels = {}
    for _, release in ipairs(releases.kept()) do
      local series = release.version:match "^(%d+%.%d+)%.%d+$"
      if series then
        levels[series] = levels[series] or release.level
        assert.equal(levels[series], release.level, "a patch release adds no level: " .. series)
      end
    end
  end)

  it("are listed by version, even if a patch release was recorded later", function()
    local folder <close> = shell.folder()
    local lines, versions = {}, {}
    for version in ("1.0.0 1.1.0-rc1 1.1.0 1.10.0 1.0.1 1.2.0 1.0.1-rc1"):gmatch "%S+" do
      lines[#lines + 1] = ("%s 5 %s\n"):format(version, ("a"):rep(40))
    end
    shell.write(folder.path .. "/COMMITS", table.concat(lines))

    for i, release in ipairs(releases.list(true, folder.path .. "/COMMITS")) do
      versions[i] = release.version
    end
    local expected = "1.0.0 1.0.1-rc1 1.0.1 1.1.0-rc1 1.1.0 1.2.0 1.10.0"
    assert.equal(expected, table.concat(versions, " "))
  end)
end)

describe("scripts/package/keep", function()
  it("overwrites no data, and does not make the data of a release again", function()
    local tree <close> = shell.folder()
    shell.write_files(tree.path, {
      ["scripts/package/keep"] = shell.read "scripts/package/keep",
      [releases.FOLDER .. "/COMMITS"] = "1.0.0 1 " .. ("a"):rep(40) .. "\n",
      [releases.FOLDER .. "/1.1.0/LEVEL"] = "1\n",
    })
    for version, expected in pairs { ["1.0.0"] = " is released", ["1.1.0"] = " exists" } do
      shell.write(tree.path .. "/Makefile", "VERSION ?= " .. version .. "\n")
      local code, text = shell.run("sh '%s/scripts/package/keep'", tree.path)
      assert.equal(1, code)
      assert.matches(version .. expected, text, 1, true)
    end
  end)
end)

describe("scripts/package/set-version", function()
  it("changes the version in each name of a package or an image", function()
    local tree <close> = shell.folder()
    local places = "Makefile README.md examples scripts/package src/clients src/guide"
    shell.must("cp -r --parents %s '%s'", places, tree.path)
    local named =
      [[(moonclave[-_: ]|^ *"?(version|VERSION)"? *[?:=]+ "?)[0-9]+\.[0-9]+\.[0-9]+(.?rc[0-9])?]]
    local function set(version)
      shell.must("'%s/scripts/package/set-version' %s", tree.path, version)
      return shell.must("cd '%s' && grep -rIohE '%s' . | LC_ALL=C sort -u", tree.path, named)
    end
    local expected = [[
  "version": "99.0.0-rc2
VERSION  ?= 99.0.0-rc2
moonclave 99.0.0-rc2
moonclave-99.0.0rc2
moonclave:99.0.0-rc2
moonclave_99.0.0~rc2
version = "99.0.0rc2
]]
    assert.equal(expected, set "99.0.0-rc2")
    assert.equal((expected:gsub("[-~]?rc2", "")), set "99.0.0")
  end)
end)
