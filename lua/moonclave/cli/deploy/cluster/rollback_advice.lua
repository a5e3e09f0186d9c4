-- Finds out without a dry run whether the SQL tables would prevent the rollback of a deploy.
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local schema = require "moonclave.sandbox.schema"
local stored_schema = require "moonclave.sandbox.dormant".stored_schema

local M = {}

---Returns the report's `rollback` if the stored schema `old` could not follow `new` again, and
---otherwise nil, because only a dry run can show that a rollback is possible. Modifies `old`.
function M.of_tables(old, new)
  local fits, back = pcall(stored_schema, {
    old = new,
    builds = {},
    declared = dormant.declared(old),
    keep_data = true,
    is_rollback = true,
  })
  local why = fits and schema.compare(new, back).rejected[1] or nil
  return why and { possible = false, why = why .. schema.ROLLBACK_ADVICE }
end

return M
