-- The linters and the formatter, as `make lint` and `make format` run them.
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
