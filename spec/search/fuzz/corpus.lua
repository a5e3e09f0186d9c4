-- A corpus is one text file, spec/search/fuzz/TARGET.txt: a line for each input, with %XX for bytes
-- that are not printable. TARGET-kept.txt may have further inputs, which `pack` never replaces.
--   corpus.lua unpack TARGET FOLDER   writes a file for each input
--   corpus.lua pack TARGET CONTROL    keeps the inputs that reached new code, by libFuzzer's merge
--                                     control file
local action, corpus, target = arg[1], "spec/search/fuzz/" .. arg[2] .. ".txt", arg[3]

local function write(path, text)
  local file <close> = assert(io.open(path, "wb"))
  assert(file:write(text))
end

local lines, kept = {}, {}
for line in io.lines(action == "unpack" and corpus or target) do
  lines[#lines + 1] = line
end
local by_hand <close> = action == "unpack" and io.open((corpus:gsub("%.txt$", "-kept.txt")))
if by_hand then
  for line in by_hand:lines() do
    lines[#lines + 1] = line
  end
end

for i, line in ipairs(lines) do
  if action == "unpack" then
    write(
      ("%s/%04d"):format(target, i),
      line:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end)
    )
  elseif line:find "^COV %d+ %d" then -- the names of the inputs begin in the third line
    local file <close> = assert(io.open(lines[3 + line:match "%d+"], "rb"))
    kept[#kept + 1] = file:read "a":gsub(
      "[^!-$&-~]",
      function(byte) return ("%%%02x"):format(byte:byte()) end
    ) .. "\n"
  end
end
if action == "pack" then write(corpus, table.concat(kept)) end
