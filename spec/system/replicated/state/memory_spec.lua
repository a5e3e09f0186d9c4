-- Measures the real memory use of the state tree, in a separate process.
local PROGRAM = [[
  local tree, count, stride = require "native.state".new(), 300000, %d
  local function resident()
    return io.open "/proc/self/status":read "a":match "VmRSS:%%s+(%%d+)" * 1024
  end
  local root, before = tree:root(), resident()
  local function each(change, value)
    for i = 1, count do
      tree:begin()
      change(root, ("key/%%08d"):format(i * stride %% count), value)
      tree:commit()
    end
    print((resident() - before) / count)
  end
  each(root.put_record, { value = ("v"):rep(16), revision = 1000000 })
  each(root.put, nil)
]]

describe("an item of the kv example", function()
  local sanitized = require "support.shell".read "/proc/self/maps":find "asan"

  for order, stride in pairs { descending = -1, scattered = 104729 } do
    it(
      "has at most 96 bytes of overhead, and frees most of its memory when deleted: "
        .. order
        .. " keys",
      function()
        local pipe = assert(io.popen("lua5.4 -e '" .. PROGRAM:format(stride) .. "'"))
        local full, emptied = pipe:read("n", "n")
        assert(pipe:close())
        if sanitized then return pending "the sanitizer has an allocator of its own" end
        assert(full <= 12 + 16 + 96, full)
        assert(emptied < full / 2, emptied)
      end
    )
  end
end)

describe("state_bytes", function()
  local function measured(shape)
    local pipe <close> = assert(io.popen("lua5.4 scripts/bench/sizes.lua 200000 " .. shape))
    local counted, real, snapshot = pipe:read "a":match "| (%d+) | (%d+) | (%d+) |"
    return tonumber(counted), tonumber(real), tonumber(snapshot)
  end

  for name, shape in pairs { ["the kv example"] = 5, ["records that once were larger"] = 7 } do
    it("is close to the real memory, and not less than a snapshot: " .. name, function()
      local counted, real, snapshot = measured(shape)
      assert.is_true(counted >= snapshot)
      if require "support.shell".read "/proc/self/maps":find "asan" then
        return pending "the sanitizer takes memory"
      end
      assert(
        counted > real / 1.5 and counted < real * 1.5,
        ("%d counted, %d real"):format(counted, real)
      )
    end)
  end
end)
