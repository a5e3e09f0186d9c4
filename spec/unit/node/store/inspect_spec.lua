-- Tests that an inspection reports a data folder as intact exactly when the store can open it.
local shell = require "support.shell"
local support = require "support.units.store"
local store = require "native.store"
local cluster = require "support.cluster"

local FILES = { "moonclave.db", "moonclave.db-wal", "acknowledged", "snapshot-0" }

-- Plays the story on a simulated disk, kills or closes the store, and returns its files.
local function image_of(killed)
  local disk = support.disk(11)
  local done, s = support.play(disk, support.story())
  local state = support.story()[done].state
  for _, size in ipairs { 400, 10, 30, 1200, 50 } do
    local writes = { { entries = support.entries(state, 5, { size, 7 }) } }
    assert(s:persist(writes))
    state = support.after(state, writes)
  end
  if killed then disk:kill() end
  s:close()
  local files, image = {}, disk:image()
  for _, name in ipairs(FILES) do
    files[name] = image[support.FOLDER .. "/" .. name]
  end
  if not killed then files["moonclave.db-wal"] = nil end
  return files
end

local function flip(bytes, at, mask)
  return bytes:sub(1, at) .. string.char(bytes:byte(at + 1) ~ mask) .. bytes:sub(at + 2)
end

-- Writes the files to the folder, inspects it, and then opens it. Both must agree, and the
-- inspection must change nothing. A damaged watermark alone does not prevent a start. Returns true
-- if the folder is intact.
local function compare(folder, files, context)
  local function put()
    os.remove(folder .. "/lock")
    for _, name in ipairs(FILES) do
      os.remove(folder .. "/" .. name)
      if files[name] then cluster.write_file(folder .. "/" .. name, files[name]) end
    end
  end
  put()
  local found, code, text = store.inspect(folder)
  local intact = found ~= nil
  for _, finding in ipairs(found or {}) do
    intact = intact and finding.part == "watermark"
  end
  for _, name in ipairs(FILES) do
    local now = cluster.read_file(folder .. "/" .. name)
    assert.are.equal(files[name] or "", now, context .. ": " .. name .. " was changed")
  end
  local s, why, what = store.open { folder = folder, id = "n1", incarnation = 77 }
  if s then s:close() end
  assert.are.equal(
    s ~= nil,
    intact,
    ("%s: inspected: %s; opened: %s %s"):format(
      context,
      found and found[1] and found[1].text or tostring(text or code or "intact"),
      tostring(why or "well"),
      tostring(what)
    )
  )
  return intact
end

describe("an inspection of a data folder", function()
  for _, killed in ipairs { false, true } do
    it("agrees with a real start after a " .. (killed and "kill" or "clean stop"), function()
      local top = cluster.folder()
      local folder = top .. "/n1"
      shell.make_folders(folder)
      local image = image_of(killed)
      assert.is_true(compare(folder, image, "untouched"))
      local random, damaged = 1, 0
      local function draw(limit)
        random = (random * 1103515245 + 12345) & 0x7fffffff
        return (random >> 8) % limit
      end
      for i = 1, 60 do
        local name = killed and i % 3 > 0 and "moonclave.db-wal" or "moonclave.db"
        local files = {}
        for file, bytes in pairs(image) do
          files[file] = bytes
        end
        local at, mask = draw(#image[name]), 1 << draw(8)
        files[name] = flip(image[name], at, mask)
        if not compare(folder, files, ("%s, byte %d, mask %02x"):format(name, at, mask)) then
          damaged = damaged + 1
        end
      end
      assert.is_true(damaged > 10, damaged .. " of 60")
      cluster.remove(top)
    end)
  end
end)
