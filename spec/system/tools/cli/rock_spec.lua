-- The rockspec must agree with the source, and the rock must install the same files as
-- `make install`. A full build by luarocks takes minutes, so only `scripts/verify/luarocks`
-- and `scripts/package/release` run one.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local user = require "support.clients.user"

local path = "moonclave-scm-1.rockspec"
local rockspec = {}
assert(loadfile(path, "t", rockspec))()

describe("the rockspec", function()
  it("is of format 3.0, builds with make and needs no other rock", function()
    assert.equal("3.0", rockspec.rockspec_format)
    assert.equal("make", rockspec.build.type)
    assert.same({ "lua >= 5.4, < 5.5" }, rockspec.dependencies)
    assert.equal("command", rockspec.test.type)
    assert.equal(path, ("%s-%s.rockspec"):format(rockspec.package, rockspec.version))
  end)

  it(
    "names the same license as the LICENSE file",
    function()
      assert.matches("^" .. rockspec.description.license .. " License\n", shell.read "LICENSE")
    end
  )

  it("passes `luarocks lint`", function()
    if not shell.has "luarocks" then return pending "luarocks is not installed" end
    assert.same({ 0, "" }, { shell.run("luarocks --lua-version 5.4 lint %s", path) })
  end)

  -- Nothing is compiled here: the Makefile is replaced by one that only creates a file.
  for _, command in ipairs { "install " .. path, "make" } do
    it(("lets `luarocks %s` run make at the top of a clone"):format(command), function()
      if not shell.has "luarocks" then return pending "luarocks is not installed" end
      local folder <close> = shell.folder()
      shell.must("cp --parents *.rockspec lua/moonclave/init.lua '%s'", folder.path)
      shell.write(folder.path .. "/Makefile", "rock:\n\ttouch built\ninstall:\n")
      shell.must("cd '%s' && luarocks --lua-version 5.4 --tree tree %s", folder.path, command)
      shell.must("test -f '%s/built'", folder.path)
    end)
  end

  it("passes only variables that the Makefile defines", function()
    local makefile = shell.read "Makefile"
    for _, list in ipairs { rockspec.build.variables, rockspec.build.install_variables } do
      for name in pairs(list) do
        assert.is_truthy(("\n" .. makefile):find("\n" .. name .. " *%?="), name)
      end
    end
    assert.matches("\n" .. rockspec.build.build_target .. ":", makefile, 1, true)
  end)
end)

describe("the build of the rock", function()
  -- Builds two files, as on three cores, with a compiler that only records the -j of its make.
  -- Returns { jobs, lines }: that option, and the sorted lines of the output.
  local function build(variables)
    local output
    cluster.in_folder(function(folder)
      shell.write_files(folder, {
        ["src/a.c"] = "",
        ["src/b.cpp"] = "",
        ["Makefile"] = shell.read "Makefile",
        ["scripts/package/jobs"] = "echo 3",
        ["cc"] = [[case $* in *-MMD*) echo "$MFLAGS" | grep -o ' -j[0-9]*' >>jobs ;; esac]],
      })
      local command = 'cd %s && chmod +x cc scripts/package/jobs && env -i PATH="$PATH" %s '
        .. "make %s CC=./cc NEEDS=true PROGRAM_SRC='src/a.c src/b.cpp' EMBEDDED= 2>errors"
      local target = rockspec.build.build_target
      local lines = shell.lines(shell.must(command, folder, variables, target))
      table.sort(lines)
      output = { lines = lines, jobs = shell.read(folder .. "/jobs"):match "%S+" }
    end)
    return output
  end

  it(
    "compiles several files at once, and prints a short line for each",
    function()
      assert.same({ jobs = "-j3", lines = { "[1/2] src/a.c", "[2/2] src/b.cpp" } }, build "")
    end
  )

  it("keeps the number of jobs that the user has chosen", function()
    assert.equal("-j1", build("MAKEFLAGS=-j1").jobs)
    assert.equal("-j5", build("MAKEFLAGS=--jobs=5").jobs)
  end)

  it("runs a compiler on each core, as far as the memory allows", function()
    local function jobs(available_mib, limit_file, limit)
      local root <close> = shell.folder()
      shell.write_files(root.path, {
        ["proc/meminfo"] = ("MemFree: 1 kB\nMemAvailable: %d kB\n"):format(available_mib << 10),
        ["sys/fs/cgroup/" .. limit_file] = limit .. "\n",
      })
      -- nproc takes the number of cores from this variable.
      return tonumber(shell.must("OMP_NUM_THREADS=8 scripts/package/jobs '%s'", root.path))
    end

    assert.equal(8, jobs(65536, "memory.max", "max"))
    assert.equal(3, jobs(1800, "memory.max", "max"))
    assert.equal(1, jobs(100, "memory.max", "max"))
    assert.equal(2, jobs(65536, "memory.max", 1 << 30))
    assert.equal(4, jobs(65536, "memory/memory.limit_in_bytes", 2 << 30))
  end)
end)

describe("the rockspec's test command", function()
  it("gives Lua's paths to the processes that a spec starts, in a clean environment", function()
    local folder <close> = shell.folder()
    -- The build under test is complete and in use by other specs, so make must leave it alone.
    shell.write(folder.path .. "/Makefile", "all natives:\n")
    shell.must([[ln -s "$PWD/lua" "$PWD/spec" "$PWD/.busted" '%s']], folder.path)
    shell.must([[ln -s "$(realpath '%s')" '%s/build']], shell.build, folder.path)
    shell.write(
      folder.path .. "/child_spec.lua",
      [[
      it("starts Lua", function()
        assert(os.execute "lua5.4 -l native.base -l moonclave.sim -l support.shell -e ''")
      end)]]
    )
    shell.write(folder.path .. "/test", rockspec.test.command .. " child_spec.lua")
    local kept = 'PATH="$PATH" LD_PRELOAD="$LD_PRELOAD" ASAN_OPTIONS="$ASAN_OPTIONS"'
    assert.matches(
      "1 success / 0 failures",
      shell.must("cd '%s' && env -i %s sh ./test", folder.path, kept)
    )
  end)
end)

describe("the rock #deep #plain", function()
  local folder, stage, tree
  -- luarocks installs into a folder of the rock, and then moves bin, lua and lib to where they are
  -- found.
  setup(function()
    folder = shell.folder()
    tree = folder.path .. "/a tree"
    stage = tree .. "/lib/luarocks/rocks-5.4/moonclave/scm-1"
    local variables = {
      PREFIX = stage,
      BINDIR = stage .. "/bin",
      LUADIR = stage .. "/lua",
      LIBDIR = stage .. "/lib",
    }
    local words = {}
    for name, value in pairs(rockspec.build.install_variables) do
      words[#words + 1] = ("'%s=%s'"):format(name, (value:gsub("%$%(([%w_]+)%)", variables)))
    end
    shell.must(
      "mkdir -p '%s' && make -s BUILD='%s' install %s",
      stage,
      shell.build,
      table.concat(words, " ")
    )
    shell.must("make -s BUILD='%s' install PREFIX='%s/usr'", shell.build, folder.path)
    folder.staged = shell.tree(stage)
    shell.must(
      [[cd '%s' && mkdir -p share/lua lib/lua bin && cp '%s/bin/moonclave' bin/ &&
      mv '%s/lua' share/lua/5.4 && mv '%s/lib' lib/lua/5.4]],
      tree,
      stage,
      stage,
      stage
    )
  end)
  teardown(function() folder.remove() end)

  it("installs exactly the program, library, modules and examples of `make install`", function()
    local folders = {
      bin = "bin",
      lua = "share/lua/5.4",
      lib = "lib/lua/5.4",
      examples = "share/moonclave/examples",
      doc = "share/doc/moonclave",
    }
    local wanted = {}
    for staged, installed in pairs(folders) do
      wanted[#wanted + 1] = staged .. "/"
      for _, one in ipairs(shell.tree(folder.path .. "/usr/" .. installed)) do
        wanted[#wanted + 1] = staged .. "/" .. one
      end
    end
    table.sort(wanted)
    assert.is_true(#wanted > 50)
    assert.same(wanted, folder.staged)
  end)

  it("installs identical files, none of which contains the staging path", function()
    shell.must("diff -r '%s/share/lua/5.4' '%s/usr/share/lua/5.4'", tree, folder.path)
    shell.must("cmp '%s/bin/moonclave' '%s/usr/bin/moonclave'", tree, folder.path)
    local code, text = shell.run("grep -rlF '%s' '%s'", stage, tree)
    assert.same({ 1, "" }, { code, text })
  end)

  it("works in its tree: Lua can require moonclave.sim, and a new app passes `sim`", function()
    local clean = (
      "cd '%s' && LUA_PATH= LUA_CPATH= && eval " .. "\"$('%s/bin/moonclave' env)\" && "
    ):format(folder.path, tree)
    shell.write(
      folder.path .. "/elsewhere.lua",
      [[
      local sim = require "moonclave.sim"
      local cluster <close> = sim.cluster { app = "shop", nodes = 3, seed = 7 }
      io.write(cluster:command("add", { name = "apple", count = 3 }).count)]]
    )
    assert.equal(
      "3",
      shell.must(clean .. "moonclave new shop >/dev/null && lua5.4 elsewhere.lua")
    )
    assert.matches(
      "sim: 3 seeds, 0 violations",
      shell.must(clean .. "moonclave sim shop --seeds 3"),
      1,
      true
    )
  end)

  cluster.it("runs the key-value example", function()
    local one <close> = cluster.new { nodes = 1, app = "examples/kv" }
    local spec_program = cluster.program
    cluster.program = tree .. "/bin/moonclave"
    local fine, problem = pcall(one.start, one)
    cluster.program = spec_program
    assert(fine, problem)
    assert.equal(200, one:http("n1", "PUT", "/kv/a", "1").status)
  end)
end)

describe("a user without root who follows the README and the guide #deep #plain", function()
  if not shell.has "luarocks" then return pending "luarocks is not installed" end
  if not user.is_available() then return pending "root cannot become another user here" end
  local sanitized = shell.must("readelf -Ws '%s'", shell.program):find "__asan_init"
  if sanitized or shell.must "uname -m" ~= "x86_64\n" then
    return pending "the binary rock (it needs x86-64, and no sanitizers)"
  end

  local version = shell.read "Makefile":match "\nVERSION +%?= (%S+)"
  local binary = ("moonclave-%s-1.linux-x86_64.rock"):format((version:gsub("-", "")))
  -- scripts/package/release names the folder of its binary rock. Otherwise the spec packs one.
  local release = os.getenv "MOONCLAVE_RELEASE"

  -- Returns the command, after checking that the page shows it in full.
  local function shown(page, command)
    assert.matches(command:gsub("%p", "%%%0") .. "[`\n]", shell.read(page))
    return command
  end
  local function guide(command) return shown("src/guide/install.md", command) end

  -- Fills a home folder. Its clone has the build under test, which make is told not to compile
  -- again. The folder `server` replaces the rock server, and has the system's dkjson.
  local function prepare(home)
    shell.write_files(home, {
      [".luarocks/config-5.4.lua"] = [[
        rocks_servers = { home .. "/server" }
        rocks_provided = { luasocket = "3.0-1" }
        variables = { MAKE = "make --old-file=rock --old-file=program" }]],
      ["server/dkjson.lua"] = shell.read(assert(package.searchpath("dkjson", package.path))),
      ["server/dkjson-2.0-1.rockspec"] = [[
        package, version, source = "dkjson", "2.0-1", { url = "file://dkjson.lua" }
        build = { type = "builtin", modules = { dkjson = "dkjson.lua" } }]],
    })
    local clone = home .. "/moonclave"
    shell.make_folders(clone .. "/build/lua/moonclave")
    -- LuaRocks starts several processes for each file, so the other examples are left out.
    shell.must(
      "cp -R --parents Makefile LICENSE *.rockspec examples/kv lua scripts src %s",
      clone
    )
    shell.must(
      "cd '%s' && for file in moonclave lua/moonclave/*.so; do strip -o %s/build/$file $file; done",
      shell.build,
      clone
    )
    if release then shell.must("cp '%s/%s' %s", release, binary, clone) end
  end

  cluster.it("installs the rocks, and creates, tests, runs and deploys an app", function()
    local someone <close> = user.new(prepare)
    someone:run [[cd server && luarocks make --lua-version 5.4 --local --pack-binary-rock &&
      rm *.rockspec && luarocks-admin make-manifest .]]

    local page = "src/guide/clients.md"
    someone:run(shell.read(page):match "\n(%(cd ~/moonclave%S* && luarocks [^\n]*)")
    local set_paths = shown(page, 'eval "$(luarocks path --lua-version 5.4)"')
    someone:run(set_paths .. " && lua5.4 -l moonclave_client -e ''")

    someone:keep "cd ~/moonclave"
    local install = "luarocks install --lua-version 5.4 --local "
    guide(install .. binary)
    if not release then
      someone:run(shown("README.md", guide(install .. path)))
      someone:run "~/.luarocks/bin/moonclave version"
      someone:run "luarocks pack --lua-version 5.4 --local moonclave"
      someone:run "cd ~/.luarocks && rm -r bin lib share"
    end
    someone:run(install .. (release and binary or "moonclave-scm-1.linux-x86_64.rock"))
    someone:run "rm -r ~/moonclave/*"
    someone:keep(guide 'eval "$(~/.luarocks/bin/moonclave env)"')

    someone:run "mkdir ~/hello && cd ~/hello"
    someone:keep "cd ~/hello"
    someone:run "luarocks init --lua-version 5.4"
    someone:run "moonclave new ."
    someone:run "luarocks install dkjson"
    assert.matches("[1-9]%d* successes / 0 failures / 0 errors", someone:run "busted")

    -- Without --no-reload, saving the file below would leave nothing to deploy.
    local port = cluster.free_port(someone.claims, 6)
    local flags = (" --no-reload --port %d --http-port %d"):format(port, port + 3)
    local log = someone:start("moonclave dev ." .. flags)
    cluster.eventually("the cluster is ready", function()
      local output = shell.read(log)
      return output:find "Ctrl%-C to stop", output
    end)
    local count = 0
    for line in shell.read(log):gmatch "\n +(curl [^\n]*)" do
      someone:run((line:gsub("^curl", "curl --fail-with-body")))
      count = count + 1
    end
    assert.is_true(count >= 3, shell.read(log))

    local fsm = someone.home .. "/hello/fsm.lua"
    local addition = [[
      local dkjson = require "dkjson"
      function fsm.queries.encoded() return dkjson.encode { 1, 2 } end
      return fsm]]
    shell.write(fsm, (shell.read(fsm):gsub("return fsm\n$", addition)))
    someone:run("moonclave deploy . --yes --addr 127.0.0.1:" .. port)
    cluster.eventually("the new query uses the library", function()
      local text = someone:run(("curl -s 127.0.0.1:%d/v1/query/encoded"):format(port + 5))
      return text:find('"[1,2]"', 1, true), text
    end)
  end)
end)

describe("scripts/package/release", function()
  it("rejects unknown arguments", function()
    local code, text = shell.run "./scripts/package/release --upload"
    assert.same(
      { 1, "scripts/package/release: usage: scripts/package/release [--check] [--url URL]\n" },
      { code, text }
    )
  end)

  it("stops if the tree is not clean, or its version is already tagged", function()
    local folder <close> = shell.folder()
    local git = "git -c user.name=a -c user.email=a@localhost -c init.defaultBranch=main"
    shell.must("cd '%s' && mkdir -p scripts/package", folder.path)
    shell.must(
      "cp scripts/package/release '%s/scripts/package' && cp Makefile %s '%s'",
      folder.path,
      path,
      folder.path
    )
    shell.must(
      "cd '%s' && %s init -q && git add . && %s commit -qm one && echo >more",
      folder.path,
      git,
      git
    )
    local text =
      expect.exit(1, shell.run("cd '%s' && ./scripts/package/release --check", folder.path))
    assert.matches(
      "scripts/package/release: the tree is not clean: commit first",
      text,
      1,
      true
    )
    local tag = "v" .. shell.read "Makefile":match "\nVERSION +%?= (%S+)"
    shell.must(
      "cd '%s' && %s tag %s && git add . && %s commit -qm two",
      folder.path,
      git,
      tag,
      git
    )
    text =
      expect.exit(1, shell.run("cd '%s' && ./scripts/package/release --check", folder.path))
    assert.matches(
      tag .. " is tagged already, at another commit: run `git checkout " .. tag .. "`",
      text,
      1,
      true
    )
  end)
end)
