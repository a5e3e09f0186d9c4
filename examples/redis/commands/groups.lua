-- The consumer groups of streams, and XINFO. A group has:
--
--   last        the last id that was delivered
--   read        how many entries of the stream came up to that id; -1 if that is unknown
--   pending     id -> { consumer, time, deliveries }, until the entry is acknowledged
--   consumers   name -> { seen, pending = { id = true } }
--   returned    id -> true, for entries that were delivered to a waiting client that never got
--               them; or nil
--
-- As in Redis, WATCH does not see changes of groups.
local blocking = require "blocking"
local ids = require "ids"
local keyspace = require "keyspace"
local parse = require "parse"
local registry = require "registry"
local streams = require "commands.streams"

local command, query, fail, shown = registry.command, registry.query, parse.fail, parse.shown
local find, OK = keyspace.find, keyspace.OK

local UNKNOWN = -1
local WAITER_COUNT = 1000 -- the most entries that a waiting client gets if it has given no COUNT

-- Returns the group and its stream's value.
local function group_of(state, database, name, group_name, where)
  local entries, value = find(state, database, name, "stream")
  local group = entries and value.groups[group_name]
  if group then return group, value end
  fail(
    ("No such key '%s' or consumer group '%s'%s"):format(
      shown(name),
      shown(group_name),
      where or ""
    ),
    "NOGROUP"
  )
end

local function append(list, item) list[#list + 1] = item end

-- ---- how far a group has read ----

local function has_gaps_from(value, id)
  local first = at(value.stream, 1)
  return first and value.deleted >= first and value.deleted >= id
end

-- Returns how many entries were added up to this id, if the stream knows that.
local function added_until(value, id)
  local first, length = at(value.stream, 1), count(value.stream)
  if value.added == 0 or id == value.last or not first and id < value.last then
    return value.added
  end
  if id > value.last or value.deleted >= first or id > first then return UNKNOWN end
  return value.added - length + (id == first and 1 or 0)
end

local function read_until(value, group, id)
  return group.read ~= UNKNOWN and not has_gaps_from(value, id) and group.read
end

local function lag_of(value, group)
  local read = value.added == 0 and 0
    or read_until(value, group, group.last)
    or added_until(value, group.last)
  return read ~= UNKNOWN and value.added - read
end

-- ---- pending entries ----

-- Creates the consumer if it is new.
local function meet(group, name, ctx)
  if group.consumers[name] then
    group.consumers[name].seen = ctx.time
  else
    group.consumers[name] = { seen = ctx.time, pending = {} }
  end
end

local function release(group, id)
  local pending = group.pending[id]
  if pending then
    group.consumers[pending.consumer].pending[id], group.pending[id] = nil, nil
  end
  return pending
end

local function assign(group, id, consumer, time, deliveries)
  release(group, id)
  group.pending[id] = { consumer = consumer, time = time, deliveries = deliveries }
  group.consumers[consumer].pending[id] = true
end

-- Are entries that were given back still in the stream?
local function has_returned(value, group)
  for id in pairs(group.returned or {}) do
    if value.stream[id] then return true end
  end
  if group.returned then group.returned = nil end
  return false
end

local function deliver_returned(value, group, options, ctx)
  local list, returned = {}, group.returned
  for id in pairs(returned) do
    if #list == options.limit then return list end
    returned[id] = nil
    if value.stream[id] and not options.forgets then
      assign(group, id, options.consumer, ctx.time, 1)
    end
    if value.stream[id] then append(list, streams.entry(id, value.stream[id])) end
  end
  group.returned = nil
  return list
end

local function deliver_new(value, group, options, ctx)
  local list = group.returned and deliver_returned(value, group, options, ctx) or {}
  if #list == options.limit then return list end
  for id, fields in
    range(value.stream, { after = group.last, limit = options.limit and options.limit - #list })
  do
    local read = read_until(value, group, id)
    group.read, group.last = read and read + 1 or added_until(value, id), id
    if not options.forgets then assign(group, id, options.consumer, ctx.time, 1) end
    append(list, streams.entry(id, fields))
  end
  return list
end

local function deliver_again(value, group, options, ctx, after)
  local list = {}
  for id in
    range(group.consumers[options.consumer].pending, { after = after, limit = options.limit })
  do
    local fields, pending = value.stream[id], group.pending[id]
    if fields then
      pending.time, pending.deliveries = ctx.time, pending.deliveries + 1
    end
    append(list, streams.entry(id, fields))
  end
  return list
end

-- ---- waiting ----

local function take_for(state, waiter, name, ctx)
  local value = keyspace.of(state, waiter.database)[name]
  if not (value and value.stream) then fail("the stream key no longer exists", "UNBLOCKED") end
  local group = value.groups[waiter.group]
    or fail("the consumer group this client was blocked on no longer exists", "NOGROUP")
  if value.last <= group.last and not has_returned(value, group) then return nil end
  meet(group, waiter.consumer, ctx)
  local entries, lent = deliver_new(value, group, waiter, ctx), {}
  for i, entry in ipairs(entries) do
    lent[i] = ids.parse(entry[1])
  end
  return { keyed = { name, entries } }, {
    ids = lent,
    group = waiter.group,
    consumer = waiter.consumer,
    forgets = waiter.forgets,
  }
end

-- An entry stays as it is if a client has meanwhile claimed it, acknowledged it, or read it again.
local function give_back(state, loan)
  local value = keyspace.of(state, loan.database)[loan.name]
  local group = value and value.stream and value.groups[loan.group]
  if not group then return false end
  for _, id in ipairs(loan.ids) do
    local pending = group.pending[id]
    local untouched = pending and pending.consumer == loan.consumer and pending.deliveries == 1
    if id <= group.last and (untouched or loan.forgets and not pending) then
      release(group, id)
      if not group.returned then group.returned = {} end
      group.returned[id] = true
      keyspace.signal(state, loan.database, loan.name, "stream")
    end
  end
  return true
end

-- check: ignore (only while the app loads)
blocking.kinds.stream = { take = take_for, give_back = give_back }

-- ---- XGROUP ----

local function named_group(value, args)
  return value.groups[args[3]]
    or fail(
      ("No such consumer group '%s' for key name '%s'"):format(shown(args[3]), shown(args[2])),
      "NOGROUP"
    )
end

local function stream_for_xgroup(state, database, name)
  return select(2, find(state, database, name, "stream"))
    or fail(
      "The XGROUP subcommand requires the key to exist. "
        .. "Note that for CREATE you may want to use the MKSTREAM option to create an empty "
        .. "stream automatically."
    )
end

-- Reads the options ENTRIESREAD and MKSTREAM.
local function xgroup_options(args, creates)
  local read, makes, i = UNKNOWN, false, 5
  while args[i] do
    local word = args[i]:upper()
    if word == "MKSTREAM" and creates then
      makes, i = true, i + 1
    elseif word == "ENTRIESREAD" and args[i + 1] then
      read, i = parse.integer(args[i + 1]), i + 2
      if read < UNKNOWN then fail "value for ENTRIESREAD must be positive or -1" end
    else
      parse.misused("XGROUP", args)
    end
  end
  return read, makes
end

local XGROUP = {}

XGROUP.CREATE = {
  -5,
  function(state, args, _, database)
    local read, makes = xgroup_options(args, true)
    local _, value = find(state, database, args[2], "stream")
    if not makes then value = stream_for_xgroup(state, database, args[2]) end
    if #args > 7 then parse.misused("XGROUP", args) end
    local last = args[4] ~= "$" and ids.parse(args[4]) or value and value.last or ids.MIN
    if not value then
      _, value = streams.create(state, database, args[2])
      keyspace.changed(state, database, args[2])
    end
    if value.groups[args[3]] then fail("Consumer Group name already exists", "BUSYGROUP") end
    value.groups[args[3]] = { last = last, read = read, pending = {}, consumers = {} }
    return OK
  end,
}

XGROUP.CREATECONSUMER = {
  5,
  function(state, args, ctx, database)
    local group = named_group(stream_for_xgroup(state, database, args[2]), args)
    if group.consumers[args[4]] then return 0 end
    meet(group, args[4], ctx)
    return 1
  end,
}

XGROUP.DELCONSUMER = {
  5,
  function(state, args, _, database)
    local group = named_group(stream_for_xgroup(state, database, args[2]), args)
    local consumer = group.consumers[args[4]]
    if not consumer then return 0 end
    for id in pairs(consumer.pending) do
      group.pending[id] = nil
    end
    group.consumers[args[4]] = nil
    return count(consumer.pending)
  end,
}

XGROUP.DESTROY = {
  4,
  function(state, args, _, database)
    local groups = stream_for_xgroup(state, database, args[2]).groups
    if not groups[args[3]] then return 0 end
    groups[args[3]] = nil
    keyspace.signal(state, database, args[2], "stream")
    return 1
  end,
}

XGROUP.SETID = {
  -5,
  function(state, args, _, database)
    local read, value = xgroup_options(args, false), stream_for_xgroup(state, database, args[2])
    local group = named_group(value, args)
    if #args > 6 then parse.misused("XGROUP", args) end
    group.last, group.read = args[4] == "$" and value.last or ids.bound(args[4]), read
    group.returned = nil
    return OK
  end,
}

-- ---- XINFO ----

local function stream_for_xinfo(state, database, name)
  return select(2, find(state, database, name, "stream")) or fail "no such key"
end

local function full_group(value, name, group, limit)
  local pending, consumers = {}, {}
  for id, entry in range(group.pending, { limit = limit }) do
    append(pending, { ids.text(id), entry.consumer, entry.time, entry.deliveries })
  end
  for consumer_name, consumer in pairs(group.consumers) do
    local own = {}
    for id in range(consumer.pending, { limit = limit }) do
      append(own, { ids.text(id), group.pending[id].time, group.pending[id].deliveries })
    end
    append(consumers, {
      map = {
        "name",
        consumer_name,
        "seen-time",
        consumer.seen,
        "pel-count",
        count(consumer.pending),
        "pending",
        own,
      },
    })
  end
  return {
    map = {
      "name",
      name,
      "last-delivered-id",
      ids.text(group.last),
      "entries-read",
      group.read ~= UNKNOWN and group.read,
      "lag",
      lag_of(value, group),
      "pel-count",
      count(group.pending),
      "pending",
      pending,
      "consumers",
      consumers,
    },
  }
end

local XINFO = {}

XINFO.CONSUMERS = {
  4,
  function(state, args, ctx, database)
    local list = {}
    for name, consumer in
      pairs(named_group(stream_for_xinfo(state, database, args[2]), args).consumers)
    do
      local idle = math.max(ctx.time - consumer.seen, 0)
      append(list, { map = { "name", name, "pending", count(consumer.pending), "idle", idle } })
    end
    return list
  end,
}

XINFO.GROUPS = {
  3,
  function(state, args, _, database)
    local value, list = stream_for_xinfo(state, database, args[2]), {}
    for name, group in pairs(value.groups) do
      append(list, {
        map = {
          "name",
          name,
          "consumers",
          count(group.consumers),
          "pending",
          count(group.pending),
          "last-delivered-id",
          ids.text(group.last),
          "entries-read",
          group.read ~= UNKNOWN and group.read,
          "lag",
          lag_of(value, group),
        },
      })
    end
    return list
  end,
}

-- Redis lacks this subcommand. It counts the entries that were given back, for `moonclave export`.
XINFO.RETURNED = {
  4,
  function(state, args, _, database)
    local value, waiting = stream_for_xinfo(state, database, args[2]), 0
    for id in pairs(named_group(value, args).returned or {}) do
      waiting = waiting + (value.stream[id] and 1 or 0)
    end
    return waiting
  end,
}

XINFO.STREAM = {
  -3,
  function(state, args, _, database)
    local value = stream_for_xinfo(state, database, args[2])
    local entries, words = value.stream, table.concat(args, " ", 3, math.min(#args, 4)):upper()
    if
      not (#args == 2 or #args == 3 and words == "FULL" or #args == 5 and words == "FULL COUNT")
    then
      parse.misused("XINFO", args)
    end
    local rest
    if args[3] then
      local limit, groups = parse.integer(args[5] or "10"), {}
      limit = limit < 0 and 10 or limit > 0 and limit or nil
      for name, group in pairs(value.groups) do
        append(groups, full_group(value, name, group, limit))
      end
      rest = { "entries", streams.entries(entries, { limit = limit }), "groups", groups }
    else
      rest = {
        "groups",
        count(value.groups),
        "first-entry",
        streams.entries(entries, { limit = 1 })[1] or false,
        "last-entry",
        streams.entries(entries, { limit = 1, reverse = true })[1] or false,
      }
    end
    local nodes = streams.count_nodes(value)
    return {
      map = {
        "length",
        count(entries),
        "radix-tree-keys",
        nodes,
        "radix-tree-nodes",
        nodes + 1,
        "last-generated-id",
        ids.text(value.last),
        "max-deleted-entry-id",
        ids.text(value.deleted),
        "entries-added",
        value.added,
        "recorded-first-entry-id",
        ids.text(at(entries, 1) or ids.MIN),
        table.unpack(rest),
      },
    }
  end,
}

-- ---- the commands ----

command("XACK", -4, function(state, args, _, database)
  local entries, value = find(state, database, args[1], "stream")
  local group, done, acknowledged = entries and value.groups[args[2]], {}, 0
  for i = 3, group and #args or 0 do
    done[i - 2] = ids.parse(args[i])
  end
  for _, id in ipairs(done) do
    if release(group, id) then acknowledged = acknowledged + 1 end
  end
  return acknowledged
end)

command("XAUTOCLAIM", -6, function(state, args, ctx, database)
  local idle = parse.integer(args[4], "Invalid min-idle-time argument for XAUTOCLAIM")
  local start, limit, only_ids, i = ids.start(args[5]), 100, false, 6
  while args[i] do
    local word = args[i]:upper()
    if word == "COUNT" and args[i + 1] then
      limit, i =
        parse.between(args[i + 1], 1, math.maxinteger // 16, "COUNT must be > 0"), i + 2
    else
      only_ids, i = word == "JUSTID" or parse.syntax(), i + 1
    end
  end
  local group, value = group_of(state, database, args[1], args[2])
  local claimed, gone, scans_left = {}, {}, limit * 10
  for id, pending in range(group.pending, { from = start }) do
    if scans_left == 0 or #claimed + #gone == limit then
      return { ids.text(id), claimed, gone }
    end
    scans_left = scans_left - 1
    if not value.stream[id] then
      release(group, id)
      append(gone, ids.text(id))
    elseif idle <= 0 or ctx.time - pending.time >= idle then
      meet(group, args[3], ctx)
      assign(group, id, args[3], ctx.time, pending.deliveries + (only_ids and 0 or 1))
      append(claimed, only_ids and ids.text(id) or streams.entry(id, value.stream[id]))
    end
  end
  return { "0-0", claimed, gone }
end)

local CLAIM_NUMBERS = { IDLE = true, TIME = true, RETRYCOUNT = true }

-- Returns the ids of XCLAIM, and its options by their words. IDLE becomes a TIME.
local function claim_options(args, now)
  local wanted, options, i = {}, {}, 5
  while args[i] and ids.read(args[i]) do
    wanted[i - 4], i = ids.read(args[i]), i + 1
  end
  while args[i] do
    local word, text = args[i]:upper(), args[i + 1]
    if word == "FORCE" or word == "JUSTID" then
      options[word], i = true, i + 1
    elseif word == "LASTID" and text then
      options.LASTID, i = ids.parse(text), i + 2
    elseif CLAIM_NUMBERS[word] and text then
      options[word], i =
        parse.integer(text, ("Invalid %s option argument for XCLAIM"):format(word)), i + 2
      if word == "IDLE" then options.TIME = now - options.IDLE end
    else
      fail(("Unrecognized XCLAIM option '%s'"):format(shown(args[i])))
    end
  end
  if not options.TIME or options.TIME < 0 or options.TIME > now then options.TIME = now end
  return wanted, options
end

command("XCLAIM", -6, function(state, args, ctx, database)
  local group, value = group_of(state, database, args[1], args[2])
  local idle, claimed = parse.integer(args[4], "Invalid min-idle-time argument for XCLAIM"), {}
  local wanted, options = claim_options(args, ctx.time)
  if options.LASTID and options.LASTID > group.last then group.last = options.LASTID end
  for _, id in ipairs(wanted) do
    local pending, fields = group.pending[id], value.stream[id]
    if not fields then
      release(group, id)
    elseif
      pending and (idle <= 0 or ctx.time - pending.time >= idle)
      or not pending and options.FORCE
    then
      local deliveries = (pending and pending.deliveries or 1) + (options.JUSTID and 0 or 1)
      if (options.RETRYCOUNT or -1) >= 0 then deliveries = options.RETRYCOUNT end
      meet(group, args[3], ctx)
      assign(group, id, args[3], options.TIME, deliveries)
      append(claimed, options.JUSTID and ids.text(id) or streams.entry(id, fields))
    end
  end
  return claimed
end)

command("XGROUP", -2, registry.subcommands("XGROUP", XGROUP))

query("XINFO", -2, registry.subcommands("XINFO", XINFO))

local function summary(group)
  if count(group.pending) == 0 then return { 0, false, false, keyspace.NONE } end
  local owners = {}
  for name, consumer in pairs(group.consumers) do
    if count(consumer.pending) > 0 then
      append(owners, { name, tostring(count(consumer.pending)) })
    end
  end
  return {
    count(group.pending),
    ids.text((at(group.pending, 1))),
    ids.text((at(group.pending, -1))),
    owners,
  }
end

query("XPENDING", -3, function(state, args, ctx, database)
  if #args == 2 then return summary((group_of(state, database, args[1], args[2]))) end
  if #args < 5 or #args > 8 then parse.syntax() end
  local i, idle, list = 3, 0, {}
  if args[3]:upper() == "IDLE" then
    i, idle = 5, parse.integer(args[4])
  end
  local limit = parse.integer(args[i + 2] or parse.syntax())
  local from, to = ids.start(args[i]), ids.stop(args[i + 1])
  local group = group_of(state, database, args[1], args[2])
  local owner = not args[i + 3] and group or group.consumers[args[i + 3]]
  for id in range(owner and owner.pending or {}, { from = from, to = to }) do
    if #list >= limit then break end
    local pending = group.pending[id]
    local waited = math.max(ctx.time - pending.time, 0)
    if waited >= idle then
      append(list, { ids.text(id), pending.consumer, waited, pending.deliveries })
    end
  end
  return list
end)

command("XREADGROUP", -7, function(state, args, ctx, database)
  local options, reads, found = streams.read_options(args, true), {}, {}
  if not options.group then fail "Missing GROUP option for XREADGROUP" end
  for i, name in ipairs(options.names) do
    local group, value =
      group_of(state, database, name, options.group, " in XREADGROUP with GROUP option")
    if options.ids[i] == "$" then
      fail(
        "The $ ID is meaningless in the context of XREADGROUP: "
          .. "you want to read the history of this consumer by "
          .. "specifying a proper ID, or use the > ID to get new messages. "
          .. "The $ ID would just return an empty result set."
      )
    end
    reads[i] = {
      group = group,
      value = value,
      after = options.ids[i] == ">" and ids.MAX or ids.parse(options.ids[i]),
    }
  end
  for i, read in ipairs(reads) do
    local group, value, again = read.group, read.value, read.after ~= ids.MAX
    if again or (at(value.stream, -1) or "") > group.last or has_returned(value, group) then
      meet(group, options.consumer, ctx)
      append(found, options.names[i])
      append(
        found,
        (again and deliver_again or deliver_new)(value, group, options, ctx, read.after)
      )
    end
  end
  if found[1] then return { keyed = found } end
  if not options.timeout_ms then return keyspace.NONE end
  local wanted = {
    database = database,
    names = options.names,
    kind = "stream",
    group = options.group,
    consumer = options.consumer,
    limit = options.limit or WAITER_COUNT,
    forgets = options.forgets,
  }
  return blocking.wait(wanted, options.timeout_ms)
end, { blocks = true })
