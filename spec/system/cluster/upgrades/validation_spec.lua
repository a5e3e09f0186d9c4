-- Level 2 validates new rules in batches, and level 3 with a SELECT.
local cluster = require "support.cluster"
local programs = require "support.upgrades.programs"
local releases = require "support.releases"
local services = require "support.upgrades.service"

local APP = [[
local t = { key = { "id" }, columns = { id = "integer", v = "integer" }, indexes = %s }
local fsm = { commands = {}, sql = { tables = { t = t } } }
function fsm.commands.fill(_, _, ctx)
  for id = 1, 2000 do ctx.sql.put("t", { id = id, v = id }) end
  for n = 1, 3 do ctx.sql.put("t", { id = 2000 + n, v = 500 * n }) end
  return {}
end
function fsm.commands.repair(state, _, ctx)
  state.n = (state.n or 0) + 1
  ctx.sql.delete("t", { id = 2000 + state.n })
  return {}
end
return fsm]]

describe("a validation that has begun at level 2 #extra", function()
  local commit
  for _, release in ipairs(releases.list()) do
    if release.level == 2 then commit = release.commit end
  end
  local title = "continues in batches with this program, and ends after finalize"
  if not programs.has_commit(commit) then
    return pending(title .. ": git lacks the commit " .. commit .. "; use a full clone")
  end

  cluster.it(title, function()
    local old = programs.of_commit(commit)
    local service <close> = services.new(old, { nodes = 1 })
    local c = service.cluster
    local function await_failure(checked_rows)
      cluster.eventually("the rule to fail after " .. checked_rows .. " rows", function()
        local stages = service:status("n1").tables_indexes
        return stages and stages.failed == 1 and stages.checked_rows == checked_rows
      end)
    end
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, APP:format "nil")
    c:start()
    service:call "command/fill"
    cluster.write_file(c.app, APP:format "{ by_v = { 'v', unique = true } }")
    service:must(old, "deploy", c.app, "--yes")
    await_failure(499)
    service:restart("n1", cluster.program)
    service:call "command/repair"
    await_failure(999)
    service:must(cluster.program, "upgrade", "finalize", "--yes")
    service:call "command/repair"
    await_failure(0)
    service:call "command/repair"
    cluster.eventually(
      "the index to be ready",
      function() return not service:status("n1").tables_indexes end
    )
  end)
end)
