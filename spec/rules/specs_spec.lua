-- The rules for the specs themselves (spec/README.md).
local cluster = require "support.cluster"
local shell = require "support.shell"

describe("the specs", function()
  it("fail in spec/unit if they start a process, and only there", function()
    local SPEC = [[
      it("popen", function() io.popen "true":close() end)
      it("execute", function() os.execute "true" end)
      local cluster = require "support.cluster"
      cluster.it("spawn", function() cluster.execute("true", {}) end)]]
    local folder = cluster.folder()
    finally(function() shell.remove(folder) end)
    for group, expected in pairs { unit = "^0 success.* 3 errors", system = "^3 successes" } do
      local path = ("spec/%s/a_spec.lua"):format(group)
      shell.write_files(folder, { [path] = SPEC })
      local _, text = shell.run("busted --lua=lua5.4 '%s/%s'", folder, path)
      assert.matches(expected, text:match "%d+ success[^\n]*" or text)
    end
  end)
end)

describe("scripts/test", function()
  -- Runs the script in a tree that has two spec files and nothing to install or build. Its runner
  -- only prints its arguments. `variables` are optional. Returns the exit code and the output.
  local function run(selection, arguments, variables)
    local folder <close> = shell.folder()
    shell.write_files(folder.path, {
      ["Makefile"] = ".DEFAULT:\n\t@:\n",
      ["scripts/deps"] = "#!/bin/sh\n",
      ["scripts/needs"] = '#!/bin/sh\necho "$CC"\n',
      ["scripts/test"] = shell.read "scripts/test",
      ["spec/support/runner/run"] = '#!/bin/sh\necho "$*"; echo 1 0 0 >>"$MOONCLAVE_COUNTS"\n',
      ["spec/selection.txt"] = selection,
      ["spec/a_spec.lua"] = "",
      ["spec/b_spec.lua"] = "",
    })
    shell.must("chmod -R +x '%s'", folder.path)
    return shell.run(
      "env -u LD_PRELOAD -u MAKEFLAGS -u SANITIZE -u MOONCLAVE_DEPTH %s '%s/scripts/test' %s",
      variables or "",
      folder.path,
      arguments
    )
  end

  it("runs the selection, unless it is given files or --all", function()
    local function output(arguments)
      local _, text = run("# A comment.\n\nspec/a_spec.lua\n", arguments)
      return (text:gsub("%-%-exclude%-tags=%S+ ", ""))
    end
    assert.equal("spec/a_spec.lua\n1 passed, 0 failed, 0 skipped\n", output "")
    assert.equal("spec/b_spec.lua\n1 passed, 0 failed, 0 skipped\n", output "spec/b_spec.lua")
    assert.matches("\n2 passed, 0 failed, 0 skipped\n$", output "--all")
  end)

  it("omits no spec with --all at the deep depth, and tagged specs otherwise", function()
    local function omitted(variables, arguments)
      local code, text = run("spec/a_spec.lua", arguments, variables)
      assert.equal(0, code, text)
      return text:match "%-%-exclude%-tags=(%S*)"
    end
    assert.equal("extra,deep", omitted("", ""))
    assert.equal("extra,deep", omitted("MOONCLAVE_DEPTH=deep", ""))
    assert.equal("deep", omitted("", "--all"))
    assert.equal("deep", omitted("MOONCLAVE_DEPTH=quick", "--all"))
    assert.equal("plain", omitted("SANITIZE=1", "--all"))
    assert.is_nil(omitted("MOONCLAVE_DEPTH=deep", "--all"))
    assert.is_nil(omitted("MOONCLAVE_DEPTH=10", "--all"))
  end)

  it("fails if an entry of the selection is not a spec file", function()
    for _, entry in ipairs { "spec/renamed_spec.lua", "spec/support" } do
      for _, arguments in ipairs { "", "--all" } do
        local code, text = run("spec/a_spec.lua\n" .. entry, arguments)
        assert.equal(1, code)
        assert.matches("selection.txt lists " .. entry .. ", which is not a spec file", text)
        assert.matches("\n0 passed, 1 failed, 0 skipped\n$", text)
      end
    end
  end)
end)

describe("MOONCLAVE_DEPTH", function()
  local function run(setting, code)
    code = shell.quote("package.path = 'spec/?.lua' depth = require 'support.depth' " .. code)
    return select(2, shell.run("MOONCLAVE_DEPTH=%s lua5.4 -e %s", setting, code))
  end

  it("chooses the quick count, the deep count, or a multiple of the deep count", function()
    local code = "print(depth(2, 30), depth.is_deep)"
    assert.equal("2\tfalse\n", run("quick", code))
    assert.equal("30\ttrue\n", run("deep", code))
    assert.equal("300\ttrue\n", run("10", code))
    assert.matches("MOONCLAVE_DEPTH is '0', but must be quick, medium", run("0", code))
  end)

  it(
    "chooses the quick count at the medium depth",
    function() assert.equal("2\tfalse\n", run("medium", "print(depth(2, 30), depth.is_deep)")) end
  )

  it(
    "extends a medium search until it meets a rare situation, or has the deep count",
    function()
      local code = [[
      io.stdout:setvbuf "no"
      local function play(first, last) played = last io.write(first, "-", last, " ") end
      depth.until_met({ 2, 8, 15 }, play, function() assert(played >= %d, "never met") end)]]
      assert.equal("1-2 ", run("quick", code:format(99)))
      assert.equal("1-8 ", run("medium", code:format(8)))
      assert.equal("1-8 9-11 ", run("medium", code:format(9)))
      assert.matches("1%-8 9%-11 12%-14 15%-15 .*never met", run("medium", code:format(16)))
    end
  )

  it("replays only the seed that a failure has named", function()
    local code = "depth.each_seed(5, function(seed) print(seed) assert(seed ~= 3) end)"
    local setting = run("quick", code):match "^1\n2\n3\n.*MOONCLAVE_DEPTH=(%S+):"
    assert.matches("^3\n.*assertion failed", run(setting, code))
  end)
end)
