-- Keeps a command from writing its output over another file, as after a mistyped name or swapped
-- arguments. An empty file may be replaced, because scripts create one with mktemp. So may an
-- earlier output of the same kind, because scripts repeat their commands.
local fail = require "moonclave.base.errors".fail
local program = require "moonclave.program"

local M = {}

local SAMPLE_BYTES = 65536

-- Each kind of output has a description, and patterns for the beginning and for the end of its
-- files. One match is enough, so that a damaged file is recognized too. A kind that has no such
-- mark has a pattern for every line instead.
local KINDS = {
  -- src/node/store/snapshot/backup.h describes the magic numbers.
  backup = { "a backup", first = "^mcB1", last = "mcBE" .. ("."):rep(12) .. "$" },
  export = { "an export", first = '^%s*{%s*"export"%s*:%s*{' },
  table = { "an export with the same columns", first = '^%s*{%s*"export"%s*:%s*{' },
  coverage = { "a coverage report", first = "^TN:", last = "\nend_of_record\n$" },
  trace = {
    "the page of a simulated run",
    first = "^<!doctype html>.-<title>[^<]*, seed %d+: ",
  },
  flame = { "a flame graph", first = "^<svg [^\n]*\n<style>g:hover rect " },
  folded = { "a file of folded stacks", line = "^%C+ %d+\n" },
}

local function has_only_lines(text, pattern)
  for line in text:gmatch "[^\n]*\n?" do
    if line:find "\n$" and not line:find(pattern) then return false end
  end
  return text:find "\n" ~= nil
end

local function is_of_kind(file, kind)
  local first = file:read(SAMPLE_BYTES)
  if not first then return true end
  if kind.line then return has_only_lines(first, kind.line) end
  if first:find(kind.first) then return true end
  if not kind.last then return false end
  file:seek("set", math.max(file:seek "end" - SAMPLE_BYTES, 0))
  return (file:read(SAMPLE_BYTES) or ""):find(kind.last) ~= nil
end

---Raises a usage error if `path` is a regular file, or a link to one, that is neither empty nor of
---this kind. A pipe or a device is not opened, because that could block.
---@param path string?  nil if the command has no such output
---@param kind "backup"|"export"|"table"|"coverage"|"trace"|"flame"|"folded"
function M.check_replaceable(path, kind)
  if not path or program.is_special(path) or not program.path(path) then return end
  local file <close>, why = io.open(path, "rb")
  if file and is_of_kind(file, KINDS[kind]) then return end
  fail(
    "usage",
    "%s exists already, and %s: choose another name, or remove the file",
    path,
    file and "is not " .. KINDS[kind][1]
      or ("cannot be read (%s)"):format(why:match "[^:]*$":sub(2))
  )
end

---Like check_replaceable, for a table as CSV. Such a file counts as an earlier output if it begins
---with exactly the same header, with or without a byte order mark.
---@param path string
---@param header string  the first line, with its line break
---@return boolean  true if the file exists, and has more than that header
function M.check_replaceable_table(path, header)
  local file <close> = not program.is_special(path) and io.open(path, "rb") or nil
  local head = file and (file:read(#header + 4) or ""):gsub("^\u{feff}", "")
  if head and head:sub(1, #header) == header then return #head > #header end
  M.check_replaceable(path, "table")
  return false
end

return M
