-- A table of costs, each beside those that it is compared with, and with its target.
local kit = require "scripts.bench.support.kit"

---@class bench.Comparison
---@field rows table
local Comparison = {}
Comparison.__index = Comparison

---@param figure number
---@param target? number the most that is wanted
---@return string
local function verdict(figure, target)
  if not target then return "" end
  return ("%s: %s"):format(kit.number(target), figure <= target and "met" or "missed")
end

---@param title string
---@param figure number
---@param target? number
function Comparison:add(title, figure, target)
  table.insert(self.rows, { title, figure, "", "", "", "", verdict(figure, target) })
end

---Adds a row for each subject after the first, with the ratio of the first one's `us` to its own.
---@param title string
---@param subjects { name: string, title: string? }[]
---@param results table<string, { us: number }[]>
---@param targets table<string, number> by the name of a subject
function Comparison:compare(title, subjects, results, targets)
  local first = results[subjects[1].name]
  if #subjects == 1 then self:add(title, (kit.median(first, "us"))) end
  for i = 2, #subjects do
    local name = subjects[i].name
    local own, other, ratio, range = kit.paired(first, results[name], "us")
    local result = verdict(ratio, targets[name])
    table.insert(self.rows, { title, own, subjects[i].title, other, ratio, range, result })
  end
end

---@param caption string
---@param new_table fun(caption: string, head: string[]): table
---@return bench.Comparison
return function(caption, new_table)
  local head = { "", "Moonclave", "compared with", "its cost", "ratio", "min to max", "target" }
  return setmetatable({ rows = new_table(caption, head) }, Comparison)
end
