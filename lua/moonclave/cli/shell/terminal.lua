-- The cluster (../cluster.lua) of a command in a shell. It connects to one of the addresses in
-- --addr, and asks the user for confirmation if there is a terminal.
local cluster = require "moonclave.cli.cluster"
local collections = require "moonclave.base.collections"
local errors = require "moonclave.base.errors"
local fail = require "moonclave.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local format = require "moonclave.base.format"
local moonclave = require "moonclave"
local prompt = require "moonclave.base.prompt"
local tty = require "moonclave.tty"

local terminal = setmetatable({}, { __index = cluster })
terminal.__index = terminal

-- How long to wait for a node. The second value applies if there is only one address.
local CONNECT_S, CONNECT_S_ALONE = 2.0, 5.0

function terminal:print(text)
  if not self.json then io.stderr:write(format.printable(text), "\n") end
end

---Prints a warning, and adds it to the list `warnings`, which a JSON result can include.
---@param text string
function terminal:warn(text)
  self.warnings = self.warnings or {}
  table.insert(self.warnings, text)
  self:print("warning:  " .. text)
end

function terminal:wait_text(text)
  if self.json or not tty.isatty(2) or not (text or self.waits) then return end
  self.waits = text
  io.stderr:write("\r", text or "", "\27[K")
end

function terminal:confirm(what)
  if self.yes then return self:print(what) end
  if self.json or not tty.isatty(0) then
    fail("usage", "not done: %s; add --yes to confirm", what)
  end
  if not prompt.confirm(io.stderr, what) then fail("unconfirmed", "not done") end
end

terminal.__close = function(self) self.client:close() end

-- Connects to one node. Returns nil and the reason if the node does not respond. If the node
-- rejects the credentials, the third result is an error that says so.
local function open(address, seconds, expected)
  flags.check_address(address)
  local client, err = moonclave.connect {
    addresses = { address },
    timeout = seconds,
    session = false,
    cluster = expected,
  }
  if client then return client end
  if err.code == "unauthorized" then
    return nil, err.message, cluster.explain_rejection(err, address)
  end
  return nil, err.reason or err.message
end

-- Connects to the first node that answers. A node that has not joined a cluster is used only if no
-- other answers. `expected` is the id of the only cluster to accept, or nil.
local function open_any(addresses, expected)
  local fallback, fallback_address
  local failures, rejection = {}, nil
  for i, address in ipairs(addresses) do
    local client, why, rejected =
      open(address, addresses[2] and CONNECT_S or CONNECT_S_ALONE, expected)
    rejection = rejection or rejected
    if client and (#addresses == 1 or client:leader()) then return client, address end
    if client and fallback then client:close() end
    if client and not fallback then
      fallback, fallback_address = client, address
    end
    failures[i] = ("%s (%s)"):format(address, why)
  end

  if rejection and fallback then fallback:close() end
  if rejection then error(rejection, 0) end
  if fallback then return fallback, fallback_address end

  local all = table.concat(failures, ", ")
  local nobody = failures[2] and ("none of %d addresses answers: %s"):format(#failures, all)
    or all:gsub(" %(", ": no node responds (", 1)
  local err = errors.new(
    "unavailable",
    nobody .. ": is a node running there? --addr HOST:PORT names another"
  )
  err.failures = all
  error(err, 0)
end

-- Returns a terminal without a connection, for the parts of a command that need no cluster.
function terminal.alone(options) return setmetatable({ json = options.json }, terminal) end

-- Connects to the cluster. `options` are the command's: addr, json, timeout and, if it has that
-- flag, yes.
function terminal.connect(options)
  local addresses = collections.matches(options.addr, "[^,%s]+")
  if not addresses[1] then fail("usage", "--addr: no address given") end
  local client, address = open_any(addresses, options.expected_cluster)
  return setmetatable({
    client = client,
    address = address,
    addresses = addresses,
    json = options.json,
    yes = options.yes,
    program_name = arg[0],
    deadline = prompt.clock() + options.timeout,
  }, terminal)
end

return terminal
