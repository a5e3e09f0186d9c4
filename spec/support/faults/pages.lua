-- Changes the pages of a file of SQL tables. src/node/tables/integrity/checksums.c describes their
-- format.
local archive = require "moonclave.archive"
local cluster = require "support.cluster"

local M = { BYTES = 4096 }

local SEALED_BYTES = M.BYTES - 16

--- Inverts one bit of a file in place. Bits are counted from 0, eight to a byte.
function M.flip(path, bit)
  local file <close> = assert(io.open(path, "r+b"))
  assert(file:seek("set", bit // 8))
  local byte = assert(file:read(1)):byte()
  assert(file:seek("set", bit // 8))
  assert(file:write(string.char(byte ~ 1 << bit % 8)))
end

local function sealed(page, number)
  local body = page:sub(1, SEALED_BYTES)
  body = body .. ("<i8"):pack(archive.checksum(body, number))
  local words, first, second = { ("=I4I4I4I4I4I4"):unpack(body, SEALED_BYTES - 15) }, 0, 0
  for i = 1, 5, 2 do
    first = first + words[i] + second
    second = second + words[i + 1] + first
  end
  local filler = { words[1] - first - second, words[2] - second - words[1] }
  return body .. ("=I4I4"):pack(filler[1] & 0xffffffff, filler[2] & 0xffffffff)
end

--- Returns the numbers of the pages in these bytes whose checksums are wrong.
function M.damaged(bytes)
  local numbers = {}
  for number = 1, #bytes // M.BYTES do
    local page = bytes:sub((number - 1) * M.BYTES + 1, number * M.BYTES)
    if page ~= sealed(page, number) then numbers[#numbers + 1] = number end
  end
  return numbers
end

--- Returns these bytes with one page as it is in `older`, as if the disk had lost its last write.
function M.with_stale(bytes, older, number)
  local from, to = (number - 1) * M.BYTES + 1, number * M.BYTES
  return bytes:sub(1, from - 1) .. older:sub(from, to) .. bytes:sub(to + 1)
end

--- Gives a file and all its pages correct checksums, as if a node had written it.
function M.seal(path)
  local file <close>, sum = assert(io.open(path, "r+b")), 0
  for number = file:seek "end" // M.BYTES, 1, -1 do
    assert(file:seek("set", (number - 1) * M.BYTES))
    local page = file:read(M.BYTES)
    local usable = page:sub(1, -33)
    if number == 1 then
      local fields = (">I4c4I4"):pack(sum >> 32, page:sub(65, 68), sum & 0xffffffff)
      page = page:sub(1, 60) .. fields .. page:sub(73)
    elseif usable:find "[^\0]" then
      sum = sum + archive.checksum(usable, number)
    end
    assert(file:seek("set", (number - 1) * M.BYTES))
    assert(file:write(sealed(page, number)))
  end
end

--- Waits until a node with rows has stored its first statistics. It does that in the background,
--- which adds to the WAL, and moves one page of rows. They change when a table's size has doubled.
function M.await_statistics(c, name)
  cluster.eventually(name .. " has stored its statistics", function()
    local body = '{"sql":"SELECT * FROM sqlite_stat1"}'
    local answer = c:http(name, "POST", "/v1/sql?consistency=stale", body)
    return answer and answer.status == 200, answer and answer.body
  end)
end

return M
