-- The pages of the guide on modules. ../examples/clients_spec.lua follows the pages on actions and
-- locks, which need the Python client.
local follows = require "support.clients.follows"

follows { "modules" }
follows { "workflows", quick = true }
follows { "scheduler" }
