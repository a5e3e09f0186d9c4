-- Reads arguments as Redis does, and raises its errors.
local parse = {}

local find, tonumber, huge, math_type, unpack =
  string.find, tonumber, math.huge, math.type, table.unpack

-- ---- errors ----

function parse.fail(message, code)
  error { code = code or "ERR", message = message:match "^.*[^\r\n]" }
end

local fail = parse.fail

function parse.syntax() fail "syntax error" end

function parse.arity(command)
  fail(("wrong number of arguments for '%s' command"):format(command))
end

-- For a subcommand with wrong options.
function parse.misused(command, args)
  fail(
    ("unknown subcommand or wrong number of arguments for '%s'. Try %s HELP."):format(
      args[1],
      command
    )
  )
end

-- An argument as an error shows it: up to its first zero byte.
function parse.shown(text) return text:match "^[^\0]*" end

-- ---- integers ----

local COMMON = {} -- saves reading the most frequent numbers
for number = -10, 100 do
  COMMON[number .. ""] = number
end

-- Nil unless the text is the one way to write a 64-bit integer: "+1", "01" and "-0" are not.
function parse.to_integer(text)
  if COMMON[text] then return COMMON[text] end
  local number = #text <= 20 and tonumber(text)
  return number and math_type(number) == "integer" and number .. "" == text and number or nil
end

local to_integer = parse.to_integer

function parse.integer(text, message)
  return COMMON[text]
    or to_integer(text)
    or fail(message or "value is not an integer or out of range")
end

function parse.between(text, min, max, message)
  local number = parse.integer(text, message)
  if number >= min and number <= max then return number end
  fail(message or ("value is out of range, value must between %d and %d"):format(min, max))
end

function parse.at_least(text, min, message)
  return parse.between(text, min, math.maxinteger, message)
end

function parse.count(text)
  return parse.at_least(text, 0, "value is out of range, must be positive")
end

-- An integer that can be negated.
function parse.signed(text) return parse.at_least(text, -math.maxinteger) end

function parse.sum(a, b)
  local sum = a + b
  if (sum < a) ~= (b < 0) then fail "increment or decrement would overflow" end
  return sum
end

-- Two indexes that count from 0, or from the end if negative: the first position, from 1, and the
-- number of items.
function parse.span(start, stop, length)
  if start < 0 then start = start < -length and 0 or start + length end
  if stop < 0 then
    stop = stop + length
  elseif stop >= length then
    stop = length - 1
  end
  if start > stop then return 1, 0 end
  return start + 1, stop - start + 1
end

-- ---- floats ----

local INFINITE = { inf = huge, infinity = huge }

-- What C's strtod makes of the whole text; nil for NaN and for spaces.
function parse.strtod(text)
  if find(text, "^%d+$") then return tonumber(text) + 0.0 end
  local sign, digits = text:lower():match "^([+-]?)([%w.][%w.+-]*)$"
  if not sign then return nil end
  -- Lua would wrap a hexadecimal integer around
  if find(digits, "^0x[^p]*$") then digits = digits .. "p0" end
  local number = INFINITE[digits] or tonumber(digits)
  return number and number * (sign == "-" and -1.0 or 1.0)
end

-- Also rejects numbers that are too large or too small for a double.
function parse.float(text, message)
  if COMMON[text] then return COMMON[text] + 0.0 end
  local number = parse.strtod(text)
  local lost = (number == huge or number == -huge) and find(text, "%d")
    or number == 0 and find(text, "^[+-]?[0.xX]*[1-9]")
  return not lost and number or fail(message or "value is not a valid float")
end

-- ---- times ----

-- Milliseconds since 1970, from a number of `unit` milliseconds after `base`.
function parse.time(number, unit, base, command)
  local max = math.maxinteger // unit
  if number > max or unit > 1 and number < -max or number * unit > math.maxinteger - base then
    fail(("invalid expire time in '%s' command"):format(command))
  end
  return number * unit + base
end

-- How long a call may block, in milliseconds. The text has seconds, unless `in_ms`.
function parse.timeout(text, in_ms)
  local ms = in_ms and parse.integer(text, "timeout is not an integer or out of range")
    or math.ceil((parse.strtod(text) or fail "timeout is not a float or out of range") * 1000)
  if ms < 0 or ms > math.maxinteger then fail "timeout is negative" end
  return ms
end

-- The reply for an error that pcall has caught. Raises it again unless `fail` has made it.
function parse.error_reply(problem)
  if type(problem) ~= "table" then error(problem, 0) end
  return { err = problem.code .. " " .. problem.message }
end

-- ---- lists of words ----

-- A new list of the words from `first` to `last`. A constructor is faster, but its words must fit
-- on the stack.
function parse.words(args, first, last)
  if last - first < 1000 then return { unpack(args, first, last) } end
  return table.move(args, first, last, 1, {})
end

-- The arguments of LMPOP and ZMPOP, from args[first] on: the keys, the value in `sides` of the
-- side, and the count.
function parse.multiple_pop(args, first, sides)
  local size = parse.at_least(args[first], 1, "numkeys should be greater than 0")
  if size >= #args - first then parse.syntax() end
  local last = first + size
  local side, limit = sides[args[last + 1]:upper()] or parse.syntax(), nil
  for i = last + 2, #args, 2 do
    if limit or args[i]:upper() ~= "COUNT" or not args[i + 1] then parse.syntax() end
    limit = parse.at_least(args[i + 1], 1, "count should be greater than 0")
  end
  return parse.words(args, first + 1, last), side, limit or 1
end

-- The count of HRANDFIELD and ZRANDMEMBER, and whether `word` follows it.
function parse.sample(args, word)
  local size = parse.signed(args[2])
  if args[4] or args[3] and args[3]:upper() ~= word then parse.syntax() end
  if args[3] and math.abs(size) > math.maxinteger // 2 then fail "value is out of range" end
  return size, args[3] ~= nil
end

return parse
