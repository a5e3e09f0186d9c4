-- Validates the arguments of the client's methods before anything is sent. Misuse raises an error
-- at the script's line. The error for an unknown option lists the valid options.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"

local M = {}

local LEVEL = 3 -- the stack level of the script, which called the method that called the check

local function seconds(value) return type(value) == "number" and value > 0 and value <= 86400 end
local SECONDS = { seconds, "a number of seconds, more than 0 and at most a day (86400)" }
local TEXT = {
  function(value) return type(value) == "string" and value ~= "" end,
  "a string that is not empty",
}
local FLAG = { function(value) return type(value) == "boolean" end, "true or false" }
local KEY = {
  function(value) return type(value) == "string" and #value >= 1 and #value <= 255 end,
  "a string of 1 to 255 bytes",
}
local USER = {
  function(value)
    return type(value) == "table" and type(value.id) == "string" and pcall(channel.pack, value)
  end,
  'plain data with a string id, as in { id = "ann" }',
}
local LEVELS = { linearizable = true, lease = true, stale = true }
local CONSISTENCY =
  { function(value) return LEVELS[value] end, '"linearizable", "lease" or "stale"' }

local function is_addresses(value)
  if type(value) ~= "table" or #value == 0 then return false end
  for _, address in ipairs(value) do
    if type(address) ~= "string" then return false end
  end
  return true
end

local function is_cluster_id(value)
  return type(value) == "string" and #value == 16 and not value:find "[^0-9a-f]"
end

---The options of `moonclave.connect`.
---@class moonclave.client.connect_options
---@field addresses string[] The addresses of the nodes, as HOST:PORT or as paths of Unix sockets.
---  One reachable node is enough.
---@field timeout? number The timeout for requests that do not set their own, in seconds. The
---  default is 5.
---@field session? boolean Whether to send commands in a session, which makes retries safe. The
---  default is true.
---@field secret_file? string The path of the file that contains the cluster's secret. The default
---  is the environment variable `MOONCLAVE_SECRET_FILE`.
---@field token? string A token from `moonclave token`, to use instead of the secret. The default is
---  the environment variable `MOONCLAVE_TOKEN`.
---@field cluster? string The id of the expected cluster, as shown in its status. By default, the
---  client takes it from the first member that responds.
---@field loop? "luv" With "luv", requests from coroutines yield to luv's event loop instead of
---  blocking.
M.CONNECT = {
  addresses = { is_addresses, 'a list of texts, as in { "127.0.0.1:5001" }' },
  timeout = SECONDS,
  session = FLAG,
  secret_file = TEXT,
  token = TEXT,
  loop = { function(value) return value == "luv" end, '"luv"' },
  cluster = { is_cluster_id, "the id of a cluster, which has 16 hexadecimal digits" },
}

---The options of `client:command`.
---@class moonclave.client.command_options
---@field timeout? number How long to wait for the result, including retries, in seconds.
---@field key? string An idempotency key. Commands with the same key are applied only once. With a
---  key, the client retries for at most 150 seconds.
---@field session? boolean If false, the command is sent outside the session, and is retried only if
---  it was certainly not applied.
---@field user? table The user on whose behalf to send the command, such as `{ id = "ann" }`. This
---  requires the `admin` role.
M.COMMAND = { timeout = SECONDS, key = KEY, session = FLAG, user = USER }

---The options of `client:query` and `client:live`.
---@class moonclave.client.query_options
---@field timeout? number How long to wait for a result, in seconds.
---@field consistency? "linearizable"|"lease"|"stale" How current the result must be. The default,
---  "linearizable", sees every completed command.
---@field node? string If set, only the node with this id is asked.
---@field address? string If set, only the node at this address is asked.
---@field user? table The user on whose behalf to run the query, such as `{ id = "ann" }`. This
---  requires the `admin` role.
M.QUERY =
  { timeout = SECONDS, consistency = CONSISTENCY, node = TEXT, address = TEXT, user = USER }

---The options of `client:rpc`, `client:status`, `client:members` and `client:admin`.
---@class moonclave.client.rpc_options
---@field timeout? number How long to wait for the response, in seconds.
---@field node? string If set, only the node with this id is asked.
---@field address? string If set, only the node at this address is asked.
---@field again? boolean Set this to true if executing the request twice is harmless, so that the
---  client may retry it.
M.RPC = { timeout = SECONDS, node = TEXT, address = TEXT, again = FLAG }

local TYPES = {
  function(value)
    if type(value) ~= "table" then return false end
    for _, name in ipairs(value) do
      if type(name) ~= "string" then return false end
    end
    return true
  end,
  'a list of names, as in { "role", "leader" }',
}
local NUMBER = {
  function(value) return math.type(value) == "integer" and value >= 0 end,
  "a whole number from 0",
}
M.EVENTS = {
  types = TYPES,
  node = TEXT,
  address = TEXT,
  after = NUMBER,
  boot_id = NUMBER,
  timeout = SECONDS,
}

local function names_of(rows) return table.concat(collections.keys(rows), ", ") end

-- Checks `options` against `rows` and returns them, or an empty table if they are nil. `what` is
-- the name of the calling function, for error messages.
function M.options(what, options, rows, level)
  level = level or LEVEL
  if options == nil then return {} end
  if type(options) ~= "table" then
    error(("%s: options must be a table, not a %s"):format(what, type(options)), level)
  end
  for name, value in pairs(options) do
    local row = rows[name]
    if not row then
      error(
        ("%s: there is no option %s; there are %s"):format(what, tostring(name), names_of(rows)),
        level
      )
    end
    if not row[1](value) then error(("%s: %s is %s"):format(what, name, row[2]), level) end
  end
  return options
end

function M.name(what, name)
  if type(name) == "string" and name ~= "" then return end
  error(
    ('%s: the first argument is a name, as in client:%s("name"), not a %s'):format(
      what,
      what,
      type(name)
    ),
    LEVEL
  )
end

-- Packs arguments. The error for a value that is not plain data says where in the arguments it is.
function M.pack(what, arguments)
  local ok, packed = pcall(channel.pack, arguments)
  if ok then return packed end
  error(
    ("%s: the arguments%s%s"):format(what, packed:find "^[.%[]" and "" or ": ", packed),
    LEVEL
  )
end

function M.open(client)
  if client.closed then error("the client is closed", LEVEL) end
end

-- Loads and returns the optional module luv. Raises an error if it is not installed.
function M.luv(what, level)
  local ok, found = pcall(require, "luv")
  if ok then return found end
  error(
    what
      .. ": the module luv is not installed (Debian and Ubuntu: lua-luv): "
      .. found:match "[^\n]*",
    level or LEVEL
  )
end

-- Returns the checked options of `connect`, with their defaults and the module luv.
function M.connect(options)
  if type(options) ~= "table" then
    error('connect takes a table, as in connect { addresses = { "127.0.0.1:5001" } }', LEVEL)
  end
  M.options("connect", options, M.CONNECT, LEVEL + 1)
  if not options.addresses then
    error('connect: addresses are missing, as in { "127.0.0.1:5001" }', LEVEL)
  end

  local uv = options.loop and M.luv("connect", LEVEL + 1)
  local session = options.session
  if session == nil then session = true end
  return {
    addresses = options.addresses,
    timeout = options.timeout or 5.0,
    session = session,
    uv = uv,
    secret_file = options.secret_file,
    token = options.token,
    cluster = options.cluster,
  }
end

return M
