-- Helpers for random runs of cores: a network that loses, duplicates and reorders messages, and
-- slow disks. All randomness comes from math.random, so the seed determines a run.
local M = {}

function M.chance(percent) return math.random() * 100 < percent end -- also of a fraction of one
local chance = M.chance

-- Delivers queued messages in random order. `late` percent are delayed, `lost` percent of the rest
-- are dropped, and `twice` percent of the rest are duplicated.
function M.shuffle_network(c, late, lost, twice)
  local messages = c.messages
  c.messages = {}
  for i = #messages, 2, -1 do
    local j = math.random(i)
    messages[i], messages[j] = messages[j], messages[i]
  end
  for _, message in ipairs(messages) do
    if chance(late) then
      c.messages[#c.messages + 1] = message
    elseif chance(100 - lost) then
      if chance(twice) then c.messages[#c.messages + 1] = message end
      if c[message.to].core then
        local code, text = c[message.to]:receive(message)
        assert(code == "ok", text)
      end
    end
  end
end

-- Completes some pending writes, or rejects them (`rejected` percent). Also answers some log reads
-- and applies some entries.
function M.disk_work(server, rejected)
  if #server.writes > 0 and chance(60) then
    if chance(rejected) then
      server:reject()
    else
      server:persist(math.random(#server.writes))
    end
  end
  while #server.log_reads > 0 and chance(80) do
    server:answer_log_read()
  end
  if server.apply_due and chance(70) then
    server.apply_due = false
    server:event { type = "applied", index = server.applied }
  end
end

-- Fires the server's timer if it is due. At random, a leader proposes and reads, and a connection
-- breaks.
function M.core_work(c, server)
  if server.deadline_us and server.deadline_us <= c.now_us then server:timer() end
  if server:role() == "leader" and chance(30) then
    c.proposed = c.proposed + 1
    server:propose("command " .. c.proposed, "and another")
    server:read(c.proposed)
  end
  if chance(1) then server:unreachable(c.servers[math.random(#c.servers)].id) end
end

-- The faults end: the network heals, every server runs, and `us` pass. Returns the leader, which
-- there must be.
function M.recover(c, us)
  c:heal()
  for _, server in ipairs(c.servers) do
    if not server.core then server:start() end
  end
  c:advance(us)
  return (assert(c:leader(), "no leader in the end"))
end

-- Checks Log Matching (§5.3) by the hash chain: logs with equal terms at an index are equal up to
-- there. A log's base and a snapshot's end count as entries without a payload, and compacted
-- entries have no chain.
function M.logs_match(c)
  for _, one in ipairs(c.servers) do
    for _, other in ipairs(c.servers) do
      local agreed = false
      for index = math.min(#one.disk.log, #other.disk.log), 1, -1 do
        local a, b = one.disk.log[index], other.disk.log[index]
        if a.chain and b.chain then
          if a.term == b.term then agreed = true end
          assert(
            not agreed or a.chain == b.chain,
            ("logs of %s and %s differ at %d"):format(one.id, other.id, index)
          )
        end
      end
    end
  end
end

return M
