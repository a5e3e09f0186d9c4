-- `moonclave sim` finds the bugs of apps, shrinks each to a few steps, and prints a command that
-- replays it. Each app here is the key-value example with one change.
local depth = require "support.depth"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local program = (os.getenv "MOONCLAVE_BUILD" or "build") .. "/moonclave"
local read = shell.read

local folders = {}

-- A folder with these files; those that are functions change the example's.
local function app(files)
  local folder = shell.must "mktemp -d":sub(1, -2)
  folders[#folders + 1] = folder
  for name, contents in pairs(files) do
    if type(contents) == "function" then
      local before = read("examples/kv/" .. name)
      local after = contents(before)
      assert(after ~= before, name .. " was not changed")
      contents = after
    end
    shell.write(folder .. "/" .. name, contents)
  end
  return folder
end

-- Exit code and all it printed.
local function run(arguments, environment)
  return shell.run(
    "env %s '%s' sim %s",
    table.concat(environment or {}, " "),
    program,
    arguments
  )
end

-- plain replacement, once
local function with(text, old, new)
  local from, to = text:find(old, 1, true)
  assert(from, "the example has no " .. old)
  return text:sub(1, from - 1) .. new .. text:sub(to + 1)
end

local example_sim = read "examples/kv/sim.lua"

-- The numbered lines of a schedule.
local function steps(text)
  local list = {}
  for line in (text:match "schedule:\n(.-)replay: " or ""):gmatch "[^\n]+" do
    if line:find "^%s*%d+%. " then list[#list + 1] = line end
  end
  return table.concat(list, "\n"), #list
end

-- Finds the invariant, and what it prints to replay finds it again, in the same place.
local function is_found(folder, invariant, lines_max, environment)
  -- It ends when nothing shrinks.
  local code, text = run(folder .. " --seeds 60 --shrink-seconds 3600", environment)
  assert.equal(1, code, text)
  assert.matches("seed %d+: " .. invariant .. " does not hold", text)
  local schedule, count = steps(text)
  assert.is_true(count >= 1 and count <= lines_max, text)
  local seed, replay =
    text:match "replay: %S+ sim [^\n]-%-%-seed (%d+) [^\n]-%-%-replay '([^']*)'"
  assert.is_truthy(replay, text)
  assert.matches(
    "sim: %d+ seeds?, 1 violation, [%d.]+ simulated hours, [%d.]+ s, %d+ events/s\n$",
    text
  )
  for _ = 1, 2 do
    local again, what =
      run(("%s --seed %s --replay '%s'"):format(folder, seed, replay), environment)
    assert.equal(1, again, what)
    assert.equal(schedule, (steps(what)))
    assert.matches(("seed %s: %s does not hold"):format(seed, invariant), what)
  end
  return text
end

teardown(function()
  for _, folder in ipairs(folders) do
    os.execute("rm -r " .. folder)
  end
end)

describe("moonclave sim", function()
  it("finds an app that computes a different value on each node", function()
    local folder = app {
      ["sim.lua"] = example_sim,
      ["fsm.lua"] = function(text)
        local put = "function fsm.commands.put(state, command, ctx)"
        return with(text, put, put .. " state.noise = tonumber(ctx.index .. '.00000')")
      end,
    }
    local text =
      is_found(folder, "state_agrees", 12, shim.wrong_strtod(folder .. "/strtod", "calls"))
    assert.matches("index %d+ is put {", text)
  end)

  it(
    "finds by the model an app that gives the same wrong answer on every node #extra",
    function()
      local folder = app {
        ["sim.lua"] = example_sim,
        ["fsm.lua"] = function(text)
          return with(
            text,
            "function fsm.commands.append(state, command, ctx)",
            [[
function fsm.commands.append(state, command, ctx)
  if #command.value == 3 then return { revision = ctx.index } end]]
          )
        end,
      }
      local text = is_found(folder, "model", 16)
      assert.matches('key "%a": the model gives another answer', text)
      assert.matches("append {", text, 1, true)
    end
  )

  it("finds an app that violates an invariant, and names the invariant #extra", function()
    local folder = app {
      ["sim.lua"] = example_sim,
      ["fsm.lua"] = function(text)
        return with(
          text,
          "state.items[key] = { value = value, revision = ctx.index }",
          "state.items[key] = { value = value, revision = #value > 3 and 1 or ctx.index }"
        )
      end,
    }
    assert.matches(
      "both have revision 1",
      is_found(folder, "app_invariant revisions", 16),
      1,
      true
    )
  end)

  it("keeps a fault in the shrunk schedule if the app's bug needs that fault #deep", function()
    -- Later terms are taken for another app's: without a fault there is no later term.
    local folder = app {
      ["sim.lua"] = example_sim,
      ["fsm.lua"] = function(text)
        return with(
          text,
          "function fsm.commands.put(state, command, ctx)",
          [[
function fsm.commands.put(state, command, ctx)
  state.first_term = state.first_term or ctx.term
  if ctx.term > state.first_term then return write(state, command.key, "late", ctx) end]]
        )
      end,
    }
    local text = is_found(folder, "model", 30)
    assert.matches('value="late"', text, 1, true)
    assert.matches("fault %d+: ", (steps(text)))
  end)

  it("reports the seed and the output of a run that aborts its process #extra", function()
    local folder = app {
      ["fsm.lua"] = read "examples/kv/fsm.lua",
      ["sim.lua"] = function(text)
        text = with(
          text,
          "return {\n  commands",
          [[
local deletes = 0
local function delete(random)
  deletes = deletes + 1
  if deletes == 5 then
    io.stderr:write "store.c:77: an assertion does not hold\n"
    os.exit(134)
  end
  return { key = random:key() }
end

return {
  commands]]
        )
        return with(
          text,
          "delete = function(random) return { key = random:key() } end",
          "delete = delete"
        )
      end,
    }
    local text = is_found(folder, "process_ended", 14)
    assert.matches(
      "the process ended with status 134:\n  store.c:77: an assertion does not hold",
      text,
      1,
      true
    )
    assert.matches("replay: ", text)
  end)

  it(
    "calls an app without a sim.lua with made-up arguments, and accepts its rejections",
    function()
      local folder = app { ["fsm.lua"] = read "examples/kv/fsm.lua" }
      local seeds = depth(2, 10)
      local code, text = run(folder .. " --seeds " .. seeds)
      assert.equal(0, code, text)
      assert.matches(("sim: %d seeds, 0 violations, "):format(seeds), text, 1, true)
      code, text = run("examples/counter.lua --seeds " .. seeds)
      assert.equal(0, code, text)
      local requests = math.tointeger(text:match "(%d+) requests")
      assert.is_true(requests > 100, text)
    end
  )

  it("finds replicas that disagree in an app without a sim.lua #extra", function()
    local folder = app {
      ["fsm.lua"] = "return { commands = { add = function(state, _, ctx) "
        .. "state.sum = tonumber(ctx.index .. '.00000') end } }",
    }
    is_found(folder, "state_agrees", 12, shim.wrong_strtod(folder .. "/strtod", "calls"))
  end)

  it("finds an index that disagrees with its table #extra", function()
    local folder = app {
      ["fsm.lua"] = [[return {
        sql = { tables = { t = { key = { "id" }, columns = { id = "integer", name = "string" },
          indexes = { by_name = { "name", ignore_case = true } } } } },
        commands = {
          add = function(_, _, ctx) ctx.sql.put("t", { id = ctx.index, name = "A" }) end,
        },
      }]],
    }
    local arguments = folder .. " --seeds 5 --shrink-seconds 1"
    assert.equal(0, run(arguments))
    local code, text = run(arguments, shim.wrong_collation(folder .. "/collation"))
    assert.equal(1, code, text)
    assert.matches("indexes_agree", text)
  end)

  it("rejects an app that keeps a variable outside the state, and names the line", function()
    local folder = app {
      ["fsm.lua"] = "local n = 0\nreturn { commands = { add = function() n = n + 1 end } }",
    }
    assert.matches("fsm.lua:2: 'n' is outside the state", (select(2, run(folder))))
  end)
end)

describe("a sim.lua", function()
  local fsm = read "examples/kv/fsm.lua"

  -- what is in it, what is said; the app's folder is cut from the text
  local mistakes = {
    { "return {\n  commands = {,\n}", "sim.lua:2: unexpected symbol near ','" },
    { "return 7", "sim.lua: it must return a table, it returned number" },
    { "return { comands = {} }", "sim.lua has no field comands: did you mean commands?" },
    {
      "return { commands = { putt = function() end } }",
      "sim.lua: commands.putt: the app has none of that name: did you mean put?",
    },
    {
      "return { commands = { put = 7 } }",
      "sim.lua: commands.put: must be a function, not number",
    },
    {
      "return { weights = { gett = 1 } }",
      "sim.lua.weights.gett: the app has none of that name: did you mean get?",
    },
    { "return { model = {} }", "sim.lua: the model has no step(state, operation)" },
    {
      "return { settings = { node = 3 } }",
      "sim.lua: settings has no field node: did you mean nodes?",
    },
    { "return { settings = { nodes = 9 } }", "sim.lua: settings.nodes: 1 to 7" },
    { "error 'at once'", "sim.lua:1: at once" },
    { "return { commands = {} }", "the app has no commands and no queries to call" },
  }

  for _, mistake in ipairs(mistakes) do
    it("is rejected with its file and line for this mistake: " .. mistake[2], function()
      local folder = app { ["fsm.lua"] = fsm, ["sim.lua"] = mistake[1] }
      local code, text = run(folder .. " --seeds 4")
      assert.equal(1, code, text)
      assert.matches("^moonclave: sim: ", text)
      assert.matches(mistake[2], text, 1, true)
      assert.is_nil(text:find "traceback")
    end)
  end

  it(
    "can require files of its folder, and keeps no data from one run to the next #extra",
    function()
      local folder = app {
        ["fsm.lua"] = fsm,
        ["shapes.lua"] = "return { key = function() return 'k' end }",
        ["sim.lua"] = [[
local shapes = require "shapes"
local asked = 0
return {
  commands = { put = function(random)
    asked = asked + 1
    return { key = shapes.key(), value = "v" .. asked .. random:string() .. math.random(1000000) }
  end },
  queries = { get = function() return { key = "k" } end },
}]],
      }
      local function hashes()
        local pipe = assert(
          io.popen(
            ([[lua5.4 -e 'local sim = require "moonclave.sim"
        for _, seed in ipairs { 1, 2, 1, 2 } do print(sim.run({ app = "%s", seed = seed }).trace_hash) end' 2>&1]]):format(
              folder
            )
          )
        )
        local list = {}
        for line in pipe:lines() do
          list[#list + 1] = line
        end
        pipe:close()
        return list
      end
      local list = hashes()
      assert.equal(4, #list)
      assert.same({ list[1], list[2] }, { list[3], list[4] })
      assert.not_equal(list[1], list[2])
      assert.same(list, hashes())
    end
  )

  it("shows a jump of the replicated time in the schedule of a failure #extra", function()
    local folder = app {
      ["fsm.lua"] = 'local fsm = require "moonclave.fsm" { version = 1 }\n'
        .. "function fsm.commands.touch(state, _, ctx) state.time = ctx.time end return fsm",
      ["sim.lua"] = "return { model = { step = function(_, operation)\n"
        .. "  return operation.unknown or operation.time < 2e12 end } }",
    }
    local code, text = run(folder .. " --shrink-seconds 0")
    assert.equal(1, code, text)
    assert.matches("clocks are set wrong, and ctx.time jumps to 2043%-11", text)
  end)
end)
