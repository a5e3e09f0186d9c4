-- The pages of the guide on the state, timers and SQL tables.
local follows = require "support.clients.follows"

follows { "state" }
follows { "timers" }
follows { "sql", quick = true }
