-- Collects the expectations of other specs that a release freezes.
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

-- Adds the string literals of a spec that hold bytes: as hexadecimal digits, or with \x escapes.
local function add_golden_bytes(lines, path)
  local source = shell.read(path)
  for _, pattern in ipairs { "%[%[([%x%s]+)%]%]", '"([%x ]+)"', '"(\\x[^"\n]+)"' } do
    for literal in source:gmatch(pattern) do
      literal = literal:gsub("%s", "")
      if #literal >= 16 then lines[#lines + 1] = "spec/rules/formats: " .. literal end
    end
  end
end

---Returns a line for each golden value of the formats, and each record of this level's behaviour.
return function(level)
  local lines = {}
  for _, path in ipairs(shell.lines(shell.must "ls spec/rules/formats/*.lua")) do
    add_golden_bytes(lines, path)
  end
  local path = ("spec/rules/behaviour/level-%d.txt"):format(level)
  for _, line in ipairs(releases.read_lines(path)) do
    lines[#lines + 1] = ("level-%d.txt: %s"):format(level, line)
  end
  return lines
end
