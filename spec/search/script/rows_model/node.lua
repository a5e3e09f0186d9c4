-- A state machine and a real SQL file, connected as node/host/sql/tables.c connects them. The
-- writer lags at random and may commit during a command, and lookups time out on the event loop.
local fsm = require "native.machine"
local sql_file = require "native.sql_file"

local random = math.random
local Node = {}
Node.__index = Node

function Node:__close() local _ <close> = self.file end

function Node:count(what, amount) self.counts[what] = (self.counts[what] or 0) + (amount or 1) end

function Node:write(index, copy)
  if index <= self.written and not copy then return end
  local bytes = table.concat(self.batches, "", self.written + 1, index)
  self.written = assert(self.file:run("write", { index = index, bytes = bytes, copy = copy }))
end

function Node:lag()
  if self.applied <= self.written or random(self.pace) > 1 then return end
  self:write(random(self.written + 1, self.applied))
  return true
end

function Node:follow()
  self.machine:follow_file(self.applied, self.base, function(is_in_background, keys_only)
    if not is_in_background and random(30) == 1 then return nil end
    if is_in_background then self:write(self.base) end
    if self:lag() then self:count "overtaken" end
    self:count(self.written > self.applied and "replayed" or "lookups")
    if keys_only then self:count "keys_only" end
    return self.file
  end)
end

---Calls step(machine), which applies the next entry and checks it. A restart calls it again.
function Node:apply(step)
  local steps_max = random(10) == 1 and random(30000) or 1 << 40
  self:count("interrupted", self.machine:set_run_limits(steps_max))
  step(self.machine)
  self.applied = self.applied + 1
  self.log[self.applied], self.batches[self.applied] = step, self.machine:batch(self.applied)
  self:lag()
  if random(2) == 1 then
    self.base = math.max(self.base, math.min(self.written, self.applied))
  end
  if random(500) == 1 then self.base = self.applied end -- as when too much is unwritten
  if random(150) == 1 then self.pace = 1 << random(0, 11) end
  self:follow()
end

function Node:take_snapshot(bundle, entry)
  self:write(self.applied)
  self.snapshot = { bundle = bundle, entry = entry, hash = self.machine:snapshot_begin() }
  self.snapshot.bytes = self.machine:snapshot_step(1 << 30)
  self.machine:snapshot_end()
end

function Node:open()
  self:__close()
  self.file = sql_file.new(self.folder)
  self.written = assert(self.file:run "open")
end

function Node:restart()
  local snapshot = self.snapshot
  self:open()
  self.machine, self.applied, self.base = fsm.new(), snapshot.entry.index, snapshot.entry.index
  assert(self.machine:restore_begin(snapshot.bundle, snapshot.entry) == "ok")
  assert(self.machine:restore_feed(snapshot.bytes) == "ok")
  assert(self.machine:restore_finish(snapshot.entry, snapshot.hash) == "ok")
  self.machine:set_run_limits(1 << 40)
  self:follow()
  for index = self.applied + 1, #self.log do
    self:apply(self.log[index])
  end
  self:count "restarts"
end

---Discards the file, and adopts a copy that has more entries.
function Node:replace_file()
  self:write(random(self.written, self.applied), 1)
  local frozen <close> = assert(io.open(self.folder .. "/tables.db", "rb"))
  local bytes = assert(self.file:run("read", { copy = 1, size = frozen:seek "end" }))
  assert(self.file:run "discard")
  assert(self.file:run("receive", { bytes = bytes }))
  assert(self.file:run("check", { index = self.written, size = #bytes }))
  assert(self.file:run "adopt" == self.written)
  self:count "copies"
end

---Returns a node whose machine has loaded the app in entry 1. It adds what happens to `counts`.
return function(folder, machine, counts)
  local node = setmetatable({ folder = folder, machine = machine, counts = counts }, Node)
  node.applied, node.base, node.pace, node.log, node.batches = 0, 0, 20, {}, {}
  node:open()
  node:apply(function() end)
  return node
end
