-- Ten ordinary uses of patterns, for the section `patterns` of instructions.lua.
local ENTITIES = { ["&"] = "&amp;", ["<"] = "&lt;", [">"] = "&gt;", ['"'] = "&quot;" }
local SENTENCE = "The quick brown fox jumps over the lazy dog, again and again."
local CSV = ("1042,Ann Smith,Springfield,17.50\n"):rep(4)

local function count(iterator)
  local n = 0
  for _ in iterator do
    n = n + 1
  end
  return n
end

local function from_hex(digits) return string.char(tonumber(digits, 16)) end

-- Each use has its expected result, and its function.
local USES = {
  trim = { "Ann Smith", function() return ("  Ann Smith \n"):match "^%s*(.-)%s*$" end },
  words = { 12, function() return count(SENTENCE:gmatch "%a+") end },
  pairs = {
    3,
    function() return count(("q=moon&page=2&sort=name"):gmatch "([^&=]+)=([^&]*)") end,
  },
  date = { "2031", function() return ("2031-05-17T09:30"):match "^(%d+)-(%d%d)-(%d%d)" end },
  email = { 1, function() return ("ann.smith@example.com"):find "^[%w.+-]+@[%w.-]+%.%a+$" end },
  escape = {
    "Tom &amp; Jerry say &lt;hello&gt; to all",
    function() return ("Tom & Jerry say <hello> to all"):gsub('[&<>"]', ENTITIES) end,
  },
  decode = {
    "a moon/two words",
    function() return ("a%20moon%2Ftwo%20words"):gsub("%%(%x%x)", from_hex) end,
  },
  template = {
    "Dear <name>, your order <id> has shipped",
    function() return ("Dear {{name}}, your order {{id}} has shipped"):gsub("{{(.-)}}", "<%1>") end,
  },
  lines = { 4, function() return count(CSV:gmatch "([^\n]*)\n") end },
  slug = {
    "Ten-tips-for-2031-part-2",
    function() return ("Ten tips for 2031: part 2"):gsub("%W+", "-") end,
  },
}

local function repeat_use(request)
  local expected, use = table.unpack(USES[request.params.name])
  for _ = 1, tonumber(request.params.times) do
    assert(use() == expected)
  end
  return 200, { expected }
end

return { routes = { ["GET /repeat/:name/:times"] = repeat_use } }
