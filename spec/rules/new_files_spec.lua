-- scripts/lint, which checks only the files that 1.1.0 did not have.
local expect = require "support.expect"
local programs = require "support.compatibility.upgrades.programs"
local shell = require "support.shell"

local SKIPPED = 77
local CHECKERS = ".luacheckrc Makefile scripts/lint scripts/linters scripts/needs "
  .. "spec/rules/releases/COMMITS"

-- For each check: the path of a new file, its text with a mistake, and what the check then prints.
local MISTAKES = {
  cppcheck = { "src/planted.c", "int f(void) { int a[1] = {0}; return a[2]; }", "OutOfBounds" },
  luacheck = { "spec/planted.lua", "local planted", "unused variable" },
  ruff = { "spec/planted.py", "import os", "F401" },
  eslint = { "spec/planted.js", "planted();", "no-undef" },
  shellcheck = { "scripts/planted", "#!/bin/sh\nrm $1", "SC2086" },
  ["lua-language-server"] = {
    "lua/planted.lua",
    '---@type integer\nlocal n = "1"\nreturn n',
    "assign-type-mismatch",
  },
  mypy = { "scripts/planted.py", 'n: int = "1"', "Incompatible types" },
  tsc = { "src/planted.js", '/** @type {number} */\nexport const n = "1";', "TS2322" },
}

-- For each type checker: a new file whose function has no annotations, and the complaint.
local UNANNOTATED = {
  ["lua-language-server"] = {
    "lua/bare.lua",
    "local M = {}\nlocal function f(a) return a end\nM.f = f\nreturn M",
    "missing-local-export-doc",
  },
  mypy = { "scripts/bare.py", "def f(a):\n    return a", "no-untyped-def" },
  tsc = { "src/bare.js", "export function f(a) { return a; }", "TS7006" },
}

describe("the files that 1.1.0 did not have #plain #extra", function()
  for check in pairs(MISTAKES) do
    it("pass " .. check, function()
      local code, text = shell.run("scripts/lint %s", check)
      if code == SKIPPED then return pending(text) end
      expect.exit(0, code, text)
    end)
  end
end)

describe("scripts/lint #plain #extra", function()
  local release = shell.read("spec/rules/releases/COMMITS"):match "\n1%.1%.0 %d+ (%x+)"
  if not programs.has_commit(release) then return pending "needs a full clone" end

  -- A clone of 1.1.0 with this tree's checkers, in which the planted files are new. An older script
  -- has moved. The tests above have checked the other new files.
  local folder
  lazy_setup(function()
    folder = shell.folder()
    local clone = shell.quote(folder.path)
    shell.must("git clone -q --shared --no-checkout . %s", clone)
    shell.must("git -C %s checkout -q %s", clone, release)
    shell.must("cp -R --parents %s %s", CHECKERS, clone)
    shell.must('mkdir %s/build && ln -s "$PWD"/build/* %s/build', clone, clone)
    shell.must("cd %s && mv scripts/deps scripts/moved", clone)
    for _, files in ipairs { MISTAKES, UNANNOTATED } do
      for _, file in pairs(files) do
        shell.write(folder.path .. "/" .. file[1], file[2] .. "\n")
      end
    end
  end)
  lazy_teardown(function() folder.remove() end)

  for check, mistake in pairs(MISTAKES) do
    it("fails for a mistake in a new file, but checks no older file: " .. check, function()
      local code, text = shell.run("%s/scripts/lint %s", shell.quote(folder.path), check)
      if code == SKIPPED then return pending(text) end
      expect.exit(1, code, text)
      for _, file in ipairs { mistake, UNANNOTATED[check] } do
        assert.matches(file[1], text, 1, true)
        assert.matches(file[3], text, 1, true)
      end
      assert.not_matches("scripts/moved", text, 1, true)
    end)
  end
end)
