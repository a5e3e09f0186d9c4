-- The records that are read from the source: texts, constants, and the sandbox's Lua.
local linker = require "support.source.linker"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local M = {}

local BUILD = os.getenv "MOONCLAVE_BUILD" or "build"
-- The code in these folders is replicated, and so is everything that it links to or includes.
local ROOTS = "src/replicated/replica src/replicated/fsm"
local SANDBOX = "lua/moonclave/sandbox/"
-- A script can catch errors that name the lines of these files.
local HAS_LINES = { [SANDBOX .. "log.lua"] = true }

---Returns the FNV-1a hash of a string as 8 hexadecimal digits.
function M.digest(text)
  local hash = 0x811c9dc5
  for i = 1, #text do
    hash = (hash ~ text:byte(i)) * 0x01000193 & 0xffffffff
  end
  return ("%08x"):format(hash)
end

local reached, exceptions

---Returns the list of the replicated C files and headers.
function M.files()
  reached = reached or linker.reach(BUILD, ROOTS)
  return reached
end

---Returns the set of the lines of exceptions.txt.
function M.exceptions()
  if exceptions then return exceptions end
  exceptions = {}
  for _, line in ipairs(releases.read_lines "spec/rules/behaviour/exceptions.txt") do
    exceptions[line] = true
  end
  return exceptions
end

---Returns true if `kind`, which is "texts", "constants" or "code", is not recorded for a file.
function M.is_excepted(kind, path)
  for slash in path:gmatch "()/" do
    if M.exceptions()[("%s in %s"):format(kind, path:sub(1, slash))] then return true end
  end
  return M.exceptions()[("%s in %s"):format(kind, path)] or false
end

local function read_c(kind)
  local parts = {}
  for _, path in ipairs(M.files()) do
    if not M.is_excepted(kind, path) then parts[#parts + 1] = shell.read(path) end
  end
  return table.concat(parts)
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
  for word in read_c("texts"):gmatch '"([%a_][%w_]*)"' do
    words[word] = true
  end
  for _, library in ipairs { _G, string, table, math, utf8, os, io, debug, coroutine, package } do
    for word in pairs(library) do
      words[word] = true
    end
  end
  return words
end

local function without_comments(code) return (code:gsub("%s+/%*.-%*/", "")) end

---Returns a list with a { name, value, is_text } for each macro without parameters, each
---constexpr, and each member of an enum that states its number. A text is recorded as a text, and
---not as a constant.
function M.constants(code)
  local list = {}
  code = without_comments(code):gsub("%s*\\\n%s*", " ")
  for name, value in code:gmatch "#define ([%u%d_]+) +([^\n]+)" do
    list[#list + 1] = { name = name, value = value, is_text = value:find '^"[^"]* ' }
  end
  for name, value in code:gmatch "constexpr [%w_ ]+ (%u[%u%d_]*) = ([^;]+);" do
    list[#list + 1] = { name = name, value = value }
  end
  for members in code:gmatch "%f[%w_]enum[%w_ ]*(%b{})" do
    for name, value in members:gmatch "(%u[%u%d_]*) = ([^,}\n]*[^,}%s])" do
      list[#list + 1] = { name = name, value = value }
    end
  end
  return list
end

---Returns the set of the records of constants. A header may also have constants for code that is
---not replicated. Those occur only once in the replicated files, and get no record.
function M.constant_records()
  local records, occurrences = {}, {}
  for _, path in ipairs(M.files()) do
    for name in without_comments(shell.read(path)):gmatch "%f[%w_]%u[%u%d_]*%f[^%w_]" do
      occurrences[name] = (occurrences[name] or 0) + 1
    end
  end
  for _, constant in ipairs(M.constants(read_c "constants")) do
    if occurrences[constant.name] > 1 and not constant.is_text then
      records[("constant %s %s"):format(constant.name, constant.value)] = true
    end
  end
  return records
end

---Returns the list of the Lua files that are in the sandbox's folder, or that the replicated C code
---names. A file may be listed twice.
function M.lua_files()
  local paths = {}
  for path in shell.must("find %s -name '*.lua'", SANDBOX):gmatch "[^\n]+" do
    paths[#paths + 1] = path
  end
  for _, path in ipairs(M.files()) do
    for name in without_comments(shell.read(path)):gmatch '"(moonclave/[%w_/]+%.lua)"' do
      paths[#paths + 1] = "lua/" .. name
    end
  end
  return paths
end

-- Returns the position after the long bracket, such as [=[ ... ]=], that opens at `at`, or nil.
local function after_long_bracket(code, at)
  return select(2, code:match("^%[(=*)%[.-%]%1%]()", at))
end

local function after_string(code, at)
  local quote = code:sub(at, at)
  repeat
    at = at + (code:sub(at, at) == "\\" and 2 or 1)
  until at > #code or code:sub(at, at) == quote
  return at + 1
end

---Returns Lua code without its comments. Each line keeps its number.
function M.without_lua_comments(code)
  local parts, copied, at = {}, 1, 1
  while true do
    local start, mark = code:match("()([\"'[-])", at)
    if not start then return table.concat(parts) .. code:sub(copied) end
    if code:find("^%-%-", start) then
      at = after_long_bracket(code, start + 2) or code:match("^[^\n]*()", start)
      parts[#parts + 1] = code:sub(copied, start - 1):gsub(" +$", "")
      parts[#parts + 1], copied = code:sub(start, at - 1):gsub("[^\n]", ""), at
    elseif mark == '"' or mark == "'" then
      at = after_string(code, start)
    else
      at = after_long_bracket(code, start) or start + 1
    end
  end
end

---Returns the record of a Lua file with this text. `excepted` is a set of lines of exceptions.txt.
function M.code_record(path, text, excepted)
  local code = M.without_lua_comments(text)
  if not HAS_LINES[path] then code = ("\n" .. code):gsub("\n+", "\n") end
  local record = ("code %s %s"):format(path, M.digest(code))
  for line in pairs(excepted) do
    local edited, recorded = line:match "^(code .*) replaces (%x+)$"
    if edited == record then return ("code %s %s"):format(path, recorded) end
  end
  return record
end

---Returns the set of the source's records.
function M.records()
  local records = M.constant_records()
  for _, text in ipairs(M.literals(read_c("texts"))) do
    local is_about_declaration = text:find "^fsm%.lua: "
    if text:find " " and not is_about_declaration then
      records['text "' .. text .. '"'] = true
    end
  end
  for _, path in ipairs(M.lua_files()) do
    if not M.is_excepted("code", path) then
      records[M.code_record(path, shell.read(path), M.exceptions())] = true
    end
  end
  return records
end

return M
