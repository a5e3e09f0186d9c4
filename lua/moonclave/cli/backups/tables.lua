-- Restores the file of the SQL tables from the packed form that a backup contains.
-- src/node/tables/writing/packed.h describes that form.
local archive = require "moonclave.archive"

local COUNT, RUN = "<I4", "<I4I4"
local PAGE_BYTES = 4096
local LISTED_MAX = PAGE_BYTES // 4 -- the free pages that one page could list
local PIECE_PAGES = 64 -- the usual size of a piece of the file

-- An unpacker has:
--   packed_bytes   the size of the packed form
--   head           the bytes so far, until the list of runs is complete; then that list
--   file_bytes     the size of the file; nil until the list is complete
--   run_at         the position of the current run in `head`
--   run_done       how many bytes of that run have arrived
--   pages          the number of pages in the file before that run
local M = {}
M.__index = M

function M.new(packed_bytes)
  local self = { packed_bytes = packed_bytes, head = "", run_done = 0, pages = 0 }
  self.run_at = COUNT:packsize() + 1
  return setmetatable(self, M)
end

-- Returns the bytes after the list of runs, or nil if that list does not match the packed size.
-- Stored pages list the omitted ones, so a file of a few pages cannot claim to fill a disk.
local function read_head(self, bytes)
  local head, stored, pages = self.head .. bytes, 0, 0
  local count = #head >= COUNT:packsize() and COUNT:unpack(head) or 0
  local size = COUNT:packsize() + count * RUN:packsize()
  self.head = head:sub(1, size)
  if #head < size then return size <= self.packed_bytes and "" or nil end
  for at = self.run_at, size, RUN:packsize() do
    local present, omitted = RUN:unpack(head, at)
    stored, pages = stored + present, pages + present + omitted
  end
  if pages - stored > stored * LISTED_MAX then return nil end
  self.file_bytes = pages * PAGE_BYTES
  return size + stored * PAGE_BYTES == self.packed_bytes and head:sub(size + 1) or nil
end

-- Takes the next packed bytes, and calls take(bytes) with the next pieces of the file, unless
-- `take` is nil. Returns false if the bytes are not in the packed form.
function M:feed(bytes, take)
  if not self.file_bytes then bytes = read_head(self, bytes) end
  if not (bytes and take) then return bytes ~= nil end

  local at, pieces, size = 1, {}, 0
  -- Runs may be short, and `take` may send each piece to a node.
  local function add(piece)
    pieces[#pieces + 1], size = piece, size + #piece
    if size < PIECE_PAGES * PAGE_BYTES then return end
    take(table.concat(pieces))
    pieces, size = {}, 0
  end

  while at <= #bytes do
    local present, omitted, next_run_at = RUN:unpack(self.head, self.run_at)
    local piece = bytes:sub(at, at + present * PAGE_BYTES - self.run_done - 1)
    add(piece)
    at, self.run_done = at + #piece, self.run_done + #piece
    if self.run_done < present * PAGE_BYTES then break end

    for number = 1, omitted do
      add(archive.empty_page(self.pages + present + number))
    end
    self.pages, self.run_at, self.run_done = self.pages + present + omitted, next_run_at, 0
  end

  if size > 0 then take(table.concat(pieces)) end
  return true
end

return M
