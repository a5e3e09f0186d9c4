-- scripts/needs lists the dependencies of the build, and make checks them first.
-- scripts/verify/luarocks also removes each of Debian's packages in turn.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local needs = shell.read "scripts/needs"

-- Returns the set of Debian's packages with the libraries' headers that src includes. The tables in
-- spec/rules/layers_spec.lua tell those from the system's headers.
local function packages_included()
  local tables = shell
    .read("spec/rules/layers_spec.lua")
    :match "local LIBRARIES = (%b{}.-local LIBRARY_FOLDERS = %b{})"
  local packages = {}
  for header in shell.must("grep -rhE '^ *# *include *<' src | sort -u"):gmatch "<([^>]+)>" do
    local name = header:match "^[^/]+/" or header
    local is_known = tables:find('["' .. header .. '"]', 1, true)
      or tables:find('["' .. name .. '"]', 1, true)
    if is_known and header ~= "llhttp.h" then -- Debian 12 has only the other parser.
      local path = shell.must(
        "echo '#include <%s>' | cc $(scripts/needs --cflags) -x c++ -M - | grep -o '[^ ]*/%s'",
        header,
        header
      )
      packages[shell.must("dpkg -S %s", path:match "%S+"):match "^[^:]+"] = true
    end
  end
  return packages
end

describe("the list in scripts/needs", function()
  it("has the packages of exactly the libraries that the source includes", function()
    if not shell.has "dpkg" then return pending "this system has no dpkg" end
    local listed = {}
    for package in shell.must("scripts/needs --debian"):gmatch "%S+%-dev" do
      listed[package] = package ~= "libc6-dev" or nil
    end
    assert.same(packages_included(), listed)
  end)

  it("has every library that the program is linked with", function()
    local options = "-lc -lm -ldl -lpthread -lrt -lgcc_s -lstdc++ -lasan -lubsan "
      .. "-lllhttp -lhttp_parser -lcsv " -- the list checks only the headers of these
      .. shell.must "scripts/needs --lua-libs"
    for module in needs:gmatch "| module ([%w-]+)" do
      options = options .. shell.must("pkg-config --libs %s", module)
    end
    local text, count = shell.must("readelf -d '%s'", shell.program), 0
    for name in text:gmatch "%(NEEDED%)[^\n]*%[lib([^%]]+)%.so" do
      assert.matches("-l" .. name .. " ", (options:gsub("\n", " ")), 1, true)
      count = count + 1
    end
    assert.is_true(count >= 8, text)
  end)
end)

describe("the check of the dependencies", function()
  local folder
  -- make takes no spaces in the name of a folder.
  before_each(function() folder = cluster.folder() end)
  after_each(function() cluster.remove(folder) end)

  -- Returns the variables with which pkg-config searches only `folder`. That folder gets links to
  -- the system's files, except for those that match the patterns.
  local function hiding(patterns)
    shell.must(
      [[paths="$PKG_CONFIG_PATH:$(pkg-config --variable pc_path pkg-config)"
      for path in $(echo "$paths" | tr : ' '); do cp -sn "$path"/*.pc %s || :; done
      cd %s && rm %s]],
      folder,
      folder,
      patterns
    )
    return "PKG_CONFIG_PATH= PKG_CONFIG_LIBDIR=" .. folder
  end

  local function problems(text)
    local list = {}
    for line in text:gmatch "Moonclave needs ([^\n]*)" do
      list[#list + 1] = line
    end
    return list
  end

  it("stops make before it compiles, and names each missing library and its package", function()
    local variables = hiding "libcurl.pc mpfr.pc simdjson.pc"
    shell.write(folder .. "/simdjson.pc", "Name: simdjson\nDescription: old\nVersion: 2.2.3\n")
    local text = expect.exit(2, shell.run("%s make -s -j2 BUILD=%s/build", variables, folder))
    assert.same({
      "simdjson 3+, but pkg-config finds version 2.2.3.",
      "MPFR, but pkg-config does not find mpfr.",
      "libcurl, but pkg-config does not find libcurl.",
    }, problems(text))
    local command = "apt install libsimdjson-dev libmpfr-dev libcurl4-openssl-dev\n"
    assert.matches(command, text, 1, true)
    assert.equal("", shell.must("find %s -name '*.o'", folder))
  end)

  for property, macro in pairs {
    ["64-bit"] = "__SIZEOF_POINTER__=4",
    ["little-endian"] = "__BYTE_ORDER__=__ORDER_BIG_ENDIAN__",
  } do
    it("stops make before it compiles for a system that is not " .. property, function()
      local command = "make -s CC=cc MOONCLAVE_COVERAGE= CFLAGS=-D%s BUILD=%s %s/main.o"
      local text = expect.exit(2, shell.run(command, macro, folder, folder))
      local reason = "a 64-bit little-endian system, but cc builds for another."
      assert.same({ reason }, problems(text))
      assert.equal("", shell.must("find %s -name '*.o'", folder))
    end)
  end

  it("keeps the compiler if the environment has COVERAGE, as many CI jobs do", function()
    local command = "env -u MAKEFLAGS -u MOONCLAVE_COVERAGE COVERAGE=true CC=cc "
      .. "make -n BUILD=%s %s/main.o"
    assert.not_matches("fcoverage", shell.must(command, folder, folder))
  end)

  it("blames no library if the compiler is missing", function()
    local text = expect.exit(1, shell.run "CC=no-such-cc scripts/needs")
    assert.same({ "a C compiler, but no-such-cc cannot build a program." }, problems(text))
  end)

  it("rejects a compiler that is older than GCC 16 and clang 22", function()
    local older = "-U__GNUC__ -D__GNUC__=15 -U__clang_major__"
    local text = expect.exit(1, shell.run("CC=cc CFLAGS='%s' scripts/needs", older))
    assert.matches(
      "needs a C compiler, but cc is older than GCC 16 and clang 22",
      text,
      1,
      true
    )
  end)

  it("replaces an old default compiler with a newer one, but not one that CC names", function()
    shell.write_files(folder, {
      ["cc"] = "#!/bin/sh\nexit 1\n",
      ["gcc"] = "#!/bin/sh\nexit 1\n",
      ["gcc-16"] = "#!/bin/sh\nexit 1\n",
      ["clang-22"] = "#!/bin/sh\n",
    })
    shell.must("chmod +x %s/*", folder)
    local function chosen(arguments)
      local command = [[env -i PATH="%s:$PATH" make -s --eval 'cc: ; @echo $(CC)' cc %s]]
      return shell.must(command, folder, arguments)
    end
    assert.equal("clang-22\n", chosen "")
    assert.equal("clang-22\n", chosen "CC=gcc") -- as from LuaRocks
    assert.equal(folder .. "/gcc\n", chosen("CC=" .. folder .. "/gcc"))
  end)

  it("rejects a C++ library that cannot convert floats", function()
    shell.write(folder .. "/charconv", "")
    local text = expect.exit(1, shell.run("CFLAGS=-I%s scripts/needs", folder))
    assert.matches("needs a C%+%+ compiler, but .* or std::to_chars for floats", text)
  end)

  it("rejects a Lua of another version", function()
    shell.write(
      folder .. "/lua.h",
      "#define LUA_VERSION_MAJOR_N 5\n#define LUA_VERSION_MINOR_N 5\n"
        -- as in Lua 5.5.0
        .. "#define LUA_VERSION_NUM (LUA_VERSION_MAJOR_N * 100 + LUA_VERSION_MINOR_N)\n"
    )
    local text =
      expect.exit(1, shell.run("%s LUA_INCDIR=%s scripts/needs", hiding "lua*.pc", folder))
    assert.same(
      { "Lua 5.4, but the compiler finds no lua.h of release 5.4.4 or a later 5.4." },
      problems(text)
    )
  end)

  it("rejects a Lua whose hash of integers is not the one that nodes check keys for", function()
    local function check(release)
      local header = "#define LUA_VERSION_NUM 504\n#define LUA_VERSION_RELEASE_NUM %d\n"
      shell.write(folder .. "/lua.h", header:format(release))
      return shell.run("%s LUA_INCDIR=%s scripts/needs", hiding "lua*.pc", folder)
    end
    assert.same(
      { "Lua 5.4, but the compiler finds no lua.h of release 5.4.4 or a later 5.4." },
      problems(expect.exit(1, check(50400))) -- Lua 5.4.3 has this number too.
    )
    expect.exit(0, check(50404))
  end)

  it("prefers the library in LUA_LIBDIR to the system's, which has another name", function()
    shell.write(folder .. "/lua.c", "int lua_resetthread(void *L) { return !L; }\n")
    shell.must("cd %s && cc -c lua.c && ar rcs liblua.a lua.o", folder)
    local options =
      shell.must("%s LUA_LIBDIR=%s scripts/needs --lua-libs", hiding "lua*.pc", folder)
    assert.matches(" -llua ", options, 1, true)
  end)

  it("passes over a library of another Lua, and adds no folder of the system", function()
    shell.must("cd %s && echo 'int x;' >x.c && cc -c x.c && ar rcs liblua.a x.o", folder)
    local without = hiding "lua*.pc"
    local options = shell.must("%s LUA_LIBDIR=%s scripts/needs --lua-libs", without, folder)
    assert.not_matches(" -llua ", options, 1, true)
    options = shell.must("%s LUA_LIBDIR=/usr/lib scripts/needs --ldflags", without)
    assert.not_matches("-L/usr/lib ", options, 1, true)
  end)

  it("accepts a Lua without a file for pkg-config, with which a program then links", function()
    local headers = shell.must("scripts/needs --cflags"):match "%-I(%S*lua%S*)"
      or "/usr/include"
    shell.write(
      folder .. "/main.c",
      "#include <lauxlib.h>\nint main(void) { lua_close(luaL_newstate()); }\n"
    )
    shell.write(
      folder .. "/main.mk",
      "main: | needs; $(CC) $(CFLAGS) $(LDFLAGS) -o $(BUILD)/main $(BUILD)/main.c $(LUA_LIBS)\n"
    )
    shell.must(
      "%s make -f Makefile -f %s/main.mk BUILD=%s LUA_INCDIR=%s main && %s/main",
      hiding "lua*.pc",
      folder,
      folder,
      headers,
      folder
    )
  end)
end)
