-- A Redis Cluster as one side of a copy (README.md). Each request goes to the master that has the
-- slot of its key.
local collections = require "moonclave.cli.base.collections"
local fail = require "moonclave.cli.base.errors".fail
local remote = require "moonclave.cli.redis.remote"

local M = {}

local SLOTS = 16384
local KEY_AT = { XGROUP = 3, XINFO = 3 } -- Other requests have their key in the second word.

local CRC16 = {} -- the XMODEM variant, for each byte
for byte = 0, 255 do
  local crc = byte << 8
  for _ = 1, 8 do
    crc = (crc << 1 ~ (crc >> 15) * 0x1021) & 0xffff
  end
  CRC16[byte] = crc
end

-- If a name has a hash tag, which is a text in its first braces, only that text counts.
local function slot_of(name)
  local text, crc = name:match "^[^{]*{([^}]+)}" or name, 0
  for i = 1, #text do
    crc = crc << 8 & 0xffff ~ CRC16[crc >> 8 ~ text:byte(i)]
  end
  return crc % SLOTS
end

-- Returns the addresses of the masters, and for each slot the position of its master among them.
local function read_slots(seed, url)
  local ranges = seed.read { { "CLUSTER", "SLOTS" } }[1]
  if ranges.err then fail("rejected", "%s rejects CLUSTER SLOTS: %s", seed.name, ranges.err) end
  local addresses, positions, owners, served = {}, {}, {}, 0
  for _, range in ipairs(ranges) do
    -- A master without a host name is on the URL's host.
    local host, port = range[3][1] or "", range[3][2]
    host = host == "" and url.address:match "^(.*):"
      or host:find ":" and "[" .. host .. "]"
      or host
    local address = ("%s:%d"):format(host, port)
    if not positions[address] then
      addresses[#addresses + 1], positions[address] = address, #addresses + 1
    end
    for slot = range[1], range[2] do
      owners[slot], served = positions[address], served + 1
    end
  end
  if served < SLOTS then
    fail(
      "unavailable",
      "%s belongs to a Redis Cluster that has masters for only %d of its %d slots: repair it first",
      seed.name,
      served,
      SLOTS
    )
  end
  return addresses, owners
end

-- Scans one master after the other. The cursor is the master's position and its own cursor.
local function scan(masters, request)
  local position, cursor = request[2]:match "^(%d+):(%d+)$"
  position = tonumber(position) or 1
  local page = masters[position].scan { { "SCAN", cursor or "0", table.unpack(request, 3) } }[1]
  if page.err then return page end
  if page[1] == "0" then position = position + 1 end
  return { masters[position] and position .. ":" .. page[1] or "0", page[2] }
end

-- Each master has its own libraries of functions. Returns the first error, or the joined lists, or
-- the last reply.
local function ask_all(masters, request)
  local all = {}
  for _, master in ipairs(masters) do
    local reply = master.scan { request }[1]
    if type(reply) == "table" and reply.err then return reply end
    all = type(reply) == "table" and collections.append(all, reply) or reply
  end
  return all
end

-- A request without a key is always alone in its list of requests.
local WITHOUT_KEY = { SCAN = scan, FUNCTION = ask_all }

-- TIME goes to the master of the preceding request, because it is used to convert the ages in that
-- request's reply to times.
local function run(masters, owners, requests)
  local special = WITHOUT_KEY[requests[1][1]]
  if special then return { special(masters, requests[1]) } end
  local parts, position, replies = {}, 1, {}
  for i = 1, #masters do
    parts[i] = { places = {} }
  end
  for i, request in ipairs(requests) do
    local name = request[KEY_AT[request[1]] or 2]
    position = name and owners[slot_of(name)] or position
    table.insert(parts[position], request)
    table.insert(parts[position].places, i)
  end
  for i, part in ipairs(parts) do
    for n, reply in ipairs(masters[i].read(part)) do
      replies[part.places[n]] = reply
    end
  end
  return replies
end

-- Works like remote.connect, but if the Redis belongs to a cluster, the side is that whole cluster.
function M.connect(url, timeout)
  local seed = remote.connect(url, timeout)
  if not seed.is_shard then return seed end
  local _ <close> = seed
  local addresses, owners = read_slots(seed, url)
  local masters = {}
  local function send(requests) return run(masters, owners, requests) end
  local side = {
    name = "the Redis Cluster at " .. url.address,
    read = send,
    write = send,
    scan = send,
    bytes_max = seed.bytes_max,
  }
  for i, address in ipairs(addresses) do
    masters[i] =
      remote.connect({ address = address, user = url.user, password = url.password }, timeout)
    side.is_before_7 = side.is_before_7 or masters[i].is_before_7
    side.has_expiring_fields = side.has_expiring_fields or masters[i].has_expiring_fields
  end
  function side.select(number)
    for _, master in ipairs(masters) do
      master.select(number)
    end
  end
  function side.sizes()
    local sizes = {}
    for _, master in ipairs(masters) do
      for number, keys in pairs(master.sizes()) do
        sizes[number] = (sizes[number] or 0) + keys
      end
    end
    return sizes
  end
  return setmetatable(side, {
    __close = function()
      for _, master in ipairs(masters) do
        local _ <close> = master
      end
    end,
  })
end

return M
