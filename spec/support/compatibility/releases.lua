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
function M.is_rc1(release) return release.version == "1.0.0-rc1" end

---Returns true for a candidate of 1.0.0. Its folder has only what is needed to check stored data.
function M.is_before_1_0(release) return release.version:find "^1%.0%.0%-" ~= nil end

-- Returns a text that sorts like the version. A candidate precedes its release.
local function sort_key(version)
  local major, minor, patch, candidate = version:match "^(%d+)%.(%d+)%.(%d+)%D*(%d*)$"
  return ("%06d%06d%06d%06d"):format(major, minor, patch, tonumber(candidate) or 999999)
end

---Returns the releases whose commit is recorded: { version, level, commit, path }. They are in the
---order of their versions, although a patch release may be recorded after a higher version.
---1.0.0-rc1 shares no cluster with this program, and is left out unless `with_rc1` is true.
---`commits` is a file to read instead of COMMITS.
function M.list(with_rc1, commits)
  local list = {}
  for _, line in ipairs(M.read_lines(commits or M.FOLDER .. "/COMMITS")) do
    local version, level, commit = line:match "^(%d+%.%d+%.%d%S*) (%d+) (%x+)$"
    assert(
      commit and #commit >= 40,
      "COMMITS needs VERSION LEVEL FULL_COMMIT, but has: " .. line
    )
    local path = M.FOLDER .. "/" .. version
    local release = { version = version, level = tonumber(level), commit = commit, path = path }
    if with_rc1 or not M.is_rc1(release) then list[#list + 1] = release end
  end
  table.sort(list, function(a, b) return sort_key(a.version) < sort_key(b.version) end)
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

---Returns a temporary folder with the data of a release from M.open, or only with the named part.
function M.unpack(release, part)
  local folder = shell.folder()
  shell.must("tar -xJf '%s/data.tar.xz' -C '%s' %s", release.path, folder.path, part or "")

  -- The scenario of 1.0.0-rc1 continues a run of `exec --batches`, which can now only be abandoned.
  if M.is_rc1(release) and (not part or part == "scenario") then
    local path = folder.path .. "/scenario/steps.lua"
    local abandon = '{ run = { "exec", "--abandon", "--yes" } }'
    shell.write(path, (shell.read(path):gsub("batch%(2%)", abandon)))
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
