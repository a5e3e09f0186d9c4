-- main.lua COUNT [FIRST_SEED [MISTAKE]]: prints the unexplained differences and the size of
-- each class. Fails if a difference is unexplained.
local compare = require "lua-diff.tables.compare"

collectgarbage("generational")
local count, first, mistake = tonumber(arg[1]), tonumber(arg[2]) or 1, arg[3] or ""
local counts, unexplained = compare(first, first + count - 1, mistake)

for _, description in ipairs(unexplained) do
  print(description)
end
local lines = {}
for place, classes in pairs(counts) do
  for class, size in pairs(classes) do
    table.insert(
      lines,
      ("%-8s %-24s %8d %6.2f%%"):format(place, class, size, 100 * size / count)
    )
  end
end
table.sort(lines)
print(table.concat(lines, "\n"))
print(
  ("%d unexplained in %d programs, %.1f s of CPU time"):format(#unexplained, count, os.clock())
)
os.exit(#unexplained == 0)
