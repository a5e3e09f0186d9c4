-- The source files of a release lead LuaRocks to the source. The release script also builds it.
local shell = require "support.shell"
local uv = require "luv"

describe("the source files of a release #deep", function()
  if not uv.fs_stat ".git" then return pending "this tree is not a clone" end
  if not shell.has "luarocks" then return pending "luarocks is not installed" end

  -- Asserts that LuaRocks fetches a file's source in `folder`, and names the Makefile's folder.
  local function assert_unpacks(folder, file)
    local unpack = "cd %s && env -u LD_PRELOAD -u LUA_PATH -u LUA_CPATH luarocks unpack %s 2>&1"
    local top =
      shell.must(unpack, shell.quote(folder), shell.quote(file)):match "\n(%S+)\nand type"
    assert.matches("\nrock:", shell.read(("%s/%s/Makefile"):format(folder, top)))
  end

  it("include a source rock that needs no other file", function()
    local made <close> = shell.folder()
    local elsewhere <close> = shell.folder()
    shell.must("scripts/package/source %s 9.8.7", shell.quote(made.path))
    shell.must("mv %s/*.src.rock %s", shell.quote(made.path), shell.quote(elsewhere.path))
    shell.must("rm %s/*", shell.quote(made.path))
    assert_unpacks(elsewhere.path, "moonclave-9.8.7-1.src.rock")
  end)

  it("include a rockspec that fetches the release's tag if its URL is that of git", function()
    local made <close> = shell.folder()
    local quoted = shell.quote(made.path)
    shell.must("scripts/package/source %s 9.8.7", quoted)
    shell.must(
      [[cd %s && tar xzf *.tar.gz && mv moonclave-9.8.7 ours && cd ours && git init -q &&
      git add Makefile && git config user.name a && git config user.email a@example.com &&
      git commit -qm release && git tag v9.8.7 && git rm -q Makefile && git commit -qm later]],
      quoted
    )
    local path = made.path .. "/moonclave-9.8.7-1.rockspec"
    local url = ('url = "git+file://%s/ours"'):format(made.path)
    shell.write(path, (shell.read(path):gsub('url = "[^"]*"', url, 1)))
    assert_unpacks(made.path, path)
  end)
end)
