-- The pages on backups, data and tests. tools/cli/debug_spec.lua follows the page on debugging.
local follows = require "support.clients.follows"

follows { "backups" }
follows { "data" }
follows { "testing" }
