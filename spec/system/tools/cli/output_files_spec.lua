-- A command that writes a named file replaces only an empty file, or one of the same kind.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.commands.add(state) state.n = (state.n or 0) + 1 end
return fsm]]
local DATABASE = "SQLite format 3\0" .. ("\0"):rep(100)

describe("the output file of a command", function()
  local folder, c

  local function path(name) return folder.path .. "/" .. name end

  -- Each function writes to a file, and returns the exit code and the output.
  local writers = {}
  for _, command in ipairs { "backup", "export" } do
    writers[command] = function(file)
      return cluster.moonclave(command, file, "--addr", c:address "n1")
    end
  end
  for _, flag in ipairs { "--flame", "--folded" } do
    writers["inspect replay " .. flag] = function(file)
      return cluster.moonclave("inspect", "replay", flag, file, "--addr", c:address "n1")
    end
  end
  for _, flag in ipairs { "--coverage", "--trace" } do
    writers["sim " .. flag] = function(file)
      return cluster.moonclave("sim", path "app.lua", "--seed=1", flag, file)
    end
  end

  local function assert_kept(write, bytes)
    shell.write(path "kept", bytes)
    assert.matches("kept exists already, and is not", expect.exit(2, write(path "kept")))
    assert.equal(bytes, shell.read(path "kept"))
  end

  local function new_backup()
    expect.exit(0, writers.backup(path "backup"))
    return shell.read(path "backup")
  end

  lazy_setup(function()
    folder = shell.folder()
    shell.write(path "app.lua", APP)
    cluster.run(function()
      c = cluster.started { nodes = 1, app = path "app.lua" }
      assert.equal(200, c:http("n1", "POST", "/v1/command/add", "{}").status)
    end)
  end)

  lazy_teardown(function()
    cluster.run(function() c:close() end)
    folder.remove()
  end)

  cluster.it("of `backup` does not replace the backup of another cluster", function()
    local other <close> = cluster.started { nodes = 1, app = path "app.lua" }
    local bytes = new_backup()
    local text =
      expect.exit(1, cluster.moonclave("backup", path "backup", "--addr", other:address "n1"))
    assert.matches("backup is a backup of cluster %x+, and this is cluster %x+: choose", text)
    assert.equal(bytes, shell.read(path "backup"))
    assert.is_nil(io.open(path "backup.partial"))
  end)

  for name, write in pairs(writers) do
    cluster.it(("of `%s` replaces only an empty file or its own kind"):format(name), function()
      shell.write(path "own", "")
      expect.exit(0, write(path "own"))
      expect.exit(0, write(path "own"))

      assert_kept(write, "-- version 1\n" .. APP)
      assert_kept(write, DATABASE)
      if name == "backup" then return end
      assert_kept(write, new_backup())
      assert_kept(writers.backup, shell.read(path "own"))
    end)
  end

  cluster.it("of `backup` replaces a backup whose beginning or end is damaged", function()
    local bytes = new_backup()
    for _, damaged in ipairs { bytes:sub(1, 10), "damage" .. bytes:sub(7) } do
      shell.write(path "damaged", damaged)
      expect.exit(0, writers.backup(path "damaged"))
      expect.exit(0, cluster.moonclave("restore", "--verify", path "damaged"))
    end
  end)

  cluster.it("of `repair salvage` does not replace an earlier list of lost rows", function()
    shell.write(path "salvaged.lost", "earlier")
    local text = expect.exit(
      2,
      cluster.moonclave("repair", "salvage", folder.path, "--output", path "salvaged")
    )
    assert.matches("salvaged.lost exists already", text)
    assert.equal("earlier", shell.read(path "salvaged.lost"))
  end)

  cluster.it("is judged by the target of a symbolic link, and in the REPL too", function()
    shell.write(path "database", DATABASE)
    shell.must("cd '%s' && ln -s database link", folder.path)
    assert.matches("is not a backup", expect.exit(2, writers.backup(path "link")))
    local input = ("backup %q"):format(path "link")
    local _, text = cluster.moonclave("repl", c:address "n1", "-e", input)
    assert.matches("is not a backup", text)
    assert.equal(DATABASE, shell.read(path "database"))
  end)

  cluster.it("is left alone while another command writes it", function()
    local bytes = new_backup()
    for _, command in ipairs { "backup", "export" } do
      shell.write(path "busy.partial", bytes)
      local words = { path "busy.partial", cluster.program, command, path "busy" }
      table.insert(words, "--addr=" .. c:address "n1")
      assert.matches(
        "another command is writing",
        expect.exit(1, cluster.execute("flock", words))
      )
      assert.equal(bytes, shell.read(path "busy.partial"))
    end
  end)

  cluster.it("takes neither its permissions nor its place from an old partial file", function()
    shell.write(path "stale.partial", ("x"):rep(100000))
    shell.must("chmod 644 '%s'", path "stale.partial")
    expect.exit(0, writers.backup(path "stale"))
    expect.exit(0, cluster.moonclave("restore", "--verify", path "stale"))
    assert.matches("^600", shell.must("stat -c %%a '%s'", path "stale"))

    shell.write(path "target", DATABASE)
    shell.must("cd '%s' && ln -s target linked.partial", folder.path)
    assert.matches("is a symbolic link", expect.exit(74, writers.backup(path "linked")))
    assert.equal(DATABASE, shell.read(path "target"))
  end)

  cluster.it(
    "is private also if the shell has created it, but a pipe keeps its mode",
    function()
      shell.write(path "secret", expect.exit(0, cluster.moonclave "secret"))
      shell.must("chmod 600 '%s' && mkfifo -m 644 '%s'", path "secret", path "fifo")
      local script = 'cd "$1" && umask 022 && rm -f out && "$0" %s && stat -c %%a %s'
      local function mode_after(command, file)
        local words = { "-c", script:format(command, file), cluster.program, folder.path }
        return expect.exit(0, cluster.execute("sh", words)):match "(%d+)\n$"
      end
      local token = "token --name ci --secret-file secret"
      local address = " --addr " .. c:address "n1"
      for _, command in ipairs {
        "backup -" .. address,
        "export" .. address,
        token,
        token .. " --json",
      } do
        assert.equal("600", mode_after(command .. " > out", "out"), command)
      end
      assert.equal("644", mode_after("status" .. address .. " > out", "out"))
      assert.equal("644", mode_after(token .. " 1<> fifo", "fifo"))
    end
  )

  cluster.it("of `restore --tables` is not put beside another database's journal", function()
    new_backup()
    for _, suffix in ipairs { "-wal", "-journal" } do
      local database = path("beside" .. suffix .. ".db")
      shell.write(database .. suffix, "left by a crash")
      local code, text =
        cluster.moonclave("restore", "--verify", path "backup", "--tables", database)
      assert.matches(database .. suffix .. " exists", expect.exit(2, code, text), 1, true)
    end
  end)

  cluster.it("is not read if it is a pipe or a device", function()
    shell.must("mkfifo '%s'", path "pipe")
    assert.matches("give %- to write to stdout", expect.exit(2, writers.backup(path "pipe")))
    expect.exit(0, writers["sim --coverage"] "/dev/null")
  end)
end)
