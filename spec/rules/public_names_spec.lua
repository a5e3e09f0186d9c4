-- public_names.txt lists every public name, so that a review sees each one that is added, removed
-- or made unstable. reference_spec.lua compares the annotated Lua names with those that exist.
local public_names = require "support.public_names"
local shell = require "support.shell"

describe("the list of public names", function()
  local list = public_names.collect()

  it("is up to date", function()
    local listed, wrong = {}, {}
    for _, line in ipairs(shell.lines(shell.read(public_names.PATH))) do
      listed[line] = not line:find "^#" or nil
    end
    for _, one in ipairs(list) do
      wrong[#wrong + 1] = not listed[one.line] and "+ " .. one.line or nil
      listed[one.line] = nil
    end
    for line in pairs(listed) do
      wrong[#wrong + 1] = "- " .. line
    end
    table.sort(wrong)
    local message = "%s is old: run `make reference`, which changes these lines:\n%s"
    assert(not wrong[1], message:format(public_names.PATH, table.concat(wrong, "\n")))
  end)
end)
