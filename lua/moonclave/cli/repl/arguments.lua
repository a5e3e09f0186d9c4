-- Finds what Tab offers as an argument of the program's commands, by the placeholders in their
-- tables (../command/init.lua): in a line such as `moonclave restore FILE`, and in a call such as
-- `restore "FILE"`.
local collections = require "moonclave.base.collections"
local commands = require "moonclave.cli.command"
local flags = require "moonclave.cli.shell.flags"
local program = require "moonclave.program"
local scripts = require "moonclave.cli.command.help.completion"
local words = require "moonclave.cli.editor.words"

local M = {}

local FILES = { app = true, file = true, folder = true }

---Returns the possible values of a flag, or of the argument at a position.
---@param name string  the command's full name
---@param which string|integer
---@param word moonclave.cli.editor.word
---@param ids fun(): string[]  returns the ids of the members
---@param prefix string?  the part of the word that is the value, by default all of it
---@return string[]
function M.values(name, which, word, ids, prefix)
  local command = commands.load(name) or {}
  local arguments = command.arguments or {}
  local row = type(which) == "string" and flags.find(command, which) or {}
  local placeholder = row.value or arguments[which]
  if math.type(which) and which > #arguments then
    placeholder = (arguments[#arguments] or ""):match ".*%.%.%.$"
  end
  if not placeholder then return {} end

  if name:find "^member " and placeholder:find "^ID" then return ids() end
  if name == "config" and placeholder == "NAME..." then
    return collections.pluck(program.settings(), "name")
  end
  local kind = scripts.kind_of(placeholder, row.one_of or scripts.words_of(placeholder))[1]
  if FILES[kind] then return words.files(word, prefix) end
  return kind == "any" and {} or collections.matches(kind, "%S+")
end

---Returns the candidates for the last word of a command line.
---@param word moonclave.cli.editor.word
---@param earlier string[]  the words between `moonclave` and that word
---@param ids fun(): string[]
---@return string[]
function M.of_line(word, earlier, ids)
  local name = table.remove(earlier, 1)
  if not name then return commands.first_words() end
  local subcommands = (commands.load(name) or {}).subcommands
  if subcommands and not earlier[1] then return subcommands end
  if subcommands then name = name .. " " .. table.remove(earlier, 1) end
  local command = commands.load(name)
  if not command then return {} end

  local position, open_flag = 1, nil
  for _, one in ipairs(earlier) do
    if not open_flag and not one:find "^%-" then position = position + 1 end
    local flag = not open_flag and one:match "^%-%-(.+)"
    open_flag = flag and (flags.kind(command, flag) or "boolean") ~= "boolean" and flag or nil
  end

  local list, flag, value = {}, word.text:match "^%-%-([^=]+)=(.*)"
  if flag then
    for i, one in ipairs(M.values(name, flag, word, ids, value)) do
      list[i] = ("--%s=%s"):format(flag, one)
    end
  elseif word.text:find "^%-" and not open_flag then
    for i, row in ipairs(scripts.flags_of(command)) do
      list[i] = "--" .. row[1]:gsub("_", "-")
    end
  else
    if name == "config" and earlier[1] == "set" then word.closer = "=" end
    return M.values(name, open_flag or position, word, ids)
  end
  return list
end

return M
