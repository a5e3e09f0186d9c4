-- Runs the search of examples/orders, which checks the books of a payment service, on that app and
-- on variants of it. The search must also find the mistakes that are put into a copy.
--
-- MOONCLAVE_DEPTH=deep plays 2,000 seeds.
local depth = require "support.depth"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local sim = require "moonclave.sim"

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

-- Returns the change that catches a rejected charge, and runs `code` to handle it.
local function catching(code)
  local text = "moonclave.try(function() return %%0 end)\n  if not payment then %s end"
  return { "fsm.lua", CHARGE, text:format(code) }
end

local RETURNS_UNPAID = catching 'flow:command("release", { input = order }) return "unpaid"'
local USES_SECOND_PROVIDER = catching "payment = %0"
local TRIES_LATER = catching [[flow:command("release", { input = order })
    flow:sleep(5000)
    flow:restart(order, { compensations = "drop" })]]

local VARIANTS = {
  { name = "the example" },
  { name = "commands in both actions", MARKS, CHARGE_MARKS, REFUND_MARKS },
  { name = "an expected rejection of a command", MARKS, CHARGE_MARKS, EXPECTS_ALREADY_PAID },
  { name = "giving up after a 401 or three attempts", REJECTS_401, GIVES_UP },
  { name = "a second charge if the first has had no effect", REJECTS_401, CHARGES_AGAIN },
  { name = "an unpaid order after any rejection", REJECTS_401, RETURNS_UNPAID },
  { name = "a second charge after any rejection", REJECTS_401, USES_SECOND_PROVIDER },
  { name = "a restart after any rejection", REJECTS_401, TRIES_LATER },
}

local FORGETS_COMMANDS = { "moonclave/runner/action.lua", "result.from_cluster = true", "" }
local FORGETS_ATTEMPTS = { "moonclave/workflows/calls.lua", "call.attempt == 1 and ", "" }

-- `report` is a pattern for the search's error. With `release`, the app has that release's modules.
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
    name = "the modules of 1.0.0-rc2, which forget a caught rejection",
    report = "%(done%) has 1 charges",
    release = "1.0.0-rc2",
    REJECTS_401,
    RETURNS_UNPAID,
  },
  {
    name = "modules that forget a caught rejection at a restart #deep",
    report = "charges without a refund",
    {
      "moonclave/workflows/runs.lua",
      "kept_runs.note_unreversed(world, run, steps)\n    run =",
      "run =",
    },
    REJECTS_401,
    TRIES_LATER,
  },
  {
    name = "an app that expects a rejection, and repeats a charge whose outcome is unknown #deep",
    report = "%(done%) has 2 charges",
    REJECTS_401,
    USES_SECOND_PROVIDER,
    added_to_fsm 'fsm.expected_errors = { "unauthorized" }',
  },
  {
    name = "an app that credits a cancelled payout although its transfer was made",
    report = "the transfers and the balance add up",
    { "payouts.lua", ', { compensation = "record_transfer" }', "" },
  },
  {
    name = "an app that records the transfers in a compensation of flow:map #deep",
    report = "the transfers and the balance add up",
    { "payouts.lua", ', { compensation = "record_transfer" }', "" },
    { "payouts.lua", '"payout", payouts', '%0, { compensation = "record_transfer" }' },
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
    -- Each round gives every variant a seed of its own, so 250 rounds have 2,000 seeds.
    depth.each_seed(depth(1, 250), function(round)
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

  it("finds no loss if deploys switch between the modules of 1.0.0-rc2 and these", function()
    local old <close> = copy_with { REJECTS_401 }
    if not releases.pin_modules("1.0.0-rc2", old.path) then
      return pending "git lacks release 1.0.0-rc2; use a full clone"
    end
    local path = ("%q"):format(old.path)
    local copy <close> = copy_with {
      REJECTS_401,
      { "spec/money_spec.lua", 'app = "."', "app = " .. path },
      { "spec/money_spec.lua", "{ FAULTY_RELEASE,", "{ " .. path .. "," },
    }
    depth.each_seed(depth(2, 100), function(seed) assert.is_nil(start(copy, seed)()) end)
  end)

  for _, mistake in ipairs(MISTAKES) do
    it(("catches %s #plain"):format(mistake.name), function()
      local copy <close> = copy_with(mistake, not mistake.release)
      if mistake.release and not releases.pin_modules(mistake.release, copy.path) then
        return pending("git lacks release " .. mistake.release .. "; use a full clone")
      end
      local problem = "no seed has found the mistake"
      for seed = 1, 100 do
        problem = start(copy, seed)() or problem
        if problem:find(mistake.report) then break end
      end
      assert.matches(mistake.report, problem)
    end)
  end
end)

describe("a charge with an unknown outcome", function()
  it(
    "stays listed after a rollback to the modules of 1.0.0-rc2, which can dismiss it",
    function()
      local new <close> = copy_with { REJECTS_401, RETURNS_UNPAID }
      local old <close> = copy_with { REJECTS_401, RETURNS_UNPAID }
      if not releases.pin_modules("1.0.0-rc2", old.path) then
        return pending "git lacks release 1.0.0-rc2; use a full clone"
      end
      local responses = { { error = "connection reset" }, { status = 401 } }
      local function http() return table.remove(responses, 1) end
      local cluster <close> = sim.cluster { app = new.path, nodes = 1, http = http }
      assert(cluster:command("stock", { item = "tea", count = 1 }))
      assert(cluster:command("order", { id = "o", item = "tea", cents = 100 }))
      cluster:run(10)

      assert(cluster:deploy(old.path))
      assert.matches("may have had its effect", assert(cluster:failures "flows")[1].error)
      assert(cluster:deploy(new.path))
      assert.matches("charge %(key %x+%)", assert(cluster:failures "flows")[1].error)

      assert(cluster:deploy(old.path))
      assert(cluster:dismiss "flows")
      assert(cluster:deploy(new.path))
      assert.same({}, cluster:failures "flows")
    end
  )
end)
