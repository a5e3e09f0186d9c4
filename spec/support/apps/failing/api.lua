local cluster = require "moonclave.cluster"

return {
  actions = { run_job = function(body) cluster.command("work", body) end },
  -- A gateway that passes on any name must not lead to the failed work.
  routes = {
    ["POST /run"] = function(request) return cluster.command(request:json().name, {}) end,
  },
}
