-- Commands see the text of a float in JSON, so it must not differ by one byte from the text of
-- 1.0.0-rc2, which used snprintf and strtod. Lua's string.format and tonumber call those two.
local depth = require "support.depth"
local http = require "native.http"

local SIGN, FRACTION = 1 << 63, (1 << 52) - 1

local function bits_of(number) return (string.unpack("i8", string.pack("d", number))) end
local function number_of(bits) return (string.unpack("d", string.pack("i8", bits))) end

local function text_of_snprintf(number)
  local text
  for _, format in ipairs { "%.15g", "%.16g", "%.17g" } do
    text = format:format(number)
    if not text:find "[.e]" then text = text .. ".0" end
    if tonumber(text) == number then break end
  end
  return text
end

local function check(bits)
  local number = number_of(bits)
  if number ~= number or math.abs(number) == math.huge then return end

  local expected = text_of_snprintf(number)
  local found = http.json_from_value(string.pack(">Bd", 0xcb, number)) -- a float in msgpack
  if found ~= expected then
    error(("%a is %s instead of %s"):format(number, found, expected))
  end
end

local function check_with_neighbours(number)
  for offset = -3, 3 do
    check(bits_of(number) + offset)
    check((bits_of(number) + offset) ~ SIGN)
  end
end

describe("a float in JSON has the text that snprintf gives", function()
  before_each(function() math.randomseed(1) end)

  it("for random bit patterns", function()
    for _ = 1, depth(20000, 10000000) do
      check(math.random(0))
    end
  end)

  it("for subnormal numbers of every length", function()
    for i = 1, depth(5000, 500000) do
      check((math.random(0) & FRACTION) >> i % 52)
    end
  end)

  it(
    "for short decimal numbers, and for ties in the rounding to 15, 16 or 17 digits",
    function()
      for _ = 1, depth(5000, 500000) do
        check(bits_of(math.random(1000000) / 10 ^ math.random(0, 12)))
        check(bits_of((math.random(1 << 53) >> math.random(0, 8)) / 2 ^ math.random(0, 4)))
      end
    end
  )

  it("for zero, the largest number and every power of two, with their neighbours", function()
    for exponent = -1075, 1024 do
      check_with_neighbours(tonumber("0x1p" .. exponent))
    end
  end)

  it("for every power of ten, with its neighbours", function()
    for exponent = -323, 308 do
      check_with_neighbours(tonumber("1e" .. exponent))
    end
  end)
end)
