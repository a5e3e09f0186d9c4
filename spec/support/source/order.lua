-- The order of the subfolders of src/node/host and of src/replicated/fsm, and the references that
-- the linker sees between C files. A file is named by its path below src, such as
-- "node/host/entries/apply.c".
local linker = require "support.source.linker"

local order = {}

-- In the whole program, at most so many files may all use each other, directly or not.
order.CYCLE_MAX = 12

-- The files at the top of a folder come after all its topics, except for those in `contract`, which
-- come before them. `cycle_max` is a stricter limit than CYCLE_MAX.
order.FOLDERS = {
  {
    path = "node/host/",
    contract = { ["host.h"] = true, ["event.h"] = true, ["event.c"] = true },
    topics = { "core", "sql", "entries", "snapshot", "members", "requests" },
  },
  {
    path = "replicated/fsm/",
    contract = { ["fsm.h"] = true, ["extension.h"] = true },
    topics = { "core", "handles", "calls", "sql", "features" },
    cycle_max = 10,
  },
}

-- Returns the position of a file in the order of a folder, or nil if it is outside of that folder.
local function rank(folder, file)
  local name = file:match("^" .. folder.path .. "(.*)")
  if not name then return nil end
  local subfolder = name:match "^([^/]+)/"
  for i, topic in ipairs(folder.topics) do
    if topic == subfolder then return i end
  end
  assert(not subfolder, file .. " is in a folder that the order of topics does not have")
  return folder.contract[name] and 0 or #folder.topics + 1
end

-- Returns why the file `from` may not use the file `to`, or nil if it may.
function order.objection(from, to)
  for _, folder in ipairs(order.FOLDERS) do
    local own, other = rank(folder, from), rank(folder, to)
    if own and other then
      if own ~= other and own <= #folder.topics and to:find "/internal%.h$" then
        return "has the state of another topic"
      end
      return own < other and "comes later in the order of " .. folder.path or nil
    end
  end
end

-- Returns a list with a { from, to, symbol } for each symbol that one file takes from another.
-- Both files are in `folder`, or anywhere in the program if that is nil.
function order.references(build, folder)
  local references = linker.references(build, "src/" .. (folder and folder.path or ""))
  for _, one in ipairs(references) do
    one.from, one.to = one.from:match "^src/(.*)", one.to:match "^src/(.*)"
  end
  return references
end

-- Returns a line of text for each reference that points upwards.
function order.upward(references)
  local list = {}
  for _, one in ipairs(references) do
    if order.objection(one.from, one.to) then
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
function order.largest_cycle(references)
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

return order
