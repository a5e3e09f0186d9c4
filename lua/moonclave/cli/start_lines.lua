-- Writes the `start` commands that tools print for an operator to paste, in a shell or in the REPL.
-- A node keeps its flags in its data folder, so that a repair can print them again.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local format = require "moonclave.base.format"
local program = require "moonclave.program"

local M = {}

local FIRST = { "join", "id", "addr", "advertise", "http", "http-port", "data" }

---Maps the name of each flag of `start` to its value, which is true if the flag takes none.
---@alias start_lines.Flags table<string, string|true>

---Returns the flags of a node about which only the address is known. A word in capitals stands for
---a value that only the operator knows.
---@param address? string
---@param has_secret boolean
---@return start_lines.Flags
function M.unknown(address, has_secret)
  return {
    addr = address or "HOST:PORT",
    ["http-port"] = "PORT",
    ["secret-file"] = has_secret and (credentials.secret_file or "FILE") or nil,
    insecure = not has_secret or nil,
  }
end

---Returns the flags with which a node last ran in a data folder, without those that choose its id,
---its folder, its labels and its cluster. Returns nil if the folder does not have them.
---@param folder string
---@return start_lines.Flags?
function M.read(folder)
  local file <close> = io.open(folder .. "/flags", "rb")
  local is_read, flags = pcall(function() return channel.unpack(assert(file):read "a")[1] end)
  if not is_read or type(flags) ~= "table" then return nil end
  for name, value in pairs(flags) do
    if type(name) ~= "string" or type(value) ~= "string" and value ~= true then return nil end
  end
  return program.address(tostring(flags.advertise or flags.addr)) and flags or nil
end

---Returns a node's flags for another node, which has this address. Another machine gets the same
---ports. On the same machine, all ports move by as much as the port of the address has moved.
---@param flags start_lines.Flags
---@param address string
---@return start_lines.Flags
function M.moved(flags, address)
  local from, from_port = tostring(flags.advertise or flags.addr):match "^(.*):(.*)$"
  local to, to_port = address:match "^(.*):(.*)$"
  local distance = from == to and tonumber(to_port) - tonumber(from_port) or 0
  local function move(host, port)
    local number = tonumber(port) and tonumber(port) + distance or 0
    return (host == from .. ":" and to .. ":" or host)
      .. (number > 0 and number < 65536 and number or "PORT")
  end

  local moved = collections.merge({}, flags)
  for _, name in ipairs { "addr", "http", "http-port", "public-http" } do
    moved[name] = flags[name] and move(tostring(flags[name]):match "^(.-)(%w+)$")
  end
  moved[flags.advertise and "advertise" or "addr"] = address
  return moved
end

---Returns the command that starts a node in the background, without the program's name.
---@param flags start_lines.Flags
---@param server { id: string, labels: string[]? }  as in a data folder's list of members
---@param data string  the data folder
---@param join? string  the address of a member, if the node is to join
---@param rest? string  a last word, which stands for the flags that are not known
---@return string
function M.line(flags, server, data, join, rest)
  local all = collections.merge(
    collections.merge({}, flags),
    { id = server.id, data = data, join = join }
  )
  for _, label in ipairs(join and server.labels or {}) do
    if not label:find "^moonclave%." then
      all.label = (all.label and all.label .. "," or "") .. label
    end
  end

  local words = { "start" }
  for _, name in ipairs(collections.append({ table.unpack(FIRST) }, collections.keys(all))) do
    if all[name] then words[#words + 1] = format.argument("--" .. name) end
    if type(all[name]) == "string" then words[#words + 1] = format.argument(all[name]) end
    all[name] = nil
  end
  words[#words + 1] = rest
  return ("%s >>%s 2>&1 &"):format(
    table.concat(words, " "),
    format.argument(server.id .. ".log")
  )
end

---Returns the flags with which another command reaches a node, with a space before each.
---@param address? string
---@param secret_file? string
---@return string
function M.connection(address, secret_file)
  return (address and " --addr " .. format.argument(address) or "")
    .. (secret_file and " --secret-file " .. format.argument(secret_file) or "")
end

return M
