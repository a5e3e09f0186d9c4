-- The lines that `deploy --diff` prints, and those that the report counts.
local depth = require "support.depth"
local diff = require "moonclave.cli.deploy.report.diff"
local files = require "moonclave.cli.deploy.report.files"
local listing = require "moonclave.cli.listing"

local function random_lines()
  local lines, kinds = {}, math.random(2, 12)
  for i = 1, math.random(0, 30) do
    lines[i] = math.random(kinds) .. "\n"
  end
  return lines
end

local function longest_common(a, b)
  local row = {}
  for i = 1, #a do
    local above = row
    row = {}
    for j = 1, #b do
      row[j] = a[i] == b[j] and (above[j - 1] or 0) + 1
        or math.max(above[j] or 0, row[j - 1] or 0)
    end
  end
  return row[#b] or 0
end

-- Applies the hunks to the lines, and checks their numbers and their context.
local function patched(lines, hunks)
  local out, at = {}, 1
  local HUNK = "@@ %-(%d+),(%d+) %+(%d+),(%d+) @@\n([^@]*)"
  for old, old_count, new, new_count, body in hunks:gmatch(HUNK) do
    local first = old + (old_count == "0" and 1 or 0)
    table.move(lines, at, first - 1, #out + 1, out)
    at = first
    local size = #out
    assert.equal(size, new - (new_count == "0" and 0 or 1))
    for sign, line in body:gmatch "(.)(.-\n)" do
      if sign ~= "-" then out[#out + 1] = line end
      if sign ~= "+" then
        assert(lines[at] == line)
        at = at + 1
      end
    end
    assert.same({ old_count + 0, new_count + 0 }, { at - first, #out - size })
  end
  return table.move(lines, at, #lines, #out + 1, out)
end

describe("a diff", function()
  it("turns one text into the other with the fewest changes", function()
    for seed = 1, depth(300, 20000) do
      math.randomseed(seed)
      local a, b = random_lines(), random_lines()
      if seed % 2 == 0 then -- Few changes leave several hunks.
        b = table.move(a, 1, #a, 1, {})
        for _ = 1, 3 do
          table.insert(b, math.random(#b + 1), "new\n")
          table.remove(b, math.random(#b))
        end
      end
      local before, after, common = table.concat(a), table.concat(b), longest_common(a, b)
      assert.same(b, patched(a, diff.unified(before, after)), seed)
      assert.same({ #b - common, #a - common }, { diff.count(before, after) }, seed)
    end
  end)

  it("replaces all lines if their order is too different to search", function()
    local a, b = {}, {}
    for i = 1, 1100 do
      a[i], b[1101 - i] = i .. "\n", i .. "\n"
    end
    assert.same(b, patched(a, diff.unified(table.concat(a), table.concat(b))))
  end)

  it("shows new, removed and binary files and a missing newline, but no token", function()
    local before = { ["a.lua"] = "1\n", ["gone.lua"] = "x\n", ["public/i.png"] = "\0a" }
    local after =
      { ["a.lua"] = "1", ["new.lua"] = "mct1.read.a.1.ff\n", ["public/i.png"] = "\0b" }
    after["lua_modules/share/lua/5.4/moonclave/queue.lua"] = "comes with a require"
    assert.equal(
      "--- a/a.lua\n+++ b/a.lua\n@@ -1,1 +1,1 @@\n-1\n+1\n\\ No newline at end of file\n"
        .. "--- a/gone.lua\n+++ /dev/null\n@@ -1,1 +0,0 @@\n-x\n"
        .. "--- /dev/null\n+++ b/new.lua\n@@ -0,0 +1,1 @@\n+mct1.***\n"
        .. "Binary files a/public/i.png and b/public/i.png differ\n",
      files.unified(before, after)
    )
  end)
end)

describe("a line of source", function()
  it("has the number that Lua gives it, whatever the ends of the lines", function()
    for _, ends in ipairs { "\n", "\r\n", "\r", "\n\r", "\r\r\n", "\n\n\r\r" } do
      local text = "local _" .. ends .. "  error 'here'" .. ends
      local number = select(2, pcall(assert(load(text, "=")))):match "%d+"
      assert.equal("error 'here'", listing.line(text, tonumber(number)))
    end
  end)

  it(
    "is shortened between two characters",
    function()
      assert.equal("x" .. ("é"):rep(99) .. "...", listing.line("x" .. ("é"):rep(5000), 1))
    end
  )
end)
