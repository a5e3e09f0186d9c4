-- Texts, step costs, limits and names stay the same within a compatibility level (README.md).
local channel = require "moonclave.channel"
local measure = require "rules.behaviour.measure"
local records = require "rules.behaviour.records"
local shell = require "support.shell"
local source = require "rules.behaviour.source"

describe("replicated behaviour", function()
  for level = channel.level_min, channel.level_max do
    it("matches the records of level " .. level, function()
      local message = records.compare(records.survey(level))
      if message then error(message, 0) end
    end)
  end

  it("is probed for every function that a command can call", function()
    local called = {}
    for _, probe in ipairs(measure.probes()) do
      for name in (probe:match "^run (.*)" or ""):gmatch "([%w_.]+)%(" do
        called[name] = true
      end
    end
    for name, kind in pairs(measure.names(channel.level_max)) do
      assert(
        kind ~= "function" or called[name],
        ("add a call of %s to spec/rules/behaviour/probes.txt"):format(name)
      )
    end
  end)
end)

describe("the records of a level", function()
  local OLD = "probe run f() => ok, 1 steps"

  local function compare(is_frozen, lines)
    local survey =
      { level = 5, is_frozen = is_frozen, recorded = { [OLD] = true }, current = {} }
    for _, line in ipairs(lines) do
      survey.current[line] = true
    end
    return records.compare(survey)
  end

  for change, lines in pairs {
    ["another cost"] = { "probe run f() => ok, 21 steps" },
    ["a removed line"] = {},
    ["a new name"] = { OLD, "name g function" },
    ["a new text"] = { OLD, 'text "no way"' },
  } do
    it("accept " .. change .. " only until the level is frozen", function()
      assert.is_false(select(2, compare(false, lines)))
      local message, is_forbidden = compare(true, lines)
      assert.is_true(is_forbidden)
      assert.matches("add a level", message)
    end)
  end

  it("are frozen by a kept release of that level, and by a higher level", function()
    local old, new = { version = "0.9.0", level = 4 }, { version = "1.0.0", level = 5 }
    assert.is_false(records.is_frozen(5, 5, { old }))
    assert.is_true(records.is_frozen(5, 5, { old, new }))
    assert.is_true(records.is_frozen(5, 6, { old }))
    assert.is_false(records.is_frozen(6, 6, { new }))
  end)

  it("keep the hash of a Lua file for the one edit that an exception names", function()
    local function record(text, line)
      return source.code_record("f.lua", text, { [line or ""] = true })
    end
    local line = record "return 2" .. " replaces " .. record("return 1"):match "%x+$"
    assert.not_equal(record "return 1", record "return 2")
    assert.equal(record "return 1", record("return 2", line))
    assert.equal(record "return 3", record("return 3", line))
  end)

  it("accept a new probe at any time", function()
    local message, is_forbidden = compare(true, { OLD, "probe run g() => ok, 1 steps" })
    assert.is_false(is_forbidden)
    assert.matches("make behaviour", message)
  end)

  it("notice a change of a constant in any file that the replica links to #deep", function()
    local names =
      "JUMP_MS_MAX OWNER_TOKEN_FACTOR RESTORE_TIMEOUT_MS CLIENT_TOKEN JSON_FLOATS_MAX"
    local printed = shell.must("scripts/verify/constants %s", names)
    assert.matches("^5 recorded, 0 listed as exceptions, 0 others", printed)
  end)

  it("have no exception for a file or a constant that is not replicated", function()
    local files, names = "\n" .. table.concat(source.files(), "\n"), {}
    files = files .. "\n" .. table.concat(source.lua_files(), "\n")
    for _, path in ipairs(source.files()) do
      for _, constant in ipairs(source.constants(shell.read(path))) do
        names[constant.name] = true
      end
    end
    for line in pairs(source.exceptions()) do
      local path, name = line:match "^%l+ in (.*)", line:match "^constant (.*)"
      assert(not path or files:find("\n" .. path, 1, true), line)
      assert(not name or names[name], line)
    end
  end)

  it("have a hash of each Lua file of the sandbox", function()
    local recorded = shell.read(("spec/rules/behaviour/level-%d.txt"):format(channel.level_max))
    for path in shell.must("ls lua/moonclave/sandbox/*.lua"):gmatch "[^\n]+" do
      assert(recorded:find("\ncode " .. path, 1, true), path .. " has no record")
    end
  end)

  it("have no file of the modules, which apps are deployed with", function()
    for _, path in ipairs(source.lua_files()) do
      local is_recorded = not source.is_excepted("code", path)
      assert(not (is_recorded and path:find "/modules/"), "replicated C code runs " .. path)
    end
  end)

  it("leave out the comments of Lua code, but not the code after a string with --", function()
    local code = [==[f("\"--a", '--', [[--]], t[1] - 2)]==]
    assert.equal(
      code .. "\n\n g()",
      source.without_lua_comments(code .. " -- it's\n--[[a\nb]] g()")
    )
  end)

  it("do not depend on comments, or on how a text is split", function()
    local code = [[/* "it's" */ f('"', "a /* " "%" PRIu64 " b", 1 / 2, "c\\");]]
    assert.same({ "a /* %u b", [[c\\]] }, source.literals(code))
  end)
end)
