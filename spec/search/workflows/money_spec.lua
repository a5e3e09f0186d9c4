-- Runs the search of examples/orders, which checks the books of a payment service, on that app and
-- on variants of it. The search must also find the mistakes that are put into a copy.
local depth = require "support.depth"
local shell = require "support.shell"

-- A change lists a file, a text that occurs once in it, and a replacement, where %0 is that text.
-- Each variant and each mistake is a list of changes.

local function added_to_fsm(code) return { "fsm.lua", "\nreturn fsm", "\n" .. code .. "%0" } end

local MARKS = added_to_fsm [[
  local function mark(state, id, what)
    state.marks = state.marks or {}
    if state.marks[id] == what then error { code = "already_" .. what } end
    state.marks[id] = what
  end
  function fsm.commands.mark_paid(state, order) mark(state, order.id, "paid") end
  function fsm.commands.mark_refunded(state, order) mark(state, order.id, "refunded") end]]
-- The pauses stand for further work, during which the attempt can be interrupted.
local CHARGE_MARKS = {
  "api.lua",
  "  return payment\n",
  'require("moonclave.cluster").command("mark_paid", order) sleep(1000) %0',
}
local REFUND_MARKS = {
  "api.lua",
  "-- no result: outcome unknown",
  'require("moonclave.cluster").command("mark_refunded", charge.input) sleep(1000)',
}
local EXPECTS_ALREADY_PAID = added_to_fsm 'fsm.expected_errors = { "already_paid" }'
local REJECTS_401 = {
  "api.lua",
  "  if reply.status == 402",
  'if reply.status == 401 then error { code = "unauthorized" } end %0',
}
local CHARGE = 'flow:call("charge", order, { compensation = "refund" })'
local GIVES_UP = { "fsm.lua", '"refund"', "%0, attempts = 3, timeout_ms = 5000" }
local CHARGES_AGAIN = {
  "fsm.lua",
  CHARGE,
  [[nil
  local err
  payment, err = moonclave.try(function() return %0 end)
  if err and err.outcome_unknown then error(err) end
  payment = payment or %0]],
}

local VARIANTS = {
  { name = "the example" },
  { name = "commands in both actions", MARKS, CHARGE_MARKS, REFUND_MARKS },
  { name = "an expected rejection of a command", MARKS, CHARGE_MARKS, EXPECTS_ALREADY_PAID },
  { name = "giving up after a 401 or three attempts", REJECTS_401, GIVES_UP },
  { name = "a second charge if the first has had no effect", REJECTS_401, CHARGES_AGAIN },
}

local FORGETS_COMMANDS = { "moonclave/runner/action.lua", "result.from_cluster = true", "" }
local FORGETS_ATTEMPTS = { "moonclave/workflows/calls.lua", "call.attempt == 1 and ", "" }

-- `report` is a pattern for the search's error.
local MISTAKES = {
  {
    name = "modules that let a repeated command's rejection end a paid order",
    report = "%(already_paid%) has 1 charges",
    FORGETS_COMMANDS,
    FORGETS_ATTEMPTS,
    MARKS,
    CHARGE_MARKS,
    REFUND_MARKS,
  },
  {
    name = "modules that let the last attempt's rejection speak for the earlier ones",
    report = "%(unauthorized%) has 1 charges",
    FORGETS_ATTEMPTS,
    REJECTS_401,
  },
  {
    name = "modules that take a command's rejection for that of the action #deep",
    report = "%(already_paid%) has 1 charges",
    FORGETS_COMMANDS,
    MARKS,
    CHARGE_MARKS,
  },
  {
    name = "an app that repeats a charge whose outcome is unknown #deep",
    report = "%(done%) has 2 charges",
    REJECTS_401,
    CHARGES_AGAIN,
    { "fsm.lua", "err and err.outcome_unknown", "false" },
  },
  {
    name = "an app that sends each attempt of a refund under a new key #deep",
    report = "refunded more than once",
    {
      "api.lua",
      "{ key = charge.key }, call",
      "{ key = charge.key }, { key = call.key .. call.attempt }",
    },
  },
}

-- Returns a temporary copy of the example with these changes. If it `has_modules`, the copy has its
-- own modules, which can then be changed too.
local function copy_with(changes, has_modules)
  local copy = shell.folder()
  local folder = shell.quote(copy.path)
  shell.must("cp -r examples/orders/. %s", folder)
  if has_modules then shell.must("cp -r lua/moonclave/modules %s/moonclave", folder) end
  for _, change in ipairs(changes) do
    local path = copy.path .. "/" .. change[1]
    local text, found = shell.read(path):gsub(change[2]:gsub("%p", "%%%0"), change[3])
    assert.equal(1, found, change[2])
    shell.write(path, text)
  end
  return copy
end

-- Starts one seed of the search in a process, without busted, which takes long to load. Returns a
-- function that waits for the process, and returns its error, or nil if it has passed.
local function start(copy, seed)
  local command = 'eval "$(%s env)" && cd %s && FIRST=%d SEEDS=1 '
    .. "lua5.4 -e 'function it(_, test) test() end' spec/money_spec.lua 2>&1"
  local pipe = assert(io.popen(command:format(shell.program, shell.quote(copy.path), seed)))
  return function()
    local output = pipe:read "a"
    return not pipe:close() and output or nil
  end
end

describe("the search for lost money in examples/orders", function()
  it("runs as the README says", function()
    local command = 'eval "$(%s env)" && SEEDS=1 busted --lua=lua5.4 -C examples/orders'
    assert.matches("1 success / 0 failures / 0 errors", shell.must(command, shell.program))
  end)

  it("finds no loss in the app and its variants", function()
    local copies = {}
    finally(function()
      for _, copy in ipairs(copies) do
        copy.remove()
      end
    end)
    for i, variant in ipairs(VARIANTS) do
      copies[i] = copy_with(variant)
    end
    -- Each round gives every variant a seed of its own, so 400 rounds have 2,000 seeds.
    depth.each_seed(depth(1, 400), function(round)
      local waits, problems = {}, {}
      for i, copy in ipairs(copies) do
        waits[i] = start(copy, (round - 1) * #copies + i)
      end
      for i, wait in ipairs(waits) do
        local problem = wait()
        problems[#problems + 1] = problem and ("%s: %s"):format(VARIANTS[i].name, problem)
      end
      assert(not problems[1], table.concat(problems))
    end)
  end)

  for _, mistake in ipairs(MISTAKES) do
    it(("catches %s #plain"):format(mistake.name), function()
      local copy <close> = copy_with(mistake, true)
      local problem = "no seed has found the mistake"
      for seed = 1, 100 do
        problem = start(copy, seed)() or problem
        if problem:find(mistake.report) then break end
      end
      assert.matches(mistake.report, problem)
    end)
  end
end)
