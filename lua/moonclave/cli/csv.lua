-- Writes the result of a SELECT as CSV, for `moonclave sql`, `moonclave export` and the REPL.
--
-- A node replies only with a whole result of limited size, so that no client can keep a snapshot of
-- its file open. A statement with a larger result therefore runs again in this process, on a copy
-- of the tables, and its rows are written page by page. Either way, all rows are from one moment.
local channel = require "moonclave.channel"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local output = require "moonclave.output"
local sql = require "moonclave.cli.sql"
local tty = require "moonclave.tty"

local M = {}

M.VERBATIM = {
  "verbatim",
  "write exact values for programs: no apostrophe before a text such as =1+1",
  unstable = true,
}

---@class csv.Options
---@field format string?  "tsv" separates the cells by tabs
---@field verbatim boolean?
---@field consistency string?
---@field timeout number?  in seconds

---@class csv.Writer
---@field options csv.Options
---@field path string  of the output, or "-"
---@field file table?
---@field rows integer  how many it has written
---@field bytes integer
---@field formulas integer  how many cells have got an apostrophe
local Writer = {}
Writer.__index = Writer

---Writes to stdout. A terminal gets control characters as escapes.
---@param text string
local function write_stdout(text)
  local done, why = io.stdout:write(tty.isatty(1) and format.printable(text) or text)
  if done then
    done, why = io.stdout:flush()
  end
  if not done then fail("io_error", "stdout cannot be written: %s", why) end
end

---@param options csv.Options
---@param path string?  the output, beside which a copy of the tables is put; the default is stdout
---@param file table?  the result of backups.create for that path
---@return csv.Writer
function M.new(options, path, file)
  return setmetatable({
    options = options,
    path = path or "-",
    file = file,
    rows = 0,
    bytes = 0,
    formulas = 0,
  }, Writer)
end

---Writes rows. The first page also writes the header.
---@param page string|{ columns: string[], rows: any[][] }  a string is the msgpack of such a table
function Writer:add(page)
  local text, rows, formulas = output.csv(
    type(page) == "string" and page or channel.pack(page),
    self.options.format == "tsv" and "\t" or ",",
    self.options.verbatim,
    self.bytes == 0
  )
  self.rows, self.formulas = self.rows + rows, self.formulas + formulas
  self.bytes = self.bytes + #text
  if self.path == "-" then
    write_stdout(text)
  else
    self.file:write(text)
  end
end

---Writes the result of a statement on a copy of the tables.
---@param copy table  see backups/rows.lua
---@param statement string
---@param arguments table?
function Writer:select_copy(copy, statement, arguments)
  local done, code, why = copy:select(statement, arguments, function(page) self:add(page) end)
  if done then return end
  local is_cut = self.bytes > 0 and self.path == "-"
  fail(code, "%s%s", why, is_cut and ". The CSV output is incomplete" or "")
end

---Calls `use` with a temporary copy of the cluster's tables.
---@param cluster table  see cluster.lua
---@param use fun(copy: table)
function Writer:with_copy(cluster, use)
  local copy <close> = require "moonclave.cli.backups.rows".new(self.path)
  local _ <close> = require "moonclave.cli.backups".fetch(cluster, {
    what = "copying the tables",
    consistency = self.options.consistency,
    timeout = self.options.timeout,
    stream = function() end,
    tables = true,
    rows = function(bytes) copy:feed(bytes) end,
  })
  use(copy)
end

---Writes the result of a statement on a cluster.
---@param cluster table  see cluster.lua
---@param statement string
---@param arguments table?
function Writer:select(cluster, statement, arguments)
  local request = { sql = statement, arguments = arguments, columns = true, hex_blobs = true }
  local result, err = sql.ask(cluster, request, self.options)
  if result then
    self:add(result)
  elseif err.code == "too_large" or tostring(err.message):find '^send {"sql"' then
    -- A node of 1.1.0 rejects `hex_blobs`, without which bytes may look like text.
    self:with_copy(cluster, function(copy) self:select_copy(copy, statement, arguments) end)
  else
    error(err, 0)
  end
end

---Says on stderr how many cells have got an apostrophe, if any.
---@param remedy string?  how to get exact values, if not with --verbatim
function Writer:report_formulas(remedy)
  if self.formulas == 0 then return end
  local text = "%s got an apostrophe, so that a spreadsheet shows text instead of running a "
    .. "formula: %s writes exact values\n"
  io.stderr:write(text:format(format.plural(self.formulas, "cell"), remedy or "--verbatim"))
end

return M
