-- Makes a backup of the state of a running node that lacks rows of its SQL tables. Such a node
-- applies no entries and takes no snapshots. But it still has its history and its log, so this
-- program applies them instead.
local channel = require "moonclave.channel"
local clusters = require "moonclave.cli.cluster"
local fail = require "moonclave.base.errors".fail
local history = require "moonclave.cli.history"
local lookups = require "moonclave.cli.rows.lookups"
local replicas = require "moonclave.replica"
local row_formats = require "moonclave.rows"
local writer = require "moonclave.cli.backups.writer"

local RESPONSE_S, PIECE_S, POLL_S = 3.0, 60.0, 0.2
local LAST = math.maxinteger

-- Returns the highest last index of a majority of the voters, or nil if no majority answers. Every
-- acknowledged entry is on a majority, so none has a higher index.
local function last_of_majority(node, status)
  local addresses, answered, last = {}, 0, 0
  for _, server in ipairs(status.configuration) do
    addresses[#addresses + 1] = server.votes and server.current_address or nil
  end
  for _, response in ipairs(node.client:ask_each(addresses, "status", RESPONSE_S)) do
    if response.result and response.result.cluster == status.cluster then
      answered, last = answered + 1, math.max(last, response.result.last_index)
    end
  end
  return answered > #addresses // 2 and last or nil
end

-- Waits until the node has committed all entries that the backup must have. Returns its status.
local function wait_for_commit(node, consistency, timeout)
  local deadline = channel.clock() + timeout
  repeat
    local status = node:rpc "status"
    local last = status.last_index
    if consistency ~= "stale" then last = last_of_majority(node, status) end
    if last and status.commit_index >= last then return status end
    clusters.sleep(POLL_S)
  until channel.clock() > deadline
  fail(
    "unavailable",
    "this node cannot commit its log without a majority: start the other members, or stop it and "
      .. "run `%s repair salvage DATA --output FILE`",
    arg[0]
  )
end

-- Returns a list of the entries after the base of the history, at least up to the index `last`.
local function fetch_entries(node, past, last)
  local entries = {}
  for _, bytes in past:each() do
    entries[#entries + 1] = bytes
  end
  while past.index + #entries < last do
    local piece = node:rpc("backup/log", { { from = past.index + #entries + 1 } }, PIECE_S)
    if piece == "" then fail("unavailable", "the node has restarted: try again") end
    for bytes in history.split(piece) do
      entries[#entries + 1] = bytes
    end
  end
  return entries
end

-- Writes the backup into the folder `scratch`. Returns its path and its index. `node` is a cluster
-- whose calls all go to one node.
return function(node, consistency, timeout, scratch)
  local status = wait_for_commit(node, consistency, timeout)
  local past, replica = history.fetch(node), replicas.new()
  local entries, index, meta, pieces =
    fetch_entries(node, past, status.commit_index), past:snapshot()

  if meta then replica:restore(meta, pieces) end
  for _, bytes in ipairs(entries) do
    if history.is_skip(bytes) then replica:skip(bytes) end
  end

  local rows = {}
  local read = lookups.reader(
    rows,
    function(lookup)
      fail(
        "unavailable",
        "entry %d reads rows, which this node lacks: use another node, or stop this one and run "
          .. "`%s repair salvage DATA --output FILE`",
        lookup.applied + 1,
        arg[0]
      )
    end
  )

  while index < past.index + #entries do -- `advance` stops after the restore of a backup.
    os.remove(scratch .. "/tables.db")
    local schema, rest = replica:schema(), table.concat(entries, "", index - past.index + 1)
    if schema ~= "" then replica:write_rows(scratch, row_formats.schema_change(schema)) end
    local done, moment = pcall(replica.advance, replica, rest, LAST, LAST, LAST, scratch, read)
    if not done then error(rows.failure or moment, 0) end
    if moment.changes then replica:write_rows(scratch, moment.changes) end
    index = moment.index
  end

  local path = scratch .. "/backup"
  writer.write(path, replica, tonumber(status.cluster, 16))
  return path, index
end
