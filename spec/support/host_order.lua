-- The order of the topics of src/host, and the references that the linker sees between its files.
-- A file is named by its path below src/host, such as "entries/apply.c".
local linker = require "support.linker"

local host_order = {}

host_order.TOPICS = { "core", "sql", "entries", "snapshot", "members", "requests" }

-- These files at the top of the folder come before all topics. The others there come after them.
local CONTRACT = { "^host%.h$", "^event%." }

local function rank(file)
  local folder = file:match "^([^/]+)/"
  for i, topic in ipairs(host_order.TOPICS) do
    if topic == folder then return i end
  end
  assert(not folder, file .. " is in a folder that the order of topics does not have")
  for _, pattern in ipairs(CONTRACT) do
    if file:find(pattern) then return 0 end
  end
  return #host_order.TOPICS + 1
end

-- Returns true if the file `from` may not use the file `to`, which comes later in the order.
function host_order.points_upwards(from, to) return rank(from) < rank(to) end

-- Returns a list with a { from, to, symbol } for each symbol that one file takes from another.
function host_order.references(build)
  local references = linker.references(build, "src/host")
  for _, one in ipairs(references) do
    one.from, one.to = one.from:match "^src/host/(.*)", one.to:match "^src/host/(.*)"
  end
  return references
end

-- Returns a line of text for each reference that points upwards.
function host_order.upward(references)
  local list = {}
  for _, one in ipairs(references) do
    if host_order.points_upwards(one.from, one.to) then
      list[#list + 1] = ("%s uses %s of %s"):format(one.from, one.symbol, one.to)
    end
  end
  return list
end

local function reachable(uses, file, found)
  for used in pairs(uses[file] or {}) do
    if not found[used] then
      found[used] = true
      reachable(uses, used, found)
    end
  end
  return found
end

-- Returns the largest group of files that all use each other, directly or not, as a sorted list.
function host_order.largest_cycle(references)
  local files, uses, reaches, largest = {}, {}, {}, {}
  for _, one in ipairs(references) do
    if not uses[one.from] then
      files[#files + 1] = one.from
      uses[one.from] = {}
    end
    uses[one.from][one.to] = true
  end
  table.sort(files)
  for _, file in ipairs(files) do
    reaches[file] = reachable(uses, file, {})
  end
  for _, file in ipairs(files) do
    local cycle = {}
    for _, other in ipairs(files) do
      if reaches[file][other] and reaches[other][file] then cycle[#cycle + 1] = other end
    end
    if #cycle > #largest then largest = cycle end
  end
  return largest
end

return host_order
