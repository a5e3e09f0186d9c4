-- The test kit: a cluster that a spec drives step by step, in virtual time. Faults happen only when
-- the spec asks for them. The simulator's invariants are checked continuously, and a violation
-- makes the current call raise an error.
--
-- Time passes only in calls that wait: command, query, request, wait, run, settle. The same calls
-- with the same seed give the same run. Each node runs api.lua, with its handlers and tasks
-- (front.lua), and the leader runs the membership policy (policy.lua).
local app_health = require "moonclave.node.monitor.app"
local apps = require "moonclave.kit.sim.app"
local callers = require "moonclave.kit.sim.callers"
local collections = require "moonclave.base.collections"
local core = require "moonclave.simcore"
local errors = require "moonclave.base.errors"
local fronts = require "moonclave.kit.sim.front"
local fsm = require "moonclave.fsmcore"
local iso8601 = require "moonclave.base.iso8601"
local live = require "moonclave.worker.live_iterator"
local luacov = require "moonclave.kit.observe.luacov"
local names = require "moonclave.base.names"
local policies = require "moonclave.kit.sim.policy"
local rows = require "moonclave.kit.sim.rows"

local M = {}

local DEFAULT_START = "2023-11-14T22:13:20Z"
local STEP_US = 500 -- how often to check for a response, in virtual time
local NOTICE_US = 5 * 1000000 -- the nodes notice a fault, or its end, within this time
local QUIET_US = 500000 -- a cluster without a new entry for this long may be idle
local JOIN_US = 60 * 1000000 -- how long `join` waits for the cluster's decision
local WRITES_PER_SKIP = 100 -- Until then, fsm.invariants are checked after every write.
local PATIENCE_US = 600 * 1000000 -- a longer wait, in virtual time, counts as a hang

---A simulated cluster. Declare its variable with `<close>`, so that it ends with the test.
---
---It differs from a real cluster in these ways:
---
---- The app cannot load `luv`. With `api = false`, you can still test the state machine of an app
---  that needs it.
---- `api.authenticate` runs for every request, whereas a real node caches the result.
---- A stream that a handler writes stays open after a deploy.
---@class moonclave.sim.cluster
local cluster = {}
cluster.__index = cluster

---The options of `sim.cluster`.
---@class moonclave.sim.cluster_options
---@field app string The app's folder or file, relative to the directory in which the test runs.
---@field config? table The app's config, which is passed to `fsm.init` and `api.start`.
---@field nodes? integer The number of nodes, from 1 to 7. The default is 3. They are named `n1`,
---  `n2` and so on.
---@field labels? table<string, string>[] The labels of the first nodes, as in
---  `{ { zone = "a" }, { zone = "b" } }`. This also sets their number.
---@field policy? "default"|"statefulset" The nodes' flag `--policy`. With "statefulset", they are
---  named `pod-0`, `pod-1` and so on. The leader runs this policy, or the app's `policy.lua`.
---@field settings? table<string, integer> Any of `policy_stable_ms`, `policy_dead_ms` and
---  `policy_voters_min`.
---@field seed? integer Determines the random numbers, the latencies and the election timeout. The
---  default is 1.
---@field start? string The time at which the nodes start, in a year from 1971 to 2099. The default
---  is "2023-11-14T22:13:20Z".
---@field disk? "model"|"sqlite" Unstable. Only for Moonclave's own specs.
---@field model? moonclave.model Replaces the model of `sim.lua` for `assert.linearizable`.
---@field settle? boolean If false, `sim.cluster` returns without waiting for a leader.
---@field http? fun(call: moonclave.sim.call): moonclave.sim.answer? Responds to the requests that
---  the app sends with `moonclave.http`.
---@field secret? boolean If true, the cluster has a secret, so HTTP requests need credentials as in
---  production.
---@field secrets? table<string, string> The values for the names in `api.secrets`. A secret that
---  you omit gets a placeholder.
---@field api? boolean If false, the nodes do not load `api.lua`, and serve no HTTP.

---A request that was sent with `start_command` or `start_query`. It also has the fields of
---[`moonclave.model.operation`](#moonclavemodeloperation). When it finishes, it gets an `outcome`,
---which is "ok" if the app has responded, "failed" if the request was certainly not executed, and
---"unknown" otherwise.
---@class moonclave.sim.operation: moonclave.model.operation
---@field number integer The request's position among those that the test has sent.
---@field node string The node to which it was sent.
---@field done boolean Unstable. True once the outcome is known.

local OPTIONS = {
  app = "string",
  nodes = "number",
  labels = "table",
  policy = "string",
  settings = "table",
  seed = "number",
  start = "string",
  disk = "string",
  model = "table",
  settle = "boolean",
  http = "function",
  secret = "boolean",
  secrets = "table",
  api = "boolean",
  config = "table",
}

local function new_error(fields, is_unknown)
  if type(fields) ~= "table" then fields = { code = tostring(fields) } end
  if is_unknown then fields.outcome_unknown = true end
  return setmetatable(fields, errors.type)
end

local function check_options(options)
  if type(options) ~= "table" then
    error('sim.cluster takes a table: sim.cluster { app = "examples/kv" }', 3)
  end
  names.check("sim.cluster", options, names.of(OPTIONS), 3)
  for name, value in pairs(options) do
    if type(value) ~= OPTIONS[name] then
      error(
        ("sim.cluster: %s must be a %s, not a %s"):format(name, OPTIONS[name], type(value)),
        3
      )
    end
  end

  if not options.app then
    error("sim.cluster needs an app: a folder with an fsm.lua, or a .lua file", 3)
  end
  policies.check_options("sim.cluster", options)
  if options.labels and options.nodes and #options.labels ~= options.nodes then
    error("sim.cluster: labels must have one table for each of the nodes", 3)
  end
  if options.settle == false and options.labels then
    error("sim.cluster: labels need a leader: leave out `settle = false`", 3)
  end
end

local function parse_start(text)
  local year = tonumber(text:sub(1, 4)) or 0
  return year > 1970 and year < 2100 and iso8601.parse(text)
    or error(
      'sim.cluster: start must be a time from 1971 to 2099, like "2031-01-31T09:00:00Z"',
      4
    )
end

local function ended(self, reported)
  local op = self.operations[reported.number]
  if not op then
    -- Record a command from a handler, a task or an HTTP client, at the moment when it is applied.
    op = {
      kind = "command",
      name = reported.name,
      arguments = reported.arguments,
      user = reported.user,
      caller = reported.caller,
      client = "api",
      invoked = reported.returned_us / 1e6,
    }
    self.served[#self.served + 1], self.applied = op, op
  end

  op.done = true
  op.outcome, op.returned, op.result =
    reported.outcome, reported.returned_us / 1e6, reported.result
  op.index, op.time = reported.index or op.index, reported.time or op.time
  if reported.error ~= nil then op.error = new_error(reported.error) end
end

-- Returns the name that the next new node gets, as in node_init of src/tools/sim/world/setup.c.
function cluster:_next_name()
  return self.pods and "pod-" .. #self.names or "n" .. #self.names + 1
end

local function add_name(self)
  local name = self:_next_name()
  self.numbers[name] = #self.names
  table.insert(self.names, name)
end

---Makes a cluster in which no time has passed yet.
---@param bundle string
---@param nodes integer
---@param options moonclave.sim.cluster_options  which must be valid
---@param observers { view: function?, moment: function? }  for policy.lua and record.lua
function M.create(bundle, nodes, options, observers)
  local self = setmetatable(
    { operations = {}, served = {}, seed = options.seed or 1, names = {}, numbers = {} },
    cluster
  )
  self.start_ms = parse_start(options.start or DEFAULT_START)
  self.pods = options.policy == "statefulset"
  for _ = 1, nodes do
    add_name(self)
  end

  self.policy = policies.new(self, observers.view)
  self.policy.own = self.pods or policies.is_in(bundle)
  local front = options.api ~= false and fronts.new(self, options) or nil
  self.front = front

  self.box = core.new {
    front = front and function(...) return front:take(...) end,
    secret_file = front and front.secret_file,
    manual = true,
    view = function(node, view) return self.policy:decide(node, view) end,
    moment = observers.moment,
    settings = options.settings,
    statefulset = self.pods,
    bundle = bundle,
    nodes = nodes,
    seed = self.seed,
    start_ms = self.start_ms,
    disk = options.disk,
    config = next(options.config or {}) and core.pack(options.config),
    ended = function(reported) ended(self, reported) end,
    applied = function(number, index, time)
      self.applied = self.operations[number]
      self.applied.index, self.applied.time = index, time
    end,
    changed = rows.observer(
      function(writes) return writes // WRITES_PER_SKIP end,
      function(index)
        return self.applied and self.applied.index == index and self.applied or nil
      end
    ),
  }
  return self
end

---Waits for a leader, and gives the first nodes their labels before the policy runs.
---@param labels? table<string, string>[]
function M.prepare(self, labels)
  self.policy.suspended = true
  self:settle()
  for i, own in ipairs(labels or {}) do
    local done, err = self:admin("labels", { id = self.names[i], labels = core.object(own) })
    if not done then error(("the labels of %s: %s"):format(self.names[i], err.message), 0) end
    self:settle()
  end
  self.policy.suspended = false
end

---Starts a cluster with all its nodes, and waits for a leader unless options.settle is false.
---Raises an error if the app is invalid.
---@param options moonclave.sim.cluster_options
---@return moonclave.sim.cluster
function M.new(options)
  check_options(options)
  local app, problem = apps.load(options.app, options.config)
  if not app then error(problem, 2) end
  local nodes = options.nodes or options.labels and #options.labels or 3
  if math.type(nodes) ~= "integer" or nodes < 1 or nodes > 7 then
    error("sim.cluster: nodes: 1 to 7", 2)
  end
  luacov.include(options.app, app.bundle)
  local self = M.create(app.bundle, nodes, options, {})
  self.model = options.model or app:scenario().model
  if options.settle ~= false then M.prepare(self, options.labels) end
  return self
end

-- ---- time ----

-- Returns the violation that has ended the run, if there is one.
function cluster:_violation()
  return self.policy.failure or self.box:violated() and self.box:so_far().violation
end

local function check_violation(self)
  if self.front then self.front:raise() end
  local violation = self:_violation()
  if not violation then return end
  error(
    ("seed %d: %s does not hold at %.6f s\n  %s"):format(
      self.seed,
      violation.invariant,
      violation.time_us / 1e6,
      (violation.detail:gsub("\n", "\n  "))
    ),
    0
  )
end

local function open_box(self) return self.box or error("the cluster is closed", 3) end

local function advance(self, us)
  local box = self.box
  box:advance(box:now() + us)
  check_violation(self)
end

-- Lets time pass until a condition holds.
local function until_true(self, so, what, max_us)
  local box = open_box(self)
  local deadline = box:now() + (max_us or PATIENCE_US)
  while not so() do
    if box:now() >= deadline then
      error(
        ("seed %d: %s within %.0f virtual seconds"):format(
          self.seed,
          what,
          (max_us or PATIENCE_US) / 1e6
        ),
        3
      )
    end
    advance(self, STEP_US)
  end
end

---Returns the virtual date and time in milliseconds since 1970, the unit of `ctx.time`.
---@return integer
function cluster:time() return self.start_ms + open_box(self):now() // 1000 end

---Returns the virtual seconds since the cluster was started.
---@return number
function cluster:now() return open_box(self):now() / 1e6 end

local function is_any_node_up(self)
  for number = 0, #self.names - 1 do
    if self.box:up(number) then return true end
  end
  return false
end

---Advances the virtual clock, and runs everything that becomes due. Periods in which the cluster
---has nothing to do are skipped, so the cost depends on how often the app wakes up. Timers,
---schedules, expiries, leases and sleeps still end at the right time, and the skipped time does not
---count as downtime.
---
---In these situations, no time is skipped, and a virtual day takes about twenty real seconds:
---
---- The cluster has no leader, or a fault is in effect, including a clock that has jumped. A
---  minority of the nodes may be down, however.
---- An HTTP request or a stream is open, or an action is running.
---- A live query depends on `ctx.time`, or `api.lua` follows a live query with a `timeout_ms`.
---@param seconds number
function cluster:run(seconds)
  local box = open_box(self)
  if type(seconds) ~= "number" or seconds < 0 then error("run takes virtual seconds", 2) end
  local began_us = box:now()
  local until_us = began_us + math.floor(seconds * 1e6)
  local step_us = NOTICE_US
  while box:now() + step_us + QUIET_US < until_us do
    advance(self, step_us)
    -- Idle time is skipped only under a leader. While all nodes are down, the steps grow instead.
    step_us = is_any_node_up(self) and QUIET_US or 2 * step_us
    if not (self.front and self.front:is_busy()) then
      self.policy:skip_idle(QUIET_US, began_us, until_us - QUIET_US - box:now())
    end
  end
  advance(self, until_us - box:now())
end

---Waits until there is a leader with the app, all running members have applied everything, no
---command or query is pending, no index is being built or validated, and no column is being filled.
---@param max? number After this many virtual seconds, it raises an error. The default is 60.
function cluster:settle(max)
  local function settled()
    if not self.box:settled() then return false end
    local status = self.box:status(self.box:leader())
    local indexes, fills = status.tables_indexes, status.tables_fills
    if fills and fills.running > 0 then return false end
    if indexes and indexes.building + indexes.validating > 0 then return false end
    self.has_app = self.has_app or self.box:state(self.box:leader()) ~= nil
    return self.has_app
  end
  until_true(self, settled, "the cluster did not settle", math.floor((max or 60) * 1e6))
end

-- ---- commands and queries ----

---The options of a command or a query.
---
---- `node` receives the request. The default is the leader, or any running node if there is none.
---- `timeout` is the limit in virtual seconds. The default is 5.
---- `user` and `caller` become `ctx.user` and `ctx.caller`. Without either, the caller is
---  `{ role = "write", name = "test" }`. Only HTTP requests are checked against the access rules.
---- `client` identifies the sender in the history.
---- `consistency` applies only to queries.
---@alias moonclave.sim.send_options { node?: string, timeout?: number, user?: table, caller?: table, client?: any, consistency?: string }

local function node_number(self, name)
  open_box(self)
  local number = self.numbers[name]
  if not number then
    error(
      ("there is no node %s: there are %s"):format(
        tostring(name),
        table.concat(self.names, ", ")
      ),
      3
    )
  end
  return number
end

-- Returns the number of the leader, or else of any running node, or nil if no node is running.
local function any_node(self)
  local leader = self.box:leader()
  if leader then return leader end
  for number = 0, #self.names - 1 do
    if self.box:up(number) then return number end
  end
end

local function start(self, kind, name, arguments, options)
  open_box(self)
  names.check(
    "a " .. kind,
    options,
    { "client", "node", "timeout", "user", "caller", kind == "query" and "consistency" or nil },
    3
  )
  options = options or {}

  local node = options.node and node_number(self, options.node) or any_node(self)
  local timeout_ms = options.timeout and math.max(1, math.floor(options.timeout * 1000)) or 5000
  if arguments == nil then arguments = {} end

  local op = {
    kind = kind,
    name = name,
    arguments = core.unpack(core.pack(arguments)),
    node = node and self.names[node + 1],
    client = options.client or 1,
    invoked = self:now(),
    done = false,
    consistency = options.consistency,
    user = options.user and core.unpack(core.pack(options.user)),
    caller = callers.of(options),
  }

  local number = node
    and self.box:ask(
      node,
      kind,
      name,
      arguments,
      options.consistency,
      timeout_ms,
      options.user,
      callers.encode(op.caller)
    )

  if number then
    op.number = number
    self.operations[number] = op
  else
    local what = node and op.node .. " is down" or "no node is up"
    op.done, op.outcome, op.returned = true, "failed", op.invoked
    op.error = new_error { code = "unavailable", message = what }
  end
  return op
end

---Sends a command without waiting. Pass the returned operation to `wait`.
---@param name string
---@param arguments? any
---@param options? moonclave.sim.send_options
---@return moonclave.sim.operation
function cluster:start_command(name, arguments, options)
  return start(self, "command", name, arguments, options)
end

---Unstable. Sends a query without waiting.
---@param name string
---@param arguments? any
---@param options? moonclave.sim.send_options
---@return moonclave.sim.operation
function cluster:start_query(name, arguments, options)
  return start(self, "query", name, arguments, options)
end

---Waits until the operation has finished. Like the real client, returns the result, or nil and an
---error. For the result of `start_request`, returns the same values as `request`.
---@param op moonclave.sim.operation|moonclave.sim.exchange
---@return any result
---@return moonclave.error? err
function cluster:wait(op)
  if type(op) ~= "table" or op.done == nil then
    error("wait takes what start_command, start_query or start_request returned", 2)
  end
  until_true(self, function() return op.done end, op.name .. " was not answered")
  if op.response then return op.response end
  if op.error == nil and op.outcome ~= "unknown" then
    return op.result == nil and op.kind == "command" and core.null or op.result
  end
  local fields = collections.merge({}, op.error or {
    code = "timeout",
    message = op.node .. " went down: it may or may not have been applied",
  })
  return nil, new_error(fields, op.outcome == "unknown")
end

---Sends a command, and waits for its result.
---@param name string
---@param arguments? any
---@param options? moonclave.sim.send_options
---@return any result The result, or `sim.null` if the command returns nothing. It is nil after an
---  error.
---@return moonclave.error? err It has `outcome_unknown` if the command may have been applied.
function cluster:command(name, arguments, options)
  return self:wait(start(self, "command", name, arguments, options))
end

---Sends a query, and returns its result, or nil and an error.
---@param name string
---@param arguments? any
---@param options? moonclave.sim.send_options
---@return any result
---@return moonclave.error? err
function cluster:query(name, arguments, options)
  return self:wait(start(self, "query", name, arguments, options))
end

---Unstable. Runs an ad hoc SELECT on the app's SQL tables.
---@param statement string
---@param arguments? table  a list for `?`, or the values by name for `:name`
---@param options? { node?: string, timeout?: number, client?: any, consistency?: string }
---@return table[]? rows
---@return moonclave.error? err
function cluster:sql(statement, arguments, options)
  return self:wait(
    start(self, "query", "$sql", { sql = statement, arguments = arguments }, options)
  )
end

---Runs Lua as a [one-off transaction](endpoints.md#one-off-transactions), and returns its report.
---The options are the other fields of that request, such as `dry_run`.
---@param code string
---@param options? table
---@return table? report
---@return moonclave.error? err
function cluster:exec(code, options)
  local request = collections.merge({ code = code }, options)
  return self:command("$exec", request, { caller = { role = "admin", name = "test" } })
end

---Returns the background work that has failed, as `moonclave failures` does: its kinds, or the
---first page of up to 500 items of one kind.
---@param kind? string
---@return table[]? kinds_or_items
---@return moonclave.error? err
function cluster:failures(kind)
  local page, err = self:query("$failures", kind and { kind = kind, limit = 500 })
  return page and (page.kinds or page.items), err
end

local function change_failures(self, name, kind, id)
  local page, total, rejected = {}, 0, nil
  repeat
    local err
    page, err =
      self:command(name, { kind = kind, id = id, all = not id or nil, after = page.after })
    if not page then return nil, err end
    total, rejected = total + page.count, rejected or page.rejected[1]
  until not page.after
  if rejected then return nil, new_error { code = "conflict", message = rejected.message } end
  return total
end

---Retries one failed item, or all of a kind if there is no id. The work runs when time advances.
---@param kind string
---@param id? integer|string
---@return integer? count
---@return moonclave.error? err
function cluster:retry(kind, id) return change_failures(self, "$failures.retry", kind, id) end

---Dismisses one failed item, or all of a kind if there is no id.
---@param kind string
---@param id? integer|string
---@return integer? count
---@return moonclave.error? err
function cluster:dismiss(kind, id) return change_failures(self, "$failures.dismiss", kind, id) end

---Unstable. Returns the distinct warnings that a module of your own has for `dismiss` with the
---same arguments, and changes nothing.
---@param kind string
---@param id? integer|string
---@return string[]? warnings
---@return moonclave.error? err
function cluster:preview_dismissal(kind, id)
  local asked = { kind = kind, id = id, all = not id or nil, dry_run = true }
  local warnings, is_listed = {}, {}
  repeat
    local page, err = self:command("$failures.dismiss", asked)
    if not page then return nil, err end
    for _, warning in ipairs(page.warnings or {}) do
      if not is_listed[warning] then table.insert(warnings, warning) end
      is_listed[warning] = true
    end
    asked.after = page.after
  until not page.after
  return warnings
end

---Iterates over a live query, as the client's `live` does. Each call of the iterator advances time
---until the result changes. The iterator returns nil after `options.timeout` virtual seconds
---without a change. The default is 5.
---@param name string
---@param arguments? any
---@param options? { node?: string, timeout?: number, user?: table, caller?: table }
---@return fun(): any, moonclave.error?
function cluster:live(name, arguments, options)
  names.check("a live query", options, { "node", "timeout", "user", "caller" }, 2)
  options = options or {}

  local call = { name, arguments == nil and {} or arguments, options.user }
  call[options.user and 4 or 3] = callers.encode(callers.of(options))
  local query = core.pack(call)

  return live(function(tag, seconds)
    local box = open_box(self)
    local node = options.node and node_number(self, options.node) or any_node(self)
    if node and box:live(node, query, tag or "", math.ceil(seconds * 1000)) then
      until_true(
        self,
        function() return box:live_reply() or not box:up(node) end,
        name .. " was not answered"
      )
      local reply = box:live_reply()
      if reply then return reply.result, reply.error and new_error(reply.error) end
    end

    self:run(1)
    return nil, new_error { code = "unavailable", message = "the node is down or paused" }
  end, core.null, new_error, options.timeout or 5)
end

-- ---- HTTP ----

---An HTTP request to the simulated cluster.
---@class moonclave.sim.request
---@field method? string The default is POST if there is a body, and GET otherwise.
---@field path string The path, which may have a query string.
---@field query? table<string, string|number|boolean> Parameters to encode and add to the path.
---@field headers? table<string, string|number> The test kit does not store cookies, so send them
---  back yourself, as in `{ cookie = "session=" .. response.cookies.session }`.
---@field body? string The body, as text.
---@field json? any The body, as a value.
---@field token? string A token to send as `Authorization: Bearer TOKEN`.
---@field node? string The default is the leader, or any running node.
---@field interrupt_after? integer Unstable. Ends the handler when this many of its commands have
---  been applied, as a crash would. The response then has the status 504.

---The response of `cluster:request`.
---@class moonclave.sim.response
---@field status integer
---@field headers table<string, string> Names are in lower case. Repeated headers are joined by ", ".
---@field cookies table<string, string> The names and values that `Set-Cookie` sets.
---@field body string For a stream, this is the data that was received so far.
---@field json fun(self: moonclave.sim.response): any Returns the body as a value, and raises an
---  error if it is not JSON.
---@field next_event fun(self: moonclave.sim.response, seconds?: number): moonclave.sim.event?
---  Unstable. Waits for the next event of a stream, by default for 5 virtual seconds. If there is
---  none, returns nil and "timeout" or "ended".
---@field read_all fun(self: moonclave.sim.response, seconds?: number): string?
---  Unstable. Waits for the end of a stream that a handler writes, by default for 5 virtual
---  seconds. Returns the whole body, or nil and "timeout" or "truncated".

---An event of a stream.
---@alias moonclave.sim.event { event: string?, id: string?, data: string, json: fun(self: table): any }

---A request that was sent with `start_request`.
---@alias moonclave.sim.exchange { done: boolean, response: moonclave.sim.response? }

---An outgoing request of the app, which the function `http` of `sim.cluster` receives. Header names
---are in lower case. `json` reads plain JSON, as another service would.
---@alias moonclave.sim.call { method: string, url: string, headers: table, body: string, json: fun(self: table): any }

---The response that the function `http` of `sim.cluster` returns.
---@class moonclave.sim.answer
---@field status? integer The default is 200.
---@field headers? table<string, string>
---@field body? string The body, as text.
---@field json? any The body, as a value.
---@field seconds? number Delays the response in virtual time, for example to cause a timeout.
---@field error? string Simulates a network failure, such as "connection refused". The request fails
---  with `http_failed` and this message.
---@field is_private? boolean If true, the host has a private address, so a request with
---  `public_only` fails. Otherwise even `localhost` counts as public.

local function front_of(self)
  open_box(self)
  return self.front
    or error("this cluster runs no api.lua and serves no HTTP: leave out `api = false`", 3)
end

---Unstable. Sends an HTTP request without waiting, so that you can crash a node while the
---handler runs. Pass the result to `wait`.
---@param request moonclave.sim.request
---@return moonclave.sim.exchange
function cluster:start_request(request)
  local front = front_of(self)
  local text, name = fronts.request_text(request)
  return front:send(
    request.node and node_number(self, request.node) or any_node(self),
    text,
    name
  )
end

---Sends an HTTP request to a node, and waits for the response. The node serves the routes of
---`api.lua`, the files in `public/`, and the routes under `/v1/` for commands, queries and
---sessions. A route for operators raises an error.
---@param request moonclave.sim.request
---@return moonclave.sim.response? response Nil if the node is down, or went down meanwhile.
---@return moonclave.error? err
function cluster:request(request)
  local front = front_of(self)
  local text, name = fronts.request_text(request)
  return self:wait(
    front:send(request.node and node_number(self, request.node) or any_node(self), text, name)
  )
end

-- Returns the name of the next running node after `name`, in rotation.
local function node_after(self, name)
  for step = 1, #self.names do
    local number = (node_number(self, name) + step) % #self.names
    if self.box:up(number) then return self.names[number + 1] end
  end
  return name
end

---Tests that a route is safe to retry. Sends the request with an idempotency key, interrupts its
---handler after the first command, and retries a second later on the next node. Each attempt gets
---one command further, until the handler finishes. Returns the same values as `request` for that
---attempt. Raises an error if an attempt meets an idempotency conflict, for example because of a
---forgotten `may_differ`.
---@param request moonclave.sim.request
---@return moonclave.sim.response? response
---@return moonclave.error? err
function cluster:request_with_retries(request)
  local front = front_of(self)
  local _, name = fronts.request_text(request)

  local attempt = collections.merge({}, request)
  attempt.headers = { ["idempotency-key"] = ("retried-request-%d"):format(front.sent) }
  for header, value in pairs(request.headers or {}) do
    attempt.headers[tostring(header):lower()] = value
  end
  attempt.node = request.node or self.names[(any_node(self) or 0) + 1]

  for count = 1, math.maxinteger do
    local interruptions, conflicts = front.interruptions, #front.conflicts
    attempt.interrupt_after = count
    local response, err = self:request(attempt)

    local conflict = front.conflicts[conflicts + 1]
    if conflict then
      error(
        ("%s is not safe to retry: attempt %d: %s"):format(name, count, conflict.message),
        2
      )
    end

    if front.interruptions == interruptions then return response, err end
    self:run(1)
    attempt.node = node_after(self, attempt.node)
  end
end

---Makes a token, as `moonclave token` does. The cluster needs the option `secret = true`.
---@param role "read"|"write"|"operate"|"admin"
---@param name? string The default is the role.
---@return string
function cluster:token(role, name) return front_of(self):token(role, name or role) end

---Returns the lines that `api.lua` and `policy.lua` have logged, including the output of `print`
---and the tracebacks of handlers and tasks, as in "n1 error: GET /a failed: api.lua:3: ...".
---@return string[]
function cluster:log() return collections.append({}, front_of(self).lines) end

---Returns all requests and the model, for `assert.linearizable`. Commands that came over HTTP or
---from `api.lua` are listed last, each with the time at which it was applied. Queries from those
---sources are omitted.
---@return moonclave.model.operation[]
function cluster:history()
  local history = collections.append({ model = self.model }, self.operations)
  return collections.append(history, self.served)
end

-- ---- faults and deploys ----

local function length_us(seconds, what, default)
  seconds = seconds or default
  if type(seconds) ~= "number" or seconds < 0 then
    error(what .. " takes a node and seconds", 3)
  end
  return math.floor(seconds * 1e6)
end

---Crashes a node: unsynced writes may be lost. It stays down until `restart`.
---@param node string
function cluster:crash(node)
  self.box:inject("crash", node_number(self, node))
  check_violation(self)
end

---Stops a node gracefully, and waits until it is down.
---@param node string
---@param delay? number  for how many seconds the node first announces its stop, so that the
---  membership policy sees it as `leaving`
function cluster:stop(node, delay)
  local number = node_number(self, node)
  if delay then
    local delay_us = length_us(delay, "stop")
    self.box:inject("leave", number, delay_us)
    advance(self, delay_us)
  end
  self.box:inject("stop", number)
  until_true(self, function() return not self.box:up(number) end, node .. " did not stop")
end

---Starts a node that is down. If it has been removed from the cluster, it soon stops again.
---@param node string
function cluster:restart(node)
  local number = node_number(self, node)
  if self.box:up(number) then error(node .. " is up: crash or stop it first", 2) end
  self.box:inject("start", number)
  advance(self, 0)
  until_true(self, function() return self.box:up(number) end, node .. " did not start")
end

---Unstable. Pauses a node's process, as SIGSTOP does.
---@param node string
---@param seconds? number  default 1
function cluster:pause(node, seconds)
  self.box:inject("pause", node_number(self, node), length_us(seconds, "pause", 1))
end

---Unstable. Drops all messages in one direction.
---@param from string
---@param to string
function cluster:cut(from, to)
  self.box:inject("cut", node_number(self, from), node_number(self, to))
end

---Unstable. Closes the connection between two nodes and refuses new connections until `heal`. To
---each node, the other's process appears to have exited.
---@param a string
---@param b string
function cluster:refuse(a, b)
  self.box:inject("refuse", node_number(self, a), node_number(self, b))
end

---Unstable. Ends a `cut` in one direction.
---@param from string
---@param to string
function cluster:mend(from, to)
  self.box:inject("mend", node_number(self, from), node_number(self, to))
end

---Splits the network into groups of nodes: messages between groups are dropped. Nodes in no group
---reach all others.
---@param ... string[]
function cluster:partition(...)
  local groups = { ... }
  if #groups < 2 then
    error('partition takes groups: partition({ "n1" }, { "n2", "n3" })', 2)
  end
  for i, group in ipairs(groups) do
    if type(group) ~= "table" then error("partition takes groups of nodes, each a table", 2) end
    for j, other in ipairs(groups) do
      if i ~= j then
        for _, a in ipairs(group) do
          for _, b in ipairs(other) do
            self.box:inject("cut", node_number(self, a), node_number(self, b))
          end
        end
      end
    end
  end
end

---Cuts a node off from all others, in both directions.
---@param node string
function cluster:isolate(node)
  local number = node_number(self, node)
  for other = 0, #self.names - 1 do
    if other ~= number then
      self.box:inject("cut", number, other)
      self.box:inject("cut", other, number)
    end
  end
end

---Repairs the network: no message is lost any more.
function cluster:heal() open_box(self):inject("heal", 0) end

---Unstable. Drops this share of all messages between nodes.
---@param share number  0 to 1
function cluster:loss(share)
  if type(share) ~= "number" or share < 0 or share > 1 then
    error("loss takes a share, 0 to 1", 2)
  end
  open_box(self):inject("loss", 0, math.floor(share * 1000 + 0.5))
end

---Unstable. Takes a snapshot on a node, and waits for it. The node starts from it after a restart,
---and sends it to nodes that need entries which are not in the log any more.
---@param node string
---@return { index: integer, size: integer }? snapshot  its last index, and its size in bytes
---@return moonclave.error? err
function cluster:snapshot(node)
  local number = node_number(self, node)
  local asked = self.box:admin(number, "")
  if not asked then
    return nil, new_error { code = "unavailable", message = node .. " is down" }
  end
  until_true(
    self,
    function() return self.box:admin_done() end,
    node .. " did not finish its snapshot"
  )
  local reply = self.box:admin_done()
  if reply.result then return { index = reply.result.index, size = reply.result.size } end
  local code = reply.error and reply.error.code or "unavailable"
  return nil, new_error { code = code, message = node .. " took no snapshot" }
end

---Deploys another version of the app, and waits until it runs. It skips the checks that
---`moonclave deploy --force` overrides, such as that of a module's `kind`.
---@param app string|table<string, string>  a folder or file, or `{ ["fsm.lua"] = text }`
---@param options? { shorten_retention?: boolean, keep_data?: boolean }  like the flags of `moonclave deploy`
---@return { index: integer, hash: string, from: integer?, to: integer? }? deployed
---  `from` and `to` are the old and new versions; they are absent if this version already ran
---@return moonclave.error? err "script_error" if the app does not load or the state cannot be
---  converted, in which case nothing has changed
function cluster:deploy(app, options)
  names.check("deploy", options, { "shorten_retention", "keep_data" }, 2)
  options = options or {}
  open_box(self)
  if type(app) ~= "table" and type(app) ~= "string" then
    error("deploy takes an app: a folder with an fsm.lua, a .lua file, or a table of files", 2)
  end

  local bundle, _, problem = fsm.bundle(app)
  if not bundle then error(problem, 2) end
  luacov.include(app, bundle)
  self.policy.own = self.policy.own or policies.is_in(bundle)

  local node = any_node(self)
  local asked = node
    and self.box:admin(node, bundle, options.shorten_retention, options.keep_data)
  if not asked then
    return nil, new_error { code = "unavailable", message = "no node is up" }
  end

  until_true(self, function() return self.box:admin_done() end, "the deploy was not answered")
  local reply = self.box:admin_done()
  if reply.result then return reply.result end
  local fields = reply.error or { code = "timeout" } -- the node that was asked has crashed
  fields.message = fields.message or "it may or may not have been deployed"
  return nil, new_error(fields, fields.code == "timeout")
end

---Fills the node's disk for some virtual seconds.
---@param node string
---@param seconds? number  default 1
function cluster:disk_full(node, seconds)
  self.box:inject("disk_full", node_number(self, node), length_us(seconds, "disk_full", 1))
end

---Unstable. Makes the node's disk slow for some virtual seconds.
---@param node string
---@param seconds? number  default 1
function cluster:disk_slow(node, seconds)
  self.box:inject("disk_slow", node_number(self, node), length_us(seconds, "disk_slow", 1))
end

---Unstable. Makes every write to the node's log take longer from now on, also after a restart.
---@param node string
---@param seconds number  the additional time for each write; 0 ends the fault
function cluster:disk_latency(node, seconds)
  self.box:inject("disk_latency", node_number(self, node), length_us(seconds, "disk_latency"))
end

---Unstable. Stalls the node's disk, so that no operation completes. A leader then transfers its
---leadership.
---@param node string
---@param seconds? number  default 1
function cluster:disk_stall(node, seconds)
  self.box:inject("disk_stall", node_number(self, node), length_us(seconds, "disk_stall", 1))
end

---Unstable. Makes the node's next disk write or read fail. The node stops, and is restarted.
---@param node string
function cluster:disk_fail(node) self.box:inject("disk_fail", node_number(self, node)) end

---Unstable. Makes the node's wall clock jump. `ctx.time` follows only if the clocks of a majority
---jump, and then only after 60 election timeouts.
---@param node string
---@param seconds number  may be negative
function cluster:clock_jump(node, seconds)
  if type(seconds) ~= "number" then error("clock_jump takes a node and seconds", 2) end
  self.box:inject("clock_jump", node_number(self, node), math.floor(seconds * 1000))
end

-- ---- members ----

local ADMIN_ACTIONS = {
  "demote",
  "drain",
  "drained",
  "labels",
  "pause",
  "promote",
  "remove",
  "resume",
  "set",
  "transfer",
  "undrain",
  "unpin",
}

---Unstable. Changes the members as an operator does with `POST /v1/admin/ACTION`, and waits for
---the response.
---@param action string  `labels`, `promote`, `demote`, `unpin`, `remove`, `set`, `drain`,
---  `drained`, `undrain`, `pause`, `resume` or `transfer`
---@param arguments? table  for example `{ id = "n2", labels = { zone = "a" } }`
---@return table? result
---@return moonclave.error? err
function cluster:admin(action, arguments)
  open_box(self)
  if arguments ~= nil and type(arguments) ~= "table" then
    error('admin takes an action and a table of arguments, such as { id = "n2" }', 2)
  end
  if not collections.contains(ADMIN_ACTIONS, action) then
    error(("admin has no action %s%s"):format(action, names.hint(action, ADMIN_ACTIONS)), 2)
  end
  local node = any_node(self)
  if not (node and self.box:operate(node, { action, core.object(arguments or {}) })) then
    return nil, new_error { code = "unavailable", message = "no node is up" }
  end
  until_true(self, function() return self.box:admin_done() end, action .. " was not answered")
  local reply = self.box:admin_done()
  if reply.result then return reply.result end
  local fields = reply.error or { code = "timeout", message = "the node went down" }
  return nil, new_error(fields, fields.code == "timeout" or fields.code == "commit_unknown")
end

---Returns the role of each member by name, as the leader knows it. Waits until there is a leader.
---@return table<string, "voter"|"learner">
function cluster:roles()
  until_true(self, function() return self.box:leader() end, "no leader was elected", JOIN_US)
  local roles = {}
  for _, member in ipairs(self.box:status(self.box:leader()).configuration) do
    if member.role ~= "leaving" then roles[member.id] = member.role end
  end
  return roles
end

---Starts a node with an empty data folder, which asks to join, and waits until it is a member. A
---node that is rejected stops. After 60 virtual seconds without a decision, the error is "timeout",
---and the node keeps asking.
---@param node string  the next unused name, or a node that is down, whose data is deleted
---@param labels? table<string, string>
---@return true? joined
---@return moonclave.error? err  "membership_denied" if the policy has rejected the node
function cluster:join(node, labels)
  local box = open_box(self)
  policies.check_labels("join", labels or {})

  if not self.numbers[node] then
    if #self.names == policies.NODES_MAX then
      error(("a cluster has at most %d nodes: reuse one that is down"):format(#self.names), 2)
    elseif node ~= self:_next_name() then
      error(("join takes %s, or the name of a node that is down"):format(self:_next_name()), 2)
    end
    add_name(self)
  elseif self:up(node) then
    error(node .. " is up: crash or stop it first", 2)
  end

  local number, deadline_us = self.numbers[node], box:now() + JOIN_US
  box:join(number, core.object(labels or {}))
  repeat
    advance(self, 100 * STEP_US)
    local _, code, message = box:join_error(number)
    if code then return nil, new_error { code = code, message = message } end
    local status = box:status(number)
    -- A node that has stopped without an error was admitted, and removed at once.
    if not status or status.app.loaded then return true end
  until box:now() >= deadline_us
  return nil, new_error({ code = "timeout", message = node .. " still asks to join" }, true)
end

-- ---- the cluster's state ----

---Returns the name of the leader, or nil if there is none.
---@return string? node  the leader of the highest term among the running nodes
function cluster:leader()
  local number = open_box(self):leader()
  return number and self.names[number + 1]
end

---Returns whether the node is running.
---@param node string
---@return boolean
function cluster:up(node) return self.box:up(node_number(self, node)) end

---Unstable. Returns the node's status, as `GET /v1/status` does, or nil if the node is down.
---@param node string
---@return table<string, any>?
function cluster:status(node)
  local number = node_number(self, node)
  local status = self.box:status(number)
  if status and self.front then status.tasks = self.front:tasks(number, status) end
  return status
end

---Returns the app's problems, as `moonclave health` lists them for an operator: those of the health
---functions, and failing timers and tasks. Waits until the node is ready.
---@param node? string  default: the leader
---@return { code: string, severity: string, count: integer, text: string, detail: string? }[]
function cluster:health(node)
  local status
  local function has_status()
    local number = node and node_number(self, node) or not node and self.box:leader()
    status = number and self.box:status(number, true)
    if not (status and status.app_health) then return false end
    status.tasks = self.front and self.front:tasks(number, status) or {}
    return true
  end
  until_true(self, has_status, (node or "a leader") .. " was not ready", 60 * 1000000)
  status.wall_ms = status.app_health.time_ms
  return app_health.problems(status)
end

---Returns the app's whole state on a node as plain tables, or nil if the node is down or has no
---state yet.
---@param node string
---@return table?
function cluster:state(node) return self.box:state(node_number(self, node)) end

---Shuts the cluster down and frees its memory. `<close>` and the garbage collector also do this.
function cluster:close()
  if not self.box then return end
  local box = self.box
  self.box = nil
  local result = box:finish()
  if self.front then self.front:close() end
  if not result.ok then
    error(
      ("seed %d: %s does not hold\n  %s"):format(
        self.seed,
        result.violation.invariant,
        result.violation.detail
      ),
      2
    )
  end
end

cluster.__close = function(self, problem)
  if problem == nil then return self:close() end
  pcall(self.close, self)
end

return M
