-- Examines the keys in the lines of an import that do not come from an export. It rejects a key
-- that occurs twice, and finds the integers that ctx.new_id() must not return. An export needs
-- neither check: its keys are unique, and its first line says how far its ids go.
local channel = require "moonclave.channel"
local fail = require "moonclave.base.errors".fail
local line_formats = require "moonclave.lines"
local printer = require "moonclave.base.printer"

local M = {}
M.__index = M

-- The result has `set` (src/tools/bindings/import/key_set.h), to which scans add their keys.
function M.new() return setmetatable({ set = line_formats.key_set() }, M) end

local function note_inner_keys(self, value)
  if type(value) ~= "table" then return end
  for key, inner in pairs(value) do
    self.set:note(key)
    note_inner_keys(self, inner)
  end
end

-- Adds the line with this number, which assigns a value. No other line may have the same path,
-- unless the path `may_repeat`.
function M:add_value(number, line, may_repeat)
  for _, key in ipairs(line.path) do
    self.set:note(key)
  end
  if not may_repeat then self.set:add(channel.pack(line.path), number) end
  note_inner_keys(self, line.value)
end

-- Sets `largest`, the largest integer that the ids must pass, and `too_large`, the smallest integer
-- that they cannot pass but might reach, if there is one. If a key occurs twice, returns the number
-- of the first line that repeats one, and a message.
function M:finish(places)
  self.largest, self.too_large = self.set:integers()
  local number, earlier, id = self.set:find_duplicate()
  if not number and earlier then
    fail(
      "io_error",
      "a temporary file cannot be written, and nothing was imported: %s",
      earlier
    )
  end
  if not number then return nil end

  local keys = channel.unpack(id)[1]
  local name, key = next(keys)
  local what = keys[1] and printer.state_path(keys)
    or ("the key %s of %s"):format(printer.line(key), name)
  local text = "%s is also in %s: remove one of the two %ss"
  return number, text:format(what, places:name(earlier), places.unit)
end

return M
