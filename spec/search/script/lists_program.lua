-- integers: wrap
-- A random command that moves, deletes and changes the records of lists. lists_spec.lua runs this
-- same file in state machines and in plain Lua. The state has the lists 1..3 and the map `named`;
-- records contain no lists, so there are no cycles.
local FIELDS = { "n", "n", "flag", "text", 1, 2 }
local LISTS, LENGTH_MAX = 3, 200

local function comes_before(x, y)
  if type(x) ~= type(y) then return type(x) == "number" end
  return x < y
end

local function sorted_keys(t)
  local keys = {}
  for key in pairs(t) do
    keys[#keys + 1] = key
  end
  table.sort(keys, comes_before)
  return keys
end

local function describe(value)
  if type(value) ~= "table" then return tostring(value) end
  local parts = {}
  for i, key in ipairs(sorted_keys(value)) do
    parts[i] = key .. "=" .. describe(value[key])
  end
  return "{" .. table.concat(parts, ",") .. "}"
end

local function rank(value)
  if type(value) == "table" then value = value.n end
  return math.type(value) and value or 0
end

-- In each step, `c` is the running command, and `l` is one of the lists.
local STEPS = {
  function(c, l)
    for _ = 1, math.min(c.random(2) == 1 and 3 or 150, LENGTH_MAX - #l) do
      l[#l + 1] = c.value()
    end
  end,
  function(c, l) table.insert(l, 1, c.value()) end,
  function(c, l) table.insert(l, c.random(#l + 1), c.value()) end,
  function(c, l)
    for _ = 1, math.min(c.random(5), #l) do
      c.hold(table.remove(l, 1))
    end
  end,
  function(c, l)
    if #l > 0 then c.hold(table.remove(l, c.random(#l))) end
  end,
  function(_, l)
    if #l > 0 then table.insert(l, 1, table.remove(l)) end
  end,
  function(c, l)
    if #l > 0 then table.insert(c.list(), table.remove(l, 1) or false) end
  end,
  function(c, l) table.move(l, c.random(3), #l, c.random(4)) end,
  function(c, l) table.move(l, c.random(#l + 1), c.random(8), c.random(8), c.list()) end,
  function(c, l) -- Lua's sort is not stable, so the order must be strict.
    local seen, sign = {}, c.random(2) * 2 - 3
    for i = 1, #l do
      if seen[rank(l[i])] then l[i] = { n = i + 0.25 } end
      if seen[rank(l[i])] then return end
      seen[rank(l[i])] = true
    end
    table.sort(l, function(x, y) return sign * rank(x) < sign * rank(y) end)
  end,
  function(c, l) l[c.random(#l + 3) - 1] = nil end,
  function(c, l)
    for i = c.random(3), c.random(LENGTH_MAX), c.random(2) do
      l[i] = nil
    end
  end,
  function(c, l) l[c.random(#l + 4) - 1] = c.value() end,
  function(c, l) -- Closes all gaps.
    local keys = sorted_keys(l)
    for i = #l + 1, math.min(keys[#keys] or 0, LENGTH_MAX) do
      if l[i] == nil then l[i] = c.value() end
    end
    for _, key in ipairs(keys) do
      if key < 1 or key > LENGTH_MAX then l[key] = nil end
    end
  end,
  function(c, l) c.hold(l[c.random(#l + 1)]) end,
  function(c)
    for _ = 1, 3 do
      c.change(c.held[c.random(#c.held)])
    end
  end,
  function(c, l)
    for _, record in ipairs(l) do
      c.change(record)
    end
  end,
  function(c, l)
    -- The result must not depend on the order of pairs, and a record may be in the list twice.
    local n, doomed = c.random(300), c.random(40)
    for key, record in pairs(c.random(3) == 1 and c.state.named or l) do
      if type(record) == "table" then record.n = n end
      if key == doomed then l[key] = nil end
    end
  end,
  function(c) c.state.named[("k"):rep(c.random(20))] = c.random(4) > 1 and c.value() or nil end,
  function(c) c.hold(c.state.named[("k"):rep(c.random(20))]) end,
  function(c, l) c.host.expire(l, c.random(#l + 1)) end,
  function(c) c.host.expire(c.held[c.random(#c.held)], "n") end,
  function(c, l) c.host.touch(c.random(2) == 1 and l or c.held[c.random(#c.held)]) end,
  function(c) table.insert(c.state, 1, table.remove(c.host.measured(c.state))) end,
  function(c) -- Takes a list out, changes it there, and mostly puts it back.
    local at = c.random(LISTS)
    local l = c.host.measured(c.state[at])
    c.state[at] = {}
    if #l > 0 then
      c.change(l[1])
      table.insert(l, table.remove(l, 1) or false)
      c.change(l[1])
    end
    if c.random(8) > 1 then c.state[at] = l end
  end,
  function(c, l)
    local count = 0
    for _ in next, l do
      count = count + 1
    end
    c.note(count .. "/" .. #l .. describe(l[c.random(#l + 1)]))
  end,
}

---@param state table
---@param seed integer
---@param host table measured(t) returns t, whose # then ends at its first gap. expire(t, key) and
---  touch(t) change no contents.
---@return string  what the command saw
return function(state, seed, host)
  local c, notes =
    { state = host.measured(state), host = host, held = { { n = 0 }, { n = 1 }, { 1, 2 } } }, {}
  function c.random(n)
    seed = seed * 6364136223846793005 + 1442695040888963407
    return (seed >> 33) % n + 1
  end
  function c.list() return host.measured(state[c.random(LISTS)]) end
  function c.note(text) notes[#notes + 1] = text end
  function c.hold(value)
    if type(value) == "table" then c.held[c.random(#c.held)] = value end
  end
  function c.plain()
    local choices =
      { c.random(100), c.random(100), c.random(70000), c.random(9) + 0.5, c.random(2) == 1 }
    return c.random(8) == 1 and ("x"):rep(c.random(500)) or choices[c.random(#choices)]
  end
  function c.value()
    local choice = c.random(12)
    if choice <= 2 then return c.plain() end
    if choice == 3 then return c.held[c.random(#c.held)] end
    local record = choice == 4 and { c.plain(), c.plain() }
      or { n = c.random(100), flag = true }
    if choice == 5 then record.inner = { c.plain() } end
    if c.random(8) == 1 then c.hold(record) end
    return record
  end
  function c.change(record)
    if type(record) ~= "table" then return end
    local key, choice = FIELDS[c.random(#FIELDS)], c.random(8)
    if record[key] == nil and choice > 2 then key = record[1] and 1 or "n" end
    if choice == 1 then
      record[key] = nil
    else
      record[key] = choice <= 3 and c.plain() or c.random(100)
    end
  end

  for _ = 1, c.random(10) do
    STEPS[c.random(#STEPS)](c, c.list())
  end
  c.note(describe(c.held))
  return table.concat(notes, " ")
end
