-- `moonclave sim` as a user sees it: its help, usage errors, and the output of a successful run.
local expect = require "support.expect"
local shell = require "support.shell"
local program = (os.getenv "MOONCLAVE_BUILD" or "build") .. "/moonclave"

-- Returns the exit code, standard output and standard error.
local function run(arguments) return shell.run_apart(("'%s' %s"):format(program, arguments)) end

describe("moonclave sim", function()
  it("has help with every flag and an example", function()
    local text = expect.exit(0, run "help sim")
    for _, name in ipairs {
      "seeds",
      "nodes",
      "faults",
      "seed",
      "minutes",
      "jobs",
      "trace",
      "coverage",
      "shrink-seconds",
      "replay",
      "deploy",
      "all",
      "json",
    } do
      assert.is_truthy(text:find("\n  --" .. name, 1, true), name)
    end
    assert.is_nil(text:find("mutant", 1, true))
    assert.matches("  moonclave sim examples/kv --seeds 1000", text, 1, true)
    assert.matches("\n  sim ", select(2, run "help"), 1, true)
  end)

  -- Each row has the command line, the exit code, and a part of the error.
  local mistakes = {
    { "sim", 2, "sim: which app?" },
    { "sim examples/kv --seds 3", 2, "sim: there is no flag --seds: did you mean --seeds?" },
    { "sim examples/kv --seeds none", 2, "not a whole number" },
    { "sim examples/kv --nodes 8", 2, "must be 1 to 7" },
    {
      "sim examples/kv --faults crsh",
      2,
      "sim: --faults: there is no fault crsh: did you mean crash?",
    },
    { "sim examples/kv --faults=-crash,sotp", 2, "there is no fault sotp: did you mean stop?" },
    { "sim examples/kv --replay faults=1", 2, "--replay needs the --seed" },
    {
      "sim examples/kv --seed 1 --replay fautls=1",
      2,
      "there is no fautls=1 in a replay: did you mean faults?",
    },
    { "sim examples/kv --seed 1 --replay faults=3,1", 2, "the numbers must ascend" },
    { "sim examples/kv --seed 1 --replay faults=x", 2, "numbers and ranges" },
    { "sim examples/kv --seed 1 --replay nodes=9", 2, "from 1 to 7" },
    {
      "sim examples/kv --seed 1 --replay disabled=drips",
      2,
      "there is no drips: did you mean drops?",
    },
    { "sim /nowhere", 1, "sim: there is no app at /nowhere" },
    { "sim examples", 1, "has no fsm.lua" },
  }
  for _, mistake in ipairs(mistakes) do
    it("rejects `" .. mistake[1] .. "` with one line", function()
      local code, text, complaint = run(mistake[1])
      assert.equal(mistake[2], code, complaint)
      assert.equal("", text)
      assert.matches(mistake[3], complaint, 1, true)
      assert.matches("^moonclave: [^\n]+\n$", complaint)
    end)
  end

  it("lists the faults", function()
    local text = expect.exit(0, run "sim --faults list")
    for _, name in ipairs { "crash", "partition", "disk_full", "clock_jump" } do
      assert.matches("%f[%w]" .. name .. "\n", text)
    end
  end)

  it("prints a summary, and no progress if its output is not a terminal", function()
    local code, text, complaint = run "sim examples/kv --seeds 6 --nodes 3 --jobs 2"
    assert.equal(0, code, complaint)
    assert.equal("", complaint)
    assert.matches(
      "^%d+ raft steps, %d+ requests; on each of 2 cores %d+ events/s; %d+ times real time\n",
      text
    )
    assert.matches(
      "\nsim: 6 seeds, 0 violations, [%d.]+ simulated hours, [%d.]+ s, %d+ events/s\n$",
      text
    )
  end)

  it("gives the same results with any number of processes #extra", function()
    local function steps(jobs)
      local _, output = run("sim examples/kv --seeds 5 --seed 40 --jobs " .. jobs)
      return output:match "^%d+ raft steps, %d+ requests"
    end
    local one = steps(1)
    assert.is_truthy(one)
    assert.equal(one, steps(3))
  end)

  it("can select faults, report the situations that occurred, and print JSON #extra", function()
    local _, text = run "sim examples/kv --seeds 12 --faults disk-full,one_way --situations"
    assert.matches("\n%s+full_disks%s+[1-9]", text)
    assert.matches("\n%s+pauses%s+0\n", text)
    _, text = run "sim examples/kv --seeds 4 --faults=-partition,-isolate_leader --situations"
    assert.matches("\n%s+partitions%s+0\n", text)
    local json = expect.exit(0, run "sim examples/kv --seeds 3 --json")
    assert.matches('^{.*"seeds":3,.*"violations":0}\n$', json)
  end)

  it("merges the line coverage of all processes, without changing the runs #extra", function()
    local path = os.tmpname()
    local function lcov(jobs)
      local text = expect.exit(
        0,
        run("sim examples/counter.lua --seeds 2 --jobs " .. jobs .. " --coverage " .. path)
      )
      local file <close> = assert(io.open(path))
      return file:read "a", text
    end
    local counts, text = lcov(2)
    assert.matches("^TN:\nSF:examples/counter.lua\n", counts)
    assert.equal(counts, (lcov(1)))
    os.remove(path)
    assert.matches("examples/counter.lua: %d+ of %d+ lines ran", text)
    assert.matches(
      text:match "\n(%d+ raft steps)",
      expect.exit(0, run "sim examples/counter.lua --seeds 2")
    )
  end)

  it("rejects an unwritable coverage file before it runs a seed", function()
    local code, text, complaint =
      run "sim examples/counter.lua --seeds 1 --coverage /none/lcov.info"
    assert.same({ 74, "" }, { code, text })
    assert.matches("--coverage: /none/lcov.info: ", complaint, 1, true)
  end)

  it("names a Lua error that guessed arguments may have caused, and passes", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      "return { commands = { put = function(state, args) state.key = args.key .. '!' end,\n"
        .. "never = function() error { code = 'no' } end } }"
    )
    local text = expect.exit(
      0,
      run(
        ("sim '%s' --seed 3 --replay 'nodes=1 clients=8 us=1500000 faults=none'"):format(folder)
      )
    )
    assert.matches(
      ": the command put fails in seed 3: fsm.lua:1: attempt to concatenate .*: declare them",
      text
    )
    assert.matches(
      ": every command never is rejected, (%d+) of %1: [%a ]+ %(no%)%. Its arguments are "
        .. "made up: write real ones in a sim.lua\n%d+ raft steps",
      text
    )
  end)

  it("runs only one seed if --seed is given alone", function()
    local _, text = run "sim examples/kv --seed 7"
    assert.matches("\nsim: 1 seed, 0 violations", text, 1, true)
  end)

  it("stops after --seeds although --minutes has time left #extra", function()
    local began = os.time()
    local text = expect.exit(0, run "sim examples/counter.lua --minutes 1 --seeds 5")
    assert.matches("sim: 5 seeds", text, 1, true)
    assert.is_true(os.time() - began < 60)
  end)
end)
