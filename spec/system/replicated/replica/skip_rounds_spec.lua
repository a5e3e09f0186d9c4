-- Random rounds of `repair skip` on three real nodes. In each round a command blocks the log.
-- During the skip, one node may finish that command, and nodes may be cut off, killed or paused.
local blocked = require "support.faults.blocked"
local cluster = require "support.cluster"
local depth = require "support.depth"
local generator = require "support.generator"

-- The clusters run at the same time, because each round mostly waits for its entry to be named.
local CLUSTERS, ROUNDS = depth(2, 8), depth(2, 25)
local FAULTS_WITHIN_MS = 1200
local EXIT_CORRUPT = 70

-- Returns the faults of one round, as functions.
local function draw_faults(b, key, draw)
  local function node() return b.c.names[draw(3)] end
  local finishing, cut, killed, paused, lasts_ms = node(), node(), node(), node(), draw(4000)
  local all = {
    function() b:open_gate(key, finishing) end,
    function()
      b.network:cut(cut, cut)
      cluster.sleep(lasts_ms)
      b.network:heal()
    end,
    function() b.c:signal(killed, "sigkill") end,
    function()
      b.c:signal(paused, "sigstop")
      cluster.sleep(lasts_ms)
      b.c:signal(paused, "sigcont")
    end,
  }

  local faults = {}
  for _, fault in ipairs(all) do
    -- Half of the faults meet the first requests of the command.
    local delay_ms = draw(draw(2) == 1 and FAULTS_WITHIN_MS // 10 or FAULTS_WITHIN_MS)
    if draw(2) == 1 then
      faults[#faults + 1] = function()
        cluster.sleep(delay_ms)
        fault()
      end
    end
  end
  return faults
end

-- Repeats the command until it has an outcome, as an operator would. Returns true if the entry is
-- skipped, and false if a member has refused.
local function skip(b, index)
  return cluster.eventually("the skip has an outcome", function()
    local code, text = b:skip(index)
    return (code == 0 or text:find "refuses: ") and { code == 0 }, text
  end, 300000)[1]
end

local function play_round(b, key, draw)
  b:close_gate(key)
  local request = b:send("put", key)
  local index = b:await_named()

  local is_skipped, was_read
  local function read(number, going)
    while going() do
      local consistency = number <= 3 and "stale" or "linearizable"
      was_read = b:has(b.c.names[number % 3 + 1], key, consistency) or was_read
      cluster.sleep(100)
    end
  end
  local actions = draw_faults(b, key, draw)
  table.insert(actions, function() is_skipped = skip(b, index) end)

  local has
  cluster.with_clients(6, read, function()
    cluster.all(actions)
    b:open_gate(key)
    -- A node may have halted after two kills, or have been unreachable when the skip was refused.
    -- `health` then advises a restart.
    for _, name in ipairs(is_skipped and {} or b.c.names) do
      cluster.eventually(name .. " has applied the entry", function()
        local status = b:status(name)
        if status.halted_at == index then b.c:signal(name, "sigterm") end
        return (status.applied_index or 0) >= index
      end)
    end
    has = b:await_agreement(key)
  end)

  cluster.eventually("the client has a response", function() return request.is_over end)
  assert(has ~= is_skipped, "the command has reported a wrong outcome")
  assert(has or request.status ~= 200, "an acknowledged write is lost")
  assert(has or not was_read, "a skipped write was read")
  return is_skipped
end

describe("random rounds of `repair skip` #extra", function()
  cluster.it(
    "lose no acknowledged write, show no skipped one, and keep the hashes equal",
    function()
      local runs, counts = {}, { [true] = 0, [false] = 0 }
      for seed = 1, CLUSTERS do
        runs[seed] = function()
          local b <close>, draw = blocked.new(), generator(seed)
          b:supervise()
          for round = 1, ROUNDS do
            local ok, outcome = xpcall(play_round, debug.traceback, b, "k" .. round, draw)
            assert(ok, ("seed %d, round %d: %s"):format(seed, round, outcome))
            counts[outcome] = counts[outcome] + 1
          end
          for _, code in ipairs(b.exits) do
            assert(code ~= EXIT_CORRUPT, "a node has found that its state differs")
          end
        end
      end
      cluster.all(runs)

      if not depth.is_deep then return end
      print(("%d rounds were skipped, and %d refused"):format(counts[true], counts[false]))
      assert.is_true(counts[true] > 0 and counts[false] > 0)
    end
  )
end)
