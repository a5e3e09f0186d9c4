-- Checks `fsm.invariants` in a simulated cluster. The SELECTs run on a private copy of the tables,
-- which gets the changes of each entry when the first node applies it. So a check sees the rows
-- after a known entry, works under any fault, and does not change the run.
--
-- A test may write rows directly, in several steps or to set up a broken state. An invariant that
-- such a write breaks is excused until it holds again.
local core = require "moonclave.simcore"
local invariants = require "moonclave.node.invariants"
local values = require "moonclave.kit.linearizable.values"

local M = {}

local IS_DIRECT = { ["$exec"] = true, ["$import"] = true }

---@class moonclave.sim.rows
---@field pending string[] the changes that the copy lacks
---@field unchecked integer the number of writes since the last check
---@field writes integer
---@field declared string the app's SQL, packed
---@field invariants invariants.Invariant[]
---@field excused table<string, boolean>
---@field index? integer of the last write
---@field command? moonclave.model.operation that has made the last write
---@field is_direct? true whether the unchecked writes are direct

---@param self moonclave.sim.rows
---@param finding invariants.Finding
---@return string
local function describe(self, finding)
  local command = self.unchecked == 1 and self.command
  local cause = command and (" (%s %s)"):format(command.name, values.show(command.arguments))
  local lines = { ("after index %d%s, its SELECT "):format(self.index, cause or "") }
  lines[1] = lines[1] .. (finding.error and "fails: " .. finding.error.message or "returns:")
  for i, row in ipairs(finding.rows or {}) do
    lines[i + 1] = values.show(row, 200)
  end
  return table.concat(lines, "\n  ") .. (finding.has_more and "\n  and more rows" or "")
end

---@param self moonclave.sim.rows
---@param box table  the simulation of moonclave.simcore
local function check(self, box)
  local function select(statement)
    local changes = table.concat(self.pending)
    self.pending = {}
    return box:select(changes, { sql = statement })
  end

  for _, invariant in ipairs(self.unchecked > 0 and self.invariants or {}) do
    local name, finding = invariant.name, invariants.run(invariant, select)
    if finding and not self.is_direct and not self.excused[name] then
      local index = self.unchecked == 1 and self.index or nil
      error {
        invariant = "app_invariant " .. name,
        detail = describe(self, finding),
        index = index,
      }
    end
    self.excused[name] = finding ~= nil
  end
  self.unchecked = 0
end

---Returns the function for the option `changed` of moonclave.simcore. A SELECT may read all rows,
---so a long run checks only some of its writes, and always the last one.
---@param skips fun(writes: integer): integer  how many writes may go unchecked after so many
---@param command_at? fun(index: integer): moonclave.model.operation?  for the entry being applied
---@return function
function M.observer(skips, command_at)
  ---@type moonclave.sim.rows
  local self =
    { pending = {}, unchecked = 0, writes = 0, declared = "", invariants = {}, excused = {} }

  return function(box, index, changes, sql)
    if index == 0 then return check(self, box) end
    if changes == "" and sql == self.declared then return end

    -- Earlier writes are checked first if this one could get their blame, or hide it.
    local command = command_at and command_at(index)
    local is_direct = command and IS_DIRECT[command.name]
    local is_deploy = sql ~= self.declared
    if is_deploy or is_direct ~= self.is_direct then check(self, box) end
    if is_deploy then
      self.invariants =
        invariants.of { sql = function() return sql ~= "" and core.unpack(sql) end }
    end

    table.insert(self.pending, changes)
    self.index, self.command, self.is_direct, self.declared = index, command, is_direct, sql
    self.unchecked, self.writes = self.unchecked + 1, self.writes + 1
    if is_deploy or not is_direct and self.unchecked > skips(self.writes) then
      check(self, box)
    end
  end
end

return M
