-- How the dry run of a deploy repeats recent commands, and which failures need --force.
local caches = require "moonclave.cli.rows.cache"
local commands = require "moonclave.cli.deploy.calls.commands"
local fsm = require "moonclave.fsmcore"
local limits = require "moonclave.cli.deploy.calls.sample"
local timers = require "moonclave.cli.deploy.calls.timers"

local APP = [[
local commands = {}
function commands.join(state, args)
  if not args.email:find "^%w+@example%.com$" or args.plan ~= "free" then error { code = "bad" } end
  if state[args.email] then error { code = "taken" } end
  --[=[ join ]=]
  state[args.email] = true
end
function commands.order(state, _, ctx)
  local id = ctx.new_id()
  state[id] = "open"
  return { id = id }
end
function commands.pay(state, args)
  if state[args.id] ~= "open" then error { code = "paid" } end
  --[=[ pay ]=]
  state[args.id] = "paid"
end
function commands.visit(state, page, ctx)
  --[=[ visit ]=]
  if not state[page] then --[=[ first visit ]=] end
  state[page] = (state[page] or 0) + 1
end
function commands.close(state)
  if state.is_closed then --[=[ closed ]=] error { code = "closed" } end
  state.is_closed = true
end
function commands.later(_, _, ctx) ctx.after(1000000, "ring") end
function commands.ring() --[=[ ring ]=] end
return { commands = commands }]]
local CRASH, REJECT = "error 'bug'", "error { code = 'no' }"
local LAST = { index = 100, term = 1, time = 100, seed = 1 }

-- Returns both versions, with the code of `before` and `after` at the marks that are their keys,
-- in the state after some traffic. Also returns that traffic.
local function machines(before, after)
  local function source(code)
    return (APP:gsub("%-%-%[=%[ (.-) %]=%]", function(mark) return code[mark] or "" end))
  end
  local list, calls = {}, nil
  for i, code in ipairs { before, after } do
    local machine, index = fsm.new(), 1
    local function entry(at) return { index = at, term = 1, time = at, seed = at } end
    local function bundle(text) return fsm.bundle { ["fsm.lua"] = text } end
    local function send(name, arguments)
      index = index + 1
      calls[#calls + 1] =
        { name = name, arguments = arguments, entry = entry(LAST.index + index) }
      return select(2, machine:apply(entry(index), name, arguments))
    end
    calls = {}
    assert.equal("ok", (machine:load(bundle(source {}), nil, entry(1))))
    for _, name in ipairs { "ann", "bob" } do
      send("join", { email = name .. "@example.com", plan = "free" })
      send("pay", send "order")
      send("visit", name)
    end
    send "close"
    send "later"
    assert.equal("ok", (machine:upgrade(bundle(source(code)), entry(LAST.index))))
    list[i] = machine
  end
  return list[1], list[2], calls
end

-- Returns the findings as text, the names of those that need --force, and the untested commands.
local function try(before, after)
  local old, new, calls = machines(before, after)
  local result = commands.try(calls, {
    old = old,
    new = new,
    cache = caches.new(),
    mask = require "moonclave.cli.deploy.report.mask".OFF,
  })
  local findings, blocking = {}, {}
  for i, one in ipairs(result.findings) do
    findings[i] = ("%s %s %d/%d"):format(one.name, one.kind, one.count, one.tried)
  end
  for i, one in ipairs(commands.blocking(result)) do
    blocking[i] = one.name
  end
  return {
    table.concat(findings, ", "),
    table.concat(blocking, " "),
    table.concat(result.untested, " "),
  }
end

describe("the dry run of a deploy", function()
  local total_s = limits.TOTAL_S
  lazy_setup(function() limits.TOTAL_S = math.huge end)
  lazy_teardown(function() limits.TOTAL_S = total_s end)

  it(
    "names the commands that were not called, or never got past a check",
    function() assert.same({ "", "", "close ring" }, try({}, {})) end
  )

  it(
    "finds a crash behind a check for duplicates, with arguments of a valid format",
    function()
      assert.same({ "join breaks 2/2", "join", "close join ring" }, try({}, { join = CRASH }))
    end
  )

  it(
    "finds a crash in a command that needs the id which another has returned",
    function()
      assert.same({ "pay breaks 2/2", "pay", "close pay ring" }, try({}, { pay = CRASH }))
    end
  )

  it(
    "finds a crash in the branch that creates an item, although updates succeed",
    function()
      assert.same(
        { "visit breaks 1/2", "visit", "close ring" },
        try({}, { ["first visit"] = CRASH })
      )
    end
  )

  it("objects to a new rejection only if the command never succeeds", function()
    assert.same(
      { "visit rejects 2/2", "visit", "close ring visit" },
      try({}, { visit = REJECT })
    )
    local some = { visit = "if page == 'ann' then " .. REJECT .. " end" }
    assert.same({ "visit rejects 1/2", "", "close ring" }, try({}, some))
  end)

  it("only reports a new rejection of made-up arguments", function()
    local stricter = { join = "if not args.email:find '^ann@' then " .. REJECT .. " end" }
    assert.same({ "join rejects 2/2", "", "close join ring" }, try({}, stricter))
  end)

  it(
    "only reports a crash where the running version crashes too, or rejects the call",
    function()
      local both = { visit = "assert(page ~= 'ann')" }
      assert.same({ "visit fails_in_both 1/2", "", "close ring" }, try(both, both))
      assert.same(
        { "close fails_for_rejection 1/1", "", "close ring" },
        try({}, { closed = CRASH })
      )
    end
  )

  it("objects to a failing timer only if the running version succeeds with it", function()
    for before, is_allowed in pairs { [""] = false, [CRASH] = true, [REJECT] = true } do
      local old, new = machines({ ring = before }, { ring = CRASH })
      local failing = timers.try(old, new, LAST, caches.new()).failing[1]
      assert.same({ "ring", is_allowed }, { failing.name, failing.is_allowed })
    end
  end)

  it("lists a timer as skipped if a command has cancelled it, and has set no other", function()
    local cancels = { visit = "ctx.cancel(page)" }
    local old, new = machines(cancels, cancels)
    local chosen = timers.choose(old, new)
    assert.equal("ok", (new:apply(LAST, "visit", chosen.earliest[1].id)))
    local found = timers.try(old, new, LAST, caches.new(), chosen)
    assert.same({ 1, 0 }, { found.after, found.tried })
    assert.same(
      { { name = "ring", count = 1, why = "cancelled by a command that was tried" } },
      found.skipped
    )
  end)
end)
