-- Moves three nodes in turn from x86-64 to arm64, with their data folders, and then one back.
-- Clients use rows, timers and workflows throughout, each node leads in turn, and nodes are killed.
-- No work may be lost or done twice, and nodes of both kinds must end with equal hashes.
--
-- scripts/verify/arm64 runs this file, with the program for arm64 as its argument.
local cluster = require "support.cluster"
local loads = require "support.compatibility.upgrades.load"
local services = require "support.compatibility.upgrades.service"
local stages = require "support.compatibility.upgrades.stages"

local X86_64, ARM64 = cluster.program, assert(arg[1], "run scripts/verify/arm64 instead")

cluster.run(function()
  local service <close> = services.new(X86_64, {})
  service.cluster:start()

  loads.during(service, function(load)
    stages.roll(service, load, ARM64)
    service:snapshot "n1"
    service:restart("n1", X86_64)
    service:lead "n1"
    load:progress()
  end)

  service:check_agreement()
  local status = service:status "n1"
  print(("x86-64 and arm64 have equal hashes after %d entries"):format(status.applied_index))
end)
