-- The generated files in the repository are up to date, and their generators work. Each generator
-- runs in a copy of the tree. The manual pages and the shells' completions are not in the
-- repository: `make install` generates them.
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local TREE = { "Makefile", "README.md", "examples", "lua", "scripts", "spec", "src" }

-- The copy shares this tree's build folder, so `-o` keeps make from building anything.
local MAKE = "make -s -o all -o natives BUILD=build "

local GENERATORS = {
  ["make reference"] = MAKE .. "reference",
  ["make behaviour"] = MAKE .. "behaviour",
  ["scripts/package/set-version"] = "scripts/package/set-version " .. releases.version(),
}

describe("the generator", function()
  for name, command in pairs(GENERATORS) do
    it(name .. " writes the files that the repository has", function()
      local folder <close> = shell.folder()
      local copy = shell.quote(folder.path)
      shell.must("cp -R %s %s", table.concat(TREE, " "), copy)
      shell.must("ln -s %s %s/build", shell.quote(shell.build), copy)
      shell.must("find %s -type f -exec touch -d 2000-01-01 {} +", copy)

      shell.must("cd %s && %s", copy, command)

      local written = shell.must("find %s -type f -newermt 2000-01-02", copy)
      assert(written ~= "", name .. " has written no file")
      for _, path in ipairs(TREE) do
        local status, difference = shell.run("diff -ru %s %s/%s", path, copy, path)
        assert(status == 0, ("run `%s`, which changes this:\n%s"):format(name, difference))
      end
    end)
  end
end)
