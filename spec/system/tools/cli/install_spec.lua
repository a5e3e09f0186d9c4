-- `make install` and `make uninstall`. The installed tree must work wherever it is moved.
local cluster = require "support.cluster"
local expect = require "support.expect"
local reader = require "support.clients.reader"
local shell = require "support.shell"

local function make(target, variables, ...)
  return shell.run("make -s BUILD='%s' %s %s", shell.build, target, variables:format(...))
end

local function installs(variables, ...)
  local code, text = make("install", variables, ...)
  assert.same({ 0, "" }, { code, text })
end

local function contains(list, wanted)
  for _, one in ipairs(list) do
    if one == wanted then return true end
  end
  return false
end

describe("make install", function()
  local folder, prefix, moved
  setup(function()
    folder = shell.folder()
    prefix = folder.path .. "/usr"
    -- Other packages have files in these folders, too.
    shell.must("mkdir -p '%s/share/man/man1' '%s/share/lua/5.4/other'", prefix, prefix)
    shell.write(prefix .. "/share/lua/5.4/other/x.lua", "return 'theirs'\n")
    folder.before = shell.tree(folder.path)
    installs("PREFIX='%s'", prefix)
    moved = shell.folder()
    shell.must("cp -R '%s/.' '%s'", prefix, moved.path)
  end)
  teardown(function()
    folder.remove()
    moved.remove()
  end)

  it(
    "installs the program, library, modules, examples, manual pages, completion and unit",
    function()
      local tree = shell.tree(prefix)
      for _, path in ipairs {
        "bin/moonclave",
        "share/lua/5.4/moonclave/sim.lua",
        "lib/lua/5.4/moonclave/simcore.so",
        "lib/lua/5.4/moonclave/process.so",
        "share/moonclave/examples/kv/fsm.lua",
        "share/moonclave/examples/counter.lua",
        "share/man/man1/moonclave.1",
        "share/man/man1/moonclave-start.1",
        "share/bash-completion/completions/moonclave",
        "share/zsh/site-functions/_moonclave",
        "share/doc/moonclave/LICENSE",
        "lib/systemd/system/moonclave@.service",
      } do
        assert.is_true(
          contains(tree, path),
          path .. " is not in:\n" .. table.concat(tree, "\n")
        )
      end
      for _, name in ipairs(shell.lines(shell.must("'%s' help --commands", shell.program))) do
        assert.is_true(
          contains(tree, "share/man/man1/moonclave-" .. name:gsub(" ", "-") .. ".1"),
          name
        )
      end
    end
  )

  it("installs the whole Lua library, and exactly the C modules that it requires", function()
    local tree = shell.tree(prefix)
    local wanted = {}
    for _, path in ipairs(shell.lines(shell.must "find lua/moonclave -type f -name '*.lua'")) do
      local installed = "share/lua/5.4/" .. path:match "^lua/(.*)$"
      assert.is_true(contains(tree, installed), installed)
      for name in shell.read(path):gmatch "[\"']moonclave%.([%a_]+)[\"']" do
        if io.open("src/tools/bindings/" .. name .. ".c") then
          wanted["lib/lua/5.4/moonclave/" .. name .. ".so"] = true
        end
      end
    end
    for _, path in ipairs(tree) do
      if path:match "%.so$" then
        assert.is_true(wanted[path], path .. " is for our own specs")
        wanted[path] = nil
      end
    end
    assert.is_nil(next(wanted))
    for _, path in ipairs(tree) do
      assert.is_nil(path:match "%.md$" and path:match "share/lua", path)
    end
  end)

  it("gives programs mode 755 and other files mode 644", function()
    for _, line in
      ipairs(shell.lines(shell.must("cd '%s' && find . -type f -printf '%%m %%P\\n'", prefix)))
    do
      local mode, path = line:match "^(%d+) (.*)$"
      if path ~= "share/lua/5.4/other/x.lua" and path ~= "share/moonclave/installed.list" then
        assert.equal((path:match "^bin/" or path:match "%.so$") and "755" or "644", mode, path)
      end
    end
  end)

  it("lets a stock lua5.4 require every module of the library", function()
    local script = {
      ("local tree = '%s'\n"):format(prefix),
      [[
      package.path = tree .. "/share/lua/5.4/?.lua;" .. tree .. "/share/lua/5.4/?/init.lua"
      package.cpath = tree .. "/lib/lua/5.4/?.so"
      require "moonclave.sim"
      -- The modules of fsm.use run in a node, which provides these.
      moonclave, copy = {}, function(value) return value end
      for _, name in ipairs { "http", "cluster", "sha256" } do package.loaded["moonclave." .. name] = {} end
    ]],
    }
    for _, path in ipairs(shell.tree(prefix .. "/share/lua/5.4/moonclave")) do
      local name = path:match "^(.*)%.lua$"
      -- A chunk that the node calls with arguments is not a module.
      if name and shell.read("lua/moonclave/" .. path):find "\nlocal [%w_, ]+ = %.%.%." then
        script[#script + 1] = ("assert(loadfile(tree .. '/share/lua/5.4/moonclave/%s'))\n"):format(
          path
        )
      elseif name and not name:match "/meta%f[/\0]" then
        script[#script + 1] = ("require 'moonclave.%s'\n"):format(
          (name:gsub("/init$", ""):gsub("/", "."))
        )
      end
    end
    assert.is_true(#script > 10)
    shell.must("cd / && LUA_PATH= LUA_CPATH= lua5.4 -e %s", shell.quote(table.concat(script)))
  end)

  it("installs a valid systemd unit that restricts the service tightly", function()
    local unit = prefix .. "/lib/systemd/system/moonclave@.service"
    assert.matches(
      ('\nExecStart="%s/bin/moonclave" start --config'):format(prefix),
      shell.read(unit),
      1,
      true
    )
    assert.not_matches("\nProcSubset=", shell.read(unit)) -- It would hide vm.overcommit_memory.
    if not shell.has "systemd-analyze" then return pending "there is no systemd-analyze" end
    local code, text = shell.run("systemd-analyze verify --man=no '%s'", unit)
    assert.same({ 0, "" }, { code, text })
    text = shell.must("systemd-analyze security --offline=true --threshold=20 '%s'", unit)
    assert.is_true(tonumber(text:match "exposure level for [^:]+: ([%d.]+)") <= 2, text)
  end)

  it("is reversed exactly by `make uninstall`, which fails if nothing is installed", function()
    assert.same({ 0, "" }, { make("uninstall", "PREFIX='%s'", prefix) })
    assert.same(folder.before, shell.tree(folder.path))
    local code, text = make("uninstall", "PREFIX='%s'", prefix)
    assert.is_true(code ~= 0)
    assert.matches(
      "installed.list is not there: nothing is installed with this PREFIX and DESTDIR",
      text,
      1,
      true
    )
  end)

  it("produces a tree that can be moved: sim, env and the built-in app still work", function()
    local tree = moved.path
    local program = tree .. "/bin/moonclave"
    local clean = "cd / && LUA_PATH= LUA_CPATH= "
    local text = shell.must(
      clean .. "'%s' sim '%s/share/moonclave/examples/kv' --seeds 1 --jobs 1",
      program,
      tree
    )
    assert.matches("1 seed, 0 violations", text, 1, true)
    text = shell.must(clean .. "'%s' env", program)
    assert.matches(("'%s/share/lua/5.4/?.lua;"):format(tree), text, 1, true)
    cluster.run(function()
      local one <close> = cluster.new { nodes = 1, app = "examples/kv" }
      local spec_program = cluster.program
      cluster.program = program
      local launched, problem = pcall(one.start, one)
      cluster.program = spec_program
      assert(launched, problem)
      assert.equal(200, one:http("n1", "PUT", "/kv/a", "1").status)
      assert.equal("1", one:http("n1", "GET", "/kv/a").body)
    end)
  end)
end)

describe("make install with DESTDIR #plain", function()
  it(
    "stages a tree for a package, and removes files left by an earlier version #deep",
    function()
      local folder <close> = shell.folder()
      local stage = folder.path .. "/stage"
      installs("PREFIX=/opt/moon DESTDIR='%s'", stage)
      local list = stage .. "/opt/moon/share/moonclave/installed.list"
      local text = shell.read(list)
      assert.is_nil(text:find(stage, 1, true))
      assert.matches("\n/opt/moon/bin/moonclave\n", text, 1, true)
      local unit = shell.read(stage .. "/opt/moon/lib/systemd/system/moonclave@.service")
      assert.matches('\nExecStart="/opt/moon/bin/moonclave" start', unit, 1, true)
      local before = shell.tree(stage)
      -- An older version has left this file.
      local old = "/opt/moon/share/lua/5.4/moonclave/old/"
      shell.must("mkdir '%s%s'", stage, old)
      shell.write(stage .. old .. "x.lua", "")
      shell.write(list, ("%s%s\n%sx.lua\n"):format(text, old, old))
      installs("PREFIX=/opt/moon DESTDIR='%s'", stage)
      assert.same(before, shell.tree(stage))
      assert.equal(text, shell.read(list))
      assert.same({ 0, "" }, { make("uninstall", "PREFIX=/opt/moon DESTDIR='%s'", stage) })
      assert.same({}, shell.tree(stage))
    end
  )
end)

describe("the commands in the guide install #plain", function()
  local home
  before_each(function() home = shell.folder() end)
  after_each(function() home.remove() end)

  local function types(start, before)
    return expect.exit(
      0,
      reader.command(
        "install",
        start,
        function(line)
          return ("export HOME='%s' BUILD='%s'; %s; %s"):format(
            home.path,
            shell.build,
            before or "cd",
            line
          )
        end
      )
    )
  end

  cluster.it("from source #deep", function()
    types("make install", ":")
    types 'eval "$(~/moon/'
  end)

  -- The .deb is slow to build. scripts/package/release builds it, and passes its folder in
  -- MOONCLAVE_RELEASE.
  if not os.getenv "MOONCLAVE_RELEASE" then return end
  local system = '. /etc/os-release && echo "$ID$VERSION_ID $(dpkg --print-architecture)"'
  if select(2, shell.run(system)) ~= "debian12 amd64\n" then
    return pending "the .deb (the page names the file for Debian 12 on x86-64)"
  end

  cluster.it("the .deb (apt only resolves its dependencies)", function()
    local text =
      types("sudo apt", 'cd "$MOONCLAVE_RELEASE"; sudo() { "$@" --simulate --reinstall; }')
    assert.matches("\nInst moonclave ", text)
    shell.must([[dpkg-deb -x "$MOONCLAVE_RELEASE"/*.deb '%s']], home)
    assert.matches("^moonclave %d", shell.must("'%s/usr/bin/moonclave' version", home))
  end)
end)

describe("the commit of `moonclave --version`", function()
  it(
    "is correct in a clone, a modified clone and an archive, and ignores an outer repository",
    function()
      local folder <close> = shell.folder()
      local function run(line) return shell.must("cd '%s' && %s", folder.path, line) end
      shell.must("cp scripts/package/commit scripts/package/.gitattributes '%s'", folder.path)
      run "git init -q && git add . && git -c user.name=a -c user.email=a@localhost commit -qm one"
      local commit = run "git rev-parse HEAD":sub(1, 8)
      assert.equal(commit .. "\n", run "./commit")
      assert.equal(commit .. ", modified\n", run "echo >>commit && ./commit")
      assert.equal(
        commit .. "\n",
        run "git archive --prefix=archive/ HEAD | tar x && cd archive && ./commit"
      )
      assert.equal("unknown\n", run "mkdir copy && cp commit copy && cd copy && ./commit")
    end
  )
end)

describe("scripts/deps", function()
  it("stops if Node.js is too old, and says which release it needs", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/node", "#!/bin/sh\necho v25.9.0\n")
    shell.must("chmod +x '%s/node'", folder.path)
    local text =
      expect.exit(1, shell.run("PATH='%s':$PATH scripts/deps --streams", folder.path))
    assert.matches("^scripts/deps: %-%-streams needs Node.js 26 or later.*v25.9.0", text)
  end)

  -- The system has no packages, and its package lists are locked the first two times.
  it(
    "waits for apt's locks, including the package list lock that apt does not wait for",
    function()
      local folder = shell.folder()
      local stubs = folder.path
      for tool in ("sh cat cut grep sed mktemp rm id dirname"):gmatch "%S+" do
        shell.must("ln -s \"$(command -v %s)\" '%s/%s'", tool, stubs, tool)
      end
      local function stub(name, text)
        shell.write(stubs .. "/" .. name, "#!/bin/sh\n" .. text .. "\n")
        shell.must("chmod +x '%s/%s'", stubs, name)
      end
      stub("sudo", 'exec "$@"')
      stub("sleep", 'echo "slept" >>"$0.log"')
      stub(
        "apt-get",
        [[echo "$1 $2 $3" >>"$0.log"
case $3-$(grep -c update "$0.log") in
update-[12]) echo "E: Could not get lock /var/lib/apt/lists/lock. It is held by process 7" >&2; exit 100;;
esac]]
      )
      local text = expect.exit(1, shell.run("env PATH='%s' sh scripts/deps", stubs))
      assert.truthy(
        text:find("another program is using apt: waiting up to 300 s", 1, true),
        text
      )
      assert.truthy(text:find("is still missing after installing", 1, true), text)
      local wait = "-o DPkg::Lock::Timeout=300 "
      assert.equal(
        (wait .. "update\n"):rep(3) .. (wait .. "install\n"):rep(2), -- The second is for clang-22.
        shell.must("cat '%s/apt-get.log'", stubs)
      )
      assert.equal("slept\nslept\n", shell.must("cat '%s/sleep.log'", stubs))
      folder.remove()
    end
  )
end)
