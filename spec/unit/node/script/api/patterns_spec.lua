-- api.lua has its own find, match, gmatch and gsub. spec/search/script/patterns_spec.lua compares
-- them with Lua's for random patterns.
local support = require "support.units.api"

-- Returns a chunk whose result is a text with the values of `expression`, or with its error.
local function chunk(expression)
  return ([[local results = table.pack(pcall(function() return table.pack(%s) end))
    if not results[1] then return (results[2]:gsub("^%%S+ ", "")) end
    for i = 1, results[2].n do results[i] = tostring(results[2][i]) end
    return table.concat(results, "|", 1, results[2].n)]]):format(expression)
end

local function in_handler(expression)
  local node = support.new(
    ([[local function run() %s end
    return { routes = { ["GET /"] = function() return 200, { run() } end } }]]):format(
      chunk(expression)
    )
  )
  local response = node:answer "GET /"
  node:close()
  return response.value[1]
end

describe("the patterns of api.lua", function()
  it("behave as Lua's own where those of fsm.lua do not", function()
    for _, expression in ipairs {
      "('b'):find(('a*'):rep(5000))",
      "('b'):gmatch(('a-'):rep(5000))()",
      "('b'):gsub(('(a*)'):rep(32) .. ('a*'):rep(104), '%0')",
      "('b'):match(('('):rep(32) .. (')'):rep(32) .. ('a*'):rep(135) .. 'b')",
      "('b'):match(('('):rep(32) .. (')'):rep(32) .. ('a*'):rep(136))",
      "('a'):rep(300):match(('a?'):rep(300))",
      "string.match(0 / 0, '.*'), string.match(-(0 / 0), '.*'), string.find(1234, 3)",
      "('ab'):gsub('a', 0 / 0), ('ab'):gsub('.', { a = 0 / 0, b = -(0 / 0) })",
      "string.gmatch(12.5, '%d+')(), math.type((string.gsub(12, 'x', '')))",
      "('a'):gsub('a', io.stdout)",
      "('a'):gsub('a', { a = io.stdout })",
      "('a'):gsub('a', nil, 'many')",
      "('a'):rep(300):find(('a'):rep(300)), ('aa'):find '(a)%1'",
      "('a'):find()",
      "string.gmatch({}, 'a')",
      "('a'):match('a', 1.5)",
    } do
      assert.equal(load(chunk(expression), "=api.lua")(), in_handler(expression), expression)
    end
  end)

  -- Lua's own matcher would need hours for each of these.
  it("search a million hostile bytes, as functions and as methods", function()
    local spaces = "('x' .. (' '):rep(1000000) .. 'x')"
    assert.equal("1000002", in_handler("#" .. spaces .. ":match '^%s*(.-)%s*$'"))
    assert.equal("nil", in_handler("string.find(" .. spaces .. ", '%s+$')"))
    assert.equal("0", in_handler("select(2, " .. spaces .. ":gsub('%s*,', ''))"))
    assert.equal("", in_handler(spaces .. ":gmatch '(.-),'()"))
  end)
end)
