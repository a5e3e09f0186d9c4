-- The sums of INCRBYFLOAT and HINCRBYFLOAT. Redis on x86 adds with 64 binary digits and prints 17
-- decimal places, so 10.5 + 0.1 is "10.6". Lua's floats have 53 digits and would give
-- "10.59999999999999964".
--
-- A number here is { negative, exponent, limbs... }: the limbs, lowest first, times 2 ^ exponent.
-- Or { infinite }.
local parse = require "parse"

local long_double = {}

local LIMB, MASK = 30, (1 << 30) - 1
local DIGITS, EXPONENT_MAX, EXPONENT_MIN = 64, 16384, -16445

-- ---- integers of any size ----

local function trim(n)
  while n[#n] == 0 do
    n[#n] = nil
  end
end

local function multiply(n, factor, carry)
  for i = 1, #n do
    carry = n[i] * factor + carry
    n[i], carry = carry & MASK, carry >> LIMB
  end
  if carry > 0 then n[#n + 1] = carry end
end

local function divide(n, divisor)
  local rest = 0
  for i = #n, 1, -1 do
    rest = rest << LIMB | n[i]
    n[i], rest = rest // divisor, rest % divisor
  end
  trim(n)
  return rest
end

-- Multiplies by 2 ^ power. Returns whether a negative power left a remainder.
local function shift(n, power)
  local size, limbs, factor = #n, math.abs(power) // LIMB, 1 << math.abs(power) % LIMB
  if size == 0 then return false end
  if power >= 0 then
    multiply(n, factor, 0)
    table.move(n, 1, #n, limbs + 1)
    for i = 1, limbs do
      n[i] = 0
    end
    return false
  end
  local inexact = false
  limbs = math.min(limbs, size)
  for i = 1, limbs do
    inexact = inexact or n[i] > 0
  end
  table.move(n, limbs + 1, limbs + size, 1)
  return divide(n, factor) > 0 or inexact
end

-- Multiplies by 10 ^ power. Returns whether a negative power left a remainder.
local function scale(n, power)
  local inexact = false
  for left = math.abs(power), 1, -9 do
    local factor = math.tointeger(10 ^ math.min(left, 9))
    if power > 0 then
      multiply(n, factor, 0)
    elseif divide(n, factor) > 0 then
      inexact = true
    end
  end
  return inexact
end

local function bits(n)
  local size = 0
  while n[1] and n[#n] >> size > 0 do
    size = size + 1
  end
  return n[1] and (#n - 1) * LIMB + size or 0
end

-- Drops the lowest binary digits, and rounds half to even. `inexact` is true if the real value is a
-- little greater.
local function drop(n, digits, inexact)
  if digits <= 0 then return end
  inexact = shift(n, 1 - digits) or inexact
  if divide(n, 2) == 1 and (inexact or (n[1] or 0) & 1 == 1) then multiply(n, 1, 1) end
  n.exponent = n.exponent + digits
end

local function round(n, inexact)
  drop(n, math.max(bits(n) - DIGITS, EXPONENT_MIN - n.exponent), inexact)
  n.infinite = bits(n) + n.exponent > EXPONENT_MAX
end

-- ---- for commands ----

-- Returns the number in a text, or nil if Redis would reject the text.
function long_double.read(text)
  local double = #text < 5120 and parse.strtod(text)
  if not double then return nil end
  if not text:find "%d" then return { infinite = true } end
  local hex, whole, fraction, power = text:lower():match "^[+-]?0(x)(%x*)%.?(%x*)p?(.*)"
  if not hex then
    whole, fraction, power = text:match "^[+-]?(%d*)%.?(%d*)[eE]?(.*)"
  end
  local n = { negative = text:find "^%-" ~= nil, exponent = 0 }
  local base = hex and 16 or 10
  for digits in (whole .. fraction):gmatch "..?.?.?.?.?.?" do
    multiply(n, math.tointeger(base ^ #digits), tonumber(digits, base))
  end
  if not n[1] then return n end
  power = tonumber(power) or 0
  if power > 40000 or power < -40000 then return nil end
  if hex then
    n.exponent, power = power - 4 * #fraction, 0
  else
    power = power - #fraction
    n.exponent = power < 0 and 4 * power - DIGITS - 2 or 0 -- enough digits for the quotient
    shift(n, -n.exponent)
  end
  round(n, scale(n, power))
  return n[1] and not n.infinite and n or nil
end

local function add(a, b)
  if a.exponent < b.exponent then
    a, b = b, a
  end
  shift(a, a.exponent - b.exponent)
  local top = math.max(#a, #b)
  while top > 1 and a[top] == b[top] do
    top = top - 1
  end
  local sum, sign, carry = { exponent = b.exponent }, a.negative == b.negative and 1 or -1, 0
  if (a[top] or 0) < (b[top] or 0) then
    a, b = b, a
  end
  for i = 1, math.max(#a, #b) + 1 do
    carry = (a[i] or 0) + sign * (b[i] or 0) + carry
    sum[i], carry = carry & MASK, carry // (MASK + 1)
  end
  sum.negative = a.negative
  trim(sum)
  round(sum)
  return sum
end

-- Returns the sum as a text. Both numbers are changed.
function long_double.sum(a, b)
  local n = a.infinite and a or b.infinite and b or add(a, b)
  if n.infinite then parse.fail "increment would produce NaN or Infinity" end
  scale(n, 17)
  shift(n, math.max(n.exponent, 0))
  drop(n, -n.exponent)
  local sign, digits = n[1] and n.negative and "-" or "", ""
  while n[1] or #digits < 18 do
    digits = ("%09d"):format(divide(n, 1000000000)) .. digits
  end
  local whole, fraction = digits:sub(1, -18):match "^0*(.+)", digits:sub(-17):match "^(.-)0*$"
  return sign .. whole .. (fraction == "" and "" or "." .. fraction)
end

return long_double
