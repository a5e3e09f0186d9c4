-- The releases with which the program must stay compatible (spec/rules/releases/README.md).
local shell = require "support.shell"

local M = { FOLDER = "spec/rules/releases" }

---Returns the lines of a file, without blank lines and `#` comments.
function M.read_lines(path)
  local lines = {}
  for _, line in ipairs(shell.lines(shell.read(path))) do
    if not line:find "^#" then lines[#lines + 1] = line end
  end
  return lines
end

---Returns the Makefile's VERSION.
function M.version() return shell.read "Makefile":match "\nVERSION +%?= (%S+)" end

---Returns true for 1.0.0-rc1, after which level 5 still changed. Only its backups are promised.
function M.is_provisional(release) return release.version == "1.0.0-rc1" end

---Returns the releases whose commit is recorded, oldest first: { version, level, commit, path }.
---The provisional release shares no cluster with this program, and is left out unless
---`with_provisional` is true.
function M.list(with_provisional)
  local list = {}
  for _, line in ipairs(M.read_lines(M.FOLDER .. "/COMMITS")) do
    local version, level, commit = line:match "^(%d+%.%d+%.%d%S*) (%d+) (%x+)$"
    assert(
      commit and #commit >= 40,
      "COMMITS needs VERSION LEVEL FULL_COMMIT, but has: " .. line
    )
    local path = M.FOLDER .. "/" .. version
    local release = { version = version, level = tonumber(level), commit = commit, path = path }
    if with_provisional or not M.is_provisional(release) then list[#list + 1] = release end
  end
  return list
end

---Pins the app in `folder` to the shipped modules of the release with this version, by copying them
---to `folder`/moonclave. Returns false if git lacks the release's commit.
function M.pin_modules(version, folder)
  local commit
  for _, release in ipairs(M.list()) do
    if release.version == version then commit = release.commit end
  end
  assert(commit, version .. " is not a recorded release")
  if shell.run("git cat-file -e %s", commit) ~= 0 then return false end

  local pinned = shell.quote(folder .. "/moonclave")
  shell.must("mkdir -p %s", pinned)
  shell.must("git archive %s:lua/moonclave/modules | tar -x -C %s", commit, pinned)
  return true
end

---Describes a folder of kept data as { version, level, path }.
function M.open(path)
  local level = tonumber(shell.read(path .. "/LEVEL"))
  return { version = path:match "[^/]*$", level = level, path = path }
end

-- The changes that the scenario of a provisional release needs for the present interfaces, as a
-- user would make them. Each is a file, a pattern, and its replacement.
local CONVERSIONS = {
  ["1.0.0-rc1"] = {
    -- An unfinished run of `exec --batches` can only be abandoned.
    { "steps.lua", "batch%(2%)", '{ run = { "exec", "--abandon", "--yes" } }' },
  },
}

---Returns a temporary folder with the data of a release from M.open, or only with the named part.
---The scenario of a provisional release is converted.
function M.unpack(release, part)
  local folder = shell.folder()
  shell.must("tar -xJf '%s/data.tar.xz' -C '%s' %s", release.path, folder.path, part or "")
  local has_scenario = not part or part == "scenario"
  for _, change in ipairs(has_scenario and CONVERSIONS[release.version] or {}) do
    local path = folder.path .. "/scenario/" .. change[1]
    local text, count = shell.read(path):gsub(change[2], change[3])
    assert(count > 0, "the scenario lacks " .. change[2])
    shell.write(path, text)
  end
  return folder
end

---Returns M.open of each kept release. Unlike M.list, this includes one that is just being made.
function M.kept()
  local list =
    shell.lines(shell.must("find %s -mindepth 1 -maxdepth 1 -type d | sort", M.FOLDER))
  for i, path in ipairs(list) do
    list[i] = M.open(path)
  end
  return list
end

return M
