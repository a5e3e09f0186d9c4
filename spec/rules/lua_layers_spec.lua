-- Checks the order of the Lua tools, which the table in lua/moonclave/cli/README.md gives. A part
-- is base/, client/, or a folder or a file directly in cli/ or kit/. It may require only the parts
-- that are listed before it.
local shell = require "support.shell"

-- The public names that lead into the tools.
local ENTRY_POINTS = { moonclave = "client", ["moonclave.sim"] = "kit/sim" }

-- The parts that are folders directly in lua/moonclave.
local FOUNDATIONS = { base = true, client = true }

-- Returns the position of each part in the README's tables.
local function read_ranks(readme)
  local ranks = {}
  for position, name in readme:gmatch "\n| ()[`[]([%w_/]+)" do
    name = name:gsub("/$", "")
    ranks[(FOUNDATIONS[name] or name:find "^kit/") and name or "cli/" .. name] = position
  end
  return ranks
end

-- Returns the part to which a path or a module's name belongs, or nil if it is outside the tools.
local function part_of(name)
  local top, part = name:match "moonclave[./](%a+)[./]([%w_]*)"
  if FOUNDATIONS[top] then return top end
  return (top == "cli" or top == "kit") and top .. "/" .. part or ENTRY_POINTS[name]
end

-- Lists the ways in which a file breaks the order. Every string that begins with the name of a part
-- counts, so that requires within functions, and those of computed names, are found too.
local function violations(ranks, path, source)
  local own, list = part_of(path), {}
  if not ranks[own] then return { own .. " is not in the order" } end
  for at, name in source:gmatch "()[\"'[](moonclave[%w_./]*)" do
    local is_required = source:sub(math.max(at - 16, 1), at - 1):find "require%A*$"
    local other = (is_required or not ENTRY_POINTS[name]) and part_of(name)
    if other and (ranks[other] or math.huge) > ranks[own] then
      list[#list + 1] = ("%s may not require %s"):format(own, other)
    end
  end
  return list
end

describe("the order of the Lua tools", function()
  local ranks = read_ranks(shell.read "lua/moonclave/cli/README.md")
  local paths = shell.lines(
    shell.must "for top in base client kit cli; do find lua/moonclave/$top -name '*.lua'; done"
  )

  it("is followed by every require", function()
    local found = {}
    for _, path in ipairs(paths) do
      found[path] = violations(ranks, path, shell.read(path))[1]
    end
    assert.same({}, found)
  end)

  it("lists only parts that exist", function()
    local existing = {}
    for _, path in ipairs(paths) do
      existing[part_of(path)] = ranks[part_of(path)]
    end
    assert.same(ranks, existing)
  end)

  it("rejects a require of a later part, however it is written", function()
    for source, part in pairs {
      ['local cluster = require "moonclave.cli.cluster"'] = "cli/cluster",
      ["function M.f() return require('moonclave.kit.sim.app') end"] = "kit/sim",
      ['require("moonclave.cli.command." .. name)'] = "cli/command",
      ['require("moonclave.cli." .. name)'] = "cli/",
      ["pcall(require, [[moonclave.cli.repl.main]])"] = "cli/repl",
      ['require "moonclave".connect {}'] = "client",
    } do
      assert.same(
        { "base may not require " .. part },
        violations(ranks, "lua/moonclave/base/example.lua", source)
      )
    end
  end)

  it("rejects a part that is not listed", function()
    local found = violations(ranks, "lua/moonclave/kit/attic/example.lua", "")
    assert.same({ "kit/attic is not in the order" }, found)
  end)
end)
