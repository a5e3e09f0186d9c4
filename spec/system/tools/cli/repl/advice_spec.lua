-- The advice that the REPL prints is valid input there. The REPL can print any message of the
-- program, so this reads them from the source. spec/rules/markdown_spec.lua checks that the
-- commands and flags which they name exist.
local cluster = require "support.cluster"
local commands = require "moonclave.cli.command"
local expect = require "support.expect"
local help = require "moonclave.cli.repl.help"
local hints = require "moonclave.cli.repl.hints"
local reader = require "moonclave.cli.repl.reader"
local sessions = require "moonclave.cli.repl.session"
local shell = require "support.shell"

-- After or before these words, a command is only mentioned.
local MENTIONS = { "a run of `", "another `", "program's `", "` has ", "` writes them" }

-- Returns the lines of the source that have a string, each joined with those that continue it.
local function lines_with_strings()
  local list, command =
    {}, "find src lua -name '*.[ch]' -o -name '*.lua' | xargs grep -h -B3 -A3 '`'"
  local text =
    shell.must("%s", command):gsub('"%s*\\?\n%s*"', ""):gsub("[\"']%s*%.%.%s*[\"']", "")
  for line in text:gmatch "[^\n]+" do
    if
      line:find "^[^`\"']*[\"'].*`"
      and not line:find "^%s*[-/*]"
      and not line:find "^[^`]* %-%- "
    then
      list[#list + 1] = line
    end
  end
  return list
end

local function is_mention(line, first, after)
  for _, words in ipairs(MENTIONS) do
    if line:sub(first - #words + 1, first) == words then return true end
    if line:sub(after - 1, after + #words - 2) == words then return true end
  end
end

describe("the advice in the REPL", function()
  local session = sessions.new {}
  local function is_valid(text)
    if reader.command(text) then
      return help.row(help.commands, (reader.command(text))) ~= nil
    end
    local is_known, code = pcall(hints.meant, session, text)
    return is_known and reader.finished(text) and reader.compile(code, {}) ~= nil
  end

  it("is valid there, for each command in a message of the program", function()
    local wrong, count = {}, 0
    for _, line in ipairs(lines_with_strings()) do
      for first, quoted, after in line:gmatch "()`([^`]+)`()" do
        local text = quoted:gsub("^%%s (%l)", "moonclave %1"):gsub("^%$program", "moonclave")
        text = text:gsub("^moonclave %%s", "moonclave deploy") -- The command is a variable.
        local name = text:match "^(%l+) [%w-]"
        local lacks_program = name and commands.load(name)
        if name == "moonclave" or lacks_program and not is_mention(line, first, after) then
          count = count + 1
          if lacks_program or not is_valid(text) or not is_valid("`" .. text .. "`.") then
            wrong[#wrong + 1] = quoted
          end
        end
      end
    end
    assert.equal("", table.concat(wrong, "\n"))
    assert.is_true(count > 150, count)
  end)

  it("is valid there, for each example in the help of a command or function", function()
    for _, name in ipairs(commands.names()) do
      for example in commands.load(name).help:gsub("\\\n", ""):gmatch "\n  (moonclave [^\n]*)" do
        assert.is_true(is_valid(example), example)
      end
    end
    for _, rows in ipairs { help.functions, help.commands } do
      for _, row in ipairs(rows) do
        for _, example in ipairs(row.examples or {}) do
          assert.is_true(is_valid(example), example)
        end
      end
    end
  end)

  it("has its remarks as comments, if a command has a line of its own", function()
    local command = [[grep -rnE '"[^"]*(%%s|--)[a-z -]+.*[^ ]   +\([a-z]' lua/moonclave/cli]]
    assert.equal("", select(2, shell.run(command)))
  end)

  it("stays on one line when a text is wrapped", function()
    local text = help.wrap("it has failed: `moonclave failures timer:interest` shows why", 30)
    assert.equal("it has failed:\n`moonclave failures timer:interest`\nshows why", text)
  end)

  it("lists every function and every command of the program", function()
    local text = "\n" .. help.topic "repl"
    for _, name in ipairs(commands.names()) do
      local call = name:gsub(" ", "%%."):gsub("-", "_")
      assert(text:find("\n  " .. call .. "%f[^%w_]") or text:find("\n  shell%." .. call), name)
    end
  end)

  it("does not take Lua for a command line", function()
    for _, text in ipairs {
      "moonclave = 1",
      "moonclave and x",
      "f 'a/moonclave b'",
      "moonclave.x",
    } do
      assert.is_nil(reader.shell_line(text), text)
    end
  end)

  cluster.it(
    "leads from a flag in Lua to a call that works, and runs nothing before",
    function()
      local c <close> = cluster.started { nodes = 1 }
      local function run(input)
        return cluster.moonclave("repl", c:address "n1", "-y", "-e", input)
      end
      local text = expect.exit(1, run 'deploy "examples/queue" --dry-run')
      assert.matches("nothing was run. Pass the option { dry_run = true }", text, 1, true)
      assert.matches("did you mean dry_run%?", expect.exit(1, run "rollback{ dryrun = true }"))

      text = expect.exit(1, run "events --once")
      assert.matches("{ once = true }", text, 1, true)
      assert.matches(" n1 started ", expect.exit(0, run "events{ once = true }"))

      assert.matches("did you mean remove%?", expect.exit(1, run 'member.remov "n1"'))
      text = expect.exit(1, run "member list")
      assert.matches("^id +address", expect.exit(0, run(text:match "`.-`")))
    end
  )

  cluster.it("does not call the app's function a typo while no node knows the app", function()
    local c <close> = cluster.new { nodes = 3 }
    c:launch "n1"
    cluster.eventually("n1 responds", function() return c:status "n1" end)
    local text = expect.exit(1, cluster.moonclave("repl", c:address "n1", "-e", "put{}"))
    assert.matches("put may be a function of the app", text)
  end)

  it("is to replace a silent member only if it does not respond to the REPL either", function()
    local function steps(responds)
      local report = { leads = true, voters = 3, problems = { { code = "silent", id = "n3" } } }
      report.servers =
        { { id = "n1" }, { id = "n2" }, { id = "n3", votes = true, responds = responds } }
      local connected = { client = { leader = function() end } }
      return require "moonclave.cli.next_steps".of(report, connected, "")
    end
    assert.equal("moonclave member remove n3", steps(false)[1].commands[1])
    assert.same({}, steps(true))
  end)
end)
