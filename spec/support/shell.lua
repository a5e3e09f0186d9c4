-- Shell commands, files and temporary folders for specs.
local uv = require "luv"

local M = {}

-- Most nodes of specs, benchmarks and long tests have no secret. Unlike --insecure, the variable
-- does not change the health of an earlier release. Commands from documents run without it.
uv.os_setenv("MOONCLAVE_INSECURE", "1")
-- Many apps of specs are wrong on purpose, and checking an app at each start would slow every spec.
-- Earlier releases reject the flag --force. Commands from documents run without this variable too.
uv.os_setenv("MOONCLAVE_FORCE_START", "1")

-- Runs a command. Returns its exit code and its output.
function M.run(format, ...)
  local command = select("#", ...) > 0 and format:format(...) or format
  local pipe = assert(io.popen("{ " .. command .. '\n} 2>&1; echo "exit $?"'))
  local text = pipe:read "a"
  pipe:close()
  local printed, code = text:match "^(.*)exit (%d+)\n$"
  return math.tointeger(code), printed
end

-- Runs a command and returns its output. Raises if the command fails.
function M.must(format, ...)
  local code, text = M.run(format, ...)
  if code ~= 0 then error(("exit %d of: %s\n%s"):format(code, format, text), 2) end
  return text
end

function M.quote(text) return "'" .. text:gsub("'", "'\\''") .. "'" end

-- Runs a command. Returns its exit code, its standard output and its standard error.
function M.run_apart(command)
  local path = os.tmpname()
  local code, printed = M.run("%s 2>%s", command, path)
  local complaint = M.read(path)
  os.remove(path)
  return code, printed, complaint
end

-- Runs `moonclave` with a list of arguments, as M.run_apart does. Its standard input is the file
-- `input`, or empty.
function M.moonclave(arguments, input)
  local words = { M.quote(M.program) }
  for i, word in ipairs(arguments) do
    words[i + 1] = M.quote(word)
  end
  return M.run_apart(
    ("env -u LD_PRELOAD %s <%s"):format(table.concat(words, " "), input or "/dev/null")
  )
end

-- Runs a command and returns its standard output only, whatever its exit code.
function M.output(command)
  local pipe <close> = assert(io.popen(command))
  return pipe:read "a"
end

function M.has(tool) return (M.run("command -v '%s'", tool)) == 0 end

function M.lines(text)
  local list = {}
  for line in text:gmatch "[^\n]+" do
    list[#list + 1] = line
  end
  return list
end

function M.read(path)
  local file = assert(io.open(path, "rb"))
  local text = file:read "a"
  file:close()
  return text
end

function M.write(path, text)
  local file = assert(io.open(path, "wb"))
  file:write(text)
  file:close()
end

-- Creates a folder, and its parents if they are missing.
function M.make_folders(path)
  if path == "" or uv.fs_stat(path) then return end
  M.make_folders(path:match "^(.*)/" or "")
  assert(uv.fs_mkdir(path, tonumber("777", 8)))
end

-- Writes a table of texts by their relative paths below a folder, and creates the missing folders.
function M.write_files(folder, files)
  M.make_folders(folder)
  for path, text in pairs(files) do
    M.make_folders((folder .. "/" .. path):match "^(.*)/")
    M.write(folder .. "/" .. path, text)
  end
end

-- Removes a file, or a folder with everything in it. The path need not exist.
function M.remove(path)
  local stat = uv.fs_lstat(path)
  if not stat then return end
  if stat.type == "directory" then
    local scan = uv.fs_scandir(path)
    while scan do
      local name = uv.fs_scandir_next(scan)
      if not name then break end
      M.remove(path .. "/" .. name)
    end
    uv.fs_rmdir(path)
  else
    uv.fs_unlink(path)
  end
end

-- Returns a new temporary folder, which a `<close>` variable removes. Its name contains a space,
-- and its path has no symbolic links.
function M.folder()
  local parent = assert(uv.fs_realpath(os.getenv "TMPDIR" or "/tmp"))
  local path = assert(uv.fs_mkdtemp(parent .. "/moonclave spec XXXXXX"))
  local function remove() M.remove(path) end
  return setmetatable(
    { path = path, remove = remove },
    { __close = remove, __tostring = function() return path end }
  )
end

-- Returns the sorted paths of everything below a folder. Folders end with a slash.
function M.tree(path)
  local list = M.lines(
    M.must("cd '%s' && find . -mindepth 1 -type d -printf '%%P/\\n' -o -printf '%%P\\n'", path)
  )
  table.sort(list)
  return list
end

-- The absolute paths of the build folder and the program.
M.here = uv.cwd()
M.build = os.getenv "MOONCLAVE_BUILD" or "build"
if not M.build:match "^/" then M.build = M.here .. "/" .. M.build end
M.program = M.build .. "/moonclave"

-- Returns the output of `moonclave check` without the access rules at its beginning.
function M.without_access(text) return (text:gsub("^access .-\n(%S)", "%1")) end

-- Returns the disk space of the files in a folder, which may be changing or missing.
function M.disk_bytes(path)
  local bytes, scan = 0, uv.fs_scandir(path)
  if not scan then return 0 end
  for name, kind in uv.fs_scandir_next, scan do
    local stat = uv.fs_lstat(path .. "/" .. name)
    if kind == "directory" then
      bytes = bytes + M.disk_bytes(path .. "/" .. name)
    elseif stat then
      bytes = bytes + stat.blocks * 512
    end
  end
  return bytes
end

return M
