local default = require "moonclave.policy" { voters = 3 }

local policy = {}

function policy.admit(member) return member.id ~= "stranger" end

function policy.plan(view) return default.plan(view) end

return policy
