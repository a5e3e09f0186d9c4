-- A key-value store: the replicated state machine. Every node runs these functions with the same
-- log, and so has the same state.
local fsm = require "moonclave.fsm" { version = 1 }

local KEY_BYTES_MAX = 4096
local PAGE_BYTES = 4 * 1024 * 1024 -- a list ends after this many bytes, whatever its limit

function fsm.init(config)
  return { items = {}, value_bytes_max = config.value_bytes_max or 1024 * 1024 }
end

-- Keys and values may contain any bytes. In a URL everything is text: these types turn `?limit=10`
-- into a number. Mistyped names are rejected.
local KEY = { type = "bytes", min = 1 }
local WRITE = { arguments = { key = KEY, value = "bytes" } }
fsm.declare = {
  put = WRITE,
  append = WRITE,
  cas = { arguments = { key = KEY, expected = "bytes?", value = "bytes" } },
  delete = { arguments = { key = "bytes" } },
  get = { arguments = { key = "bytes" } },
  list = {
    arguments = {
      prefix = "bytes?",
      after = "bytes?",
      limit = { type = "integer", default = 100, min = 0 },
    },
  },
}

local function reject(code, message) error { code = code, message = message } end

-- The item's revision is ctx.index, which grows with each command.
local function write(state, key, value, ctx)
  if #key > KEY_BYTES_MAX then
    reject("too_large", ("a key has at most %d bytes, not %d"):format(KEY_BYTES_MAX, #key))
  end
  local max = state.value_bytes_max
  if #value > max then
    reject(
      "too_large",
      ("a value has at most %d bytes (value_bytes_max), not %d"):format(max, #value)
    )
  end
  state.items[key] = { value = value, revision = ctx.index }
  return { revision = ctx.index }
end

function fsm.commands.put(state, command, ctx)
  return write(state, command.key, command.value, ctx)
end

function fsm.commands.append(state, command, ctx)
  local item = state.items[command.key]
  return write(state, command.key, (item and item.value or "") .. command.value, ctx)
end

-- Writes only if the current value is `expected`. Without `expected`, writes only if there is no
-- value.
function fsm.commands.cas(state, command, ctx)
  local item = state.items[command.key]
  local value = item and item.value
  if value ~= command.expected then
    local revision = item and item.revision
    error { code = "conflict", message = "the value differs", value = value, revision = revision }
  end
  return write(state, command.key, command.value, ctx)
end

function fsm.commands.delete(state, command, ctx)
  if not state.items[command.key] then reject("not_found", "there is no such key") end
  state.items[command.key] = nil
  return { revision = ctx.index }
end

function fsm.queries.get(state, query) return state.items[query.key] end

-- Up to `limit` items in the order of their keys, with keys that begin with `prefix` and follow
-- `after`.
function fsm.queries.list(state, query)
  local list, bytes = {}, 0
  local page = { prefix = query.prefix, after = query.after, limit = query.limit }
  for key, item in range(state.items, page) do
    bytes = bytes + #key + #item.value
    if bytes > PAGE_BYTES and #list > 0 then break end
    list[#list + 1] = { key = key, value = item.value, revision = item.revision }
  end
  return list
end

return fsm
