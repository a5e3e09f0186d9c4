-- Completion with Tab. It reads tables directly and never calls a function, not even a metamethod.
local format = require "moonclave.base.format"
local keywords = require "moonclave.base.printer".keywords
local words = require "moonclave.cli.editor.words"

local M = {}

local LISTED_MAX = 200

-- ---- the context of the cursor ----

-- Scans the text up to the cursor, and returns the constructs that are still open there. The first
-- result lists the enclosing calls and tables, innermost last. Each has these fields:
--   open   "{", "(" or "["
--   name   the name before the bracket
--   field  true if a field name is expected
--   seen   the set of fields so far
--   key    the last of those fields
--   place  the number of the current argument or item
-- Inside a comment or string, the second result is its kind. For a quoted string, its word
-- (words.lua) and the name before it follow.
local function scan(text)
  local stack, at, size = {}, 1, #text
  local name
  while at <= size do
    local char = text:sub(at, at)
    local word = text:match("^[%a_][%w_%.:]*", at)
    if word then
      name, at = word, at + #word
    elseif text:find("^%-%-%[=*%[", at) or text:find("^%[=*%[", at) then
      local level = text:match("^%-*%[(=*)%[", at)
      local _, stop = text:find("]" .. level .. "]", at, true)
      if not stop then return stack, "long" end
      at, name = stop + 1, nil
    elseif text:find("^%-%-", at) then
      local stop = text:find("\n", at, true)
      if not stop then return stack, "comment" end
      at = stop
    elseif char == '"' or char == "'" then
      local from, stop = at + 1, nil
      local next_at = from
      while next_at <= size do
        local c = text:sub(next_at, next_at)
        if c == "\\" then
          next_at = next_at + 1
        elseif c == char then
          stop = next_at
          break
        end
        next_at = next_at + 1
      end
      if not stop then return stack, "string", words.lua(text:sub(from), char), name end
      at, name = stop + 1, nil
    elseif char == "{" or char == "(" or char == "[" then
      local above = stack[#stack]
      if char == "{" and not name and above and above.open == "(" then name = above.name end
      stack[#stack + 1] =
        { open = char, name = name, field = char == "{", seen = {}, place = 1 }
      at, name = at + 1, nil
    elseif char == "}" or char == ")" or char == "]" then
      stack[#stack] = nil
      at, name = at + 1, nil
    elseif char:find "%s" then
      at = at + 1
    else
      local inner = stack[#stack]
      if inner and char == "," then inner.place = inner.place + 1 end
      if inner and inner.open == "{" then
        if char == "," or char == ";" then inner.field = true end
        if char == "=" then
          inner.field, inner.key = false, name
          if name then inner.seen[name] = true end
        end
      end
      at, name = at + 1, nil
    end
  end
  return stack
end

-- ---- reading values without running anything ----

local function raw(t, key)
  for _ = 1, 8 do
    if type(t) == "string" then t = string end
    if type(t) ~= "table" then return nil end
    local value = rawget(t, key)
    if value ~= nil then return value end
    local meta = debug.getmetatable(t)
    t = type(meta) == "table" and rawget(meta, "__index") or nil
  end
end

local function keys_into(found, t, only_functions)
  for _ = 1, 8 do
    if type(t) == "string" then t = string end
    if type(t) ~= "table" then return end
    for key, value in next, t do
      if
        type(key) == "string"
        and key:find "^[%a_][%w_]*$"
        and (not only_functions or type(value) == "function")
      then
        found[key] = value
      end
    end
    local meta = debug.getmetatable(t)
    t = type(meta) == "table" and rawget(meta, "__index") or nil
  end
end

-- Returns the value of "a.b.c", or nil if a part does not exist.
local function value_of(environment, path)
  local value = environment
  for part in path:gmatch "[^%.:]+" do
    value = raw(value, part)
  end
  return value
end

-- ---- candidates ----

local function matching(names, prefix)
  local list, known = {}, {}
  for _, name in ipairs(names) do
    if name:sub(1, #prefix) == prefix and not known[name] then
      known[name] = true
      list[#list + 1] = name
    end
  end
  table.sort(list)
  return list
end

local function names_in(map)
  local list = {}
  for name in next, map do
    list[#list + 1] = name
  end
  return list
end

local function common_prefix(list)
  local common = list[1] or ""
  for _, one in ipairs(list) do
    while one:sub(1, #common) ~= common do
      common = common:sub(1, -2)
    end
  end
  while common ~= "" and list[1]:find("^[\128-\191]", #common + 1) do -- within a character
    common = common:sub(1, -2)
  end
  return common
end

-- Returns the text to append to a name if it is the only candidate.
local function ending_of(context, name, value)
  if context.arguments[name] then return "{" end
  if type(value) == "function" then return "(" end
  return ""
end

local function offer_fields(context, word)
  local path, separator, prefix = word:match "^(.*)([%.:])([%w_]*)$"
  local found = {}
  if context.keys_of and (path .. "."):find "^state%." and separator == "." then
    return prefix, matching(context.keys_of(path, prefix), prefix), function() return "" end
  end

  keys_into(found, value_of(context.environment, path), separator == ":")
  local list = matching(names_in(found), prefix)
  local callable = path == "command" or path == "query"
  return prefix,
    list,
    function(name)
      if
        callable and type(found[name]) == "function" or context.arguments[path .. "." .. name]
      then
        return "{"
      end
      return type(found[name]) == "function" and "(" or ""
    end
end

-- Offers fields after an expression that is not a name. After a colon they can be a string's
-- methods: ("x"):re.
local function offer_methods(separator, prefix)
  local found = {}
  if separator == ":" then keys_into(found, "", true) end
  return prefix, matching(names_in(found), prefix), function() return "(" end
end

local function offer_globals(context, word)
  local found = {}
  keys_into(found, context.environment)
  local names = names_in(found)
  for keyword in pairs(keywords) do
    names[#names + 1] = keyword
  end
  return word,
    matching(names, word),
    function(name) return ending_of(context, name, found[name]) end
end

-- `callee` is a name such as "put", "command.put" or "locks.acquire".
local function arguments_of(context, callee)
  return context.arguments[callee:match "[^%.:]+%.[^%.:]+$"]
    or context.arguments[callee:match "[^%.:]+$"]
end

local function offer_arguments(context, inner, word)
  local rest = {}
  for _, argument in ipairs(arguments_of(context, inner.name) or {}) do
    if not inner.seen[argument] then rest[#rest + 1] = argument end
  end
  return word, matching(rest, word), function() return " = " end
end

-- Offers the names that a string may have as an argument, or as a field of an argument.
local function offer_string(context, word, callee, inner)
  local which = 1
  if not callee and inner then
    callee, which = inner.name, not inner.field and inner.key or inner.place
  end
  local names = callee and context.strings and context.strings(callee, which, word)
  return word, matching(names or {}, word.text)
end

-- Returns the text before the cursor that is completed, the candidates, and optionally a function
-- that returns the ending for a name. The text is a word (words.lua) if it may have escapes.
-- `text` is the input before the cursor, and `after` is the rest.
local function offer(context, text, after)
  if context.line then
    local word, names = context.line(text)
    if word then return word, matching(names, word.text) end
    text = text:gsub("^%s*\\%a*%s*%d*%.?%d*", "")
  end

  if context.sql_names and text:find "%S%s" then
    local word, names = context.sql_names(text, after)
    if word then return word, matching(names, word) end
  end

  local stack, within, quoted, callee = scan(text)
  local inner = stack[#stack]
  if within == "string" then return offer_string(context, quoted, callee, inner) end
  if within then return "", {} end

  local called, path = text:match "([%w_]+)%(%)(%.[%w_.]*)$"
  if called and (context.results or {})[called] then
    return offer_fields({ environment = context.results, arguments = {} }, called .. path)
  end

  local word = text:match "[%a_][%w_%.:]*$" or ""
  local separator, field = text:match "[%)%]\"'%}]%s*([%.:])([%w_]*)$"
  if separator then return offer_methods(separator, field) end
  if word:find "[%.:]" then return offer_fields(context, word) end

  if
    inner
    and inner.open == "{"
    and inner.field
    and inner.name
    and arguments_of(context, inner.name)
  then
    local prefix, list, ending = offer_arguments(context, inner, word)
    if #list > 0 then return prefix, list, ending end
  end

  if word == "" and not text:find "[%s%(%{%[,=%.:]$" and text ~= "" then return "", {} end
  return offer_globals(context, word)
end

-- Formats names in columns, as wide as the terminal, without their first `skipped` bytes. Every
-- line ends with a newline.
local function listing(all, skipped, width)
  local names, widest = {}, 0
  for i = 1, math.min(#all, LISTED_MAX) do
    names[i] = format.printable(format.utf8(all[i]:sub(skipped + 1)))
    names[i] = names[i]:gsub("[\n\t]", { ["\n"] = "\\n", ["\t"] = "\\t" })
    widest = math.max(widest, format.width(names[i]))
  end

  local across = math.max(1, (width + 2) // (widest + 2))
  local down = (#names + across - 1) // across
  local lines = {}
  for row = 1, down do
    local cells = {}
    for column = 0, across - 1 do
      local name = names[column * down + row]
      if name then cells[#cells + 1] = name .. (" "):rep(widest - format.width(name)) end
    end
    lines[row] = table.concat(cells, "  "):gsub("%s+$", "") .. "\n"
  end
  if #all > #names then lines[#lines + 1] = ("... and %d more\n"):format(#all - #names) end
  return table.concat(lines)
end

-- Completes the text at the cursor. Returns how many bytes before the cursor to delete, the text to
-- insert, and a list of the possible names as text if there are several. `context` has these
-- fields, of which only the first three are required:
--   environment            the globals
--   width                  the width of the terminal
--   arguments              the names of the arguments of each function that takes a table
--   results                a table with the keys of a function's result, by the function's name
--   line(text)             returns the last word (words.lua) and its candidates, unless it is Lua
--   strings(callee, which, word)
--                          returns the candidates for a string in a call; `which` is the number of
--                          the argument, or the name of the field
--   sql_names(text, after) returns the word before the cursor and its candidates, within a SELECT
--   keys_of(path, prefix)  returns the keys below a path that begins with `state`
function M.complete(context, text, cursor)
  local word, list, ending = offer(context, text:sub(1, cursor), text:sub(cursor + 1))
  if type(word) == "string" then word = words.plain(word) end
  if #list == 0 then return 0, "", nil end
  if #list == 1 then
    local name = list[1]
    local tail = ending and ending(name) or name:find "/$" and "" or word.closer
    if text:sub(cursor + 1, cursor + #tail) == tail then tail = "" end
    return word.size, word.spell(name) .. tail, nil
  end
  local common = common_prefix(list)
  if #common > #word.text then return word.size, word.spell(common), nil end
  return 0, "", listing(list, #(word.text:match "^.*/" or ""), context.width or 80)
end

return M
