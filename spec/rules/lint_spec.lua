-- The linters and the formatter, as `make lint` and `make format` run them.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local function make(target) expect.exit(0, shell.run("env -u MAKEFLAGS make -s %s", target)) end

describe("the source #plain", function()
  it("passes luacheck #extra", function() make "lint-lua" end)

  it("passes cppcheck #deep", function() make "lint-c" end)

  it("is formatted as `make format` does it #extra", function()
    local release = shell.output "clang-format --version":match "version (%d+)"
    if release ~= "14" then
      return pending "the style is checked with clang-format 14: other releases differ"
    end
    make "lint-format"
  end)
end)

describe("`make format` #plain #extra", function()
  -- Formats a Lua file with this text. Returns make's exit code, and the text afterwards.
  local function format(text)
    local code
    cluster.in_folder(function(folder)
      shell.write(folder .. "/a.lua", text)
      code = shell.run("env -u MAKEFLAGS make -s format-lua LUA_DIRS=%s", folder)
      text = shell.read(folder .. "/a.lua")
    end)
    return { code, text }
  end

  it("formats a Lua file, and fails for a syntax error", function()
    assert.same({ 0, "return 1 + 2\n" }, format "return 1+2")
    assert.same({ 2, "return +" }, format "return +")
  end)

  it("fails instead of dropping the parentheses of a long (-x) ^ n", function()
    local text = ("return (-%s) ^ %s\n"):format(("x"):rep(70), ("n"):rep(70))
    assert.same({ 2, text }, format(text))
  end)

  it("accepts a formatted file with numbers that StyLua cannot verify", function()
    local text = "return 0x9e3779b97f4a7c15, 0x1p-53\n"
    assert.same({ 0, text }, format(text))
  end)
end)

describe("a target of make whose tool is missing #plain", function()
  for target, variable in pairs {
    ["format"] = "CLANG_FORMAT",
    ["format-lua"] = "STYLUA",
    ["lint-c"] = "CPPCHECK",
    ["lint-format"] = "STYLUA",
    ["lint-lua"] = "LUACHECK",
  } do
    it(("names the command that installs it: %s"):format(target), function()
      local command = "env -u MAKEFLAGS make -s %s STYLUA=true CLANG_FORMAT=true %s=absent-tool"
      local text = expect.exit(2, shell.run(command, target, variable))
      assert.matches("absent%-tool is missing: run `scripts/deps %-%-lint`", text)
    end)
  end
end)
