-- A new level only adds, accepts more and charges less (src/guide/stability.md).
local channel = require "moonclave.channel"
local measure = require "rules.behaviour.measure"
local releases = require "support.compatibility.releases"
local twins = require "rules.behaviour.twins"

local OLD = channel.level_min
local LIST = "spec/rules/behaviour/differences.txt"
local BROKEN = [[
level %d must keep what succeeds at level %d:
%s
Only a probe that tests for an error or a missing function, or reads the level, belongs in %s.]]

describe("each level", function()
  it("keeps the result of each successful probe, and needs no more steps", function()
    local is_listed, differs = {}, {}
    for _, probe in ipairs(releases.read_lines(LIST)) do
      is_listed[probe] = true
    end

    for level = OLD, channel.level_max - 1 do
      local lines = {}
      for _, probe in ipairs(measure.probes(level)) do
        local why = twins.difference(probe, level)
        if why and not is_listed[probe] then
          lines[#lines + 1] = ("%s\n  %s"):format(probe, why)
        end
        differs[probe] = differs[probe] or why
      end
      assert(not lines[1], BROKEN:format(level + 1, level, table.concat(lines, "\n"), LIST))
    end
    for probe in pairs(is_listed) do
      assert(
        differs[probe],
        "this line of " .. LIST .. " is not a probe that differs: " .. probe
      )
    end
  end)

  it("keeps every name", function()
    for level = OLD, channel.level_max - 1 do
      local names = measure.names(level + 1)
      for name, kind in pairs(measure.names(level)) do
        assert.equal(kind, names[name], name)
      end
    end
  end)
end)

describe("the comparison of two levels", function()
  local APP = [[app "local is_new local function run(state) %s end
    return setmetatable({ commands = { run = run } },
      { __assemble = function(...) is_new = select(5, ...) > %d %s end })"]]
  local function difference(command, loading)
    return twins.difference(APP:gsub("\n", " "):format(command, OLD, loading or ""), OLD)
  end

  it("notices a failure, another reply, another state and more steps", function()
    assert.matches("load fails", difference("", "assert(not is_new)"))
    assert.matches("fails", difference "assert(not is_new)")
    assert.matches("another reply", difference "return is_new")
    assert.matches("another state", difference "state.a = is_new")
    assert.matches("steps instead", difference "for _ = 1, is_new and 5000 or 0 do end")
  end)

  it("accepts fewer steps, and a success in place of a failure", function()
    assert.is_nil(difference "for _ = 1, is_new and 0 or 5000 do end")
    assert.is_nil(difference "state.a = assert(is_new)")
  end)
end)
