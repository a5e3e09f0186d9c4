-- The pages on operating a cluster. tools/cli/monitor_spec.lua follows the page on monitoring.
local follows = require "support.clients.follows"

follows { "members" }
