-- An operator deploys bugs and their corrections, rolls back, retries and dismisses, while
-- workflows, jobs, schedules and timers run, some of them behind the limiter. operator/model.lua
-- has the invariants. The app runs in one state machine, because ../sim/operator_spec.lua covers
-- the faults of a cluster. This command plays 2,000 seeds:
--
--   MOONCLAVE_DEPTH=20 ./scripts/test spec/search/modules/workflows/operator_spec.lua
local depth = require "support.depth"
local failures_command = require "moonclave.cli.command.failures"
local machines = require "native.machine"
local models = require "search.modules.workflows.operator.model"
local randoms = require "moonclave.kit.sim.random"
local shell = require "support.shell"

local FSM = shell.read "spec/search/modules/workflows/operator/fsm.lua"
local ROUNDS = 4 -- each has a deploy or a rollback
local PAUSES_MS = { 0, 50, 300, 1000, 2500 }
local KINDS = { "flows", "jobs", "schedules", "timer:ring" }
local WORK = { "order", "order", "order", "trip", "trip", "billing", "timer", "job" }
local STEPS = {
  order = { "hold", "mark_paid", "ship", "ship", "mail" },
  trip = { "reserve" },
  leg = { "book", "confirm" },
  billing = { "on_end" },
  invoice = { "charge", "send" },
}
local BUG_SITES = "audit book charge confirm hold line_1 line_2 mail mark_paid on_end refund "
  .. "reserve ring send ship"

-- The mistakes that are planted in the shipped modules: the symptom, the file, its text, and the
-- replacement.
local MISTAKES = {
  ["the limiter fails a workflow"] = {
    "compensated without a rejection, after the outcome temporary",
    "workflows/replay",
    'if kind == "temporary" then wait_to_repeat(pass, step, err) end',
    'if kind == "temporary" then err = { code = err.code } end',
  },
  ["a suspension undoes the commands before the bug"] = {
    "a paid order was cancelled",
    "workflows/replay",
    "if not (must_stay or world.cut) then return end",
    "if true then return end",
  },
  ["the advice to cancel does not name the parent"] = {
    "a dismissal has compensated more than it named (invoice",
    "workflows/commands",
    "run = parent and runs.find(state, parent)",
    "run = nil",
  },
  ["a dismissal forgets the action that it abandons"] = {
    "an action may have had its effect, and is not listed",
    "workflows/effects",
    "list(state, run, unknown, hidden)",
    "",
  },
  ["a timeout forgets a child's bug"] = {
    "a child's bug is not listed",
    "workflows/runs",
    "if text then kept_runs.note_overtaken(world.state, run, text) end",
    "",
  },
}

-- ---- the machine, its clock and its workers ----

local function next_entry(run, is_rollback)
  run.index = run.index + 1
  local index = run.index
  return { index = index, term = 1, time = run.time, seed = index, is_rollback = is_rollback }
end

local function outcome(code, reply)
  if code == "ok" then return reply end
  return nil, reply
end

local function command(run, name, arguments)
  return outcome(run.machine:apply(next_entry(run), name, arguments or {}))
end

local function must(result, err)
  if err then error(("%s: %s"):format(err.code, err.message), 2) end
  return result
end

local function follow_journal(run)
  for _, seen in ipairs(must(command(run, "take_journal"))) do
    run.model:run(seen)
  end
end

local function attempt(run, step, input)
  if input.has_outage then return "outage", { failure = "status 503" } end
  if input.weak and run.version.bugs[step] then
    return "bug", { failure = "a bug", status = 500 }
  end
  if input.declines ~= step then return "done", { result = true } end
  if input.is_expected then return "expected", { error = { code = "expected" } } end
  return "rejection", { error = { code = "declined" } }
end

-- Acts as the worker of a module's action. Returns true if there was a call.
local function serve(run, module, action, step)
  local calls = must(command(run, module .. ".work", { actions = { action }, take = 1 })).calls
  if not calls[1] then return false end
  local result, answer = attempt(run, step, calls[1].input)
  answer.key, answer.token = calls[1].key, calls[1].token
  follow_journal(run)
  run.model:run { label = calls[1].input.label, step = step, outcome = result }
  must(command(run, module .. ".work", { answers = { answer }, take = 0 }))
  return true
end

-- Advances the clock, and runs everything that follows from that without a pause.
local function pass(run, ms)
  run.time = run.time + ms
  repeat
    run.time = run.time + 1
    local is_busy = run.machine:advance(next_entry(run))[1]
    is_busy = is_busy
      or serve(run, "flows", "mail", "mail")
      or serve(run, "jobs", "job", "ring")
  until not is_busy
  follow_journal(run)
end

-- ---- clients ----

local function random_input(random, kind, label)
  local steps = STEPS[kind] or { "ring" }
  local input = { kind = kind, label = label, weak = random:boolean(0.6) }
  input.delay_ms, input.timeout_ms = random(1000), random(500, 6000)
  input.period_ms, input.attempts =
    random:choice { 4000, 6000 }, kind == "job" and 2 or random(2)
  input.catches, input.waits = random:boolean(0.3), random:boolean()
  input.goes_on = kind == "trip" and random:boolean(0.3)
  input.has_outage = random:boolean(0.1)
  input.is_expected = not STEPS[kind] and random:boolean(0.4)
  if random:boolean(0.5) then
    input.limited = random:choice(random:boolean(0.75) and steps or { "refund", "on_end" })
  end
  if kind ~= "billing" and random:boolean(kind == "invoice" and 0.05 or 0.2) then
    input.declines = random:choice(steps)
  end
  return input
end

local function accept(run, kind)
  local random = run.random
  local input = random_input(random, kind, "w" .. #run.model.items + 100)
  for i = 1, kind == "trip" and 1 or kind == "billing" and random(2, 5) or 0 do
    input.children = input.children or {}
    input.children[i] =
      random_input(random, kind == "trip" and "leg" or "invoice", input.label .. "." .. i)
  end
  run.model:accept(input, (must(command(run, "accept", input))))
  if kind == "order" and random:boolean(0.9) then table.insert(run.unpaid, input.label) end
end

local function pay_some(run)
  follow_journal(run)
  while run.unpaid[1] and run.random:boolean(0.85) do
    local label = table.remove(run.unpaid, 1)
    local _, err = command(run, "flows.signal", { id = label, name = "paid" })
    assert(not err or err.code == "ended", err and err.message)
    run.model:pay(label, run.time)
  end
end

-- ---- the operator ----

local function bundle_of(run, version)
  local bugs = {}
  for site in BUG_SITES:gmatch "%S+" do
    bugs[#bugs + 1] = version.bugs[site] and ("%s = %q"):format(site, version.bugs[site])
  end
  local text = "return { audits = %s, bugs = { %s } }"
  local files = { ["fsm.lua"] = FSM }
  files["version.lua"] = text:format(version.audits, table.concat(bugs, ", "))
  if run.mistake then -- The app's own files come before the program's.
    local _, file, right, wrong = table.unpack(run.mistake)
    local source = shell.read("lua/moonclave/modules/" .. file .. ".lua")
    local from, to = assert(source:find(right, 1, true))
    files["moonclave/" .. file .. ".lua"] = source:sub(1, from - 1)
      .. wrong
      .. source:sub(to + 1)
  end
  return assert(machines.bundle(files))
end

local function random_version(random)
  local version = { bugs = {}, audits = random:boolean() }
  for site in (random:boolean(0.75) and BUG_SITES or ""):gmatch "%S+" do
    if random:boolean(0.2) then
      version.bugs[site] = random:choice { "typo", "typo", "status", "module" }
    end
  end
  return version
end

local function deploy(run, version, is_rollback)
  follow_journal(run)
  version.bundle = version.bundle or bundle_of(run, version)
  local code, text = run.machine:upgrade(version.bundle, next_entry(run, is_rollback))
  assert(code == "ok", text)
  run.previous, run.version = not is_rollback and run.version, version
  run.model:deploy(version)
  run.count(is_rollback and "a rollback" or "a deploy")
end

-- Runs `moonclave failures`. Returns its result, or nil if it was rejected, and its question.
local function run_failures(run, options)
  local cluster, question = { client = {} }, ""
  function cluster.client.command(_, name, arguments) return command(run, name, arguments) end
  function cluster.client.query(_, name, arguments)
    return outcome(run.machine:query(name, arguments))
  end
  function cluster.confirm_unchanged(_, describe) question = describe() end
  function cluster.rpc() return { commands = { "ring" } } end
  function cluster.left() return 1 end
  local is_done, result = pcall(failures_command.run, options, cluster)
  if not is_done and result.code ~= "conflict" then error(result.message or result, 0) end
  return is_done and result or nil, is_done and question or result.message
end

-- Returns the failed work as a list, and also by its labels.
local function list_failures(run)
  local listed = {}
  for _, group in ipairs(must(outcome(run.machine:query("$failures", {}))).kinds) do
    local kind = group.kind
    local page = must(outcome(run.machine:query("$failures", { kind = kind, limit = 500 })))
    for _, failure in ipairs(page.items) do
      failure.kind = kind
      if kind == "schedules" then -- Only the latest failed run is listed with its arguments.
        failure.input = run.model.items[failure.id].input
      else
        failure.input = failure.arguments.input or failure.arguments
      end
      failure.label = failure.input.label
      listed[#listed + 1], listed[failure.label] = failure, failure
    end
  end
  return listed
end

local function retry(run, failure)
  if not run_failures(run, { failure.kind, failure.id, retry = true }) then return end
  run.model:retry(failure.label, failure)
  run.count("a retry of " .. failure.kind)
end

local function dismiss(run, failure)
  local is_done, question = run_failures(run, { failure.kind, failure.id, dismiss = true })
  if not is_done and question:find "give it up with flows.cancel" then
    is_done =
      must(outcome(run.machine:apply(next_entry(run), "flows.cancel", { id = failure.id })))
  end
  if not is_done then return end
  local named = { failure.label }
  for label in question:gmatch "%f[%w]w%d+%f[^%w/]" do
    table.insert(named, label)
  end
  run.model:dismiss(failure.label, named)
  run.count("a dismissal of " .. failure.kind)
end

-- Waits until all work agrees with the model. Work pauses for up to a minute at the limiter.
local function await_work(run)
  local differences
  for _ = 1, 40 do
    for _ = 1, 8 do
      pass(run, 1500)
    end
    differences = run.model:unsettled(list_failures(run), run.time)
    if run.model.problems[1] then error(table.concat(run.model.problems, "\n"), 0) end
    if not differences[1] then return end
  end
  error(table.concat(differences, "\n"), 0)
end

local function play_round(run)
  local random = run.random
  for _ = 1, random(2, 4) do
    accept(run, random:choice(WORK))
  end
  for _ = 1, 3 do
    pay_some(run)
    pass(run, random:choice(PAUSES_MS))
  end
  if random:boolean(0.3) then await_work(run) end
  for _, failure in ipairs(list_failures(run)) do
    if random:boolean(0.3) then (random:boolean() and retry or dismiss)(run, failure) end
  end
  if random:boolean() then pass(run, random:choice(PAUSES_MS)) end
  if run.previous and random:boolean(0.4) then return deploy(run, run.previous, true) end
  deploy(run, random_version(random))
end

-- With correct code, retries and dismissals must empty the list, except of work that repeats.
-- A dismissal that abandons an action needs a second one.
local function clear_failures(run)
  deploy(run, { bugs = {}, audits = true })
  for _, resolve in ipairs { retry, dismiss, dismiss } do
    await_work(run)
    for _, failure in ipairs(list_failures(run)) do
      resolve(run, failure)
    end
  end
  await_work(run)
  for _, failure in ipairs(list_failures(run)) do
    local kind = failure.input.kind
    assert(kind == "every" or kind == "schedule", "work stays listed: " .. failure.error)
  end
end

local function play(seed, counts, mistake)
  local run = { random = randoms.new(seed), mistake = mistake, unpaid = {} }
  run.machine, run.index, run.time = machines.new(), 0, 1700000000000
  function run.count(situation) counts[situation] = (counts[situation] or 0) + 1 end
  run.model, run.version = models.new(run.count), random_version(run.random)
  run.version.bundle = bundle_of(run, run.version)
  local code, text = run.machine:load(run.version.bundle, {}, next_entry(run))
  assert(code == "ok", text)
  run.model:deploy(run.version)
  accept(run, "every")
  accept(run, "schedule")
  for _ = 1, ROUNDS do
    play_round(run)
  end
  clear_failures(run)
end

describe("an operator who deploys bugs, corrects them, retries and dismisses", function()
  it("loses no work, and undoes no finished command without a reason", function()
    local counts = {}
    depth.each_seed(depth(10, 100), function(seed) play(seed, counts) end)
    if not depth.is_deep then return end
    for _, step in ipairs { "timer", "every", "schedule", "ship", "confirm", "send" } do
      for _, result in ipairs { "done", "temporary", "rejection", "bug" } do
        assert(counts[step .. ": " .. result], ("no %s has met %s"):format(step, result))
      end
    end
    for _, kind in ipairs(KINDS) do
      assert(counts["a retry of " .. kind] and counts["a dismissal of " .. kind], kind)
    end
    for _, situation in ipairs {
      "a rollback",
      "give_up: done",
      "job: expected",
      "mail: abandoned",
      "mail: bug",
      "mail: outage",
      "on_end: bug",
      "on_end: temporary",
      "refund: bug",
      "refund: temporary",
    } do
      assert(counts[situation], "no seed has met " .. situation)
    end
  end)

  for name, mistake in pairs(MISTAKES) do
    it(("is caught with the planted mistake '%s' #deep"):format(name), function()
      for seed = 1, 200 do
        local ok, problem = pcall(play, seed, {}, mistake)
        if not ok and tostring(problem):find(mistake[1], 1, true) then return end
      end
      error "no seed has found the mistake"
    end)
  end
end)
