-- Generates JSON texts with math.random. About half of them are valid.
local random = math.random

local function pick(list) return list[random(#list)] end

local function words(text)
  local list = {}
  for word in text:gmatch "%S+" do
    list[#list + 1] = word
  end
  return list
end

local function several(count, make, separator)
  local list = {}
  for i = 1, count do
    list[i] = make(i)
  end
  return table.concat(list, separator)
end

local function digits(count)
  return several(count, function(i) return random(i == 1 and 1 or 0, 9) end)
end

local NUMBERS = words [[
  0 0.0 0e0 0E-0 0e999 0.0e-999 1e308 1e309 1e999 1e-323 1e-324 1e-343 1e-999 4.9e-324
  2.4703282292062327e-324 2.4703282292062328e-324 2.2250738585072011e-308 1.7976931348623157e308
  1.7976931348623158e308 1.7976931348623159e308 9007199254740993 9007199254740993.0 1e23
  9007199254740993.00000000000000000000001 9223372036854775807 9223372036854775808
  9223372036854775809 18446744073709551615 18446744073709551616 10000000000000000000
  1e0000000000000000000001 1e-99999999999999999999 0e99999999999999999999 1e9999999999999999999
  1e-9999999999999999999 1e4294967297 0.00000000000000000000000000 0.00000000000000000000001e-999]]

local function any_float() return (string.unpack("d", string.pack("j", random(0) >> 1))) end

local NUMBER_KINDS = {
  function() return pick(NUMBERS) end,
  function() return random(0, 300) end,
  function() return digits(random(19)) end,
  function() return digits(random(17)) .. ("0"):rep(random(0, 1) * random(30)) end,
  function() return digits(random(5)) .. "." .. digits(random(25)) end,
  function() return ("%." .. random(0, 30) .. "e"):format(any_float()) end,
  function() return digits(random(22)) .. pick { "e", "E+", "e-", "e-0" } .. random(0, 345) end,
  function()
    if random(10) > 1 then return random(0, 9) end
    return "0." .. ("0"):rep(random(400)) .. digits(random(900)) .. "e" .. random(0, 400)
  end,
}

local PIECES = words [[
  a b name xyz 0 é € 😀 [ ] { } , : $ \" \\ \/ \b \f \n \r \t \u0041 \u00e9 \u20AC \uffff \u0024
  \ud83d\ude00 \udbff\udfff the_quick_brown_fox_jumps_over_the_lazy_dog]]
local RARE_PIECES =
  words [[\u0000 \ud800 \udc00 \ud800\u0041 \ud800\ud800 \udc00\ud800 \ud800\n]]

local function piece() return pick(random(100) == 1 and RARE_PIECES or PIECES) end
local function quoted() return '"' .. several(random(0, 5), piece) .. '"' end
local function space() return random(6) == 1 and pick { " ", "\n", "\t", "\r\n   " } or "" end

local TAG_KEYS = words [["$bytes" "$float" "\u0024bytes" "\u0024float" "$\u0062ytes"]]
local TAG_VALUES = words [["aGk=" "/w==" "" "inf" "-inf" "nan" "x" null 1 {"$bytes":"aGk="}]]

local function value(depth)
  local function element() return space() .. value(depth + 1) .. space() end
  local function member() return space() .. quoted() .. space() .. ":" .. element() end
  local kind = random(depth < 3 and 40 or 24)
  if kind <= 11 then return pick { "", "", "-" } .. pick(NUMBER_KINDS)() end
  if kind <= 20 then return quoted() end
  if kind <= 24 then return pick { "true", "false", "null" } end
  local count = random(0, random(20) == 1 and 20 or 4)
  if kind <= 31 then return "[" .. several(count, element, ",") .. "]" end
  if kind <= 38 then return "{" .. several(count, member, ",") .. "}" end
  if kind == 39 then return "{" .. pick(TAG_KEYS) .. ":" .. pick(TAG_VALUES) .. "}" end
  local levels = random(18, 25)
  return ("["):rep(levels) .. element() .. ("]"):rep(levels)
end

local DAMAGE =
  words [[" \ , : [ ] { } ],[ "" - + . e 0 1 \u \u12 ' // tru nul true null NaN é]]
local CONTROLS = "\0 \1 \f \26 \n \127 \xef\xbb\xbf "
local NOT_UTF8 = "\x80 \xc0\x80 \xc3 \xed\xa0\x80 \xf4\x90\x80\x80 \xff"
for bytes in (CONTROLS .. NOT_UTF8):gmatch "[^ ]+" do
  DAMAGE[#DAMAGE + 1] = bytes
end

local function damage(text)
  local at, kind = random(0, #text), random(10)
  if kind == 1 then return text:sub(1, at) end
  if kind <= 3 then return text:sub(1, at) .. text:sub(at + 1 + random(3)) end
  local inserted = kind == 4 and string.char(random(0, 255)) or pick(DAMAGE)
  return text:sub(1, at) .. inserted .. text:sub(at + random(2))
end

return function()
  local text = (random(50) == 1 and "\xef\xbb\xbf" or "") .. space() .. value(0) .. space()
  for _ = 1, pick { 0, 0, 0, 1, 1, 2 } do
    text = damage(text)
  end
  return text
end
