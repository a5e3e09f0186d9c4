-- Edges of the last commands, with which `moonclave deploy` tries a new version.
local base = require "native.base"
local formats = require "native.formats"
local world = require "host.world"

-- `first`, `last`: the entries that were read from the disk at the start; their commands are replaced by `body`.
local function last_commands(node, first, last, body)
  local former, list = {}, {}
  for i = first or 1, last or 0 do
    local entry = formats.entry_decode(node.disk.entries[i])
    entry.payload = body or entry.payload
    former[#former + 1] = formats.entry_encode(entry)
  end
  for i, command in ipairs((base.unpack(node.host:last_commands(former)))) do list[i] = command[1] end
  return list
end

describe("the last commands", function()
  it("are at most 200, without other entries, and those in memory come first", function()
    local w <close> = world.lone()
    for i = 1, 201 do
      w.n1:submit "\1"
      if i == 2 then w.n1:admin("config", { session_window = 7 }) end
      if i == 2 or i == 201 then w:settle() end
    end
    local list = last_commands(w.n1, 4, 4, "\xC1") -- which could not be unpacked
    assert.same({ 200, 4, 6, 204 }, { #list, list[1], list[2], list[200] })
  end)

  it("continue with the entries from the start, as far as there is no gap, up to 4 MiB", function()
    local w <close> = world.restarted(3, "\1")
    w:settle()
    assert.same({}, last_commands(w.n1))
    assert.same({}, last_commands(w.n1, 1, 4))
    assert.same({ 4, 5 }, last_commands(w.n1, 4, 5))
    assert.same({ 3, 4, 5 }, last_commands(w.n1, 1, 5))
    w.n1:admin("config", { session_window = 7 }) -- its bytes do not count
    w:settle()
    assert.same({ 4, 5 }, last_commands(w.n1, 3, 5, base.pack(("x"):rep((2 << 20) - 5))))
  end)
end)
