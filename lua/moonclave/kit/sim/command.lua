-- `moonclave sim`: runs seeds of an app on every core, and shrinks the first failure.
-- command/sim.lua reads the flags and calls main.
local apps = require "moonclave.kit.sim.app"
local collections = require "moonclave.base.collections"
local core = require "moonclave.simcore"
local coverages = require "moonclave.kit.observe.coverage"
local format = require "moonclave.base.format"
local json = require "moonclave.json"
local names = require "moonclave.base.names"
local page = require "moonclave.kit.sim.page"
local pool = require "moonclave.kit.sim.pool"
local seeds = require "moonclave.kit.sim.seed"
local shrink = require "moonclave.kit.sim.shrink"
local stories = require "moonclave.kit.sim.story"
local tallies = require "moonclave.kit.sim.tally"
local trims = require "moonclave.kit.sim.trim"
local tty = require "moonclave.tty"
local words = require "moonclave.kit.sim.words"
local process = require "moonclave.process"

local M = {}

local DONE, VIOLATION, USAGE, SCRIPT = 0, 1, 2, 1

local function fail(status, text)
  io.stdout:flush()
  io.stderr:write("moonclave: sim: ", text, "\n")
  return status
end

-- Writes the output file that `flag` names. Returns an exit code if that fails.
local function write_file(flag, path, text)
  local file <close>, problem = io.open(path, "wb")
  if file then problem = select(2, file:write(text)) or select(2, file:flush()) end
  return problem and fail(74, ("%s: %s: give another path"):format(flag, problem))
end

-- ---- progress ----

-- Returns functions that draw and clear a progress line. The line is drawn only on a terminal.
local function progress_bar()
  if not tty.isatty(2) then
    return nil, function() end
  end

  local function clear() io.stderr:write "\r\27[K" end
  return function(state)
    local done, planned = state.sums.seeds, state.planned
    local share = math.min(1, done / planned)
    if state.limit then share = math.max(share, math.min(1, state.seconds / state.limit)) end
    local left = share > 0.01 and format.duration(state.seconds / share - state.seconds) or "?"

    local counts = ("%d%s seeds, %s, %.1f seeds/s, %s left"):format(
      done,
      state.limit and "" or "/" .. planned,
      format.plural(#state.violations, "violation"),
      done / math.max(state.seconds, 0.001),
      left
    )

    local width = math.max(0, math.min(30, tty.size(2) - #counts - 8))
    local full = math.floor(width * share)
    clear()
    io.stderr:write("[", ("#"):rep(full), ("."):rep(width - full), "] ", counts)
    io.stderr:flush()
  end,
    clear
end

-- ---- results ----

local function rates(state)
  local s = math.max(state.seconds, 1e-9)
  return state.sums.steps / s, state.sums.virtual_us / 1e6 / s
end

local function summary(state)
  return ("sim: %s, %s, %.2f simulated hours, %.1f s, %.0f events/s"):format(
    format.plural(state.sums.seeds, "seed"),
    format.plural(#state.violations, "violation"),
    state.sums.virtual_us / 3.6e9,
    state.seconds,
    (rates(state))
  )
end

local function print_rates(state, jobs)
  local rate, times = rates(state)
  print(
    ("%d raft steps, %d requests; on each of %s %.0f events/s; %.0f times real time"):format(
      state.sums.steps,
      state.sums.requests,
      format.plural(jobs, "core"),
      rate / jobs,
      times
    )
  )
end

local function print_table(title, counts)
  local list, widest = names.of(counts), 0
  for _, name in ipairs(list) do
    widest = math.max(widest, #name)
  end
  print(title)
  for _, name in ipairs(list) do
    print(("  %-" .. widest .. "s %d"):format(name, counts[name]))
  end
end

-- Warns about Lua errors that wild arguments may have caused, and about commands, queries and
-- actions that never succeeded: they were not really tested.
local function print_doubts(options, app, state)
  local excused = state.sums.excused
  for _, what in ipairs(names.of(excused)) do
    print(
      (
        "%s: the %s fails in seed %d: %s. The simulator has guessed arguments that may make no "
        .. "sense: declare them, or write real ones in a sim.lua, and such an error fails the run"
      ):format(options.app, what, excused[what].seed, excused[what].text)
    )
  end

  local advice = app.scenario_path and ""
    or ". Its arguments are made up: write real ones in a sim.lua"
  for _, one in ipairs(tallies.never_done(state.sums.tally)) do
    if not excused[one.what] then
      print(("%s: %s"):format(options.app, tallies.describe(one, one.text .. advice)))
    end
  end
end

-- ---- the HTML trace ----

-- Writes the HTML trace of one run, and prints its path. The run has its own process, because a
-- failed assertion may abort it. `reported` is the result of a failing run, without its record.
local function write_page(options, app, seed, trim, reported)
  local child = process.start(function(send)
    local known = reported and reported.violation
    local result = seeds.run(app, { seed = seed, trim = trim, record = true, known = known })
    if known and known.request then
      reported.record, result = result.record, reported
    end
    send(page.html(result, {
      title = options.app,
      replay = stories.replay_command(options, seed, trim),
      schedule = not result.ok and words.steps(result) or nil,
    }))
  end)

  local html, ending = nil, nil
  while not ending do
    process.wait({ child }, 1)
    html, ending = html or child:take(), child:ended()
  end
  if not html then return fail(SCRIPT, "--trace: the run was aborted: " .. ending.output) end

  local failure = write_file("--trace", options.trace, html)
  if failure then return failure end
  if not options.json then print("the page is in " .. options.trace) end
  return DONE
end

-- ---- the command ----

local function json_of(state, jobs, options, story)
  local out = core.object {
    seeds = state.sums.seeds,
    violations = #state.violations,
    steps = state.sums.steps,
    jobs = jobs,
    requests = state.sums.requests,
    simulated_hours = state.sums.virtual_us / 3.6e9,
    seconds = state.seconds,
    events_per_second = (rates(state)),
    times_real_time = select(2, rates(state)),
  }
  if options.situations then out.situations = core.object(state.sums.coverage) end
  out.coverage = state.files

  local never = tallies.never_done(state.sums.tally)
  for i, one in ipairs(never) do
    never[i] = core.object { what = one.what, tried = one.tried, error = one.text }
  end
  out.never_done, out.excused = never, core.object(state.sums.excused)

  local failing = state.violations[1]
  if failing then
    out.seed, out.invariant, out.detail =
      failing.seed, story.result.violation.invariant, story.result.violation.detail
    out.schedule = words.schedule(story.result)
    out.replay, out.replay_text =
      stories.replay_command(options, failing.seed, story.trim), trims.text(story.trim)
    if options.all then
      out.failing = {}
      for i, one in ipairs(state.violations) do
        out.failing[i] = { seed = one.seed, invariant = one.result.violation.invariant }
      end
    end
  end

  return json.encode(out)
end

local function story_of(options, app, run, jobs, failing)
  if options.shrink_seconds == 0 or options.replay then
    -- There is no result yet if the process was aborted.
    if failing.result.violation.invariant == "process_ended" then
      local again = collections.merge({ seed = failing.seed }, run)
      failing.result = pool.run(app, again) or failing.result
    end
    return { trim = run.trim, result = failing.result, runs = 0 }
  end
  if tty.isatty(2) then io.stderr:write("seed ", failing.seed, " fails: shrinking it ...") end
  local story = shrink.shrink(
    app,
    failing,
    { seconds = options.shrink_seconds or 20, jobs = jobs, run = run }
  )
  if tty.isatty(2) then io.stderr:write "\r\27[K" end
  return story
end

-- Returns the first and the last seed to run.
local function range(options)
  if options.replay then return options.seed, options.seed end
  local count = options.seeds or (options.minutes and 1000000000) or (options.seed and 1) or 100
  local first = options.seed or 1
  return first, first + count - 1
end

local function report(options, app, run, jobs, state)
  local failing = state.violations[1]
  local story = failing and story_of(options, app, run, jobs, failing)
  if options.json then
    print(json_of(state, jobs, options, story))
  else
    if failing then
      print(table.concat(stories.lines(failing, story, options), "\n"))
      for i = 2, math.min(#state.violations, 20) do
        local other = state.violations[i]
        print(
          ("seed %d: %s does not hold"):format(other.seed, other.result.violation.invariant)
        )
      end
      if #state.violations > 20 then print(("and %d more"):format(#state.violations - 20)) end
    end

    if app.has_policy and not failing and not options.replay then
      print(
        ("the membership policy has passed %s"):format(
          format.plural(state.sums.policy_events, "event")
        )
      )
    end
    print_doubts(options, app, state)
    if options.situations then print_table("met:", state.sums.coverage) end
    for _, file in ipairs(state.files or {}) do
      print(coverages.summary(file))
    end
  end

  local status = failing and VIOLATION or DONE
  if options.trace then
    local seed, trim = failing and failing.seed or run.first, failing and story.trim or run.trim
    local written = write_page(options, app, seed, trim, story and story.result)
    if written ~= DONE then status = written end
  end

  if not options.json then
    print_rates(state, jobs)
    print(summary(state))
  end
  return status
end

local function run_trim(options)
  local trim = options.replay and trims.parse(options.replay) or {}
  if options.faults then trim.kinds = trims.kinds_left_out(options.faults) end
  trim.nodes = options.nodes or trim.nodes
  return trim
end

---@param options table  the flags, with _ for -
---@return integer status  the program's exit code
function M.main(options)
  options.program = arg and arg[0]
  if options.faults == "list" then
    for _, name in ipairs(trims.fault_names) do
      print(name)
    end
    return DONE
  end

  if not options.app then
    return fail(
      USAGE,
      ("which app? `%s sim APP`, a folder with an fsm.lua or a .lua file"):format(
        options.program or "moonclave"
      )
    )
  end

  local fine, trim = pcall(run_trim, options)
  if not fine then
    return fail(USAGE, (options.replay and "--replay: " or "--faults: ") .. trim)
  end
  if options.replay and not options.seed then
    return fail(USAGE, "--replay needs the --seed that it belongs to")
  end

  local app, problem = apps.load(options.app, options.app_config, options.deploy)
  if not app then return fail(SCRIPT, problem) end

  -- Check that the file is writable before the long run begins.
  local unwritable = options.coverage and write_file("--coverage", options.coverage, "")
  if unwritable then return unwritable end

  local first, last = range(options)
  local jobs = math.max(1, math.min(options.jobs or process.cores(), last - first + 1, 256))
  local run = { trim = trim }
  local coverage = options.coverage
    and coverages.new {
      app,
      app.next_bundle and { path = app.next_path, bundle = app.next_bundle },
    }

  local progress, clear = progress_bar()
  local state = pool.search(app, {
    first = first,
    last = last,
    jobs = jobs,
    options = run,
    all = options.all,
    situations = options.situations,
    coverage = coverage,
    seconds = options.minutes and options.minutes * 60,
  }, progress)
  clear()
  if state.problem then return fail(SCRIPT, state.problem) end

  run.first, state.files = first, coverage and coverage:report(state.sums.lines)
  local status = report(options, app, run, jobs, state)
  return coverage and write_file("--coverage", options.coverage, coverages.lcov(state.files))
    or status
end

return M
