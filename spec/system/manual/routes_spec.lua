-- The guide's pages on routes, users and security. examples/clients_spec.lua follows the page on
-- client libraries, which needs their languages.
local follows = require "support.clients.follows"

follows { "routes" }
follows { "users" }
follows { "security" }
