-- A client in plain Lua, for Lua 5.1 to 5.5 and LuaJIT, also inside nginx, HAProxy, Neovim,
-- Tarantool, copas and cqueues. It speaks HTTP to the nodes. The guide's page on clients shows how
-- to use it. Misuse raises an error; a failure of a call is returned.
local acquire_lock = require "moonclave_client.lock"
local follow = require "moonclave_client.follow"
local gather = require "moonclave_client.gather"
local json = require "moonclave_client.json"
local new_worker = require "moonclave_client.worker"
local nodes = require "moonclave_client.nodes"
local pool = require "moonclave_client.pool"
local retry = require "moonclave_client.retry"
local sessions = require "moonclave_client.sessions"
local take_lease = require "moonclave_client.lease"
local token = require "moonclave_client.token"
local host = require(
  "moonclave_client."
    .. (
      package.loaded.tarantool and "tarantool"
      or package.loaded.ngx and "nginx"
      or rawget(_G, "vim") and "neovim"
      or type(rawget(_G, "core")) == "table" and rawget(core, "httpclient") and "haproxy"
      or "luasocket"
    )
)

---JSON's null within tables, in arguments and results. It is ngx.null or vim.NIL where those exist.
local M = { null = json.null }

local TIMEOUT_S = 5

---@class moonclave_client
local client = {}
client.__index = client

-- ---- argument checks ----

local function is_text(value) return type(value) == "string" and value:find "^[!-~]+$" end

local function is_function(value) return type(value) == "function" end

local SECONDS = {
  "a number of seconds, more than 0 and at most a day",
  function(value) return type(value) == "number" and value > 0 and value <= 86400 end,
}
local SECONDS_OR_ZERO =
  { "a number of seconds", function(value) return type(value) == "number" and value >= 0 end }

-- For each option: a description of its valid values, and a function that checks a value.
local OPTIONS = {
  addresses = {
    "a list of URLs",
    function(value) return type(value) == "table" and #value > 0 end,
  },
  ca_file = { "the path of a file", function(value) return type(value) == "string" end },
  consistency = {
    '"linearizable", "lease" or "stale"',
    function(value) return value == "linearizable" or value == "lease" or value == "stale" end,
  },
  key = {
    "1 to 255 characters of ASCII, without spaces or quotes",
    function(value) return is_text(value) and #value <= 255 and not value:find '"' end,
  },
  concurrency = {
    "from 1 to 500",
    function(value) return type(value) == "number" and value >= 1 and value <= 500 end,
  },
  cursor = {
    "the cursor of a feed",
    function(value) return is_text(value) and value:find "^%x+%-%d+%-%d+%-%d+%-?%d*%f[%D]$" end,
  },
  grace = SECONDS_OR_ZERO,
  lease = SECONDS,
  log = { "a function", is_function },
  module = { "the name of a module", is_text },
  on_lost = { "a function", is_function },
  owner = { "a string", function(value) return type(value) == "string" end },
  timeout = SECONDS,
  ttl = SECONDS,
  values = { "a table", function(value) return type(value) == "table" end },
  wait = SECONDS_OR_ZERO,
  token = {
    "a token without spaces or line ends, or a function that returns one",
    function(value) return is_function(value) or value ~= "" and token.credentials(value) end,
  },
}

local LISTED_OPTIONS = { command = "key", query = "consistency" }

-- Returns an error message if the options are invalid, or nil. `known` names the allowed options.
-- `surplus` is the next argument, which may be a further result of a nested call, such as an error.
local function wrong_option(options, known, surplus)
  if type(options) ~= "table" then return "the options must be a table" end
  if type(surplus) == "table" and next(surplus) ~= nil and surplus.code == nil then
    return "the options must be one table: merge the second table into the first"
  end
  for name, value in pairs(options) do
    if not OPTIONS[name] or not known:find(name, 1, true) then
      return ("there is no option %s: the options are %s"):format(tostring(name), known)
    end
    if not OPTIONS[name][2](value) then
      return ("the option %s must be %s"):format(name, OPTIONS[name][1])
    end
  end
end

-- Checks the arguments of a method, and returns the call that retry.lua sends.
local function new_call(self, kind, name, arguments, options, known, surplus)
  if getmetatable(self) ~= client then
    error("call the client's methods with a colon: client:query(...)", 3)
  end
  if type(name) ~= "string" or name == "" then
    error(("the name of the %s must be a string"):format(kind), 3)
  end
  local wrong = wrong_option(options, known, surplus)
  if wrong then error(wrong, 3) end
  local fine, call = pcall(retry.call, kind, name, arguments)
  if not fine then error(call, 3) end
  call.parameters = options.consistency and "&consistency=" .. options.consistency or ""
  call.needs_key = kind == "command" and not options.key
  if options.key then sessions.use_key(call, options.key) end
  return call
end

-- Returns the call for an entry of a list.
local function listed_call(self, entry)
  local known = type(entry) == "table" and LISTED_OPTIONS[entry[1]]
  for key in pairs(known and entry or {}) do
    if type(key) ~= "number" or key > 4 then known = nil end
  end
  if not known then error('a call is { "command" or "query", name, arguments, options }', 0) end
  return (new_call(self, entry[1], entry[2], entry[3], entry[4] or {}, known))
end

local function print_to_stderr(message) io.stderr:write(message, "\n") end

-- Returns the parts of a URL, or nil if the URL is malformed.
local function site_at(address, ca_file)
  local scheme, authority, prefix = (is_text(address) and address or ""):match(
    "^(https?)://([^/?#@]+)([^?#]-)/?$"
  )
  if not scheme or prefix:find "^[^/]" then return nil end

  local name, port = authority:match "^%[([%x:.]+)%]:?(%d*)$"
  if not name then
    name, port = authority:match "^([^:]+):?(%d*)$"
  end
  port = tonumber(port or "0") or scheme == "https" and 443 or 80

  return port > 0
      and port < 65536
      and {
        url = scheme .. "://" .. authority .. prefix,
        authority = authority,
        prefix = prefix,
        name = name,
        port = port,
        tls = scheme == "https",
        ca_file = ca_file,
      }
    or nil
end

local function outcome(self, result, err)
  if rawequal(result, json.null) then return nil end
  if err then return nil, retry.reported(self, err) end
  return result
end

-- ---- the interface ----

---Creates a client. The client connects at its first call, so it can be created anywhere, even in
---nginx's init_by_lua. Any number of coroutines or requests can share it.
---@param options { addresses: string[], token?: string|(fun(rejected: boolean): string?),
---  timeout?: number, ca_file?: string, log?: fun(message: string) }
---  addresses: the URLs of the nodes' HTTP ports, in the order in which they are tried
---  token: by default the variable MOONCLAVE_TOKEN. A function is called before the first
---    request, and with true after a node has rejected its last result
---  timeout: seconds for a whole call; by default 5
---  ca_file: the certificates to trust for https; by default those of the system
---  log: receives the problems that the client handles by itself; by default they go to stderr
---@return moonclave_client
function M.connect(options, surplus)
  local wrong = wrong_option(options, "addresses, token, timeout, ca_file, log", surplus)
    or not options.addresses and "the option addresses is missing"
  if wrong then error(wrong, 2) end

  local given = options.token or os.getenv "MOONCLAVE_TOKEN"
  local sign_in, credentials = is_function(given) and given, token.credentials(given)
  if not sign_in and not credentials then
    error("MOONCLAVE_TOKEN must be a token, without spaces or line ends", 2)
  end

  local list = {}
  for i, address in ipairs(options.addresses) do
    local site = site_at(address, options.ca_file)
      or error(
        ("address %d must be the URL of a node's HTTP port, like http://127.0.0.1:9091"):format(
          i
        ),
        2
      )
    wrong = site.tls and host.tls_problem(site)
    if wrong then error(wrong, 2) end
    nodes.add(list, site)
  end

  return setmetatable({
    host = host,
    nodes = list,
    current = list[1],
    lease_groups = {}, -- by module, for renewal.lua
    unsettled = { newer = {}, older = {}, count = 0 }, -- idempotency keys, for retry.lua
    sessions = {}, -- the idle ones; this and the next three fields are for sessions.lua
    window = sessions.WINDOW_MAX,
    keys = 0,
    open_at = 0,
    gathered_bytes_max = 256 * 1024, -- until a node finds a gathered request too large
    log = options.log or print_to_stderr,
    timeout = options.timeout or TIMEOUT_S,
    sign_in = sign_in,
    credentials = credentials,
  }, client)
end

---Sends a command. The command is applied at most once, however often it has to be sent, and
---exactly once if a result is returned.
---@param name string
---@param arguments? any   plain data
---@param options? { timeout?: number, key?: string } key: the idempotency key; by default the
---  client chooses one
---@return any result      `null` if the command has returned nothing; nil after an error
---@return table? err has `code`, `message`, and the app's own fields. With `outcome_unknown`, the
---  command may have been applied: send it again with `err.key` to learn its outcome
function client:command(name, arguments, options, surplus)
  options = options or {}
  local call = new_call(self, "command", name, arguments, options, "timeout, key", surplus)
  local result, err = retry.ask(self, call, options.timeout or self.timeout)
  if err then return nil, retry.reported(self, err) end
  return result
end

---Runs a query of the app and returns its result.
---@param name string
---@param arguments? any
---@param options? { timeout?: number, consistency?: "linearizable"|"lease"|"stale" }
---@return any result      may be nil without an error
---@return table? err
function client:query(name, arguments, options, surplus)
  options = options or {}
  local call =
    new_call(self, "query", name, arguments, options, "timeout, consistency", surplus)
  return outcome(self, retry.ask(self, call, options.timeout or self.timeout))
end

---Sends many commands and queries in few requests. They may be executed in any order, and one that
---fails does not stop the others:
---
---    assert(client:gather { { "command", "pay", { cents = 5 } }, { "query", "total" } })
---
---@param calls table[] each { "command", name, arguments, { key = ... } } or { "query", name,
---  arguments, { consistency = ... } }, which may end after the name or the arguments
---@param options? { timeout?: number } timeout: for each part in which the list is sent. Once a
---  command, or a second query in a row, has run out of time, the unsent calls are "unavailable"
---@return any[]? results  in the order of the calls, with `null` for nothing; nil if a call fails
---@return table? err has the code "calls_failed", and the tables `results` and `errors`, one of
---  which has each position. It has `outcome_unknown` if any of the errors does
function client:gather(calls, options, surplus)
  options = options or {}
  new_call(self, "list", "gather", nil, options, "timeout", surplus)
  if type(calls) ~= "table" then error("the calls must be a list", 2) end
  return outcome(self, gather(self, calls, listed_call, options.timeout or self.timeout))
end

---Iterates over the results of a live query:
---
---    for top in client:live("top", { n = 10 }) do ... end
---
---The first result arrives at once, and another whenever the result changes. If a node fails, the
---iteration continues on another node, and never returns an older result. A nil result is returned
---as `null`, and a rejection by the query as `null, err`. Outages are retried, and any other
---error is raised.
---@param name string
---@param arguments? any
---@param options? { timeout?: number, consistency?: string } timeout: the loop ends after so long
---  without a new result
---@return fun(): any, table?
function client:live(name, arguments, options, surplus)
  options = options or {}
  local call =
    new_call(self, "query", name, arguments, options, "timeout, consistency", surplus)
  return follow.live(self, call, options.timeout or math.huge)
end

---Iterates over the rows of a feed, each once and in order, and then waits for new rows:
---
---    for row, cursor in client:feed("changes", {}, { cursor = saved }) do ... end
---
---Outages are retried. Other errors are raised, such as "cursor_invalid" after a restore, and
---"cursor_expired" if unread rows or deletions have expired. If the feed reports deletions, those
---have `_deleted = true`, and only the columns of the key.
---@param name string
---@param arguments? table
---@param options? { cursor?: string, timeout?: number } cursor: that of the last row that was
---  handled. timeout: the loop ends after so long without a new row
---@return fun(): table, string
function client:feed(name, arguments, options, surplus)
  options = options or {}
  new_call(self, "query", name, arguments, options, "cursor, timeout", surplus)
  return follow.feed(
    self,
    name,
    arguments or {},
    options.cursor or "0-0-0-0",
    options.timeout or math.huge
  )
end

---Waits for a lock of the module moonclave.locks. lock.lua describes the result.
---@param name string
---@param options? { ttl?: number, wait?: number, owner?: string, module?: string, on_lost?: fun() }
---  ttl: the length of the lease in seconds; by default 10
---  wait: seconds until the error "held"; by default there is no limit
---  owner: a label for this program
---  module: the name under which the app uses the module; by default "locks"
---  on_lost: called once, with an error, if the lock is lost
---@return moonclave_client.lock? lock
---@return table? err
function client:lock(name, options, surplus)
  options = options or {}
  new_call(self, "lock", name, nil, options, "ttl, wait, owner, module, on_lost", surplus)
  return outcome(self, acquire_lock(self, name, options, sessions.new_key(host)))
end

---Takes a lease of the module moonclave.leases. lease.lua describes the result.
---@param options? { ttl?: number, values?: table<string, any>, module?: string, on_lost?: fun() }
---  ttl: the length of the lease in seconds; by default 10
---  values: values, by name, that begin and end with the lease
---  module: the name under which the app uses the module; by default "leases"
---  on_lost: called once, with an error, if the lease is lost, but not for a mere outage
---@return moonclave_client.lease? lease
---@return table? err
function client:lease(options, surplus)
  options = options or {}
  new_call(self, "command", "grant", nil, options, "ttl, values, module, on_lost", surplus)
  return outcome(self, take_lease(self, options))
end

---Creates a worker for the actions of workflows, or for the action "job" of a queue. An action
---returns its result, rejects with `error { code = ... }`, and fails with any other error. A slow
---action should ask `call:cancelled()` regularly. Once that is true, its outcome is ignored.
---@param actions table<string, fun(input: any, call: table): any>
---@param options? { module?: string, concurrency?: integer, lease?: number, grace?: number }
---  module: the name under which the app uses the module; by default "flows"
---  concurrency: how many actions run at a time; by default 1
---  lease: the length of leases in seconds; by default the action's lease_ms
---  grace: seconds for which actions may continue after worker:stop(); by default 10
---@return moonclave_client.worker
function client:worker(actions, options, surplus)
  options = options or {}
  local wrong = wrong_option(options, "module, concurrency, lease, grace", surplus)
  if wrong then error(wrong, 2) end
  local is_valid = type(actions) == "table" and next(actions)
  for name, action in pairs(is_valid and actions or {}) do
    is_valid = is_valid and type(name) == "string" and is_function(action)
  end
  if not is_valid then error("a worker needs a table with a function for each action", 2) end
  return new_worker(self, actions, options)
end

---Ends all calls, waits and workers with the error "closed". Locks and leases are lost. In nginx,
---HAProxy and Tarantool, idle connections belong to the host's pool, and stay open.
function client:close()
  self.closed = retry.error { code = "closed", message = "the client is closed" }
  for _, node in ipairs(self.nodes) do
    pool.close(node)
  end
end

return M
