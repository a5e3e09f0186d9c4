-- The files of apps, as the profiler, the debugger and coverage need them.
--
-- A file has `path` and `lines`, the list of its lines. A file that is not a part of the app, such
-- as the text of a `load`, has no lines. A function has `file`, `defined` (its first line; 0: the
-- main chunk), `name` and `place`.
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"

local M = {}

local File = {}
File.__index = File

local NAMES =
  { "function%s+([%w_.:]+)", "([%w_.]+)%s*=%s*function", '"([%w_.]+)"%]%s*=%s*function' }
local CLOSERS = { ["end"] = true, ["else"] = true, ["do"] = true, ["then"] = true }

local files, apps = {}, {} -- by path and text; by bundle

local function file_of(path, text)
  local key = path .. "\0" .. (text or "")
  if not files[key] then
    files[key] = setmetatable({ path = path, text = text, lines = {}, functions = {} }, File)
    for line in (text or ""):gsub("\r\n?", "\n"):gsub("[^\n]$", "%0\n"):gmatch "(.-)\n" do
      table.insert(files[key].lines, line)
    end
  end
  return files[key]
end

-- Returns the Lua files of a bundle by their paths. A file that two bundles share is the same
-- object in both.
function M.of(bundle)
  if not apps[bundle] then
    apps[bundle] = {}
    for path, text in pairs((fsm.files(bundle))) do
      if path:find "%.lua$" then apps[bundle][path] = file_of(path, text) end
    end
  end
  return apps[bundle]
end

-- Returns a copy of a result of M.of that has one more file.
function M.with(app, path, text) return collections.merge({ [path] = file_of(path, text) }, app) end

-- Returns a file without lines.
function M.unknown(path) return file_of(path) end

-- Returns the text of a line, without its indentation.
function File:line(number) return (self.lines[number] or ""):match "^%s*(.-)%s*$" end

-- Returns the function that is defined at a line. Functions that begin on the same line count as
-- one.
function File:function_at(defined)
  if not self.functions[defined] then
    local name = defined == 0 and "main chunk" or nil
    for _, pattern in ipairs(NAMES) do
      name = name or self:line(defined):match(pattern)
    end
    self.functions[defined] = {
      file = self,
      defined = defined,
      name = name or "function",
      place = self.path .. ":" .. defined,
    }
  end
  return self.functions[defined]
end

-- Returns true if the line only closes or divides a block. Lua assigns instructions to such lines
-- that need not run.
local function only_closes(text)
  text = text:gsub("%-%-.*", ""):gsub("%a+", function(word) return CLOSERS[word] and "" end)
  return not text:find "[^%s)},;]"
end

-- Returns code[defined][line] = true for each function and each of its lines that has code. It is
-- empty for a file that does not compile.
function File:code()
  if self.code_lines then return self.code_lines end
  local code, chunk = {}, load(self.text or "", "=", "t")
  local rows = chunk and fsm.lines(chunk) or ""
  for at = 1, #rows, ("ii"):packsize() do
    local defined, line = ("ii"):unpack(rows, at)
    code[defined] = code[defined] or {}
    code[defined][line] = not only_closes(self:line(line)) or nil
  end
  self.code_lines = code
  return code
end

return M
