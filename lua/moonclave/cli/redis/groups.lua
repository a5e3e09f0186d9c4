-- Copies and compares the metadata of a stream: its counters, its consumer groups, and their
-- pending entries.
--
-- Only XCLAIM can make an entry pending, and only an entry that exists. So a pending entry that was
-- trimmed or deleted is added as a placeholder, claimed, and removed again.
local rounds = require "moonclave.cli.redis.rounds"

local M = {}

local ask = rounds.ask

local PENDING_COUNT = 1000 -- the number of entries that one XPENDING reads
-- Redis 6.2 has only the first of these counters.
local COUNTERS = { "last-generated-id", "entries-added", "max-deleted-entry-id" }

local function map_of(flat)
  local map = {}
  for i = 1, #flat, 2 do
    map[flat[i]] = flat[i + 1]
  end
  return map
end

-- Returns a text that sorts as the id does.
local function sortable(id)
  local ms, sequence = id:match "^(%d+)%-(%d+)$"
  return string.pack(">s1s1", ms, sequence)
end

local function read_pending(side, name, group)
  local list, from = {}, "-"
  repeat
    local rows, now = ask(
      side.read,
      { "XPENDING", name, group, from, "+", tostring(PENDING_COUNT) },
      { "TIME" }
    )
    for _, row in ipairs(rows) do
      list[#list + 1] = {
        id = row[1],
        consumer = row[2],
        delivered_ms = rounds.time_ms(now) - row[3],
        deliveries = row[4],
      }
      from = "(" .. row[1]
    end
  until #rows < PENDING_COUNT
  return list
end

-- Returns the groups in the order of their names: { name, last, read, consumers, pending }. `read`
-- is false if the side does not know how many entries the group has read, and nil if it does not
-- count them.
local function read_groups(side, name)
  local groups = {}
  for i, flat in ipairs(ask(side.read, { "XINFO", "GROUPS", name })) do
    local about, consumers = map_of(flat), {}
    for n, consumer in ipairs(ask(side.read, { "XINFO", "CONSUMERS", name, about.name })) do
      consumers[n] = map_of(consumer).name
    end
    groups[i] = {
      name = about.name,
      last = about["last-delivered-id"],
      read = about["entries-read"],
      consumers = consumers,
      pending = read_pending(side, name, about.name),
    }
    if side.gives_back and ask(side.read, { "XINFO", "RETURNED", name, about.name }) > 0 then
      rounds.reject(
        "its group %q has entries that a waiting client did not collect, which Redis would never "
          .. "deliver: read them with XREADGROUP first",
        about.name
      )
    end
  end
  return groups
end

local function read_counters(side, name)
  return map_of(ask(side.read, { "XINFO", "STREAM", name }))
end

-- Returns the ids that are pending in any group, the highest first.
local function pending_ids(groups)
  local ids, order = {}, {}
  for _, group in ipairs(groups) do
    for _, entry in ipairs(group.pending) do
      if not order[entry.id] then
        ids[#ids + 1], order[entry.id] = entry.id, sortable(entry.id)
      end
    end
  end
  table.sort(ids, function(a, b) return order[a] > order[b] end)
  return ids
end

-- Copies a stream. `pieces` iterates over lists of its entries, and `write(request)` queues a
-- request for the target.
function M.copy(source, name, pieces, write)
  -- Read the groups first, so that all pending entries are older than the last entry read.
  local groups = read_groups(source, name)
  local pending, deleted, length = pending_ids(groups), {}, 0
  local function add_placeholders(below)
    while pending[1] and (not below or sortable(pending[#pending]) <= sortable(below)) do
      local id = table.remove(pending)
      if id ~= below then write { "XADD", name, id, "placeholder", "" } end
      if id ~= below and length > 0 then deleted[#deleted + 1] = id end
    end
  end
  -- Creating and destroying a group is the only way to create a stream without entries.
  write { "XGROUP", "CREATE", name, "copy", "0", "MKSTREAM" }
  write { "XGROUP", "DESTROY", name, "copy" }
  for entries in pieces do
    for _, entry in ipairs(entries) do
      add_placeholders(entry[1])
      write(table.move(entry[2], 1, #entry[2], 4, { "XADD", name, entry[1] }))
      length = length + 1
    end
  end
  add_placeholders(nil)
  for _, group in ipairs(groups) do
    write { "XGROUP", "CREATE", name, group.name, group.last }
    for _, consumer in ipairs(group.consumers) do
      write { "XGROUP", "CREATECONSUMER", name, group.name, consumer }
    end
    for _, entry in ipairs(group.pending) do
      write {
        "XCLAIM",
        name,
        group.name,
        entry.consumer,
        "0",
        entry.id,
        "TIME",
        tostring(entry.delivered_ms),
        "RETRYCOUNT",
        tostring(entry.deliveries),
        "FORCE",
        "JUSTID",
      }
    end
  end
  -- XDEL raises the stream's max-deleted-entry-id, so the placeholders before the first entry are
  -- trimmed instead.
  for _, id in ipairs(deleted) do
    write { "XDEL", name, id }
  end
  write { "XTRIM", name, "MAXLEN", tostring(length) }
  local counters = read_counters(source, name)
  local last, added = counters["last-generated-id"], counters["entries-added"]
  write(added and {
    "XSETID",
    name,
    last,
    "ENTRIESADDED",
    tostring(added),
    "MAXDELETEDID",
    counters["max-deleted-entry-id"],
  } or { "XSETID", name, last })
  for _, group in ipairs(groups) do
    local read = group.read and tostring(group.read)
    if read then
      write { "XGROUP", "SETID", name, group.name, group.last, "ENTRIESREAD", read }
    end
  end
end

local function differs(a, b) return a ~= nil and b ~= nil and a ~= b end

-- Delivery times are not compared, because a side reports them only as ages.
local function is_same_group(a, b)
  if
    a.name ~= b.name
    or a.last ~= b.last
    or differs(a.read, b.read)
    or #a.consumers ~= #b.consumers
    or #a.pending ~= #b.pending
  then
    return false
  end
  for i, consumer in ipairs(a.consumers) do
    if consumer ~= b.consumers[i] then return false end
  end
  for i, one in ipairs(a.pending) do
    local other = b.pending[i]
    if
      one.id ~= other.id
      or one.consumer ~= other.consumer
      or one.deliveries ~= other.deliveries
    then
      return false
    end
  end
  return true
end

-- Says how two streams with equal entries differ, or returns nil.
function M.difference(source, target, name)
  local ours, theirs = read_counters(source, name), read_counters(target, name)
  for _, counter in ipairs(COUNTERS) do
    if differs(ours[counter], theirs[counter]) then
      return ("its %s differs"):format(counter)
    end
  end
  ours, theirs = read_groups(source, name), read_groups(target, name)
  for i = 1, math.max(#ours, #theirs) do
    if not (ours[i] and theirs[i] and is_same_group(ours[i], theirs[i])) then
      return "its consumer groups differ"
    end
  end
end

return M
