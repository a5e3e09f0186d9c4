-- The tables and queries of fsm.lua in plain Lua. A state is { variant, lanes, tags, cards }, in
-- which each table is a list of rows. States, lists and rows never change once they are returned.
local merged = require "support.merged"

local M = { EMPTY = { variant = 1, lanes = {}, tags = {}, cards = {} } }

local function filter(rows, keeps)
  local kept = {}
  for _, row in ipairs(rows) do
    if keeps(row) then kept[#kept + 1] = row end
  end
  return kept
end

-- `key` has values, and `range` has the bounds of ctx.sql.delete, both by the names of any columns.
local function matches(row, key, range)
  for column, value in pairs(key) do
    if row[column] ~= value then return false end
  end
  local column, bounds = next(range or {})
  return not column
    or bounds == "all"
    or row[column] >= bounds.from and row[column] <= bounds.to
end

local function where(rows, key)
  return filter(rows, function(row) return matches(row, key) end)
end

local function has(rows, key) return where(rows, key)[1] ~= nil end

-- ---- writes: each returns false if it makes the command fail ----

local WRITES = {}

function WRITES.fail() return false end

function WRITES.put(state, name, row)
  if row.lane and not has(state.lanes, { id = row.lane }) then return false end
  if row.tag and not has(state.tags, { id = row.tag }) then return false end
  state[name] = filter(
    state[name],
    function(old) return old.id ~= row.id or old.lane ~= row.lane end
  )
  table.insert(state[name], row)
  return true
end

function WRITES.update(state, name, key, values)
  local row = where(state[name], key)[1]
  return row ~= nil and WRITES.put(state, name, merged(row, values))
end

function WRITES.delete(state, name, key, range)
  if key == "all" then
    key, range = {}, range or "all"
  end
  range = range and { [name == "cards" and not key.lane and "lane" or "id"] = range }
  state[name] = filter(state[name], function(row) return not matches(row, key, range) end)
  state.cards = filter(
    state.cards,
    function(card) return has(state.lanes, { id = card.lane }) end
  )
  for i, card in ipairs(state.cards) do
    if card.tag and not has(state.tags, { id = card.tag }) then
      state.cards[i] = merged(card)
      state.cards[i].tag = nil
    end
  end
  return true
end

-- Returns the state after the command `write`, or nil if the command fails.
function M.write(state, calls)
  state = merged(state)
  for _, call in ipairs(calls) do
    if not WRITES[call[1]](state, table.unpack(call, 2)) then return nil end
  end
  return state
end

-- ---- queries: each returns its rows, or nil if its check rejects the call ----

local QUERIES = {}
M.QUERIES = QUERIES

function QUERIES.board(state, n) return where(state.cards, { board = n }) end
function QUERIES.lane(state, n) return where(state.cards, { lane = n }) end
function QUERIES.tag(state, n) return where(state.cards, { tag = n }) end
function QUERIES.my_board(state, n, user) return where(state.cards, { board = n, owner = user }) end

QUERIES.optional, QUERIES.lua_board, QUERIES.lua_lane =
  QUERIES.board, QUERIES.board, QUERIES.lane

function QUERIES.either(state, n)
  return filter(state.cards, function(card) return card.board == n or card.lane == n end)
end

function QUERIES.mine(state, _, user)
  return filter(
    state.cards,
    function(card) return card.owner and card.owner:lower() == user end
  )
end

function QUERIES.neighbours(state, n)
  return filter(
    state.cards,
    function(card) return has(state.cards, { lane = card.lane, board = n }) end
  )
end

function QUERIES.joined(state, n)
  return filter(
    state.cards,
    function(card) return has(state.lanes, { id = card.lane, board = n }) end
  )
end

function QUERIES.unmatched(state, n)
  return filter(
    state.lanes,
    function(lane) return not has(state.cards, { lane = lane.id, board = n }) end
  )
end

function QUERIES.union(state, n)
  local tags, cards = where(state.tags, { board = n }), QUERIES.board(state, n)
  return table.move(tags, 1, #tags, #cards + 1, cards)
end

function QUERIES.checked(state, n)
  return has(state.tags, { id = n }) and QUERIES.board(state, n) or nil
end

function QUERIES.changing(state, n)
  if state.variant == 3 then return where(state.tags, { board = n }) end
  return where(state.cards, state.variant == 1 and { board = n } or { id = n })
end

-- Returns the result of a call { query, n, user } as a text such as "[3 8]", or its error's code.
function M.result(state, call)
  local rows, stamps = QUERIES[call.query](state, call.n, call.user), {}
  if not rows then return "not_allowed" end
  for i, row in ipairs(rows) do
    stamps[i] = row.stamp
  end
  table.sort(stamps)
  return "[" .. table.concat(stamps, " ") .. "]"
end

return M
