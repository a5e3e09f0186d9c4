-- The records that are read from the source: texts, constants, and the sandbox's Lua.
local shell = require "support.shell"

local M = {}

-- The C files whose texts a script can catch, or that write the reply of a command.
local TEXTS = [[src/script/fsm src/script/sandbox src/script/keys.c src/script/pure.c
  src/script/ranges.c src/script/tree.c src/script/values.[ch] src/redis/lua51
  src/redis/machine/batch.c src/rows/schema.[ch] src/state/encode.c]]
-- These files among them only load apps, write snapshots, or serve tools.
local NOT_REPLICATED = "console describe health load observer self_test snapshot upgrade"
local CONSTANTS = TEXTS
  .. [[ src/base/msgpack/mp.h src/state/internal.h src/state/state.h src/replica/machine.h
  src/replica/sessions/sessions.[ch] src/replica/sessions/idempotency.[ch] src/host/entries/timers.c
  src/replica/timers.[ch] ]]
-- A constant with one of these in its name is taken for a price or a limit.
local UNITS = "STEP _MAX _COST _SIZE _BYTES _MS _SHOWN _PARTS FREE_ BATCH_ ERASE_"
-- Commands run these files, so each instruction is a step, and errors name their lines.
local LUA = { "lua/moonclave/sandbox/dates.lua", "lua/moonclave/sandbox/log.lua" }

---Returns the FNV-1a hash of a string as 8 hexadecimal digits.
function M.digest(text)
  local hash = 0x811c9dc5
  for i = 1, #text do
    hash = (hash ~ text:byte(i)) * 0x01000193 & 0xffffffff
  end
  return ("%08x"):format(hash)
end

local function read_c(paths)
  local others = NOT_REPLICATED:gsub("%S+", "! -name %0.c")
  return shell.must("find %s -name '*.[ch]' %s -exec cat {} +", paths:gsub("\n", " "), others)
end

---Returns the string literals of C code, with adjacent ones joined, and \" written as \042.
function M.literals(code)
  code = code:gsub("\\.", { ["\\\n"] = "", ['\\"'] = "\\042", ["\\'"] = "\\047" })
  code = code:gsub('" PRI(%l)64', '%1"'):gsub("tatic_assert%b()", "")
  local list, at, last_end = {}, 1, nil
  while true do
    local start, mark = code:match("()([\"'/])", at)
    if not start then return list end
    if mark == "/" then
      at = code:match("^/%*.-%*/()", start) or start + 1
    else
      at = code:find(mark, start + 1, true) + 1
    end
    if mark == '"' then
      local continues = last_end and code:find("%S", last_end) == start
      local text = (continues and table.remove(list) or "") .. code:sub(start + 1, at - 2)
      list[#list + 1], last_end = text, at
    end
  end
end

---Returns the set of words that may be names in the sandbox, which cannot list its names itself.
function M.words()
  local words = {}
  for word in read_c(TEXTS):gmatch '"([%a_][%w_]*)"' do
    words[word] = true
  end
  for _, library in ipairs { _G, string, table, math, utf8, os, io, debug, coroutine, package } do
    for word in pairs(library) do
      words[word] = true
    end
  end
  return words
end

local function add_constants(records, code, pattern)
  for name, value in code:gmatch(pattern) do
    for unit in UNITS:gmatch "%S+" do
      if name:find(unit) then records[("constant %s %s"):format(name, value)] = true end
    end
  end
end

---Returns the set of the source's records.
function M.records()
  local records = {}
  for _, text in ipairs(M.literals(read_c(TEXTS))) do
    local is_about_declaration = text:find "^fsm%.lua: "
    if text:find " " and not is_about_declaration then
      records['text "' .. text .. '"'] = true
    end
  end
  for text in read_c("src/replica"):gmatch 'ERROR_COMMAND_FAILED,%s+(".-")' do
    records["text " .. text] = true
  end
  local code = read_c(CONSTANTS):gsub("%s+/%*.-%*/", "")
  add_constants(records, code, "#define ([%u%d_]+) +([%d(][^\n]*)")
  add_constants(records, code, " ([%u_]+) = (%d+)")
  for _, path in ipairs(LUA) do
    local text = shell.read(path):gsub(" *%-%-[^\n]*", "")
    records[("code %s %s"):format(path, M.digest(text))] = true
  end
  return records
end

return M
