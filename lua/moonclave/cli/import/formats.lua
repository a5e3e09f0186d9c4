-- Chooses how `moonclave import` reads a file.
local backups = require "moonclave.cli.backups"
local flags = require "moonclave.cli.shell.flags"

--- Receives what a reader finds in a file.
---
--- `rows` takes the name of an SQL table, and some of its rows in the order of the file. Each row
--- is a msgpack array: the number of its line, and then a value for each declared column, in the
--- order of the schema. A nil stands for a value that the file lacks.
---@class ImportSink
---@field rows fun(table_name: string, rows: string)
---@field note fun(text: string) adds a line to the summary
---@field places fun(fields: table) sets fields of the plan's ImportPlaces
---@field reject fun(number: integer?, why: string) raises the error of a line, or of the whole file
---@field display table the first argument of backups.each_piece and backups.progress

--- Reads a file, or stdin for "-". It runs in a child process (parser.lua).
---@alias ImportReader fun(path: string, schema: table<string, table>, options: table, sink: ImportSink)

local M = {}

local EXTENSIONS = { csv = "csv", tsv = "tsv" }

--- Sets options.format from the file's extension, unless --format has given it.
---@param options table
function M.choose(options)
  options.format = options.format or EXTENSIONS[options[1]:lower():match "%.(%w+)$"] or "export"
  if M.reader(options) and not options.table then flags.usage "--table is missing" end
end

--- Returns the reader for the command's options, or nil for the lines of an export.
---@param options table
---@return ImportReader?
function M.reader(options)
  if options.format:find "^[ct]sv$" then return require "moonclave.cli.import.csv" end
end

--- Calls `take` with each piece of the text of the command's file, and then with nil.
---@param display table
---@param options table
---@param take fun(text: string?)
function M.each_piece(display, options, take)
  backups.each_piece(display, "checking", options[1], function(bytes)
    take(bytes)
    return true
  end)
end

return M
