-- Append-only streams of bytes. Clients reach them through the routes in api.lua.
-- Each append is one SQL row. A fork reads the bytes before its `base` from its parent's rows.
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"

local PAGE_BYTES, PAGE_APPENDS = 256 * 1024, 1000 -- A page ends when it reaches either.
local FORK_DEPTH_MAX = 100
local START = "0000000000000000_0000000000000000"

fsm.sql.tables.appends = {
  columns = { stream = "integer", start = "string", stop = "string", data = "bytes" },
  key = { "stream", "start" },
}
fsm.sql.tables.producers = {
  columns = { stream = "integer", id = "string", epoch = "integer", seq = "integer" },
  key = { "stream", "id" },
}

-- Paths and headers come from clients, and need not be text.
local CONFIG = {
  type = { type = "bytes" },
  media = "bytes",
  ttl = "integer?",
  expires = "integer?",
  source = "bytes?",
  offset = "bytes?",
  sub_offset = "integer?",
}
local PRODUCER = types.optional { id = "string", epoch = "integer", seq = "integer" }

local function internal(arguments) return { access = "internal", arguments = arguments } end

fsm.declare = {
  create = internal { path = "bytes", config = CONFIG, data = "bytes", close = "boolean" },
  append = internal {
    path = "bytes",
    media = "bytes",
    data = "bytes",
    close = "boolean",
    seq = "bytes?",
    producer = PRODUCER,
  },
  renew = internal { path = "bytes" },
  delete = internal { path = "bytes" },
  describe = internal { path = "bytes", deleted_status = "integer?" },
  read = internal { path = "bytes", offset = "bytes", id = "integer?", stop = "bytes?" },
}

function fsm.init() return { streams = {} } end -- by path; `create` shows the fields

local function reject(status, message, headers)
  error { code = "rejected", status = status, message = message, headers = headers }
end

local function find(state, path, deleted_status)
  local stream = state.streams[path] or reject(404, "there is no such stream")
  return stream.deleted and reject(deleted_status or 410, "the stream was deleted") or stream
end

local function resolve(stream, offset)
  return offset == "now" and stream.tail or offset == "-1" and START or offset
end

-- Returns the append that begins at an offset.
local function append_at(state, stream, offset, ctx)
  while stream.parent and offset < stream.base do
    stream = state.streams[stream.parent]
  end
  local row = offset:find "^%d+_%d+$"
    and ctx.sql.get("appends", { stream = stream.id, start = offset })
  return row or reject(400, "the offset is not from this stream")
end

local function describe(stream)
  return { id = stream.id, config = stream.config, offset = stream.tail, closed = stream.closed }
end

-- An offset is a new id and the stream's size. Ids never repeat, so an old offset is rejected after
-- its data was lost to a deletion or a restore.
local function store(stream, data, ctx)
  if data == "" then return end
  local stop = ("%016d_%016d"):format(ctx.new_id(), stream.tail:match "_(%d+)" + #data)
  ctx.sql.put("appends", { stream = stream.id, start = stream.tail, stop = stop, data = data })
  stream.tail = stop
end

-- Sets the timer that deletes the stream. Every read and write starts a TTL again.
function fsm.commands.renew(state, args, ctx)
  local stream = find(state, args.path)
  local time = stream.config.ttl and ctx.time + stream.config.ttl * 1000
    or stream.config.expires
  if stream.timer then ctx.cancel(stream.timer) end
  stream.timer = time and ctx.at(math.max(time, ctx.time), "delete", { path = args.path })
end

-- A stream that has forks keeps its path and its rows until the last of them is deleted.
function fsm.commands.delete(state, args, ctx)
  local path, stream = args.path, find(state, args.path)
  if stream.timer then ctx.cancel(stream.timer) end
  stream.deleted = true
  while stream and stream.deleted and stream.forks == 0 do
    ctx.sql.delete("appends", { stream = stream.id }, "all")
    ctx.sql.delete("producers", { stream = stream.id }, "all")
    local parent = stream.parent
    state.streams[path] = nil
    path, stream = parent, parent and state.streams[parent]
    if stream then stream.forks = stream.forks - 1 end
  end
end

-- A fork also takes `sub_offset` bytes of the next append, or that many JSON messages.
local function fork(state, stream, config, ctx)
  local parent = find(state, config.source, 409)
  if parent.config.media ~= config.media then
    reject(409, "the source has another content type")
  end
  if parent.depth == FORK_DEPTH_MAX then reject(409, "forks can be nested only 100 times") end
  local base, bytes = resolve(parent, config.offset or "now"), config.sub_offset
  local data = base == parent.tail and "" or append_at(state, parent, base, ctx).data
  if config.media == "application/json" and bytes <= #data then
    bytes = 0
    for _ = 1, config.sub_offset do
      bytes = data:find("\n", bytes + 1, true) or #data + 1
    end
  end
  if bytes > #data then reject(400, "the sub-offset is beyond the next append") end
  parent.forks, stream.depth = parent.forks + 1, parent.depth + 1
  stream.parent, stream.base, stream.tail = config.source, base, base
  store(stream, data:sub(1, bytes), ctx)
end

function fsm.commands.create(state, args, ctx)
  local config = args.config
  if state.streams[args.path] then
    local stream = find(state, args.path, 409)
    for _, name in ipairs { "media", "ttl", "expires", "source", "offset", "sub_offset" } do
      if stream.config[name] ~= config[name] then
        reject(409, "the stream has other settings")
      end
    end
    if stream.closed ~= args.close then reject(409, "the stream differs in being closed") end
    return { status = 200, stream = describe(stream) }
  end
  local stream = { id = ctx.new_id(), tail = START, forks = 0, depth = 0 }
  if config.source then fork(state, stream, config, ctx) end
  store(stream, args.data, ctx)
  stream.config, stream.closed = config, args.close
  state.streams[args.path] = stream
  fsm.commands.renew(state, args, ctx)
  return { status = 201, stream = describe(stream) }
end

-- Returns the producer's highest sequence number if this append is a duplicate.
local function record_producer(stream, producer, ctx)
  local last = ctx.sql.get("producers", { stream = stream.id, id = producer.id })
  local epoch, seq = producer.epoch, producer.seq
  if last and epoch < last.epoch then
    reject(403, "the producer has a newer epoch", { ["producer-epoch"] = last.epoch })
  elseif last and epoch > last.epoch and seq > 0 then
    reject(400, "a new epoch begins with the sequence number 0")
  end
  local expected = last and epoch == last.epoch and last.seq + 1 or 0
  if seq < expected then return last.seq end
  if seq > expected and not stream.closed then
    local headers = { ["producer-expected-seq"] = expected, ["producer-received-seq"] = seq }
    reject(409, "an earlier append of the producer is missing", headers)
  end
  ctx.sql.put("producers", { stream = stream.id, id = producer.id, epoch = epoch, seq = seq })
end

function fsm.commands.append(state, args, ctx)
  local stream, producer, has_data = find(state, args.path), args.producer, args.data ~= ""
  fsm.commands.renew(state, args, ctx)
  local highest = producer and record_producer(stream, producer, ctx)
  if highest then return { status = 204, stream = describe(stream), seq = highest } end
  if stream.closed and (has_data or producer) then
    local headers = { ["stream-closed"] = "true", ["stream-next-offset"] = stream.tail }
    reject(409, "the stream is closed", headers)
  elseif has_data and args.media ~= stream.config.media then
    reject(409, "the stream has another content type")
  elseif args.seq and stream.seq and args.seq <= stream.seq then
    reject(409, "Stream-Seq must increase")
  end
  store(stream, args.data, ctx)
  stream.seq, stream.closed = args.seq or stream.seq, args.close
  return { status = producer and has_data and 200 or 204, stream = describe(stream) }
end

function fsm.queries.describe(state, args)
  return describe(find(state, args.path, args.deleted_status))
end

function fsm.queries.read(state, args, ctx)
  local stream, parts, bytes = find(state, args.path), {}, 0
  if args.id and args.id ~= stream.id then reject(404, "the stream was deleted") end
  local page = describe(stream)
  page.offset = resolve(stream, args.offset)
  local stop = args.stop or stream.tail
  while page.offset ~= stop and bytes < PAGE_BYTES and #parts < PAGE_APPENDS do
    local row = append_at(state, stream, page.offset, ctx)
    parts[#parts + 1], bytes, page.offset = row.data, bytes + #row.data, row.stop
  end
  page.data, page.at_end = table.concat(parts), page.offset == stream.tail
  page.closed = page.at_end and stream.closed
  return page
end

return fsm
