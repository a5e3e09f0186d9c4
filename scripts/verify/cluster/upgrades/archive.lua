-- One archive, which the archivers of two releases write in turn. Backups that are taken along the
-- way show what the archive must restore.
local assert = require "luassert"
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave_client.json"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"

local M = {}
local Archive = {}
Archive.__index = Archive

local function run(release, ...)
  return expect.exit(0, cluster.execute(release.program, { ... }))
end

-- The output also has a warning if an import was unfinished at that moment.
local function verify(release, path)
  return json.decode(run(release, "restore", "--verify", path, "--json"):match "{.*}")
end

local function export(release, backup)
  run(release, "export", backup .. ".jsonl", "--backup", backup)
  local text = shell.read(backup .. ".jsonl")
  os.remove(backup .. ".jsonl")
  return text
end

---Returns an empty archive in the folder `name`, still without an archiver.
function M.new(service, name)
  local path = service.cluster.folder .. "/" .. name
  return setmetatable({ service = service, path = path, moments = {} }, Archive)
end

---Kills the archiver, and starts that of a release. Returns when the archive has begun.
function Archive:follow(release)
  self.service:kill_archiver()
  self.service:start_archiver(release.program, self.path)
  self.service:await(
    "the archive has a snapshot",
    function() return shell.run("ls %s/[0-9]*.backup", shell.quote(self.path)) == 0 end
  )
end

---Takes a backup with a release, and waits until the archive has that moment.
function Archive:mark(release)
  local backup = ("%s-%d.backup"):format(self.path, #self.moments + 1)
  self.service:must(release.program, "backup", backup)
  local moment = verify(release, backup)
  moment.backup, moment.waiting = backup, { table.unpack(self.service.load.waiting) }
  table.insert(self.moments, moment)

  cluster.eventually("the archive has index " .. moment.index, function()
    local log = shell.read(self.service.archiver.log)
    assert(not self.service.archiver.exited, log)
    return self.service:status(self.service.cluster:leader()).archive.index >= moment.index, log
  end)
end

-- Restores a moment into a new cluster, in which the workflows that were open must finish.
local function resume(archive, release, moment)
  local service <close> = services.new(release.program, { nodes = 1 })
  service.calls = archive.service.calls -- The archive has the idempotency keys of those calls.
  service.cluster:start()
  local words = { "restore", archive.path, "--to=" .. moment.index, "--yes" }
  if release.level >= 7 then table.insert(words, "--release") end -- Earlier ones have no hold.
  service:must(release.program, table.unpack(words))

  local before = service:call("query/state").counts
  assert.equal(before.changes, service:call("query/rows")[1].count)
  for _, id in ipairs(moment.waiting) do
    service:call("command/flows.signal", { id = id, name = "finish" })
  end
  for _, id in ipairs(moment.waiting) do
    cluster.eventually("the restored workflow " .. id .. " is done", function()
      local status = service:call("query/flows.get", { id = id }).status
      return status == "done", status
    end)
  end
end

-- Restores the archive up to an index into a file. Returns the description of that backup.
local function restore(archive, release, index)
  local path = archive.path .. "-restored.backup"
  os.remove(path)
  run(release, "restore", archive.path, "--to=" .. index, "--output", path)
  local restored = verify(release, path)
  restored.backup = path
  return restored
end

---Raises an error unless the archive has no gap, and a release restores each marked moment of a
---level with the hash, the state and the rows of its backup. Returns the number of those moments.
function Archive:check(release, level)
  -- A release cannot verify the snapshots of a level that it lacks.
  if release.level >= self.moments[#self.moments].level then
    assert.equal(1, #verify(release, self.path).ranges, "the archive has a gap")
  end

  local moments = {}
  for _, moment in ipairs(self.moments) do
    if moment.level == level then table.insert(moments, moment) end
  end
  for _, moment in ipairs(moments) do
    local complaint = "the archive differs from the backup at index " .. moment.index
    local restored = restore(self, release, moment.index)
    assert.equal(moment.state_hash, restored.state_hash, complaint)
    assert(export(release, moment.backup) == export(release, restored.backup), complaint)
  end
  resume(self, release, moments[#moments])
  return #moments
end

---Finds the entry that has raised the level by bisection, and returns its index. Raises an error
---unless the release `new` restores the moments on both sides of it, and `old` only the first.
function Archive:check_change(old, new)
  local before, after = self.moments[1].index, self.moments[#self.moments].index
  while after - before > 1 do
    local middle = (before + after) // 2
    if restore(self, new, middle).level > old.level then
      after = middle
    else
      before = middle
    end
  end

  assert.equal(restore(self, new, before).state_hash, restore(self, old, before).state_hash)
  local output = "--output=" .. self.path .. "-rejected.backup"
  local arguments = { "restore", self.path, "--to=" .. after, output }
  assert.matches("level " .. new.level, expect.exit(1, cluster.execute(old.program, arguments)))
  return after
end

return M
