-- Says how a name is typed in each place where Tab completes it, and lists file names.
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"

local M = {}

---The word before the cursor.
---@class moonclave.cli.editor.word
---@field text string  the word without its quotes and escapes
---@field size integer  the number of bytes that were typed for it
---@field spell fun(name: string): string  returns the text to type for a name
---@field closer string  the text that follows a whole name
---@field is_lua boolean?  true in a Lua string, where ~/ is not the home folder

---Returns a word that has no quotes or escapes, such as the rest of the line after `\i`.
---@param typed string
---@return moonclave.cli.editor.word
function M.plain(typed) return { text = typed, size = #typed, spell = tostring, closer = "" } end

---Returns the word of an open Lua string.
---@param typed string  the text after the quote
---@param quote string
---@return moonclave.cli.editor.word
function M.lua(typed, quote)
  local literal = load("return " .. quote .. typed .. quote, "=word", "t", {})
  ---@param name string
  ---@return string
  local function spell(name)
    local inner = printer.quote(name):sub(2, -2)
    return quote == "'" and inner:gsub("'", "\\'") or inner
  end
  return {
    text = literal and literal() or typed,
    size = #typed,
    spell = spell,
    closer = quote,
    is_lua = true,
  }
end

---@param name string
---@return string
local function spell_for_shell(name)
  local escaped = name:gsub("[^%w_/.,:=+@%%\n\128-\255-]", "\\%0")
  return (escaped:gsub("\n", "'\n'"):gsub("^\\~/", "~/"))
end

---Splits a line of the shell. Returns its last word, which may be empty, and the earlier ones.
---@param line string
---@return moonclave.cli.editor.word
---@return string[]
function M.shell(line)
  local earlier, text, from, at, quote = {}, "", 1, 1, nil
  while at <= #line do
    local char = line:sub(at, at)
    if char == "\\" and (not quote or quote == '"' and line:find('^[$`"\\]', at + 1)) then
      at = at + 1
      text = text .. line:sub(at, at)
    elseif char == quote or not quote and char:find "['\"]" then
      quote = not quote and char or nil
    elseif not quote and char:find "[%s<>|;&]" then
      if at > from then earlier[#earlier + 1] = text end
      text, from = "", at + 1
    else
      text = text .. char
    end
    at = at + 1
  end
  return { text = text, size = #line - from + 1, spell = spell_for_shell, closer = " " },
    earlier
end

---Returns the paths that begin with a word. Those of folders end with a slash. Hidden files are
---left out unless their dot is typed, and so are names that the editor cannot hold.
---@param word moonclave.cli.editor.word
---@param prefix string?  the part of the word that is a path, by default all of it
---@return string[]
function M.files(word, prefix)
  local folder, start = (prefix or word.text):match "^(.-)([^/]*)$"
  local place, paths = folder == "" and "./" or folder, {}
  if not word.is_lua and place:find "^~/" then
    place = (os.getenv "HOME" or "~") .. place:sub(2)
  end

  for _, name in ipairs(program.folder(place) or {}) do
    local is_hidden = name:find "^%." and (start == "" or name == "." or name == "..")
    if name:sub(1, #start) == start and not is_hidden and utf8.len(word.spell(name)) then
      -- Unlike the file itself, this path can be opened without waiting for a named pipe.
      local inside <close> = io.open(place .. name .. "/.")
      paths[#paths + 1] = folder .. name .. (inside and "/" or "")
    end
  end
  return paths
end

return M
