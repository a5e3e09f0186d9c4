-- Streams of server-sent events stay open on all nodes while random writes, deploys, imports and
-- faults happen. Each event must be the result of boards/model.lua for a state that is not older
-- than that of the previous event. After each step, all streams must reach the newest result.
--
-- Nothing but the write may wake a stream. So the spec sends no request while it waits, reopens
-- only the streams that a node has to close, and ends each seed before the first keep-alive, at
-- which a node would ask for the result again.
--
-- A seed has about 200 writes. MOONCLAVE_DEPTH=10 plays 50 seeds.
local depth = require "support.depth"
local fsm = require "moonclave.fsmcore"
local merged = require "support.merged"
local model = require "search.sim.boards.model"
local names = require "moonclave.base.names"
local pack = require "moonclave.channel".pack
local randoms = require "moonclave.kit.sim.random"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = "spec/search/sim/boards"
local QUERIES = names.of(model.QUERIES)
local IS_PERSONAL = { mine = true, my_board = true }
local VALUES = 3 -- the number of boards, lanes and tags, and of the cards in a lane
-- These times are in virtual seconds.
local KEEP_ALIVE_S = 15 -- COMMENT_MS in src/node/server/live.c
local PLAY_S = 9 -- No step of a seed begins later.
local LATE_S = 2 -- A result that takes longer counts as lost.

local function count(run, what) run.counts[what] = (run.counts[what] or 0) + 1 end
local function newest(run) return run.states[#run.states] end
local function maybe(random, list) return list[random(#list + 1)] end

-- Lets a little time pass, so that the next action meets the live results at any of their stages.
local function pause(run) run.c:run(run.random() * run.random:choice { 0, 0.002, 0.01, 0.03 }) end

-- ---- streams ----

local function connect(run, stream)
  stream.deploys, stream.checked_bytes = run.deploys, 0
  stream.exchange = run.c:start_request {
    node = stream.node,
    path = "/v1/live",
    token = stream.user and stream.user .. "." .. stream.expires_ms or run.token,
    json = { { query = stream.query, arguments = { n = stream.n }, after = stream.tag } },
  }
end

local function random_subscriber(run, is_user)
  local random = run.random
  local query = random:choice(QUERIES)
  local has_argument = query ~= "mine" and (query ~= "optional" or random:boolean())
  return {
    query = query,
    n = has_argument and random(VALUES) or nil,
    user = (is_user or IS_PERSONAL[query]) and random:choice { "ann", "bob" } or nil,
    node = random:choice(run.c.names),
  }
end

-- Opens a stream. That of a user ends after `seconds`, when the sign-in expires.
local function subscribe(run, subscriber, seconds)
  local stream = {
    query = subscriber.query,
    n = subscriber.n,
    user = subscriber.user,
    node = subscriber.node,
    expires_ms = run.c:time() + math.floor(seconds * 1000),
    position = #run.states, -- the oldest state that its next event may show
  }
  table.insert(run.streams, stream)
  connect(run, stream)
end

local function fail(run, stream, problem)
  error(
    ("after %s at %.3f s, %s(%s) of %s on %s %s: it has %s, and the model %s"):format(
      run.step.name,
      run.c:now(),
      stream.query,
      stream.n,
      stream.user or "a token",
      stream.node,
      problem,
      stream.result,
      model.result(newest(run), stream)
    )
  )
end

local function result_of(event)
  local data, values = event:json(), {}
  if event.event == "failed" then return data.code end
  for i, row in ipairs(data) do
    values[i] = row.v
  end
  return "[" .. table.concat(values, " ") .. "]"
end

-- Checks the events that have arrived. No time passes.
local function read(run, stream)
  local response = stream.exchange.response
  for event in function() return response and response:next_event(0) end do
    stream.result = result_of(event)
    while stream.result ~= model.result(run.states[stream.position], stream) do
      stream.position = stream.position + 1
      if stream.position > #run.states then fail(run, stream, "has a wrong or older result") end
    end
    stream.tag = event.id:match "/(.*)"
    count(run, "events")
  end
  -- A node asks again after a timeout, which it reports in a comment.
  local comment = response and response.body:match("\n: ({.-})\n", stream.checked_bytes)
  if comment and not run.step.is_outage then fail(run, stream, "has got " .. comment) end
  stream.checked_bytes = response and #response.body or 0
  if not stream.exchange.is_closed then return end
  -- A deploy closes the streams of users, so that they sign in again.
  if not stream.user or stream.deploys == run.deploys then fail(run, stream, "was closed") end
  connect(run, stream)
end

local function await_streams(run)
  local deadline, wanted = run.c:now() + LATE_S, {}
  repeat
    local behind
    for i = #run.streams, 1, -1 do
      local stream = run.streams[i]
      if run.c:time() >= stream.expires_ms then
        table.remove(run.streams, i)
        count(run, "departures")
      else
        read(run, stream)
        wanted[stream] = wanted[stream] or model.result(newest(run), stream)
        if stream.result ~= wanted[stream] then behind = stream end
      end
    end
    if behind and run.c:now() > deadline then fail(run, behind, "was not woken") end
    if behind then run.c:run(0.005) end
  until not behind
end

-- ---- writes ----

-- Each row has a stamp of its own, so that results show which write they include.
local function random_row(run)
  run.stamp = run.stamp + 1
  local board = run.random:boolean(0.9) and run.random(VALUES) or nil
  return { id = run.random(VALUES), board = board, stamp = run.stamp }
end

local function random_card(run, lanes, tags)
  local random = run.random
  return merged(random_row(run), {
    lane = lanes[1] and random:choice(lanes).id or 1,
    tag = (maybe(random, tags) or {}).id,
    owner = maybe(random, { "ann", "ann", "Ann", "bob" }),
  })
end

local function random_call(run)
  local random, state = run.random, newest(run)
  local card, parents =
    random_card(run, state.lanes, state.tags), random:choice { "lanes", "tags" }
  local old = maybe(random, state.cards) or card
  local key, range =
    { lane = old.lane, id = old.id }, { from = card.id, to = card.id + random(0, 1) }
  return random:weighted {
    { weight = 16, call = { "put", "cards", card } },
    { weight = 8, call = { "put", parents, random_row(run) } },
    { weight = 4, call = { "update", "cards", key, { board = random(VALUES) } } },
    { weight = 2, call = { "update", "cards", key, { owner = card.owner or "bob" } } },
    { weight = 2, call = { "delete", "cards", key } },
    { weight = 1, call = { "delete", "cards", { lane = key.lane }, range } },
    { weight = 1, call = { "delete", "cards", "all", range } },
    { weight = 1, call = { "delete", parents, { id = card.id } } },
    { weight = 1, call = { "delete", parents, "all", range } },
    { weight = 1, call = { "fail" } },
  }.call
end

local function start_write(run, node)
  local calls = {}
  for i = 1, run.random:choice { 1, 1, 1, 2, 3 } do
    calls[i] = random_call(run)
  end
  return run.c:start_command("write", calls, { node = node or run.random:choice(run.c.names) })
end

-- Gives the model the commands that were applied, in the order of the log.
local function finish_writes(run, commands)
  local applied = {}
  for _, command in ipairs(commands) do
    run.c:wait(command)
    if command.index then table.insert(applied, command) end
  end
  table.sort(applied, function(a, b) return a.index < b.index end)
  for _, command in ipairs(applied) do
    local state = model.write(newest(run), command.arguments)
    if command.outcome == "ok" then assert.equal(state == nil, command.error ~= nil) end
    run.states[#run.states + 1] = state
    count(run, state and "writes" or "failed commands")
  end
end

-- ---- steps ----

local function write(run) finish_writes(run, { start_write(run) }) end

local function burst(run)
  local commands = {}
  for i = 1, run.random(2, 4) do
    commands[i] = start_write(run)
    pause(run)
  end
  finish_writes(run, commands)
end

local function arrive(run)
  local first = start_write(run)
  pause(run)
  subscribe(run, random_subscriber(run, true), run.random:choice { 0.1, 0.5, LATE_S + 1 })
  pause(run)
  finish_writes(run, { first, run.random:boolean() and start_write(run) or nil })
end

-- A user joins a result that a write has just outdated, and must not get the old value.
local function join(run)
  local before = newest(run)
  write(run)
  for _, stream in ipairs(run.streams) do
    if model.result(before, stream) ~= model.result(newest(run), stream) then
      run.c:disk_stall(stream.node, run.random() * 0.05)
      return subscribe(run, merged({ user = "ann" }, stream), 0.5)
    end
  end
end

local function stall_disk(run)
  run.c:disk_stall(run.random:choice(run.c.names), run.random() * 0.1)
  arrive(run)
end

-- A follower is cut off or has a full disk, and later gets several writes at once.
local function delay_follower(run)
  local c, leader = run.c, run.c:leader()
  local follower = leader == "n1" and "n2" or "n1"
  finish_writes(run, { start_write(run, leader) })
  if run.random:boolean() then
    c:isolate(follower)
  else
    c:disk_full(follower, 0.05)
  end
  for _ = 1, 3 do
    finish_writes(run, { start_write(run, leader) })
  end
  c:heal()
  c:settle()
end

local function files_of(variant)
  return {
    ["fsm.lua"] = shell.read(APP .. "/fsm.lua"):gsub("VARIANT = 1", "VARIANT = " .. variant),
    ["api.lua"] = shell.read(APP .. "/api.lua"),
  }
end

local function note_deploy(run, variant)
  run.previous_variant, run.deploys = newest(run).variant, run.deploys + 1
  table.insert(run.states, merged(newest(run), { variant = variant }))
end

local function deploy(run)
  local variant = (newest(run).variant + run.random(0, 1)) % 3 + 1
  write(run)
  assert(run.c:deploy(files_of(variant), { keep_data = true }))
  note_deploy(run, variant)
end

-- Two deploys must come first, because the simulator knows only the apps that c:deploy has sent.
local function roll_back(run)
  local box, bundle = run.c.box, fsm.bundle(files_of(run.previous_variant))
  write(run)
  assert(box:operate(box:leader(), { "deploy", { bundle = bundle, rollback = true } }))
  while not box:admin_done() do
    run.c:run(0.001)
  end
  assert.is_nil(box:admin_done().error)
  note_deploy(run, run.previous_variant)
end

-- Adds some cards, or replaces all of them under a lock, which must hide the states in between.
local function import(run)
  local c, state, replaces = run.c, newest(run), run.random:boolean()
  local function send(writes)
    local command = c:start_command("$import", pack(writes))
    assert(c:wait(command))
    pause(run)
    return command.index
  end
  local record = { name = "file", line = 1, tables = replaces and { cards = true } or nil }
  local id =
    send { { fence = 0, since = c:status(c:leader()).applied_index }, { unfinished = record } }
  if replaces then
    send { { table = "cards", range = "all" } }
    state = merged(state, { cards = {} })
  end
  for _ = 1, #state.lanes do
    local card = random_card(run, state.lanes, state.tags)
    send { { table = "cards", row = card } }
    state = model.write(state, { { "put", "cards", card } })
    if not replaces then table.insert(run.states, state) end
  end
  send { { finished = id } }
  table.insert(run.states, state)
end

-- The leader dies during a write. Its clients resume on any node, with the tags that they have.
local function kill_leader(run)
  local c, leader, command = run.c, run.c:leader(), start_write(run)
  pause(run)
  c:crash(leader)
  c:run(run.random() * 0.3)
  c:restart(leader)
  c:settle()
  finish_writes(run, { command })
  for _, stream in ipairs(run.streams) do
    if stream.node == leader then
      stream.node = run.random:choice(c.names)
      connect(run, stream)
    end
  end
end

local STEPS = {
  { weight = 120, name = "single writes", play = write },
  { weight = 30, name = "bursts", play = burst },
  { weight = 20, name = "arrivals", play = arrive },
  { weight = 15, name = "joined results", play = join },
  { weight = 5, name = "stalled disks", play = stall_disk },
}

-- These steps take turns, so that even a few seeds have all of them.
local RARE_EVERY = 20
local RARE_STEPS = {
  { name = "deploys", play = deploy },
  { name = "imports", play = import },
  { name = "deploys", play = deploy },
  { name = "killed leaders", play = kill_leader, is_outage = true },
  { name = "rollbacks", play = roll_back },
  { name = "delayed followers", play = delay_follower, is_outage = true },
}

local function play(seed, counts)
  local c <close> = sim.cluster { app = APP, seed = seed, secret = true }
  local run = {
    c = c,
    counts = counts,
    random = randoms.new(seed),
    token = c:token "read",
    states = { model.EMPTY },
    streams = {},
    stamp = 0,
    deploys = 0,
  }
  local began, steps = c:now(), 0
  -- With few streams, no neighbour does a stream's work, such as asking for a column to be watched.
  for _ = 1, seed % 2 == 1 and 36 or 4 do
    subscribe(run, random_subscriber(run), KEEP_ALIVE_S)
  end
  while c:now() < began + PLAY_S do
    local step = run.random:weighted(STEPS)
    steps = steps + 1
    if steps % RARE_EVERY == 0 then
      step = RARE_STEPS[(steps // RARE_EVERY - 1) % #RARE_STEPS + 1]
    end
    run.step = step
    step.play(run)
    await_streams(run)
    count(run, step.name)
    pause(run)
  end
  assert(c:now() < began + KEEP_ALIVE_S, "a keep-alive may have woken a stream: lower PLAY_S")
end

describe("open streams of live queries", function()
  it("match a model after each random write, deploy, import and failover", function()
    local counts = {}
    depth.each_seed(depth(2, 5), function(seed) play(seed, counts) end)
    if not depth.is_deep then return end
    for _, what in ipairs(names.of(counts)) do
      print(("    %7d %s"):format(counts[what], what))
    end
    for _, step in ipairs(RARE_STEPS) do
      assert(counts[step.name], "no seed has had " .. step.name)
    end
    assert(counts.departures and counts["failed commands"])
  end)
end)
