-- The lists in the guide's page on stability equal the program's own tables, so that nothing
-- becomes stable, or stops being stable, without a change to that page. public_names_spec.lua
-- covers the other names.
local public_names = require "support.source.public_names"
local shell = require "support.shell"

local PATH = "src/guide/stability.md"
local PAGE = shell.read(PATH)

-- Returns "stable" or "unstable" for each name in the page's table of this subject.
local function listed(subject)
  local names = {}
  local rows = PAGE:match("\n| Stability | " .. subject .. " |(.-)\n\n")
  for stability, cell in rows:gmatch "\n| (%a+) |([^\n]*)" do
    for name in cell:gmatch "`(.-)`" do
      assert.is_nil(names[name], name .. " is listed twice")
      names[name] = stability:lower()
    end
  end
  return names
end

local function set_of(text, pattern)
  local set = {}
  for match in text:gmatch(pattern) do
    set[match] = true
  end
  return set
end

-- Raises an error with a line for each name on which the program and the page disagree. Both tables
-- map a name to its stability, or to true.
local function assert_agree(real, written)
  local wrong = {}
  for name, stability in pairs(real) do
    if not written[name] then
      wrong[#wrong + 1] = name .. " is missing from the page"
    elseif written[name] ~= stability then
      wrong[#wrong + 1] = ("%s is %s, but the page calls it %s"):format(
        name,
        stability,
        written[name]
      )
    end
  end
  for name in pairs(written) do
    if not real[name] then wrong[#wrong + 1] = name .. " is on the page, but does not exist" end
  end
  table.sort(wrong)
  assert(#wrong == 0, ("%s is out of date:\n  %s"):format(PATH, table.concat(wrong, "\n  ")))
end

local function help() return shell.must("'%s' help", shell.program) end

describe("the page on stability", function()
  it("lists the stable names of the REPL, which all exist", function()
    local session = require "moonclave.cli.repl.session".new {}
    local promised = {}
    for _, name in ipairs { "command", "exec", "member", "query", "sql", "state" } do
      assert.is_true(rawget(session.environment, name) ~= nil, name)
      promised[name] = "stable"
    end
    assert_agree(promised, listed "Names in the REPL")
  end)

  it("lists each module's stable functions, and all its unstable names", function()
    local real, written = {}, {}
    for _, one in ipairs(public_names.collect()) do
      local is_function = one.name:find "^%l+%.[%l_]+$" or one.name:find " timezones%.%l+$"
      local is_lua = one.owner ~= "host" and (one.kind == "module" or one.kind == "lua")
      if is_lua and (is_function or one.stability == "unstable") then
        local name = one.name:match("%f[%l]" .. one.owner .. "%.(.*)")
        real[one.owner .. " " .. name] = one.stability
      end
    end
    for module, stable, unstable in PAGE:gmatch "\n| %[`moonclave%.(%l+)`%][^|]*|(.-)|(.-)|" do
      for stability, cell in pairs { stable = stable, unstable = unstable } do
        for name in cell:gmatch "`(.-)`" do
          written[module .. " " .. name] = stability
        end
      end
    end
    assert_agree(real, written)
  end)

  it(
    "lists each exit code",
    function() assert_agree(set_of(help(), "\n  (%d+) "), set_of(PAGE, "\n| (%d+) |")) end
  )

  it("names each of Moonclave's environment variables", function()
    local reads =
      shell.must "grep -rhE 'getenv|environment[.]get' lua src --include=*.lua --include=*.c"
    assert_agree(set_of(reads, "MOONCLAVE_[%u_]+"), set_of(PAGE, "MOONCLAVE_[%u_]+"))
  end)
end)
