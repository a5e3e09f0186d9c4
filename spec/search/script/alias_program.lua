-- integers: wrap
-- A random command that aliases, nests, moves, swaps, sorts and deletes tables. alias_spec.lua runs
-- this same file in a state machine and in plain Lua. The command avoids only what Lua leaves
-- undefined: the order of pairs, and the length of a table with holes.
local KEYS = { "a", "b", "c", 1, 2, 3 }

local RANKS = { a = -3, b = -2, c = -1 }

local function comes_before(x, y) return (RANKS[x] or x) < (RANKS[y] or y) end

local function sorted_keys(t)
  local keys = {}
  for key in pairs(t) do
    keys[#keys + 1] = key
  end
  table.sort(keys, comes_before)
  return keys
end

-- Returns the length of a table whose integer keys are 1..n, and otherwise nil.
local function list_length(t)
  local count, highest = 0, 0
  for key in next, t do
    if math.type(key) then
      count, highest = count + 1, math.max(highest, key)
    end
  end
  return count == highest and #t or nil
end

-- Describes a value as text. Tables are numbered, so the text also shows which of them are the same
-- table.
local function describe(value, seen)
  if type(value) ~= "table" then return tostring(value) end
  if seen[value] then return "#" .. seen[value] end
  seen.count = seen.count + 1
  seen[value] = seen.count
  local parts = {}
  for i, key in ipairs(sorted_keys(value)) do
    parts[i] = key .. "=" .. describe(value[key], seen)
  end
  return "{" .. table.concat(parts, ",") .. "}"
end

local function has_cycle(value, open)
  if type(value) ~= "table" then return false end
  if open[value] ~= nil then return open[value] end
  open[value] = true
  for _, inner in pairs(value) do
    if has_cycle(inner, open) then return true end
  end
  open[value] = false
  return false
end

local function weight(value)
  if type(value) == "table" then return math.type(value.a) and value.a or 0 end
  return value
end

-- In each step, `c` is the running command. c.pick() gives a table, c.value() a table or a number,
-- and c.keep(v) puts a table into one of the command's variables.
local STEPS = {
  function(c) c.keep(c.pick()[c.key()]) end,
  function(c) c.keep(c.fresh(2)) end,
  function(c) c.pick()[c.key()] = c.value() end,
  function(c) c.pick()[c.key()] = c.random(100) end,
  function(c) c.pick()[c.key()] = nil end,
  function(c) rawset(c.pick(), c.key(), c.value()) end,
  function(c) -- get or create
    local t, key = c.pick(), c.key()
    local found = t[key]
    if type(found) ~= "table" then
      found = c.fresh(1)
      t[key] = found
    end
    found.a = weight(found) + 1
    c.keep(found)
  end,
  function(c) -- swap
    local t, i, u, j = c.pick(), c.key(), c.pick(), c.key()
    if t ~= u or i ~= j then
      t[i], u[j] = u[j], t[i]
    end
  end,
  function(c) -- store, then delete
    local t, i, u, j = c.pick(), c.key(), c.pick(), c.key()
    u[j] = t[i]
    t[i] = nil
  end,
  function(c) -- delete, then store in a new table
    local t, i = c.pick(), c.key()
    local taken = t[i]
    t[i] = nil
    c.pick()[c.key()] = { b = taken }
    c.keep(taken)
  end,
  function(c)
    local t = c.pick()
    if list_length(t) then t[#t + 1] = c.value() end
  end,
  function(c)
    local t = c.pick()
    if list_length(t) then
      table.insert(t, c.random(#t + 1), c.random(8) > 1 and c.value() or nil)
    end
  end,
  function(c)
    local t = c.pick()
    if (list_length(t) or 0) > 0 then c.keep(table.remove(t, c.random(#t))) end
  end,
  function(c) table.move(c.pick(), c.random(2), c.random(3), c.random(3), c.pick()) end,
  function(c) -- Lua's sort is not stable, so the order must be strict.
    local t, seen = c.pick(), {}
    for i = 1, list_length(t) or 0 do
      if seen[weight(t[i])] then return end
      seen[weight(t[i])] = true
    end
    if list_length(t) then table.sort(t, function(x, y) return weight(x) < weight(y) end) end
  end,
  function(c) -- Stores a table while it is walked.
    local t, visited = c.fresh(1), 0
    local u, key = c.pick(), c.key()
    if u == t then return end
    for _ in pairs(t) do
      u[key], visited = t, visited + 1
    end
    c.note(visited)
  end,
  function(c) c.keep(c.copy(c.pick())) end,
  function(c)
    local t = c.pick()
    c.note(
      t == c.pick(),
      rawequal(t[c.key()], c.pick()),
      next(t) == nil,
      list_length(t),
      type(rawget(t, c.key()))
    )
  end,
}

---@param state table
---@param seed integer
---@param copy fun(t: table): table  copies a table without cycles, at all depths
---@return table  what the command saw, as text, and one of its tables
return function(state, seed, copy)
  local c, variables, notes = {}, { state, state, state, state }, {}
  function c.random(n)
    seed = seed * 6364136223846793005 + 1442695040888963407
    return (seed >> 33) % n + 1
  end
  function c.key() return KEYS[c.random(#KEYS)] end
  function c.keep(value)
    if type(value) == "table" then variables[c.random(#variables)] = value end
  end
  function c.pick(depth)
    local t = variables[c.random(#variables)]
    for _ = 1, depth or c.random(4) - 1 do
      local keys = sorted_keys(t)
      local inner = #keys > 0 and t[keys[c.random(#keys)]]
      if type(inner) == "table" then t = inner end
    end
    return t
  end
  function c.value(depth)
    local choice = c.random(4)
    if choice == 1 then return c.random(100) end
    local picked = choice == 2 and c.pick(3)
    return picked ~= state and picked or c.fresh(depth or 2)
  end
  function c.fresh(depth)
    local t, is_list = {}, c.random(2) == 1
    for i = 1, c.random(4) - 1 do
      local key = is_list and i or c.key()
      t[key] = depth > 1 and c.value(depth - 1) or c.random(100)
    end
    c.keep(c.random(2) == 1 and t)
    return t
  end
  function c.copy(t) return not has_cycle(t, {}) and copy(t) end
  function c.note(...)
    for i = 1, select("#", ...) do
      notes[#notes + 1] = tostring((select(i, ...)))
    end
  end

  for _ = 1, c.random(12) do
    STEPS[c.random(#STEPS)](c)
  end
  c.note(describe({ state, variables }, { count = 0 }))
  local result = c.pick()
  return { notes = table.concat(notes, " "), table = not has_cycle(result, {}) and result }
end
