-- Tells from the beginning of a file what it holds, so that `moonclave import` can say what to do
-- with a file that it cannot read.
local json = require "moonclave.json"

local M = {}

M.READABLE = "import reads CSV (.csv, .tsv), plain rows in JSON (.json, .jsonl), SQLite databases "
  .. "(.db, .sqlite) and the lines of an export. --format overrides the extension"

local UNPACK = "is compressed with %s: unpack it first"
local SPREADSHEET = "save the sheet as CSV"
local WIDE = "is in %s: add --encoding %s"
local DUMP = "is an SQL dump: load it into its database, and import the SQLite file, or the CSV "
  .. "that Postgres' COPY writes"

-- These are pairs of a pattern for the first bytes, and the end of a message.
local BINARY_FILES = {
  { "^\x1f\x8b", UNPACK:format "gzip" },
  { "^\x28\xb5\x2f\xfd", UNPACK:format "zstd" },
  { "^\xfd7zXZ", UNPACK:format "xz" },
  { "^BZh%d1AY", UNPACK:format "bzip2" },
  { "^PK\3\4", "is a zip file, such as .xlsx or .ods: unpack it, or " .. SPREADSHEET },
  { "^\xd0\xcf\x11\xe0", "is an Office document, such as .xls: " .. SPREADSHEET },
  { "^<%?xml ", "is XML, such as .fods: " .. SPREADSHEET },
  { "^mcB1.\0", "is a backup: use `moonclave restore`, or `moonclave export --backup`" },
  { "^SQLite format 3\0", "is a SQLite database: give its path, and add --format sqlite" },
  { "^PGDMP\1", DUMP },
  { "^\xff\xfe\0\0", WIDE:format("UTF-32", "UTF-32") },
  { "^\xff\xfe", WIDE:format("UTF-16", "UTF-16") },
  { "^\xfe\xff", WIDE:format("UTF-16", "UTF-16") },
  { "^[^\0]\0[^\0]\0", WIDE:format("UTF-16", "UTF-16LE") },
  { "^\0[^\0]\0[^\0]", WIDE:format("UTF-16", "UTF-16BE") },
}
local SQL_PATTERNS = { "^%-%-%s", "^/%*", "^PRAGMA ", "^BEGIN[ ;]", "^CREATE ", "^INSERT " }

-- For each kind of line of an export: its fields, and the type that a field must have.
local EXPORT_LINES = {
  { export = true },
  { ["end"] = true },
  { path = "table", value = true, expires = true },
  { table = "string", row = "table", with_next = true },
  { table = "string", rows = "table", with_next = true },
}
local EXPORT_FIELDS = { "export", "end", "path", "table", "row" }
local LONG_EXPORT_LINES = { '^{"path":%[', '^{"table":"', '^{"row":{' } -- without their spaces

--- Returns the object on the first line of a text that is not blank, or nil.
---@param text string
---@return table?
local function first_object(text)
  local line = text:match "^%s*({[^\n]*)"
  return line and (json.decode_plain(line))
end

---@param object table
---@param fields table<string, string|true>
---@return boolean
local function has_form(object, fields)
  for name, wanted in pairs(fields) do
    if wanted ~= true and type(object[name]) ~= wanted then return false end
  end
  for name in pairs(object) do
    if not fields[name] then return false end
  end
  return next(object) ~= nil
end

--- Returns true if the first line of a text has the form of a line of an export. Also returns the
--- line's object, unless the line is too long for the text.
---@param text string
---@return boolean, table?
function M.begins_export(text)
  local object = first_object(text)
  for _, fields in ipairs(object and EXPORT_LINES or {}) do
    if has_form(assert(object), fields) then return true, object end
  end
  for _, pattern in ipairs(object and {} or LONG_EXPORT_LINES) do
    if text:sub(1, 100):gsub("%s", ""):find(pattern) then return true end
  end
  return false
end

--- Returns true if a text begins with rows that cannot be meant as the lines of an export.
---@param text string
---@return boolean
function M.has_plain_rows(text)
  local object = first_object(text)
  if not object then return text:find "^%s*%[" ~= nil end
  for _, name in ipairs(EXPORT_FIELDS) do
    if object[name] ~= nil then return false end
  end
  return true
end

--- Returns the reason why a file that begins with these bytes does not have this format, or nil if
--- it may have it.
---@param head string
---@param format string
---@return string?
function M.objection(head, format)
  if format == "sqlite" and head:find "^SQLite format 3\0" then return nil end
  for _, kind in ipairs(BINARY_FILES) do
    if head:find(kind[1]) then return "this file " .. kind[2] end
  end
  if format == "csv" or format == "tsv" then return nil end

  for _, pattern in ipairs(SQL_PATTERNS) do
    if head:find(pattern) then return "this file " .. DUMP end
  end
  if format == "sqlite" then return "this is not a SQLite database. " .. M.READABLE end
  if head:find "^%s*[^%s{[]" then return "this is not JSON. " .. M.READABLE end
  if head:find "^%s*{%s*\n" then
    return "this is a JSON object of several lines, but rows must be the elements of an array, or "
      .. "one on each line: convert the file with `jq -c`, or take its array out with `jq .NAME`"
  end
  if format == "export" and M.has_plain_rows(head) then
    return "these are plain rows, and not the lines of an export: add --format json --table NAME"
  end
end

return M
