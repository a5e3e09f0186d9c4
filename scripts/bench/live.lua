-- `make bench WHAT=live`: live queries beside etcd's watches and Redis' publish/subscribe
-- (README.md).
local cluster = require "support.cluster"
local kit = require "scripts.bench.kit"
local listen = require "scripts.bench.listeners"
local systems = require "scripts.bench.systems"
local uv = require "luv"

local options = kit.options {
  { "rounds", 3, "how often each figure is measured" },
  { "without", "", "leave these out: etcd,redis" },
}
local COUNTS = { kit.shrunk(100), kit.shrunk(1000) }
local delays = {
  {
    "listeners",
    "keys",
    "ms between writes",
    "system",
    "p50 ms",
    "p99 ms",
    "p99 / etcd's",
    "with the commit: p50 ms",
    "p99 ms",
    "p99 / etcd's",
  },
}
local rates = { { "listeners", "system", "writes/s", "of those without listeners" } }

local function key_of(i, keys) return ("kv:k%08x"):format(i % keys) end

local function wishes_of(c, count, keys)
  local wishes, names = {}, options.leader and { c:leader() } or c.names
  for i = 1, count do
    wishes[i] = { c.listen(c.nodes[names[i % #names + 1]], key_of(i, keys)) }
  end
  return wishes
end

local function with_systems(body)
  local group <close> = setmetatable({}, {
    __close = function(all)
      for _, c in ipairs(all) do
        c:close()
      end
    end,
  })
  for _, name in ipairs { "moonclave", "etcd", "redis" } do
    if not options.without:find(name) then
      local c = systems[name] { flags = kit.split(options.flags), publish = true }
      c.name, c.title, group[#group + 1] = name, name, c
      c:start()
    end
  end
  body(group)
end

-- ---- from a write to its receipt ----

-- Each write counts once for each listener of its key, until that listener has this value or a
-- newer one. A write is known to be committed from its acknowledgement or its first receipt,
-- whichever comes first.
local function delay(c, count, keys, gap_ms)
  local sent, committed, due, samples, whole, ready = {}, {}, {}, {}, {}, false
  local listeners <close> = listen(wishes_of(c, count, keys), function() ready = true end, true)
  local function heard(i, number, now)
    for write = due[i] or (i - 1) % keys + 1, number, keys do
      committed[write], due[i] = math.min(committed[write] or now, now), write + keys
      samples[#samples + 1], whole[#whole + 1] =
        (now - committed[write]) / 1e6, (now - sent[write]) / 1e6
    end
  end
  cluster.eventually("all listen", function() return ready end)
  local writer = uv.new_tcp()
  local port = c.nodes[c:leader()].port
  assert(not cluster.await(function(done) writer:connect("127.0.0.1", port, done) end))
  writer:nodelay(true)
  local acknowledged = -1 -- the warm-up is write 0
  writer:read_start(function(_, bytes)
    for _ in bytes:gmatch(c.acknowledgement) do
      acknowledged = acknowledged + 1
      committed[acknowledged] = committed[acknowledged] or uv.hrtime()
    end
  end)
  writer:write((c.greeting or "") .. c.requests("warmup", "", 0))
  kit.settle(c)
  collectgarbage()
  collectgarbage "stop"
  for write = 1, math.ceil(options.seconds * 1000 / gap_ms) do
    local request = c.requests(key_of(write, keys), ("<#%06d>"):format(write), write)
    sent[write] = uv.hrtime()
    writer:write(request)
    cluster.sleep(gap_ms)
  end
  kit.settle(c) -- parsing would delay the last receipts
  collectgarbage "restart"
  cluster.eventually("all writes are received", function()
    listeners:parse(heard)
    return #samples == #sent * count // keys
  end)
  cluster.eventually(
    "all writes are acknowledged",
    function() return acknowledged == #sent, acknowledged end
  )
  writer:close()
  table.sort(samples)
  table.sort(whole)
  local p50, p99 = math.ceil(#samples * 0.5), math.ceil(#samples * 0.99)
  return {
    p50 = samples[p50],
    p99 = samples[p99],
    whole_p50 = whole[p50],
    whole_p99 = whole[p99],
  }
end

local function section(cases)
  return function()
    with_systems(function(group)
      for _, case in ipairs(cases) do
        local results = kit.alternate(group, function(c)
          local result = delay(c, table.unpack(case))
          kit.settle(c)
          return result
        end)
        for _, c in ipairs(group) do
          local own = results[c.name]
          delays[#delays + 1] = {
            case[1],
            case[2],
            case[3],
            c.name,
            kit.median(own, "p50"),
            kit.median(own, "p99"),
            results.etcd and kit.median(own, "p99", results.etcd) or "",
            kit.median(own, "whole_p50"),
            kit.median(own, "whole_p99"),
            results.etcd and kit.median(own, "whole_p99", results.etcd) or "",
          }
        end
      end
    end)
  end
end

-- ---- the writes that remain ----

-- The load blocks this process, so another one listens.
local function rate(c, count)
  local lines, script = {}, c.folder .. "/listen.lua"
  for i, wish in ipairs(wishes_of(c, count, count)) do
    lines[i] = ("{%d,%q,%q},"):format(table.unpack(wish))
  end
  cluster.write_file(
    script,
    ([[require "scripts.bench.listeners"({%s}, function() io.stderr:write "ready" end)
    require "luv".run()]]):format(table.concat(lines))
  )
  os.remove(script .. ".log")
  local process = cluster.process(uv.exepath(), { script }, { log = script .. ".log" })
  local _ <close> = setmetatable({}, {
    __close = function()
      cluster.signal(process, "sigkill")
      cluster.wait(process)
    end,
  })
  cluster.eventually(
    "all listen",
    function() return cluster.read_file(process.log) == "ready" end
  )
  local result =
    kit.measure(c, { clients = 64, keys = count > 0 and count or COUNTS[2], size = 16 })
  assert(count == 0 or not process.exited, cluster.read_file(process.log))
  return result
end

local function writes()
  with_systems(function(group)
    local alone
    for _, count in ipairs { 0, table.unpack(COUNTS) } do
      local results = kit.alternate(group, function(c) return rate(c, count) end)
      alone = alone or results
      for _, c in ipairs(group) do
        local own = results[c.name]
        rates[#rates + 1] =
          { count, c.name, kit.median(own, "rate"), (kit.median(own, "rate", alone[c.name])) }
      end
    end
  end)
end

local FEW, MANY = table.unpack(COUNTS)
kit.main({
  { "delay", section { { FEW, 1, 30 }, { MANY, 1, 30 }, { FEW, FEW, 2 }, { MANY, MANY, 2 } } },
  { "hot", section { { FEW, 1, 10 }, { MANY, 1, 10 } } },
  { "writes", writes },
}, function()
  print(kit.machine() .. ".")
  kit.markdown(delays)
  kit.markdown(rates)
end)
