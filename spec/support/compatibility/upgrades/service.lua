-- The cluster of the upgrade specs: a testbed with a secret, which runs the app in app/.
local shell = require "support.shell"
local testbed = require "support.workloads.testbed"

local M = { APP = shell.here .. "/spec/support/compatibility/upgrades/app" }

-- Returns a testbed that is not yet started, for a `<close>` variable. `options` has `nodes` and
-- `flags`, as for cluster.new.
function M.new(program, options)
  return testbed.new {
    program = program,
    role = "admin",
    app = M.APP,
    nodes = options.nodes,
    flags = options.flags,
  }
end

return M
