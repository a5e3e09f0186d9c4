-- Six contenders run `consul lock` again and again. Each critical section also takes a file lock
-- without waiting, so the kernel detects every overlap.
local cluster = require "support.cluster"
local shell = require "support.shell"
local testbed = require "testbed"

local CONSUL = shell.here .. "/build/consul/bin/consul"
local SECTION_S = { 0.1, 0.1, 0.3, 0.3, 1, 3 } -- by contender; the longest outlasts an election
local PARTITION_MS = 35000 -- longer than a session lasts without renewal
local LIMIT_MS = 120000

local SECTION = [[
exec 9>guard
if flock -n 9; then echo entered %d; else echo overlap; fi >>sections
exec sleep %s]]

testbed.run(function(bed)
  local proxies, errors = { bed:proxy(), bed:proxy() }, 0

  local function contend(i, going)
    local name = "contender" .. i
    while going() do
      local process = bed:spawn(name, {
        "SHELL=/bin/sh",
        "CONSUL_HTTP_ADDR=" .. proxies[i % 2 + 1].address,
        "CONSUL_HTTP_TOKEN=" .. bed:token(name),
        CONSUL,
        "lock",
        "jobs/nightly",
        SECTION:format(i, SECTION_S[i]),
      })
      while going() and not process.exited do
        cluster.sleep(50)
      end
      if going() and process.code ~= 0 then errors = errors + 1 end
      cluster.sleep(1000)
    end
  end

  local function count(text)
    return select(2, cluster.read_file(bed:path "sections"):gsub(text, ""))
  end

  local function check(fault)
    local wanted = count "entered" + #SECTION_S
    cluster.eventually("more sections after " .. fault, function()
      assert(count "overlap" == 0, "sections overlapped during " .. fault)
      return count "entered" >= wanted
    end, LIMIT_MS)
    print(
      ("%s: no overlap in %d sections so far; %d commands failed"):format(fault, wanted, errors)
    )
  end

  cluster.with_clients(#SECTION_S, contend, function()
    check "no fault"
    bed:routine_faults(check)
    bed:partition { [bed.cluster:leader()] = 1, [proxies[1]] = 1 }
    cluster.sleep(PARTITION_MS)
    check "the leader and three contenders are cut off"
    bed:heal()
    bed:partition { n1 = 1, [proxies[1]] = 1, n2 = 2, [proxies[2]] = 2 }
    cluster.sleep(PARTITION_MS)
    bed:heal()
    check "all nodes are cut off"
  end)
  for i in ipairs(SECTION_S) do
    assert(count("entered " .. i) > 0, "contender " .. i .. " never held the lock")
  end
end)
