-- Writes the result of a SELECT as CSV, for `moonclave sql`, `moonclave export` and the REPL.
--
-- A node replies only with a whole result of limited size, so that no client can keep a snapshot of
-- its file open. A statement with a larger result therefore runs again in this process, on a copy
-- of the tables, and its rows are written page by page. Either way, all rows are from one moment.
local channel = require "moonclave.channel"
local contains = require "moonclave.base.collections".contains
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local output = require "moonclave.output"
local sql = require "moonclave.cli.sql"
local tty = require "moonclave.tty"

local M = {}

local EPIPE = 32

M.MARK = "\u{feff}" -- Without this byte order mark, Excel does not read a file as UTF-8.

M.VERBATIM = {
  "verbatim",
  "write exact values for programs: no byte order mark, and no apostrophe before =1+1",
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
---@field has_mark boolean  whether the output begins with the byte order mark
---@field rows integer  how many it has written
---@field bytes integer
---@field formulas integer  how many cells have got an apostrophe
local Writer = {}
Writer.__index = Writer

---Writes to stdout. A terminal gets control characters as escapes.
---@param text string
local function write_stdout(text)
  local done, why, number = io.stdout:write(tty.isatty(1) and format.printable(text) or text)
  if done then
    done, why, number = io.stdout:flush()
  end
  if done then return end
  fail(number == EPIPE and "broken_pipe" or "io_error", "stdout cannot be written: %s", why)
end

---Returns whether an import is unfinished, and whether it has locked the table `name`.
---@param cluster table
---@param options csv.Options
---@param name string?
---@return boolean is_importing
---@return boolean is_locked
local function find_imports(cluster, options, name)
  local node = options.consistency ~= "stale" and select(2, cluster:current_status()) or cluster
  local is_importing, is_locked = false, false
  for _, problem in ipairs(node:rpc "health".problems) do
    if problem.code == "importing" or problem.code == "import_stopped" then
      is_importing = true
      is_locked = is_locked or contains(problem.tables or {}, name)
    end
  end
  return is_importing, is_locked
end

---Warns of an unfinished import, because CSV has no place to record that rows may be missing.
---Raises an error if such an import has locked the table `name`.
---@param cluster table  see cluster.lua
---@param options csv.Options
---@param backup table?  see archive/offline.lua; if given, it is read instead of the cluster
---@param name string?
function M.check_imports(cluster, options, backup, name)
  local is_importing, is_locked
  if backup then
    local system_root = require "moonclave.cli.stored.system_root"
    local root = select(3, backup.reader:roots()) or false
    is_importing = system_root.is_importing(backup.machine, root)
    is_locked = name and system_root.is_locked(backup.machine, root, name)
  else
    is_importing, is_locked = find_imports(cluster, options, name)
  end

  if is_locked then
    local advice = backup and "use a backup from another moment"
      or "let it finish, or see `moonclave health`"
    fail(
      "conflict",
      "%s is incomplete, because an import of it is unfinished: %s",
      name,
      advice
    )
  elseif is_importing then
    io.stderr:write "warning: an import is unfinished, so the rows may be incomplete\n"
  end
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
    has_mark = not options.verbatim and ((path or "-") ~= "-" or not tty.isatty(1)),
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
  if self.has_mark and self.bytes == 0 then text = M.MARK .. text end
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
---@param schema table?  the tables, whose names are suggested for mistyped ones
function Writer:select_copy(copy, statement, arguments, schema)
  local done, code, why = copy:select(statement, arguments, function(page) self:add(page) end)
  if done then return end
  local is_cut = self.bytes > 0 and self.path == "-"
  why = sql.suggest(why, schema or {}, statement)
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
