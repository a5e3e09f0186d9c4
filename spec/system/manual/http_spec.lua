-- The guide's pages on HTTP and on configuring a node.
local follows = require "support.clients.follows"

follows { "http" }
follows { "capacity" }
