-- The known causes of differences in bare Lua: a name, what the sandbox does about it, and
-- replacements in a program's text that remove this cause. The replacements call the functions of
-- the global `same`.
local same = {}
_G.same = same

-- changing(change)(call) is `call`, with `change` applied to each argument.
local function changing(change)
  return function(call)
    return function(...)
      local list = table.pack(...)
      for i = 1, list.n do
        list[i] = change(list[i])
      end
      return call(table.unpack(list, 1, list.n))
    end
  end
end

local function one_nan(v)
  if type(v) == "table" then
    for key, item in pairs(v) do
      v[key] = one_nan(item)
    end
  end
  return v ~= v and math.abs(v) or v
end
same.nan = changing(one_nan)
same.joined = setmetatable({}, { __concat = function(_, v) return one_nan(v) end })
function same.outputs(out)
  out = same.nan(out)
  return out,
    function()
      return setmetatable({}, { __close = out, __add = out, __index = out, __concat = out })
    end
end

same.near = changing(
  function(v) return math.type(v) == "integer" and math.max(-1 << 30, math.min(v, 1 << 30)) or v end
)
same.normal = changing(
  function(v) return math.type(v) == "float" and v ~= 0 and math.abs(v) < 0x1p-1022 and 0 or v end
)

local function round(x) return tonumber(("%.9e"):format(x)) or x end
function same.rounded(call)
  return function(...) return round(call(...)) end
end
local power = {} -- x ^ same.power ^ y
function power.__pow(x, y)
  return x == same.power and setmetatable({ y }, power) or round(x ^ y[1])
end
same.power = setmetatable({}, power)

function same.codes(text)
  return utf8.codes(type(text) == "string" and not utf8.len(text) and "\xff" or text)
end
function same.fmod(x, y) return math.fmod(x, not x and 1 or y) end

local function rounded(name)
  return (" sin cos tan asin acos atan exp log "):find(" " .. name .. " ")
    and "same.rounded(math." .. name .. ")"
end

return {
  { "word[n > 3]", "the bytecode is repaired", { "word%[(.-)%]", "rawget(word,%1)" } },
  { "over 255 constants", "the bytecode is repaired", { "local _=%b{}", "" } },
  {
    "closing after break",
    "the bytecode is repaired",
    { "local function f%(%) return k end", "" },
  },
  {
    "native sizes in pack",
    "they are 8 bytes",
    { '"l"', '"j"' },
    { '"T"', '"J"' },
    { '"!j"', '"!8j"' },
  },
  { "%a and %#g", "they are rejected", { " %%a", " %%.17g" }, { "%%#([%d.]*[gG])", "%%%1" } },
  { "utf8.codes", "a stray byte raises", { "utf8%.codes", "same.codes" } },
  { "two bad arguments of fmod", "it names the first", { "math%.fmod", "same.fmod" } },
  {
    "%q of a subnormal number",
    "it has one form",
    { 'string%.format(%("%%q)', "same.normal(string.format)%1" },
  },
  {
    "positions beyond 2^31",
    "only 32-bit builds differ",
    { "string%.sub", "same.near(%0)" },
    { "string%.byte", "same.near(%0)" },
    { "utf8%.offset", "same.near(%0)" },
    { "utf8%.codepoint", "same.near(%0)" },
  },
  {
    "sign of NaN",
    "there is one NaN",
    { " %.%. ", " .. same.joined .. " },
    { "local word", "out,object=same.outputs(out) %0" },
    { "tostring", "same.nan(%0)" },
    { "string%.format", "same.nan(%0)" },
    { "string%.pack%f[(]", "same.nan(%0)" },
    { "table%.concat", "same.nan(%0)" },
  },
  {
    "last digits of mathematics",
    "it is correctly rounded",
    { "%^%f[^^a]", "^same.power^" },
    { "math%.(%a+)", rounded },
  },
}
