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

local function verify(release, path)
  return json.decode(run(release, "restore", "--verify", path, "--json"))
end

local function export(release, backup)
  run(release, "export", backup .. ".jsonl", "--backup", backup)
  local text = shell.read(backup .. ".jsonl")
  os.remove(backup .. ".jsonl")
  return text
end

---Returns the archive of a service, still without an archiver, for a `<close>` variable.
function M.new(service)
  local path = service.cluster.folder .. "/archive"
  return setmetatable({ service = service, path = path, moments = {} }, Archive)
end

function Archive:__close()
  if not self.process then return end
  cluster.signal(self.process, "sigkill")
  cluster.wait(self.process)
end

---Kills the archiver, and starts that of a release.
function Archive:follow(release)
  self:__close()
  local arguments = self.service:arguments("backup", "--follow", self.path)
  self.process = cluster.process(release.program, arguments, { log = self.path .. ".log" })
end

---Takes a backup with a release, and waits until the archive has that moment. `waiting` lists the
---workflows that wait for a signal.
function Archive:mark(release, waiting)
  local backup = ("%s-%d.backup"):format(self.path, #self.moments + 1)
  self.service:must(release.program, "backup", backup)
  local moment = verify(release, backup)
  moment.backup, moment.waiting = backup, { table.unpack(waiting) }
  table.insert(self.moments, moment)

  cluster.eventually("the archive has index " .. moment.index, function()
    local log = shell.read(self.process.log)
    assert(not self.process.exited, log)
    return self.service:status(self.service.cluster:leader()).archive.index >= moment.index, log
  end)
end

-- Restores a moment into a new cluster, in which the workflows that were open must finish.
local function resume(archive, release, moment)
  local service <close> = services.new(release.program, { nodes = 1 })
  service.calls = archive.service.calls -- The archive has the idempotency keys of those calls.
  service.cluster:start()
  service:must(release.program, "restore", archive.path, "--to=" .. moment.index, "--yes")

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

---Stops the archiver. Raises an error unless the archive has no gap, and a release restores each
---marked moment with the hash, the state and the rows of its backup.
---Returns the number of snapshots in the archive.
function Archive:check(release)
  self:__close()
  local contents = verify(release, self.path)
  assert.equal(1, #contents.ranges, "the archive has a gap")

  local restored = self.path .. "-restored.backup"
  for _, moment in ipairs(self.moments) do
    local complaint = "the archive differs from the backup at index " .. moment.index
    run(release, "restore", self.path, "--to=" .. moment.index, "--output", restored)
    assert.equal(moment.state_hash, verify(release, restored).state_hash, complaint)
    assert(export(release, moment.backup) == export(release, restored), complaint)
    os.remove(restored)
  end
  resume(self, release, self.moments[#self.moments])
  return contents.snapshots
end

return M
