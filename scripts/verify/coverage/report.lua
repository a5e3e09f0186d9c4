-- report.lua RECORDS LCOV_FILE: appends the lines of Lua that lines.c has recorded to a file that
-- has those of C, and prints a summary of both.
local records, lcov_path = ...

local LEAST_COVERED = 10
local LINES_MIN = 20 -- A smaller file is not listed among the least covered.
-- Commands run these files without their line numbers, so they cannot be measured.
local WITHOUT_LINES = {
  ["lua/moonclave/node/failures.lua"] = true,
  ["lua/moonclave/sandbox/error_kinds.lua"] = true,
  ["lua/moonclave/sandbox/exec.lua"] = true,
  ["lua/moonclave/sandbox/failures.lua"] = true,
}

local function lines_of(command) return assert(io.popen(command)):lines() end

-- ---- Lua ----

-- Returns the numbers of the lines that have code, in order. Lua ends each function with a return,
-- which is unreachable if the source has one too, so a line counts only for other instructions.
local function code_lines(path)
  local seen, lines = {}, {}
  for listed in lines_of("luac5.4 -l -p " .. path) do
    local line, instruction = listed:match "^%s+%d+%s+%[(%d+)%]%s+(%S+)"
    local is_final = instruction == "RETURN0" or instruction == "RETURN"
    if line and not seen[line] and not is_final and instruction ~= "VARARGPREP" then
      seen[line], lines[#lines + 1] = true, tonumber(line)
    end
  end
  table.sort(lines)
  return lines
end

-- Returns a set of the lines that have run. An app has the shipped modules under shorter names.
local function lines_run(path)
  local name, run = path:match "^lua/(.*)", {}
  for _, chunk in ipairs { name, (name:gsub("/modules/", "/")) } do
    local file <close> = io.open(records .. "/" .. chunk:gsub("/", "+"))
    for position in (file and file:read "a" or ""):gmatch "()\1" do
      run[position - 1] = true
    end
  end
  return run
end

local function append_lua()
  local lcov <close> = assert(io.open(lcov_path, "a"))
  -- The files named meta only have annotations for editors.
  for path in lines_of "find lua -name '*.lua' ! -name meta.lua ! -path '*/meta/*' | sort" do
    if not WITHOUT_LINES[path] then
      local run = lines_run(path)
      lcov:write("SF:", path, "\n")
      for _, line in ipairs(code_lines(path)) do
        lcov:write(("DA:%d,%d\n"):format(line, run[line] and 1 or 0))
      end
      lcov:write "end_of_record\n"
    end
  end
end

-- ---- the summary ----

-- Returns lists of { name, lines, covered } for the files and for the parts.
local function read_lcov()
  local top = assert(io.popen "pwd -P"):read "l" .. "/"
  local files, parts, file, part = {}, {}, nil, nil
  for row in io.lines(lcov_path) do
    local path, count = row:match "^SF:(.*)", row:match "^DA:%d+,(%d+)"
    if path then
      path = path:sub(1, #top) == top and path:sub(#top + 1) or path
      local name = path:match "^src/%l+/"
        or path:match "^lua/moonclave/%l+/"
        or path:match "^lua/[%l_]+/"
        or path
      if not parts[name] then
        parts[name] = { name = name, lines = 0, covered = 0 }
        parts[#parts + 1] = parts[name]
      end
      file, part = { name = path, lines = 0, covered = 0 }, parts[name]
      files[#files + 1] = file
    elseif count then
      for _, sum in ipairs { file, part } do
        sum.lines, sum.covered = sum.lines + 1, sum.covered + (count == "0" and 0 or 1)
      end
    end
  end
  return files, parts
end

local function share(sum) return sum.covered / sum.lines end

local function show(sum)
  print(("%5.1f%% of %6d lines  %s"):format(100 * share(sum), sum.lines, sum.name))
end

append_lua()
local files, parts = read_lcov()

print "\nLines that have run:"
table.sort(parts, function(a, b) return a.name < b.name end)
for _, part in ipairs(parts) do
  show(part)
end

print(("\nThe least covered files of at least %d lines:"):format(LINES_MIN))
local large = {}
for _, file in ipairs(files) do
  if file.lines >= LINES_MIN then large[#large + 1] = file end
end
table.sort(large, function(a, b) return share(a) < share(b) end)
for i = 1, LEAST_COVERED do
  show(large[i])
end
print("\nEvery line is in " .. lcov_path)
