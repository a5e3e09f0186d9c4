-- explain.lua FOLDER: accounts for each program in FOLDER/bare.differ. Fails if one has no known
-- cause, or if it also differs in the sandbox.
local folder = ...
local kinds = require "lua-diff.kinds"
local function lines(name) return io.lines(("%s/%s.differ"):format(folder, name)) end

local differs = {} -- "SEED": in the sandbox; "SEED.N": without the first N causes
for _, name in ipairs { "sandbox", "kinds" } do
  for line in lines(name) do
    differs[line:match "%S+"] = true
  end
end

local unexplained = { "unexplained", "find the cause, and add it to kinds.lua" }
kinds[#kinds + 1] = unexplained
for line in lines "bare" do
  local seed, at = line:match "%d+", 1
  while differs[seed .. "." .. at] do
    at = at + 1
  end
  local kind = kinds[at]
  kind.count, kind.first = (kind.count or 0) + 1, kind.first or line
  kind.left = (kind.left or 0) + (differs[seed] and 1 or 0)
end

local fine = not unexplained.count
print "   bare sandbox"
for _, kind in ipairs(kinds) do
  if kind.count then
    print(
      ("%7d %7d  %s: %s\n%19s%s"):format(
        kind.count,
        kind.left,
        kind[1],
        kind[2],
        "",
        kind.first:sub(1, 200)
      )
    )
    fine = fine and kind.left == 0
  end
end
os.exit(fine)
