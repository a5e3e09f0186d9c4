-- The README, and the pages of the guide that a beginner reads first.
local follows = require "support.clients.follows"

follows { "README.md", quick = true }
follows { "tutorial", quick = true }
follows { "quick" }
follows { "deploys", quick = true }
