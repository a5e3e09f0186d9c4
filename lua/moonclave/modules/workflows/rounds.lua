-- Remembers the last round of ended workflows beyond keep_ms and flows.delete. A workflow that is
-- started again with the same id and input, such as a weekly report, continues with the next round.
-- Its calls therefore get new keys, and the other service does not take them for duplicates.
--
--   state.rounds[origin]               key(round, ticket); calls.origin describes the origin
--   state.origins[key(name, ticket)]   the origins of each workflow name, oldest first
--   state.floors[page]                 one byte for each used bucket of the page, and then the
--                                      floors of those buckets
--
-- The limit applies to each name, so frequent workflows do not displace the rounds of rare ones.
--
-- Beyond the limit, origins share 2^20 buckets. The *floor* of a bucket is the highest round among
-- its forgotten origins, and an unknown origin begins above it. A start that is repeated after a
-- restore gets other keys if its floor has risen since the backup, so there are many buckets.
local calls = require "moonclave.workflows.calls"

local M = {}

local PAGES, FLOOR, FLOOR_BYTES = 4096, "<I5", 5

-- Returns the floor of an origin, the number of its page, the byte of its bucket, and the position
-- of the floor in the page if the bucket is in use.
local function find_floor(state, origin)
  local number, bucket = ("<I2c1"):unpack(origin)
  local page = state.floors and state.floors[number % PAGES] or ""
  local used, index = #page // (1 + FLOOR_BYTES), page:find(bucket, 1, true)
  local position = index and index <= used and used + (index - 1) * FLOOR_BYTES + 1
  local floor = position and FLOOR:unpack(page, position) or 0
  return floor, number % PAGES, bucket, position
end

local function raise_floor(state, origin, round)
  local floor, number, bucket, position = find_floor(state, origin)
  if round <= floor then return end
  state.floors = state.floors or moonclave.object()
  local page = state.floors[number] or ""
  if position then
    page = page:sub(1, position - 1) .. FLOOR:pack(round) .. page:sub(position + FLOOR_BYTES)
  else
    local used = #page // (1 + FLOOR_BYTES)
    page = page:sub(1, used) .. bucket .. page:sub(used + 1) .. FLOOR:pack(round)
  end
  state.floors[number] = page
end

---Returns the round with which a new workflow of this origin begins.
function M.first(state, origin)
  local last = state.rounds[origin]
  return (last and unkey(last) or find_floor(state, origin)) + 1
end

---Remembers the round of a workflow that has ended, and forgets the oldest ones if there are more
---than `limit`. It forgets at most two, so a lowered limit is reached gradually.
function M.remember(state, run, limit)
  local rounds, origins, prefix = state.rounds, state.origins, key(run.name)
  local last, ticket = rounds[run.origin], calls.next_ticket(state)
  if last then origins[key(run.name, (select(2, unkey(last))))] = nil end
  rounds[run.origin], origins[key(run.name, ticket)] = key(run.round, ticket), run.origin
  for _ = 1, math.min(count(origins, { prefix = prefix }) - limit, 2) do
    local position, oldest = range(origins, { prefix = prefix })()
    raise_floor(state, oldest, (unkey(rounds[oldest])))
    rounds[oldest], origins[position] = nil, nil
  end
end

return M
