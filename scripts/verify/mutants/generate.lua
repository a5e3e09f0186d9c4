-- Makes a copy of src in which conditions can be switched off at run time, with MOONCLAVE_MUTANT.
--   lua5.4 scripts/verify/mutants/generate.lua OUT           the conditions of raft, host, rows
--   lua5.4 scripts/verify/mutants/generate.lua --named OUT   the mutants of named.lua, by name
-- The first form lists its mutants in OUT/mutants.lua.
-- The Makefile builds OUT/src in place of src if its SOURCE is set to that folder.
local here = debug.getinfo(1, "S").source:match "^@(.*/)" or "./"
package.path = here .. "?.lua;" .. package.path

local named = arg[1] == "--named"
local out = assert(arg[named and 2 or 1], "usage: generate.lua [--named] OUT")

local function lines_of(command)
  local pipe, list = assert(io.popen(command)), {}
  for line in pipe:lines() do
    list[#list + 1] = line
  end
  pipe:close()
  return list
end

local function read(path)
  local file = assert(io.open(path, "rb"))
  local text = file:read "a"
  file:close()
  return text
end

-- Does not touch a file that has the same contents already, so that it is not built again.
local function write(path, text)
  local file = io.open(path, "rb")
  local before = file and file:read "a"
  if file then file:close() end
  if before == text then return end
  file = assert(io.open(path, "wb"))
  file:write(text)
  file:close()
end

local function mutate_all(texts)
  local c, mutants = require "c", {}
  local folders =
    "src/raft src/replicated/replica src/node/host src/node/tables/control/rows_file"
  for _, path in ipairs(lines_of("find " .. folders .. " -name '*.[ch]' | sort")) do
    local text, found = c.mutate(texts[path], path:sub(5), #mutants + 1)
    texts[path] = text
    table.move(found, 1, #found, #mutants + 1, mutants)
  end
  texts["src/base/mutant_points.h"] = read(here .. "points.h")
  texts["src/base/mutant_points.c"] = ("#define MUTANT_POINTS %d\n"):format(#mutants + 1)
    .. read(here .. "points.c")
  local list = { "return {\n" }
  for _, m in ipairs(mutants) do
    local row =
      "  { number = %d, file = %q, line = %d, func = %q, kind = %q, text = %q, change = %q },\n"
    list[#list + 1] = row:format(m.number, m.file, m.line, m.func, m.kind, m.text, m.change)
  end
  list[#list + 1] = "}\n"
  texts["mutants.lua"] = table.concat(list)
end

local function insert_named(texts)
  local mutants = dofile(here .. "named.lua")
  require "patch"(texts, mutants)
  for _, mutant in ipairs(mutants) do
    if mutant.killed_by then
      local path, problem = require "find_spec"(mutant.killed_by)
      if not path then
        error(("update killed_by of %s in named.lua: %s"):format(mutant[1], problem), 0)
      end
    end
  end
end

local texts = {}
for _, path in ipairs(lines_of "find src -name '*.[ch]' -o -name '*.cpp'") do
  texts[path] = read(path)
end
if named then
  local ok, wrong = pcall(insert_named, texts)
  if not ok then
    io.stderr:write(wrong, "\n")
    os.exit(1)
  end
else
  mutate_all(texts)
end
for _, folder in ipairs(lines_of "find src -type d") do
  os.execute(("mkdir -p '%s/%s'"):format(out, folder))
end
for path, text in pairs(texts) do
  write(out .. "/" .. path, text)
end
for _, path in
  ipairs(lines_of(("cd '%s' && find src -name '*.[ch]' -o -name '*.cpp'"):format(out)))
do
  if not texts[path] then os.remove(out .. "/" .. path) end
end
