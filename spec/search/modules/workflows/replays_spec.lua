-- A replay compares the inputs of recorded steps only where they can differ. This search shows that
-- nobody can tell: it plays each random scenario with the shipped module and with a reference that
-- always compares, and after each operation both must show the same to clients, workers and tools.
--
-- With MOONCLAVE_REFERENCE_MODULES=FOLDER, the reference is the modules of the checkout in FOLDER.
local depth = require "support.depth"
local machines = require "native.machine"
local programs = require "search.modules.workflows.replays.programs"
local shell = require "support.shell"
local workflows = require "support.units.workflows"

local IN_BUNDLE = "lua_modules/share/lua/5.4/moonclave/"
local OPERATIONS_PER_SEED = 60
local IDS = { "w1", "w2", "w3" }
local RESULTS =
  { 1, 2, 2.5, "text", { a = 1 }, { [2] = 1 }, {}, require("moonclave.json").null }

local function pick(list) return list[math.random(#list)] end

local function must(code, text) assert(code == "ok", text) end

-- ---- variants of the module, as the files that replace the shipped ones in a bundle ----

local function with_change(file, right, wrong)
  local path = "workflows/" .. file
  local text, found =
    shell.read("lua/moonclave/modules/" .. path):gsub(right:gsub("%p", "%%%0"), wrong)
  assert.equal(1, found, right)
  return { [IN_BUNDLE .. path] = text }
end

local function of_checkout(checkout)
  local folder, files = checkout .. "/lua/moonclave/modules/", {}
  local list = shell.must("cd %s && ls *.lua workflows/*.lua runner/*.lua", shell.quote(folder))
  for path in list:gmatch "%S+" do
    files[IN_BUNDLE .. path] = shell.read(folder .. path)
  end
  return files
end

local function reference()
  local checkout = os.getenv "MOONCLAVE_REFERENCE_MODULES"
  if checkout then return of_checkout(checkout) end
  return with_change("replay.lua", "compares = run.app ~= app", "compares = true")
end

-- ---- operations ----

-- A *version* has a `program`, its `source`, and the `options` of the module.
local function version_of(program)
  -- With the small limit, a deploy leaves most mismatches to the next wake-up.
  local options = ('{ deploy_check_max = %d, on_end = "record" }'):format(pick { 1, 100000 })
  return { program = program, source = programs.source(program), options = options }
end

local function bundle_of(app, version)
  if app.bundles[version] then return app.bundles[version] end
  local files = { ["fsm.lua"] = workflows.source(version.source, version.options) }
  for path, text in pairs(app.files) do
    files[path] = text
  end
  app.bundles[version] = assert(machines.bundle(files))
  return app.bundles[version]
end

local function snapshot_of(app)
  local hash = app.machine:snapshot_begin()
  local bytes = app.machine:snapshot_step(1 << 30)
  app.machine:snapshot_end()
  return { hash = hash, bytes = bytes }
end

local function restore(app, snapshot, version)
  app.machine = machines.new()
  must(app.machine:restore_begin(bundle_of(app, version)))
  must(app.machine:restore_feed(snapshot.bytes))
  must(app.machine:restore_finish({}, snapshot.hash))
end

-- Each operation makes its random choices, and returns a function that applies them to an app and
-- returns what the caller sees. The `scenario` has the `versions` so far, the `current` one and the
-- `previous` one, and the fields of note_situation.
local operations = {}

local function command(name, arguments)
  return function(app) return { app:command(name, arguments) } end
end

function operations.start()
  local id, input = pick(IDS), math.random(3)
  return function(app)
    app:command("flows.delete", { id = id })
    return { app:command("flows.start", { id = id, name = "main", input = input }) }
  end
end

function operations.answer(scenario)
  local choices = {}
  for i = 1, math.random(scenario.current.program.is_wide and 12 or 3) do
    local outcome = math.random(25 * i)
    choices[i] = {
      position = math.random(1000),
      result = outcome > 2 and RESULTS[math.random(#RESULTS + 1)] or nil,
      error = outcome == 1 and { code = "declined" } or nil,
      failure = outcome == 2 and "a faulty action" or nil,
    }
  end
  return function(app)
    local seen = { app:take("a", "b", "tidy") }
    table.move(seen[1], 1, #seen[1], #app.taken + 1, app.taken)
    for _, choice in ipairs(choices) do
      if not app.taken[1] then break end
      local call = table.remove(app.taken, choice.position % #app.taken + 1)
      local answer = { result = choice.result, error = choice.error, failure = choice.failure }
      answer.status = choice.failure and 500
      table.insert(seen, app:answer(call, answer) or "accepted")
    end
    return seen
  end
end

function operations.wait()
  local ms = pick { 0, 100, 400, 2500 }
  return function(app) app:pass(ms) end
end

function operations.signal(scenario)
  local signal = { id = pick(scenario.open), name = pick { "a", "b" }, value = math.random(9) }
  return command("flows.signal", signal)
end

function operations.cancel(scenario)
  return command("flows.cancel", { id = pick(scenario.open), force = math.random(3) == 1 })
end

function operations.retry(scenario)
  local all = { "a", "b", "record", "when_open", "echo", "echo_when_open", "reject", "part" }
  local accept = ({ all, all, { pick(all) } })[math.random(4)]
  if math.random(3) == 1 then
    return command("flows.retry", { name = "main", accept = accept })
  end
  return command("flows.retry", { id = pick(scenario.open), accept = accept })
end

-- Begins or ends a time in which some commands and queries meet a temporary error.
function operations.toggle() return command "toggle" end

local function switch_to(scenario, version)
  scenario.previous, scenario.current = scenario.current, version
  return version
end

local function new_version(scenario)
  local program = math.random(3) == 1 and programs.edit(scenario.versions[1].program)
    or programs.edit(scenario.current.program, scenario.line)
  table.insert(scenario.versions, version_of(program))
  return scenario.versions[#scenario.versions]
end

local function old_version(scenario)
  return math.random(3) > 1 and scenario.previous or pick(scenario.versions)
end

-- Other operations may come before the timers that the deploy has set.
local function deploy(version, is_rollback)
  local runs_timers = math.random(4) > 1
  return function(app)
    local entry = app:entry()
    entry.is_rollback = is_rollback
    must(app.machine:upgrade(bundle_of(app, version), entry))
    local review = app:review "deploy"
    if runs_timers then app:pass() end
    return review
  end
end

function operations.deploy(scenario) return deploy(switch_to(scenario, new_version(scenario))) end

function operations.roll_back(scenario)
  return deploy(switch_to(scenario, old_version(scenario)), true)
end

-- Gives the state to another app, whose on_deploy does not run.
function operations.import(scenario)
  local version = switch_to(scenario, pick { new_version, old_version }(scenario))
  return function(app) restore(app, snapshot_of(app), version) end
end

function operations.back_up(scenario)
  scenario.backed_up = scenario.current
  return function(app) app.backup = snapshot_of(app) end
end

-- Returns to the backup, with its own app or with the current one.
function operations.restore(scenario)
  if not scenario.backed_up then return operations.back_up(scenario) end
  local version = switch_to(scenario, pick { scenario.backed_up, scenario.current })
  return function(app)
    restore(app, app.backup, version)
    return app:review "restore"
  end
end

local WEIGHTED = {}
for _, row in ipairs {
  { "answer", 20 },
  { "wait", 8 },
  { "start", 10 },
  { "signal", 4 },
  { "retry", 4 },
  { "toggle", 3 },
  { "deploy", 3 },
  { "roll_back", 3 },
  { "import", 1 },
  { "cancel", 1 },
  { "back_up", 1 },
  { "restore", 1 },
} do
  for _ = 1, row[2] do
    table.insert(WEIGHTED, row[1])
  end
end

local function next_operation(scenario)
  if not scenario.open[1] then return "start" end
  if scenario.has_met_bug and math.random(3) == 1 then return "roll_back" end
  return pick(WEIGHTED)
end

-- ---- playing ----

-- Applies an operation, and returns all that can be seen. The steps of a workflow that had ended
-- before have been compared already.
local function observe(app, apply)
  local began = app.time
  local seen = { reply = apply(app) }
  seen.runs = assert(app:query("flows.list", { limit = 500 })).workflows
  for i, run in ipairs(seen.runs) do
    if (run.ended or began) >= began then seen.runs[i] = app:get(run.id) end
  end
  seen.notes, seen.counts = app:query "notes", app:query "flows.counts"
  seen.log = app.machine:logged()
  return seen
end

-- Returns the path to a place where two values differ, with its two values, or nil.
local function difference_of(expected, seen)
  if type(expected) ~= "table" or type(seen) ~= "table" then
    if expected == seen and math.type(expected) == math.type(seen) then return nil end
    return (" is %s instead of %s"):format(seen, expected)
  end
  for _, fields in ipairs { expected, seen } do
    for field in pairs(fields) do
      local difference = (fields == expected or expected[field] == nil)
        and difference_of(expected[field], seen[field])
      if difference then return "." .. field .. difference end
    end
  end
end

-- Notes what the next operation may aim at: the ids of the `open` workflows, a `line` in which one
-- of them waits, and whether one `has_met_bug` in the last operation.
local function note_situation(scenario, seen)
  scenario.open, scenario.line = {}, nil
  scenario.has_met_bug = seen.log:find "is suspended: [^\n]*fault"
  for _, run in ipairs(seen.runs) do
    if not run.ended then
      table.insert(scenario.open, run.id)
      scenario.line = run.waits[1] and run.waits[1].line or scenario.line
    end
  end
end

local function new_app(files, version)
  local app =
    setmetatable({ machine = machines.new(), index = 0, time = 1700000000000 }, workflows)
  app.files, app.bundles, app.taken = files, {}, {}
  must(app.machine:load(bundle_of(app, version), {}, app:entry()))
  return app
end

-- Plays a seed with two variants of the module. Raises an error at their first difference.
local function play(seed, tested_files, reference_files)
  math.randomseed(seed)
  local first = version_of(programs.new())
  local scenario = { versions = { first }, current = first, open = {} }
  local tested, model = new_app(tested_files, first), new_app(reference_files, first)
  for number = 1, OPERATIONS_PER_SEED do
    local name = next_operation(scenario)
    local apply = operations[name](scenario)
    local expected, seen = observe(model, apply), observe(tested, apply)
    local difference = difference_of(expected, seen)
    if difference then
      local text = "the modules differ after operation %d (%s): %s, with this app:%s"
      error(text:format(number, name, difference, scenario.current.source), 0)
    end
    note_situation(scenario, seen)
  end
end

-- Each row has the mistake, the file of the module, the right text, and the wrong text.
local MISTAKES = {
  {
    "does not compare the inputs in unfinished branches",
    "replay.lua",
    "    compare_input(pass, step, input)",
    "if M.must_compare(pass.run) then %0 end",
  },
  { "ignores a change of the app's hash", "replay.lua", "run.app ~= app", "run.app == nil" },
  {
    "hides the newest call of an action in a span",
    "history.lua",
    "not (step.label and has_call[step.name])",
    "false",
  },
}

describe("with random deploys, rollbacks, imports and restores,", function()
  it("workflows behave as if each replay compared all inputs", function()
    local files = reference()
    depth.each_seed(depth(5, 100), function(seed) play(seed, {}, files) end)
  end)

  it("the text of each planted mistake is still in the module", function()
    for _, row in ipairs(MISTAKES) do
      with_change(table.unpack(row, 2))
    end
  end)

  for _, row in ipairs(MISTAKES) do
    it(("a module that %s is caught #deep #plain"):format(row[1]), function()
      local faulty, files = with_change(table.unpack(row, 2)), reference()
      local is_same, problem
      for seed = 1, 30 do
        is_same, problem = pcall(play, seed, faulty, files)
        if not is_same then break end
      end
      assert.matches("^the modules differ", problem or "no seed has found the mistake")
    end)
  end
end)
