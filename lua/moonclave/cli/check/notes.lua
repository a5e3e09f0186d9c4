-- Merges the notes that have the same cause and the same fix, so that they do not bury the other
-- findings of a large app. Notes are alike if they have the same rule and the same `cause`, or else
-- the same text. A note with a `cause` also has a `subject`: the name that its text is about.
local collections = require "moonclave.base.collections"

local M = {}

local MERGED_MIN = 3 -- Two notes are as easy to read as a merged one.
local NAMED_MAX = 5

local function key_of(note) return note.rule .. " " .. (note.cause or note.text) end

local function name_of(note)
  local place = note.line > 0 and ("%s:%d"):format(note.file, note.line)
  if note.subject and place then return ("%s (%s)"):format(note.subject, place) end
  return note.subject or place or note.file
end

-- Returns the first note of a group, with the number and the first names of the others.
local function merged(group)
  local first = group[1]
  local others = collections.map(table.move(group, 2, 1 + NAMED_MAX, 1, {}), name_of)
  if #group > 1 + NAMED_MAX then others[#others + 1] = "... (--json lists all)" end

  local text = ("%s. The same applies to %d more: %s"):format(
    first.text,
    #group - 1,
    table.concat(others, ", ")
  )
  return { file = first.file, line = first.line, rule = first.rule, note = true, text = text }
end

---Returns the findings in the same order, with one note in place of each group of similar notes.
---@param findings table[]
---@return table[]
function M.merge(findings)
  local groups = {}
  for _, one in ipairs(findings) do
    if one.note then collections.add_to(groups, key_of(one), one) end
  end

  local list = {}
  for _, one in ipairs(findings) do
    local group = one.note and groups[key_of(one)] or {}
    if #group < MERGED_MIN then
      table.insert(list, one)
    elseif one == group[1] then
      table.insert(list, merged(group))
    end
  end
  return list
end

return M
