-- `make bench WHAT=archive`: puts on three nodes with `backup --follow`, beside three nodes without
-- it (README.md). The lag is the time from a commit that the leader shows until the archiver has
-- told it that the entry is stored.
local cluster = require "support.cluster"
local kit = require "scripts.bench.kit"
local native = require "native.bench"
local systems = require "scripts.bench.systems"

local options = kit.options {
  { "rounds", 9, "how often each figure is measured" },
  {
    "archive",
    "",
    "a folder on another disk for the archive; by default it shares the nodes' disk",
  },
}
local KEYS, SIZE, SECONDS = kit.shrunk(10000), 256, 2 * options.seconds
local rows = {
  {
    "",
    "without, per second",
    "with, per second",
    "ratio (target: 0.95)",
    "min to max",
    "ratio of the nodes' processor time",
    "archiver's share of that time",
    "longest lag, s (target: 2)",
    "entries replayed per second",
  },
}

local function start(name)
  local c = systems.moonclave { flags = kit.split(options.flags) }
  c.name, c.title = name, name .. " an archive"
  return c
end

local function indexes(c)
  local text = c:http(c:leader(), "GET", "/metrics").body
  return tonumber(text:match "\nmoonclave_commit_index (%d+)"),
    tonumber(text:match "\nmoonclave_archive_index (%d+)")
end

local function wait_for_archive(c)
  local committed = indexes(c)
  cluster.eventually(
    "the archive is complete",
    function() return select(2, indexes(c)) >= committed end
  )
end

-- The load comes from another process here, so that this one can watch.
local function longest_lag(c, address, work)
  local load = cluster.process(cluster.program, {
    "bench",
    address,
    "--size=" .. SIZE,
    "--keys=" .. KEYS,
    "--reads=0",
    "--clients=" .. work.clients,
    "--pipeline=" .. (work.pipeline or 1),
    "--seconds=" .. math.ceil(5 * SECONDS),
  })
  local waiting, longest = {}, 0
  repeat
    local asked, committed, archived = kit.now(), indexes(c)
    if not load.exited then waiting[#waiting + 1] = { index = committed, at = asked } end
    while waiting[1] and waiting[1].index <= archived do
      longest = math.max(longest, kit.now() - table.remove(waiting, 1).at)
    end
    assert(not waiting[1] or asked - waiting[1].at < 60, "the archive does not catch up")
    cluster.sleep(50)
  until load.exited and not waiting[1]
  kit.output(load)
  return longest
end

local function replay_rate(place)
  local function seconds_until(to)
    local began = kit.now()
    kit.output(
      cluster.process(cluster.program, { "restore", place, "--verify", "--to=" .. to })
    )
    return kit.now() - began
  end
  -- It fails for a gap.
  local text = kit.output(cluster.process(cluster.program, { "restore", place, "--verify" }))
  local first, last = text:match "restores  index (%d+) .- to index (%d+)"
  -- These come before the second snapshot.
  last = math.min(tonumber(last), tonumber(first) + 1000000)
  return (last - tonumber(first)) / seconds_until(last)
end

local function section(name, title, work)
  work.keys, work.size, work.seconds = KEYS, SIZE, SECONDS
  return {
    name,
    function()
      local without <close> = start "without"
      local with <close> = start "with"
      for _, c in ipairs { without, with } do
        kit.fill(c:start(), KEYS, SIZE)
      end
      local place = options.archive == "" and with.folder .. "/archive"
        or options.archive .. "/" .. name .. os.time()
      local address = ("--addr=%s,%s,%s"):format(
        with:address "n1",
        with:address "n2",
        with:address "n3"
      )
      local archiver =
        cluster.process(cluster.program, { "backup", "--follow", place, address })
      local _ <close> = setmetatable({}, {
        __close = function()
          cluster.signal(archiver, "sigkill")
          cluster.wait(archiver)
          cluster.remove(place)
        end,
      })
      wait_for_archive(with)
      local began_s, began_index = native.processor_seconds(archiver.pid), indexes(with)
      local results = kit.alternate({ without, with }, function(c)
        local result = kit.measure(c, work)
        wait_for_archive(with)
        return result
      end)
      local archiver_us = (native.processor_seconds(archiver.pid) - began_s)
        * 1e6
        / (indexes(with) - began_index)
      local ratio, min, max = kit.median(results.with, "rate", results.without)
      local lag = longest_lag(with, address, work)
      cluster.signal(archiver, "sigterm")
      kit.output(archiver)
      rows[#rows + 1] = {
        title,
        kit.median(results.without, "rate"),
        kit.median(results.with, "rate"),
        ratio,
        kit.number(min) .. " to " .. kit.number(max),
        kit.median(results.with, "server_us", results.without),
        archiver_us / kit.median(results.without, "server_us"),
        lag,
        replay_rate(place),
      }
    end,
  }
end

kit.main({
  section("one", "puts, 1 client", { clients = 1 }),
  section("puts", "puts, 64 clients", { clients = 64 }),
  section("pipelined", "puts, 64 clients, 16 deep", { clients = 64, pipeline = 16 }),
}, function()
  print(("%s. Medians of %d rounds of %g s."):format(kit.machine(), options.rounds, SECONDS))
  kit.markdown(rows)
end)
