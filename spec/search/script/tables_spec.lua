-- Compares random programs about tables with plain Lua (scripts/verify/lua-diff/README.md).
local depth = require "support.depth"
local shell = require "support.shell"

local function compare(count, mistake)
  local pipe <close> = io.popen(
    ('LUA_PATH="scripts/verify/?.lua;$LUA_PATH" lua5.4 %s %d 1 %s 2>&1'):format(
      "scripts/verify/lua-diff/tables/main.lua",
      count,
      mistake and shell.quote(mistake) or ""
    )
  )
  return pipe:read "a"
end

describe("random programs about tables", function()
  it("differ from plain Lua only as the guide says, and are seldom rejected", function()
    local report = compare(depth(3000, 10000))
    assert.matches("\n0 unexplained", report)
    for _, place in ipairs { "command", "state" } do
      assert(tonumber(report:match(place .. " +sandbox error +%d+ +([%d.]+)%%")) < 2, report)
    end
  end)

  it("find wrong results that are planted in next and tostring", function()
    local report = compare(
      1500,
      table.concat({
        "local next = function(t, key)",
        "if math.type(key) == 'float' and rawget(t, key) then return key, rawget(t, key) end",
        "return next(t, key) end",
        "local tostring = function(value) return (tostring(value):gsub(': 0x.*', '')) end",
      }, " ")
    )
    -- A difference is followed by the two lines of its program.
    local program = "\n[^\n]*\n?[^\n]*"
    assert.matches("command: expected [^\n]*, got %d%.5" .. program .. "in next,t", report)
    assert.matches("expected false, got true" .. program .. "tostring%(%a%)==tostring", report)
  end)
end)
