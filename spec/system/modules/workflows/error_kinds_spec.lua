-- Crosses the sources of errors with the kinds of background work, on a real node. The expected
-- outcomes are those of guide/timers.md. A full state and an index that is not
-- ready stop all work at once, so unit/modules/workflows/full_spec.lua and postponed_spec.lua
-- have those.
local clients = require "support.clients.packages"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"

local function raising(fields) return "error { " .. fields .. " }" end

local function declared(kind, code, status)
  local lua = raising(("code = %q, status = %d"):format(code, status))
  return {
    kind = kind,
    command = lua,
    action = lua,
    lua = lua,
    python = ("raise moonclave.Rejection(%q, status=%d)"):format(code, status),
    javascript = ("throw new Rejection(%q, { status: %d })"):format(code, status),
  }
end

-- Returns a source whose actions send a command, and do not catch its rejection.
local function of_command(kind, name)
  local arguments = '{ name = "taken", owner = "other", ttl_ms = 1000 }'
  local as_json = '{ "name": "taken", "owner": "other", "ttl_ms": 1000 }'
  return {
    kind = kind,
    action = ("cluster.command(%q, %s)"):format(name, arguments),
    lua = ("assert(client:command(%q, %s))"):format(name, arguments),
    python = ("client.command(%q, %s)"):format(name, as_json),
    javascript = ("await client.command(%q, %s)"):format(name, as_json),
  }
end

local function of_module(kind, name)
  local source = of_command(kind, name .. ".acquire")
  source.command = source.action:gsub("^cluster", "fsm")
  return source
end

local TYPO = "return ({}).custmer.name"
local CONFLICT = declared("temporary", "busy", 409)
CONFLICT.command = nil

-- Each source has its kind, and the code that raises it in each place where it can arise. The kind
-- "unhandled" is a rejection if it is caught, and otherwise a bug.
local SOURCES = {
  ["the limiter"] = {
    kind = "temporary",
    command = 'limiter.take { name = "taken" }',
    delays_attempts = true, -- Its retry_after_ms is an hour.
  },
  ["the status 503"] = declared("temporary", "down", 503),
  ["an action's own 409"] = CONFLICT,
  ["a failed connection"] = {
    kind = "temporary",
    action = 'assert(http.request { url = "http://127.0.0.1:1/" })',
    lua = 'error { message = select(2, require "socket".connect("127.0.0.1", 1)), status = 503 }',
    python = 'urllib.request.urlopen("http://127.0.0.1:2/")',
    javascript = 'await fetch("http://127.0.0.1:2/")',
  },
  ["the app's rejection"] = declared("rejection", "declined", 402),
  ["an expected rejection"] = declared("expected", "paid", 402),
  ["a module's expected rejection"] = of_module("expected", "polite"),
  ["a module's rejection"] = of_module("unhandled", "locks"),
  ["the rejection of an action's command"] = of_command("unhandled", "order.decline"),
  ["the expected rejection of an action's command"] = of_command("expected", "order.pay"),
  ["a duplicate key"] = {
    kind = "unhandled",
    command = 'for _ = 1, 2 do ctx.sql.insert("rows", { id = 1 }) end',
  },
  ["the status 500"] = declared("bug", "paid", 500),
  ["wrong arguments"] = { kind = "bug", command = "limiter.take { nmae = 1 }" },
  ["a typo"] = {
    kind = "bug",
    command = TYPO,
    action = TYPO,
    lua = TYPO,
    python = 'return {}["custmer"]',
    javascript = "return ({}).custmer.name",
  },
}

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local limiter = fsm.use("limiter", require "moonclave.limiter", { limit = 1, window_ms = 3600000 })
local flows = fsm.use("flows", require "moonclave.workflows")
local hooked = fsm.use("hooked", require "moonclave.workflows", { on_end = "flow_ended" })
fsm.use("cron", require "moonclave.scheduler", { commands = { "work" } })
fsm.use("leases", require "moonclave.leases", { on_end = "lease_ended" })
fsm.use("jobs", require "moonclave.queue", { action = "action", attempts = 2, retry_ms = 1 })
fsm.use("locks", require "moonclave.locks")
fsm.use("polite", require "moonclave.locks")
fsm.expected_errors = { "paid", "held", "polite.held" }
fsm.sql.tables.rows = { columns = { id = "integer" }, key = { "id" } }
function fsm.init() return { done = {} } end
function fsm.commands.prepare()
  limiter.take { name = "taken" }
  for _, name in ipairs { "locks", "polite" } do
    fsm.command(name .. ".acquire", { name = "taken", owner = "first", ttl_ms = 3600000 })
  end
end
local function fail(ctx) $command end
local function work(state, name, ctx)
  if not state.is_cured then fail(ctx) end
  state.done[name] = true
end
function fsm.commands.work(state, args, ctx) work(state, args.name, ctx) end
function fsm.commands.flow_ended(state, _, ctx) work(state, "flow_on_end", ctx) end
function fsm.commands.lease_ended(state, _, ctx) work(state, "lease_on_end", ctx) end
function fsm.commands.mark(state, args) state.done[args.name] = true end
function fsm.commands.later(_, args, ctx) ctx.after(args.ms, args.command, { name = args.name }) end
fsm.commands["order.decline"] = function() error { code = "declined" } end
fsm.commands["order.pay"] = function() error { code = "paid" } end
function fsm.commands.cure(state) state.is_cured = true end
function fsm.queries.is_done(state, args) return state.done[args.name] == true end

local function define(name, body)
  flows.define[name] = function(flow)
    flow:add_compensation("mark", { name = "refund " .. name })
    return body(flow, { name = name })
  end
end
define("step", function(flow, args) flow:command("work", args) end)
define("caught_step", function(flow, args) pcall(flow.command, flow, "work", args) end)
define("branch", function(flow, args) flow:all { function() flow:command("work", args) end } end)
define("parent", function(flow, args) flow:child("child", args) end)
function flows.define.child(flow, args) flow:command("work", args) end
define("compensation", function(flow, args)
  flow:add_compensation("work", args)
  error { code = "given_up" }
end)
local TWICE = { attempts = 2, retry_ms = 1, timeout_ms = 1500 }
for _, name in ipairs { "action", "relay", "lua", "python", "javascript" } do
  define(name, function(flow) flow:call(name, {}, TWICE) end)
  define("caught_" .. name, function(flow) pcall(flow.call, flow, name, {}, TWICE) end)
end
define("compensating_action", function(flow)
  flow:add_compensation("action", {}, TWICE)
  error { code = "given_up" }
end)
function hooked.define.flow_on_end() end
return fsm]]

local API = [[
local cluster, http = require "moonclave.cluster", require "moonclave.http"
return { actions = {
  action = function() $action end,
  relay = function() cluster.command("work", { name = "relay" }) end,
} }]]

-- The program, file and text of each client's worker.
local WORKERS = {
  lua = {
    "lua5.4",
    "worker.lua",
    [[local client = require "moonclave_client".connect { addresses = { ... } }
      client:worker { lua = function() $lua end }:run()]],
  },
  python = {
    "/usr/bin/python3",
    "worker.py",
    [[
import moonclave, sys, urllib.request
urllib.request.install_opener(urllib.request.build_opener(urllib.request.ProxyHandler({})))
def python(input, call): $python
client = moonclave.connect(sys.argv[1:])
client.worker({"python": python}).run()]],
  },
  javascript = {
    "node",
    "worker.mjs",
    [[import { connect, Rejection } from "moonclave";
      const client = connect({ addresses: process.argv.slice(2) });
      await client.worker({ async javascript() { $javascript } }).run();]],
  },
}

-- The outcomes for each kind of error. A workflow's outcome begins with its status. "listed" is in
-- `moonclave failures`, and "reported" in `moonclave errors`.
local function outcomes(temporary, rejection, expected, unhandled, bug)
  return {
    temporary = temporary,
    rejection = rejection,
    expected = expected,
    unhandled = unhandled,
    bug = bug,
  }
end
local BUG, REFUNDED = "listed reported", "failed refunded"
local SUSPENDED = "suspended " .. BUG
local TIMER = outcomes("", "listed", "", BUG, BUG)
local STEP = outcomes("running", REFUNDED, REFUNDED, SUSPENDED, SUSPENDED)
local CALL = outcomes(REFUNDED .. " listed", REFUNDED, REFUNDED, SUSPENDED, SUSPENDED)
local RELAYED = outcomes(REFUNDED .. " listed", SUSPENDED, REFUNDED, SUSPENDED, SUSPENDED)
local function always_kept(waiting)
  return outcomes(waiting, SUSPENDED, SUSPENDED, SUSPENDED, SUSPENDED)
end

-- Each kind of work has the place in which its error arises, and its outcomes. Work that is not a
-- workflow of `flows` has the command that begins it, its kind in `failures`, and its call in
-- `errors`. If the bug of an `action` suspends a workflow, `errors` lists only that action.
local WORK = {
  timer = {
    "command",
    TIMER,
    begin = { "later", { ms = 0, command = "work", name = "timer" } },
    kind = "timer:work",
    call = "timer work",
  },
  schedule = {
    "command",
    TIMER,
    begin = {
      "cron.set",
      { name = "a", cron = "* * * * * *", command = "work", arguments = { name = "schedule" } },
    },
    kind = "cron",
    call = "schedule a",
  },
  lease_on_end = {
    "command",
    outcomes("", "listed", "listed", BUG, BUG),
    begin = { "leases.grant", { ttl_ms = 1 } },
    kind = "leases",
    call = "on_end lease_ended",
  },
  job = {
    "action",
    outcomes("listed", "listed", "", BUG, BUG),
    begin = { "jobs.push", {} },
    kind = "jobs",
    call = "action jobs.job",
  },
  step = { "command", STEP },
  caught_step = { "command", outcomes("running", "done", "done", "done", SUSPENDED) },
  branch = { "command", STEP },
  parent = {
    "command",
    outcomes("running", REFUNDED, REFUNDED, "running " .. BUG, "running " .. BUG),
    call = "workflow child",
  },
  compensation = { "command", always_kept "compensating" },
  compensating_action = { "action", always_kept "suspended listed", action = "action" },
  flow_on_end = { "command", always_kept "running", kind = "hooked" },
}
for _, name in ipairs { "action", "relay", "lua", "python", "javascript" } do
  local place = name == "relay" and "command" or name
  WORK[name] =
    { place, name == "relay" and RELAYED or CALL, uses_attempts = true, action = name }
  -- An action may have had its effect before its command was rejected.
  local rejected = name == "relay" and "done listed" or "done"
  WORK["caught_" .. name] = {
    place,
    outcomes("done listed", rejected, "done", "done listed", SUSPENDED),
    uses_attempts = true,
    action = name,
  }
end

local function write(path, text, source)
  shell.write(path, (text:gsub("%$(%l+)", function(place) return source[place] or "" end)))
end

local function ask(c, path, arguments)
  local response = assert(c:http("n1", "POST", "/v1/" .. path, json.encode(arguments or {})))
  assert(response.status == 200, response.body)
  return json.decode(response.body)
end

local function is_done(c, name) return ask(c, "query/is_done", { name = name }) end

local function is_listed(c, name, work)
  local items = ask(c, "query/$failures", { kind = work.kind or "flows" }).items
  for _, item in ipairs(items) do
    if work.kind or item.id:sub(1, #name) == name then return true end
  end
  return false
end

local function is_reported(c, wanted)
  for _, group in ipairs(json.decode(c:http("n1", "GET", "/v1/errors").body).errors) do
    for _, call in ipairs(group.calls) do
      if call.kind .. " " .. call.name == wanted then return true end
    end
  end
  return false
end

local function outcome_of(c, name, work)
  local words = {}
  if not work.begin then
    words[1] = ask(c, ("query/%s.get"):format(work.kind or "flows"), { id = name }).status
  end
  words[#words + 1] = is_done(c, "refund " .. name) and "refunded" or nil
  words[#words + 1] = is_listed(c, name, work) and "listed" or nil
  local is_in_errors = is_reported(c, work.call or "workflow " .. name)
    or work.action
      and words[1] == "suspended"
      and is_reported(c, "action flows." .. work.action)
  words[#words + 1] = is_in_errors and "reported" or nil
  return table.concat(words, " ")
end

local function start_workers(c, source)
  clients.link(c.folder)
  local url, workers = "http://127.0.0.1:" .. c.nodes.n1.http_port, {}
  for language, worker in pairs(source.lua and WORKERS or {}) do
    local path = c.folder .. "/" .. worker[2]
    write(path, worker[3], source)
    workers[language] = cluster.process(worker[1], { path, url }, { log = path .. ".log" })
  end
  return setmetatable(workers, {
    __close = function()
      for _, process in pairs(workers) do
        cluster.signal(process, "sigkill")
        cluster.wait(process)
      end
    end,
  })
end

local function cross(source)
  local folder <close> = shell.folder()
  write(folder.path .. "/fsm.lua", FSM, source)
  write(folder.path .. "/api.lua", API, source)
  local c <close> = cluster.new { nodes = 1, app = folder.path }
  c:start()
  local _ <close> = start_workers(c, source)
  ask(c, "command/prepare")
  local begun = {}
  for name, work in pairs(WORK) do
    local start = { (work.kind or "flows") .. ".start", { id = name, name = name } }
    local command, arguments = table.unpack(work.begin or start)
    begun[name] = source[work[1]] and work
    if begun[name] then ask(c, "command/" .. command, arguments) end
  end
  -- Timers run in order, so each piece of work has been tried when this timer has run.
  ask(c, "command/later", { ms = 1100, command = "mark", name = "tried" })
  cluster.eventually("the work is tried", function() return is_done(c, "tried") end)
  for name, work in pairs(begun) do
    local wanted = source.delays_attempts and work.uses_attempts and "running"
      or work[2][source.kind]
    cluster.eventually(("%s is '%s'"):format(name, wanted), function()
      local outcome = outcome_of(c, name, work)
      return outcome == wanted, outcome
    end)
  end
  if source.kind ~= "temporary" then return end
  ask(c, "command/cure")
  for name, work in pairs(begun) do
    if work[1] == "command" and not work.uses_attempts then
      cluster.eventually(name .. " continues", function() return is_done(c, name) end)
    end
  end
end

describe("each kind of background work #extra", function()
  for title, source in pairs(SOURCES) do
    cluster.it(
      ("has the documented outcome after %s"):format(title),
      function() cross(source) end
    )
  end
end)
