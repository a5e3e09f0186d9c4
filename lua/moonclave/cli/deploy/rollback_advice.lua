-- Tells the operator what to do if a rollback is rejected. The errors of the state machine are
-- written for a deploy, whose files the operator can edit.
local dormant = require "moonclave.cli.deploy.dormant"
local schema = require "moonclave.sandbox.schema"
local stored_schema = require "moonclave.sandbox.dormant".stored_schema
local texts = require "moonclave.cli.base.texts"

local M = {}

local EDIT = ". To go back, first make that change in the previous app's files, and then run "
  .. "`moonclave deploy --keep-data`"

---Returns the text of a rejection with its advice.
function M.add(rejection)
  return rejection:find(texts.INVALID_SQL) and rejection .. EDIT or rejection
end

---Returns the report's `rollback` if the stored schema `old` could not follow `new` again, and
---otherwise nil, because only a dry run can show that a rollback is possible. Modifies `old`.
function M.of_tables(old, new, level)
  local fits, back = pcall(stored_schema, {
    old = new,
    builds = {},
    declared = dormant.declared(old),
    keep_data = true,
    is_rollback = true,
  }, level)
  local why = fits and schema.compare(new, back).rejected[1] or nil
  return why and { possible = false, why = why .. EDIT }
end

return M
