-- Makes the folder of a release (spec/rules/releases/README.md) with the current program.
local nodes = require "support.compatibility.kept.nodes"
local observe = require "support.compatibility.kept.observe"
local records = require "support.compatibility.kept.records"
local shapes = require "support.compatibility.kept.shapes"
local shell = require "support.shell"

local HEAD = "# Written by scripts/package/keep. Never change this file.\n"
-- The files repeat the app's bundle. The large dictionary lets xz store it only once.
local TAR = "tar --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 "
  .. "-I 'xz --lzma2=dict=32MiB' -cf"

---Creates the folder `path`, with data of this level. Must be called within cluster.run.
return function(path, level)
  local work <close> = shell.folder()
  local made <close> = shell.folder()
  shell.must("cp -r spec/support/compatibility/kept/scenario '%s'", work.path)
  nodes.record(work.path, level)
  shell.must(
    "%s '%s/data.tar.xz' -C '%s' archive backup data killed scenario",
    TAR,
    made.path,
    work.path
  )
  shell.write(made.path .. "/LEVEL", level .. "\n")
  for name, lines in pairs {
    backup = observe.backup(work.path),
    formats = observe.formats(work.path),
    modules = shapes(work.path),
    records = records(level),
    replay = observe.replay(work.path),
  } do
    shell.write(
      ("%s/%s.txt"):format(made.path, name),
      HEAD .. table.concat(lines, "\n") .. "\n"
    )
  end
  shell.must("cd '%s' && sha256sum -- * >SHA256SUMS", made.path)
  shell.must("mkdir '%s' && cp '%s'/* '%s'", path, made.path, path)
end
