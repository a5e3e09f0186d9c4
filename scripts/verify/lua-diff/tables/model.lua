-- The rows of "Differences from standard Lua" (src/guide/state.md), modelled in plain Lua.
-- Each row replaces some globals of a program, and leaves all other work to Lua's own functions.
local model = {}

local root -- The table that stands for the state, or nil.
local stored -- The set of tables that have been in the state during this command.
local numbered -- The number that tostring has given to each table in this command, and their count.

local function mark(t, seen, visit)
  seen[t], stored[t] = true, true
  if visit then visit(t) end
  for _, value in next, t do
    if type(value) == "table" and not seen[value] then mark(value, seen, visit) end
  end
end

local function metafield(t, name) return rawget(debug.getmetatable(t) or {}, name) end

-- Order of keys

local RANKS = { number = 1, string = 2, boolean = 3 }

local function precedes(x, y)
  local left, right = RANKS[type(x)] or 4, RANKS[type(y)] or 4
  if left ~= right or left == 4 then return left < right end
  if left == 3 then return y and not x end
  return x < y
end

local function sorted_next(t, last)
  local least
  for key in next, t do
    local is_later = last == nil or precedes(last, key)
    if is_later and (least == nil or precedes(key, least)) then least = key end
  end
  if least == nil then return nil end
  return least, rawget(t, least)
end

local function order(env)
  env.next = sorted_next
  function env.pairs(t)
    if metafield(t, "__pairs") then return pairs(t) end
    local had, sees_new_keys = {}, stored[t]
    for key in next, t do
      had[key] = true
    end
    local function step(_, last)
      local key, value = sorted_next(t, last)
      if key == nil then return nil end
      if sees_new_keys or had[key] then return key, value end
      return step(t, key)
    end
    return step, t, nil
  end
end

-- Length of a list with holes

local function border(t, low)
  local function has_item(offset) return rawget(t, low + offset) ~= nil end
  if stored[t] then return has_item(1) and border(t, low + 1) or low end
  for gap = 1, 5 do
    if has_item(gap) then
      low = low + gap
      local stride = 1
      while has_item(stride) do
        low, stride = low + stride, stride * (stride < 16 and 2 or 8)
      end
      while stride > 1 do
        stride = stride // 2
        if has_item(stride) then low = low + stride end
      end
      return border(t, low)
    end
  end
  return low
end

local function length(env)
  local function is_raw(t) return type(t) == "table" and not metafield(t, "__len") end
  function env.length(t) return is_raw(t) and border(t, 0) or #t end
  function env.rawlen(t) return type(t) == "table" and border(t, 0) or rawlen(t) end
  for _, name in ipairs { "insert", "remove", "concat", "unpack", "sort" } do
    local original = env.table[name]
    env.table[name] = function(t, ...)
      if not is_raw(t) then return original(t, ...) end
      local view = { __index = t, __newindex = t, __len = function() return border(t, 0) end }
      return original(setmetatable({}, view), ...)
    end
  end
end

-- Sorting

local function merge_sort(values, first, count, less)
  if count < 2 then return end
  local half = count // 2
  merge_sort(values, first, half, less)
  merge_sort(values, first + half, count - half, less)
  local left, i, j = table.move(values, first, first + half - 1, 1, {}), 1, first + half
  while i <= half do
    local to = i + j - half - 1
    if j < first + count and less(values[j], left[i]) then
      values[to], j = values[j], j + 1
    else
      values[to], i = left[i], i + 1
    end
  end
end

local function sort(env)
  function env.table.sort(t, less)
    if type(t) ~= "table" then return table.sort(t) end
    local count = math.tointeger(#t)
    if count < 2 then return end
    assert(less == nil or type(less) == "function")
    local values = table.move(t, 1, count, 1, {})
    merge_sort(values, 1, count, less or function(x, y) return x < y end)
    for i = 1, count do
      t[i] = values[i]
    end
  end
end

-- Addresses

local function addresses(env)
  function env.tostring(...)
    local text = tostring(...)
    if type(...) ~= "table" or metafield(..., "__tostring") then return text end
    if not numbered[...] then
      numbered.count = numbered.count + 1
      numbered[...] = numbered.count
    end
    return (text:gsub("0x%x+", ("0x%08x"):format(numbered[...])))
  end
  env.string = setmetatable({}, { __index = string })
  function env.string.format(format, value) return format:format(env.tostring(value)) end
end

-- Metatables, and stored tables

local function metatables(env)
  function env.setmetatable(...)
    local _, metatable = ...
    if metatable then metatable.__mode = nil end
    return setmetatable(...)
  end
  function env.getmetatable(value) return type(value) ~= "string" and getmetatable(value) end
end

local function unshare(t, depth)
  if depth > 24 then error("within itself", 0) end
  local copy = {}
  for key, value in next, t do
    copy[key] = type(value) == "table" and unshare(value, depth + 1) or value
  end
  return copy
end

local function storing(env)
  function env.on_store(t) debug.setmetatable(t, nil) end
  function env.commit(state) return unshare(state, 1) end
end

local function environment(...)
  local env = setmetatable({ table = setmetatable({}, { __index = table }) }, { __index = _G })
  function env.length(t) return #t end
  function env.after_statement()
    if root then mark(root, {}, env.on_store) end
  end
  for _, install in ipairs { ... } do
    install(env)
  end
  return env
end

-- The globals for each row alone, and finally for all rows together. To save time, a row with
-- `words` is tried alone only if the program contains one of them.
model.rows = {
  { name = "order of keys", env = environment(order), words = { "pairs", "next" } },
  { name = "table.sort", env = environment(sort), words = { "sort" } },
  { name = "addresses", env = environment(addresses), words = { "tostring" } },
  { name = "metatables", env = environment(metatables), words = { "getmetatable" } },
  { name = "length with holes", env = environment(length) },
  { name = "stored tables", env = environment(storing) },
  {
    name = "several rows",
    env = environment(order, sort, length, addresses, metatables, storing),
  },
}

-- Returns false if the row cannot affect the program with this text.
function model.may_apply(row, text)
  for _, word in ipairs(row.words or { "" }) do
    if text:find(word, 1, true) then return true end
  end
  return false
end

-- Compiles a part of a program for model.run.
function model.compile(text)
  return assert(load(text:gsub("#%(", "length("):gsub(";", " after_statement();"), "=program"))
end

-- Returns the trace of the compiled parts under a row's model. `trace` comes from app.lua.
function model.run(row, chunks, trace, is_state)
  local data, text = {}, ""
  for i, chunk in ipairs(chunks) do
    root, stored = is_state and data or nil, {}
    if is_state or i == 1 then numbered = { count = 0 } end
    row.env.after_statement()
    debug.setupvalue(chunk, 1, row.env)
    local lines, ok = trace(chunk, data, i == #chunks), true
    if is_state and row.env.commit then
      ok, data = pcall(row.env.commit, data)
    end
    if not ok then return text .. "!" .. data .. "\n" end
    text = text .. lines
  end
  return text
end

return model
