-- `make bench WHAT=indexes`: the processor time of commands that use indexes (README.md). Each
-- section compares two single nodes, which get the same batches of commands in turn.
local channel = require "moonclave.channel"
local connect = require "scripts.bench.support.batches"
local kit = require "scripts.bench.support.kit"
local systems = require "scripts.bench.support.systems"

local options = kit.options {
  { "against", "", "the program with which `plain` and `deleted` compare" },
  { "rounds", 9, "how often each figure is measured" },
}
local CUSTOMERS, BATCHES, BATCH_SIZE = kit.shrunk(1000), kit.shrunk(200), 32
local rows = { { "", "µs", "against µs", "ratio", "min to max", "goal" } }

local function rpc(method, arguments)
  return "\x94\0\0" .. channel.pack(method) .. channel.pack { arguments }
end

local function place(serial)
  local email = serial * 7919 % CUSTOMERS + 1 .. "@Example.com"
  return rpc("place", { email = email, ref = "r" .. serial })
end

local function add_card() return rpc("add", {}) end

-- Starts a node, which `group` closes. setup: { app, rows, program }.
local function start(group, name, setup)
  local c = systems.moonclave {
    nodes = 1,
    app = ("scripts/bench/apps/indexes/%s.lua"):format(setup.app),
    flags = kit.split(options.flags),
    program = setup.program,
  }
  table.insert(group, c)
  c.name, c.connection = name, connect(c:start())
  table.insert(group, c.connection)
  c.connection:exchange { rpc("fill", setup.rows) }
  return c
end

-- A SELECT waits until the rows are in the file, so the time includes that of writing them.
local function measure(c, request)
  local stop = kit.stopwatch(c)
  c.connection:send(BATCHES, BATCH_SIZE, request)
  c.connection:exchange { rpc("written", {}) }
  kit.settle(c)
  return { us = stop().n1 / (BATCHES * BATCH_SIZE) }
end

local function add_row(title, goal, results)
  local ratio, min, max = kit.median(results.this, "us", results.other)
  rows[#rows + 1] = {
    title,
    kit.median(results.this, "us"),
    kit.median(results.other, "us"),
    ratio,
    kit.number(min) .. " to " .. kit.number(max),
    "at most " .. goal,
  }
end

local function compare(title, goal, request, this, other)
  local group <close> = kit.group()
  local pair = { start(group, "this", this), start(group, "other", other) }
  local function round(c) return measure(c, request) end
  kit.alternate(pair, round, 1) -- This fills the caches.
  add_row(title, goal, kit.alternate(pair, round))
end

local BY_HAND = { app = "by_hand", rows = CUSTOMERS }

local function orders()
  local declared = { app = "declared", rows = CUSTOMERS }
  compare(
    "an order: declared indexes against tables kept by hand",
    1.1,
    place,
    declared,
    BY_HAND
  )
end

local function cards()
  local large = { app = "board", rows = kit.shrunk(20000) }
  local small = { app = "board", rows = kit.shrunk(200) }
  local title = ("a card: a board of %d against %d"):format(large.rows, small.rows)
  compare(title, 1.5, add_card, large, small)
end

local function plain()
  if options.against == "" then
    return kit.say "left out: name a program with --against=PATH"
  end
  local other = { app = "by_hand", rows = CUSTOMERS, program = options.against }
  compare("an order in plain tables: this program against the other", 1, place, BY_HAND, other)
end

-- Measures an index read that must pass deleted rows which the file still has.
local function deleted()
  if options.against == "" then
    return kit.say "left out: name a program with --against=PATH"
  end
  local group <close> = kit.group()
  local batches, size = 20, kit.shrunk(10000)
  local pair = {
    start(group, "this", { app = "deleted", rows = 0 }),
    start(group, "other", { app = "deleted", rows = 0, program = options.against }),
  }
  for _, c in ipairs(pair) do
    c.connection:send(batches, 1, function() return rpc("fill", size) end)
    c.connection:exchange { rpc("written", {}) }
    kit.settle(c)
  end
  for _, case in ipairs { { "ordered", 1 }, { "scattered", 1 }, { "scattered", 200 } } do
    local index, ranges = table.unpack(case)
    local results = kit.alternate(pair, function(c)
      local stop = kit.stopwatch(c)
      c.connection:exchange { rpc("read", { index = index, ranges = ranges }) }
      return { us = stop().n1 }
    end)
    local title = "the %s index after deleting %d rows (ranges: %d): against the other program"
    add_row(title:format(index, batches * size, ranges), 1, results)
  end
end

local sections =
  { { "orders", orders }, { "cards", cards }, { "plain", plain }, { "deleted", deleted } }

kit.main(sections, function()
  print(kit.machine())
  print(("Processor time per command. Medians of %d paired rounds."):format(options.rounds))
  kit.markdown(rows)
end)
