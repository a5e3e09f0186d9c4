-- Reads the lines of an import. Parsing JSON is half of the work, so a child process reads the file
-- and converts its lines to msgpack, while this process adds the earlier lines to the plan. The
-- child waits when the pipe between them is full. Its messages are:
--
--   { lines, first, tagged }  the lines from the number `first` on, as from_json in
--                             moonclave.lines returns them
--   { table, rows }           rows of an SQL table (formats.lua)
--   { absent }                the argument of the sink's `tables` (formats.lua)
--   { numbered }, { used_id } the arguments of the sink's functions of these names
--   { note }                  a line for the summary
--   { places }                fields for the plan's `places` (places.lua)
--   { progress }              a text for the progress bar
--   { number, why }           the error that has stopped the child at that line
local archive = require "moonclave.archive"
local bytea = require "moonclave.cli.import.bytea"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local documents = require "moonclave.cli.import.documents"
local fail = require "moonclave.base.errors".fail
local formats = require "moonclave.cli.import.formats"
local line_formats = require "moonclave.lines"
local numbering = require "moonclave.cli.import.numbering"
local process = require "moonclave.process"

local LINE_BYTES_MAX = 108 << 20 -- CELL_TEXT_BYTES_MAX in src/tools/bindings/cells/cells.h
local MESSAGE_BYTES = 16384 -- several messages fit into the pipe
local HASHED_BYTES = 16384

local M = {}

-- ---- the child ----

-- Returns a function that takes the pieces of a text, and returns its fingerprint when it gets nil.
-- It hashes blocks of one size, because a pipe divides the same text differently each time.
local function new_fingerprint()
  local hash, rest = 0, ""
  return function(piece)
    if not piece then return ("%016x"):format(line_formats.hash(rest, hash)) end
    rest = rest .. piece
    local size = #rest - #rest % HASHED_BYTES
    for at = 1, size, HASHED_BYTES do
      hash = line_formats.hash(rest:sub(at, at + HASHED_BYTES - 1), hash)
    end
    rest = rest:sub(size + 1)
  end
end

-- Returns the first integer of a valid JSON text that does not fit 64 bits.
local function find_large_integer(text)
  for word in text:gsub("\\.", ""):gsub('"[^"]*"', ""):gmatch "[%d.eE+-]+" do
    if word:find "^%-?%d+$" and math.type(tonumber(word)) ~= "integer" then return word end
  end
end

-- Raises the error message for a line that cannot be converted.
local function reject(text)
  local bytes, _, why = archive.from_json(text)
  if not bytes then error("this is not JSON: " .. why:gsub("^line 1 ", ""), 0) end
  local advice = "write it as a string, or add .0 for a float"
  error(("the integer %s does not fit 64 bits: %s"):format(find_large_integer(text), advice), 0)
end

-- Calls take(text) with a text that has whole lines. It returns the rest after the last of them.
local function each_text(display, options, fingerprint, take)
  local begun, begun_bytes = {}, 0 -- the pieces of a line whose end has not been read
  return formats.each_piece(display, options, function(bytes)
    bytes = bytes or "\n"
    fingerprint(bytes)
    begun[#begun + 1], begun_bytes = bytes, begun_bytes + #bytes
    if bytes:find("\n", 1, true) then
      local text = table.concat(begun)
      begun = nil
      if #text > LINE_BYTES_MAX // 8 then collectgarbage() end
      local rest = take(text)
      begun, begun_bytes = { rest }, #rest
    end
    if begun_bytes > LINE_BYTES_MAX then
      error("it is too long: write each record on a line of its own", 0)
    end
  end)
end

-- Converts at least one line, or raises its error. Returns a message, the number of its lines, and
-- the position after them.
local function convert(text, at, first, plan)
  local bytes, count, after, tagged, name =
    line_formats.from_json(text, at, MESSAGE_BYTES, first, plan.checkers, true)
  if count == 0 then
    local line = text:match("[^\n]*", at)
    after = at + #line + 1
    if next(plan.documents) then line = documents.protect(line, plan.documents) end
    local _
    bytes, count, _, tagged, name =
      line_formats.from_json(line .. "\n", 1, 1, first, plan.checkers)
    if count == 0 then reject(line) end
  end
  if name then return { rows = bytes, table = name }, count, after end
  return { first = first, lines = bytes, tagged = tagged }, count, after
end

local function send_file(options, plan, fingerprint, send)
  local first, finder = 1, bytea.new(plan.sql_tables, options)
  local display = { wait_text = function(_, text) send(channel.pack { progress = text }) end }
  local fine, why = pcall(each_text, display, options, fingerprint, function(text)
    local at, before, objection = 1, nil, nil
    if finder then
      before, objection = finder:find(text)
    end
    if before then
      first = first + before
      error(objection, 0)
    end

    while text:find("\n", at, true) do
      local message, count, after = convert(text, at, first, plan)
      send(channel.pack(message))
      first, at = first + count, after
    end
    return text:sub(at)
  end)
  if why then send(channel.pack(fine and { note = why } or { number = first, why = why })) end
end

local function send_rows(read, options, schema, fingerprint, send)
  local sink = {
    tables = function(absent) send(channel.pack { absent = absent }) end,
    rows = function(name, rows)
      fingerprint(rows)
      send(channel.pack { rows = rows, table = name })
    end,
    numbered = function(name) send(channel.pack { numbered = name }) end,
    used_id = function(id) send(channel.pack { used_id = id }) end,
    note = function(text) send(channel.pack { note = text }) end,
    places = function(fields) send(channel.pack { places = fields }) end,
    reject = function(number, why) error({ number = number or 0, why = why }) end,
    display = { wait_text = function(_, text) send(channel.pack { progress = text }) end },
  }
  local fine, why = pcall(read, options[1], schema, options, sink)
  if not fine then send(channel.pack(why.why and why or { number = 0, why = why })) end
end

-- ---- the parent ----

-- Returns the next message, or nil if the child has read the whole file.
local function receive(child)
  while true do
    local bytes = child:take()
    if bytes then return channel.unpack(bytes)[1] end
    local ended = child:ended()
    if ended and ended.status == 0 then return nil end
    if ended then
      local why = ended.signal and "signal " .. ended.signal or ended.output
      fail(
        "io_error",
        "the process that reads the file has ended (%s). Nothing was imported",
        why
      )
    end
    process.wait({ child }, 1)
  end
end

local function add_lines(plan, message)
  if message.rows then return plan:add_rows(message.table, message.rows) end
  local lines, tagged, before = channel.unpack(message.lines), message.tagged, message.first - 1
  local i = 1
  while lines[i] do
    if lines[i] ~= "" then
      plan:add(before + i, channel.unpack(lines[i])[1], lines[i], tagged[i])
      i = i + plan:add_run(lines, i + 1)
    end
    i = i + 1
  end
end

-- Returns nothing, or the number of the line at which it has stopped and a message.
local function add_messages(cluster, child, plan)
  for message in receive, child do
    if message.note then
      table.insert(plan.notes, message.note)
    elseif message.absent then
      plan:add_tables(message.absent)
    elseif message.numbered then
      numbering.check(plan, message.numbered)
    elseif message.used_id then
      plan.key_check.set:note(message.used_id)
    elseif message.places then
      collections.merge(plan.places, message.places)
    elseif message.lines or message.rows then
      local fine, why = pcall(add_lines, plan, message)
      if not fine then return plan.number, why end
    elseif message.why then
      return message.number, message.why
    else
      cluster:wait_text(message.progress)
    end
  end
end

-- Gives each line of a file that is not blank to the plan. The path "-" is stdin. Returns the
-- number of the first invalid line, and a message. Raises an error if the file cannot be read.
function M.read(cluster, options, plan)
  local read = formats.reader(options, plan.sql_tables)
  local child = process.start(function(send)
    local fingerprint = new_fingerprint()
    if read then
      fingerprint(options.mode or "") -- A continued import omits the checks of its mode.
      send_rows(read, options, plan.sql_tables, fingerprint, send)
    else
      send_file(options, plan, fingerprint, send)
    end
    send(channel.pack { places = { fingerprint = fingerprint() } })
  end)
  local _ <close> = setmetatable({}, {
    __close = function()
      child:kill()
      cluster:wait_text(nil)
    end,
  })

  local number, why = add_messages(cluster, child, plan)
  -- A duplicate precedes any line that has stopped the plan.
  local duplicate, what = plan.key_check:finish(plan.places)
  if duplicate then return duplicate, what end
  if type(why) == "table" then fail(why.code, "%s", why.message) end
  return number, why
end

return M
