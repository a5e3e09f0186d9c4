-- Streams. groups.lua has their consumer groups, and XINFO. A value has:
--
--   stream    id -> { field, text, ... }
--   last      the last id that was given out
--   added     how many entries were ever added
--   deleted   the greatest id that XDEL has removed
--   nodes     the last id of each run of 100 entries -> how many of them are left; trimming with ~
--             removes whole nodes
--   free      how many more entries the last node takes
--   counted   what `added` was when `nodes` and `free` were last brought up to date
--   groups    name -> group
local blocking = require "blocking"
local ids = require "ids"
local keyspace = require "keyspace"
local parse = require "parse"
local registry = require "registry"

local command, query, fail = registry.command, registry.query, parse.fail
local find, changed, at, count = keyspace.find, keyspace.changed, at, count

local NODE = 100
local EMPTY = {
  stream = {},
  last = ids.MIN,
  added = 0,
  deleted = ids.MIN,
  nodes = {},
  free = 0,
  counted = 0,
  groups = {},
}

local streams = {}

function streams.create(state, database, name)
  return keyspace.create(state, database, name, "stream", EMPTY)
end

-- Returns an entry as replies show it.
function streams.entry(id, fields)
  return { ids.text(id), fields and copy(fields) or keyspace.NONE }
end

-- Returns the entries that range() gives with these options.
function streams.entries(entries, options)
  local list = {}
  for id, fields in range(entries, options) do
    list[#list + 1] = streams.entry(id, fields)
  end
  return list
end

local function ranger(reverse)
  return function(state, args, _, database)
    local from, to, limit =
      ids.start(args[reverse and 3 or 2]), ids.stop(args[reverse and 2 or 3]), nil
    for i = 4, #args, 2 do
      if args[i]:upper() ~= "COUNT" or not args[i + 1] then parse.syntax() end
      limit = parse.integer(args[i + 1])
    end
    local entries = find(state, database, args[1], "stream")
    if not entries then return {} end
    if limit and limit <= 0 then return keyspace.NONE end
    return streams.entries(entries, { from = from, to = to, limit = limit, reverse = reverse })
  end
end

-- ---- adding and trimming ----

-- Reads the options of XADD or XTRIM. Returns where they end; whether a missing stream stays
-- missing; and what `trim` takes: a length or an id, and for trimming with ~ the most entries to
-- remove.
local function trim_options(args, adds)
  local i, must_exist, threshold, roughly, limit = 2, false, nil, false, nil
  while args[i] and not (adds and args[i] == "*") do
    local word, value = args[i]:upper(), args[i + 1]
    if (word == "MAXLEN" or word == "MINID") and value then
      if threshold then
        fail "syntax error, MAXLEN and MINID options at the same time are not compatible"
      end
      if (value == "~" or value == "=") and args[i + 2] then
        roughly, value, i = value == "~", args[i + 2], i + 1
      end
      threshold, i = word == "MINID" and ids.parse(value) or parse.integer(value), i + 2
      if word == "MAXLEN" and threshold < 0 then fail "The MAXLEN argument must be >= 0." end
    elseif word == "LIMIT" and value then
      limit, i = parse.integer(value), i + 2
      if limit < 0 then fail "The LIMIT argument must be >= 0." end
    elseif not adds then
      parse.syntax()
    elseif word == "NOMKSTREAM" then
      must_exist, i = true, i + 1
    else
      ids.parse(args[i]:match "^([^-]*)%-%*$" or args[i])
      break
    end
  end
  if limit and limit > 0 and not threshold then
    fail "syntax error, LIMIT cannot be used without specifying a trimming strategy"
  end
  if not (adds or threshold) then
    fail "syntax error, XTRIM must be called with a trimming strategy"
  end
  if limit and not roughly then
    fail "syntax error, LIMIT cannot be used without the special ~ option"
  end
  return i,
    must_exist,
    threshold,
    roughly and (limit == 0 and math.maxinteger or limit or 100 * NODE)
end

-- Puts the latest entries into nodes. XADD does that only now and then, so it must be done before
-- an entry goes.
local function settle(entries, value)
  local loose, nodes = value.added - value.counted, value.nodes
  if loose == 0 then return end
  local free = value.free
  while loose > 0 do
    local node, size = at(nodes, -1)
    if free > 0 then
      nodes[node] = nil
    else
      size, free = 0, NODE
    end
    local taken = math.min(loose, free)
    loose, free = loose - taken, free - taken
    nodes[at(entries, -loose - 1)] = size + taken
  end
  value.free, value.counted = free, value.added
end

function streams.count_nodes(value)
  return count(value.nodes) + (value.added - value.counted - value.free + NODE - 1) // NODE
end

local function remove_node(value, node)
  if node == at(value.nodes, -1) then value.free = 0 end
  value.nodes[node] = nil
end

local function trim(entries, value, threshold, limit)
  local length, by_id, removed = count(entries), type(threshold) == "string", 0
  while by_id or length - removed > threshold do
    -- only the last node can be out of date
    if count(value.nodes) < 2 then settle(entries, value) end
    local node, size = at(value.nodes, 1)
    if not node then break end
    local excess = length
      - removed
      - (by_id and count(entries, { from = threshold }) or threshold)
    local whole = excess >= size and not (by_id and node >= threshold)
    if limit and (not whole or removed + size > limit) then break end
    for _ = 1, whole and size or excess do
      entries[at(entries, 1)] = nil
    end
    if not whole then
      value.nodes[node] = size - excess
      return removed + excess
    end
    remove_node(value, node)
    removed = removed + size
  end
  return removed
end

-- Returns the two parts of the id of a new entry, from XADD's "*", "time-*" or whole id.
local function next_id(text, last, now)
  if last == ids.MAX then
    fail "The stream has exhausted the last possible ID, unable to add more items"
  end
  local ms, sequence = ids.parts(last)
  if text == "*" and ms >= 0 and ms < now then return now, 0 end
  if text == "*" then return sequence == -1 and ms + 1 or ms, sequence + 1 end
  local time = text:match "^(.*)%-%*$"
  local id = ids.parse(time or text)
  if time and ids.parts(id) == ms then id = ids.of(ms, sequence + 1) end
  if id <= last then
    fail "The ID specified in XADD is equal or smaller than the target stream top item"
  end
  return ids.parts(id)
end

-- ---- reading ----

local function only_for_groups(word)
  fail(
    ("The %s option is only supported by XREADGROUP. You called XREAD instead."):format(word)
  )
end

-- Reads the options of XREAD or XREADGROUP: names, ids (as texts), limit, timeout_ms, group,
-- consumer, forgets.
function streams.read_options(args, in_group)
  local options, i = {}, 1
  while not options.names do
    local word, value = (args[i] or parse.syntax()):upper(), args[i + 1]
    if word == "BLOCK" and value then
      options.timeout_ms, i = parse.timeout(value, true), i + 2
    elseif word == "COUNT" and value then
      local limit = parse.integer(value)
      options.limit, i = limit > 0 and limit or nil, i + 2
    elseif word == "GROUP" and args[i + 2] then
      if not in_group then only_for_groups(word) end
      options.group, options.consumer, i = value, args[i + 2], i + 3
    elseif word == "NOACK" then
      if not in_group then only_for_groups(word) end
      options.forgets, i = true, i + 1
    elseif word == "STREAMS" and value then
      if (#args - i) % 2 == 1 then
        fail "Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified."
      end
      local last = (#args + i) // 2
      options.names, options.ids =
        parse.words(args, i + 1, last), parse.words(args, last + 1, #args)
    else
      parse.syntax()
    end
  end
  return options
end

-- ---- the commands ----

command("XADD", -5, function(state, args, ctx, database)
  local i, must_exist, threshold, limit = 2, false, nil, nil
  if args[2] ~= "*" then
    i, must_exist, threshold, limit = trim_options(args, true)
  end
  if #args - i < 2 or (#args - i) % 2 == 1 then parse.arity "xadd" end
  if args[i] ~= "*" and ids.read(args[i]) == ids.MIN then
    fail "The ID specified in XADD must be greater than 0-0"
  end
  local entries, value = find(state, database, args[1], "stream")
  if not entries and must_exist then return nil end
  if not entries then
    entries, value = streams.create(state, database, args[1])
  end
  local ms, sequence = next_id(args[i], value.last, ctx.time)
  local id, added = ids.of(ms, sequence), value.added + 1
  entries[id], value.last, value.added = parse.words(args, i + 1, #args), id, added
  if added % NODE == 0 then settle(entries, value) end
  if threshold then trim(entries, value, threshold, limit) end
  changed(state, database, args[1])
  keyspace.signal(state, database, args[1], "stream")
  return ids.join(ms, sequence)
end)

command("XDEL", -3, function(state, args, _, database)
  local entries, value = find(state, database, args[1], "stream")
  if not entries then return 0 end
  local doomed, deleted = {}, 0
  for i = 2, #args do
    doomed[i - 1] = ids.parse(args[i])
  end
  settle(entries, value)
  for _, id in ipairs(doomed) do
    if entries[id] then
      local node, size = range(value.nodes, { from = id })()
      if size > 1 then
        value.nodes[node] = size - 1
      else
        remove_node(value, node)
      end
      entries[id], deleted = nil, deleted + 1
      if id > value.deleted then value.deleted = id end
    end
  end
  if deleted > 0 then changed(state, database, args[1]) end
  return deleted
end)

query("XLEN", 2, keyspace.counter "stream")

query("XRANGE", -4, ranger(false))

query("XREAD", -4, function(state, args, _, database)
  local options, after, found = streams.read_options(args, false), {}, {}
  for i, name in ipairs(options.names) do
    local entries, value = find(state, database, name, "stream")
    if options.ids[i] == ">" then
      fail(
        "The > ID can be specified only when calling XREADGROUP using the GROUP <group> "
          .. "<consumer> option."
      )
    end
    after[i] = options.ids[i] ~= "$" and ids.parse(options.ids[i])
      or entries and value.last
      or ids.MIN
    local list = entries
      and streams.entries(entries, { after = after[i], limit = options.limit })
    if list and list[1] then table.move({ name, list }, 1, 2, #found + 1, found) end
  end
  if found[1] then return { keyed = found } end
  if not options.timeout_ms then return keyspace.NONE end
  local retry = copy(args) -- with the ids that "$" means now
  for i, id in ipairs(after) do
    retry[#args - #after + i] = ids.text(id)
  end
  local wanted = { database = database, names = options.names, kind = "stream", after = after }
  return blocking.wait(wanted, options.timeout_ms, retry)
end, { blocks = true })

query("XREVRANGE", -4, ranger(true))

command("XSETID", -3, function(state, args, _, database)
  local id, added, deleted = ids.parse(args[2]), nil, ids.MIN
  for i = 3, #args, 2 do
    local word, text = args[i]:upper(), args[i + 1] or parse.syntax()
    if word == "ENTRIESADDED" then
      added = parse.integer(text)
      if added < 0 then fail "entries_added must be positive" end
    elseif word == "MAXDELETEDID" then
      deleted = ids.parse(text)
      if id < deleted then
        fail "The ID specified in XSETID is smaller than the provided max_deleted_entry_id"
      end
    else
      parse.syntax()
    end
  end
  local entries, value = find(state, database, args[1], "stream")
  if not entries then fail "no such key" end
  if id < (at(entries, -1) or id) then
    fail "The ID specified in XSETID is smaller than the target stream top item"
  end
  if added and added < count(entries) then
    fail "The entries_added specified in XSETID is smaller than the target stream length"
  end
  settle(entries, value)
  local node, size = at(value.nodes, -1)
  if node and node > id then
    value.nodes[node], value.nodes[id] = nil, size
  end
  value.last = id
  if added then
    value.added, value.counted = added, added
  end
  if deleted ~= ids.MIN then value.deleted = deleted end
  return keyspace.OK
end)

command("XTRIM", -4, function(state, args, _, database)
  local _, _, threshold, limit = trim_options(args, false)
  local entries, value = find(state, database, args[1], "stream")
  local removed = entries and trim(entries, value, threshold, limit) or 0
  if removed > 0 then changed(state, database, args[1]) end
  return removed
end)

return streams
