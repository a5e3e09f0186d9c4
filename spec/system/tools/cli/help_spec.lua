-- Every command of the program has complete and correct help. Manual pages and shell completion are
-- generated from the same table. A new command is tested without any change to this file.
local depth = require "support.depth"
local expect = require "support.expect"
local shell = require "support.shell"

local BUILD = os.getenv "MOONCLAVE_BUILD" or "build"
local program = BUILD .. "/moonclave"

local sh, has = shell.run, shell.has

local function run(arguments) return sh("'%s' %s", program, arguments) end

-- `names` has the full name of every command and group, `commands` has those that can be run, and
-- `groups` maps each group to its subcommands.
local names, commands, groups = shell.lines(select(2, run "help --commands")), {}, {}
for _, name in ipairs(names) do
  local group, subcommand = name:match "^(%S+) (%S+)$"
  if group then
    groups[group] = groups[group] or {}
    table.insert(groups[group], subcommand)
  end
end
for _, name in ipairs(names) do
  if not groups[name] then commands[#commands + 1] = name end
end

-- Returns the sorted flags of the stable settings, or of the experimental ones.
local function setting_flags(experimental)
  local list = {}
  for _, row in ipairs(require "moonclave.program".settings()) do
    if row.experimental == experimental then list[#list + 1] = row.name:gsub("_", "-") end
  end
  table.sort(list)
  return list
end

local function takes_settings(help) return help.whole:find "help settings` lists them" ~= nil end

-- Parses a command's help into `usage`, `text` (everything above the flags) and `flags`, which has
-- { value, help } by name.
local known = {}
local function help_of(name)
  if known[name] then return known[name] end
  local text = expect.exit(0, run("help " .. name))
  local help = { whole = text, usage = text:match "^usage: moonclave ([^\n]*)\n\n", flags = {} }
  help.text = text:match "^[^\n]*\n\n(.-)\nFlags:\n" or text:match "^[^\n]*\n\n(.*)$"
  local last
  for line in text:sub(#help.usage + #help.text):gmatch "[^\n]+" do
    local flag, rest = line:match "^  %-%-([%w-]+)(.*)$"
    if flag then
      local value, about = rest:match "^ (%S+)%s*(.*)$"
      if rest:match "^  " then
        value, about = nil, rest:match "^%s*(.*)$"
      end
      last = { value = value, help = about or "" }
      help.flags[flag] = last
    elseif last and line:match "^%s%s%s%s" and last.help == "" then
      last.help = line:match "^%s*(.*)$"
    end
  end
  known[name] = help
  return help
end

-- Returns true if the flag has not had this test yet. Many commands share their flags, and only the
-- deep run repeats those for each command.
local tested = {}
local function needs_test(test, flag)
  local is_new = not tested[test .. " " .. flag]
  tested[test .. " " .. flag] = true
  return is_new or depth.is_deep
end

describe("the commands", function()
  it("each have their own line in the overview, or in the help of their group", function()
    assert.is_true(#commands >= 15, table.concat(commands, " "))
    local text = expect.exit(0, run "help")
    for _, name in ipairs(names) do
      local group, last = name:match "^(%S+) (%S+)$"
      local list = group and help_of(group).whole or text
      last = (last or name):gsub("%-", "%%-")
      assert(list:find("\n  " .. last .. "  +[^\n]+"), name .. " has no line")
    end
    local exits =
      { [0] = "success", [1] = "failed", [2] = "wrong usage", [70] = "damaged", [74] = "disk" }
    for status, meaning in pairs(exits) do
      assert.matches(("\n  %d +[^\n]*%s"):format(status, meaning), text)
    end
  end)

  it(
    "of a group are listed if none is named, and have help under their short names too #extra",
    function()
      assert.is_truthy(groups.member and groups.repair)
      for group, subcommands in pairs(groups) do
        assert.same({ 0, help_of(group).whole }, { run(group .. " --help") })
        assert.same({ 0, help_of(group).whole }, { run(group .. " help") })
        assert.same({ 2, help_of(group).whole }, { run(group) })
        assert.same({ 2, help_of(group).whole }, { run(group .. " --json") })
        for _, name in ipairs(subcommands) do
          local is_command_too = name == "check" or name == "log"
          local meant = is_command_too and name or group .. " " .. name
          assert.same({ 0, help_of(meant).whole }, { run("help " .. name) })
        end
      end
    end
  )

  it(
    "leave the settings to `help settings`, which lists the experimental ones apart",
    function()
      local function flags_in(text)
        local list = {}
        for flag in text:gmatch "\n[ .B]+%-%-([%l-]+) [fI]*N" do
          assert.is_nil(help_of "start".flags[flag] or help_of "dev".flags[flag], flag)
          list[#list + 1] = flag
        end
        table.sort(list)
        return list
      end
      for _, words in ipairs { "help settings", "help --man settings" } do
        local text = expect.exit(0, run(words)):gsub("\\", "")
        local stable, experimental = text:match "^(.*)Experimental settings(.*)$"
        assert.same(setting_flags(false), flags_in(stable))
        assert.same(setting_flags(true), flags_in(experimental))
      end
      assert.is_true(takes_settings(help_of "start") and takes_settings(help_of "dev"))
    end
  )

  it("advise raising only stable settings in errors and health warnings", function()
    local advised = 0
    local _, lines =
      sh "grep -rhE 'OR_RAISE|[Rr]aise [a-z]+_' src lua --include=*.[ch] --include=*.lua"
    for _, row in ipairs(require "moonclave.program".settings()) do
      if lines:find("OR_RAISE[%u_]*%(%s*" .. row.name) or lines:find("aise " .. row.name) then
        assert.is_false(row.experimental, row.name .. " is experimental")
        advised = advised + 1
      end
    end
    assert.is_true(advised >= 10)
  end)

  it("mark their unstable flags in the help and in the manual page", function()
    assert.matches("^%[unstable%] write", help_of "sim".flags.trace.help)
    assert.not_matches("unstable", help_of "sim".flags.seeds.help)
    assert.matches("trace[^\n]*\n%[unstable%] write", expect.exit(0, run "help --man sim"))
  end)

  it("explain a setting by its name, and say if it is experimental", function()
    for name, start in pairs {
      append_window = "^An experimental setting.-:\n  %-%-append%-window N +maximum number",
      ["request-timeout-ms"] = "^A setting:\n  %-%-request%-timeout%-ms N +how long",
    } do
      assert.matches(start, expect.exit(0, run("help " .. name)))
    end
  end)

  for _, name in ipairs(commands) do
    describe(name, function()
      local help = help_of(name)

      it("has help with a usage line, a description and an example", function()
        assert.matches("^" .. name:gsub("%-", "%%-") .. "%f[%s\0]", help.usage)
        assert.is_true(#help.text > 20, help.text)
        local example = ("\n" .. help.text):find(
          ("\n  [^\n]*moonclave %s%%f[%%W]"):format(name:gsub("%-", "%%-"))
        )
        assert.is_truthy(
          example,
          "no line like:\n  moonclave " .. name .. " ...\nin:\n" .. help.text
        )
      end)

      it("documents each flag, and uses no unknown flag in its usage or examples", function()
        for flag, row in pairs(help.flags) do
          assert.is_true(#row.help > 3, "--" .. flag .. " has no help")
        end
        local own = { help.usage }
        for line in help.text:gmatch "[^\n]+" do
          if line:find("  moonclave " .. name:gsub("%-", "%%-") .. "%f[%W]") then
            own[#own + 1] = line
          end
        end
        for _, line in ipairs(own) do
          for flag in line:gmatch "%f[%S%(%[]%-%-([%w-]+)" do
            assert.is_truthy(
              help.flags[flag] or flag == "help",
              ("--%s in: %s"):format(flag, line)
            )
          end
        end
      end)

      it(
        "prints the same help for --help",
        function() assert.same({ 0, help.whole }, { run(name .. " --help") }) end
      )

      it(
        "rejects an unknown flag in one line with exit code 2, and suggests a similar one",
        function()
          local text = expect.exit(2, run(name .. " --zzzzzzzzzzzz"))
          assert.matches("^moonclave: [^\n]+\n$", text)
          assert.matches("there is no flag --zzzzzzzzzzzz", text, 1, true)
          for flag, row in pairs(help.flags) do
            if #flag >= 5 and row.help:find "%S" and needs_test("typo", flag) then
              text = expect.exit(2, run(("%s --%sq"):format(name, flag)))
              assert.matches(
                ("there is no flag --%sq: did you mean --%s?"):format(flag, flag),
                text,
                1,
                true
              )
            end
          end
        end
      )

      it("rejects an empty name of a file or a folder, as from an unset variable", function()
        for flag, row in pairs(help.flags) do
          if row.value == "FILE" or row.value == "DIR" then
            local text = expect.exit(2, run(("%s --%s '' --zzzz"):format(name, flag)))
            assert.matches(("--%s is empty"):format(flag), text, 1, true)
          end
        end
      end)

      it("reports a flag whose value is missing", function()
        for flag, row in pairs(help.flags) do
          if row.value and needs_test("value", flag) then
            local text = expect.exit(2, run(("%s --%s"):format(name, flag)))
            assert.matches(("--%s needs a value: --%s "):format(flag, flag), text, 1, true)
          end
        end
      end)
    end)
  end

  it("are suggested when a name is mistyped #extra", function()
    for _, name in ipairs(names) do
      if #name > 3 then
        local text = expect.exit(2, run(name .. "q"))
        assert.matches(
          ('there is no command "%sq": did you mean %s?'):format(name, name),
          text,
          1,
          true
        )
      end
    end
    -- Each row has a mistyped name, and the command that is suggested.
    for _, row in ipairs {
      { "tpo", "top" },
      { "membr", "member" },
      { "strat", "start" },
      { "cnofig", "config" },
      { "ransfer", "member transfer" },
      { "list", "member list" },
      { "foo", nil },
      { "settings", nil },
    } do
      local _, text = run(row[1])
      assert.equal(row[2], text:match "did you mean ([%w ]+)%?", text)
    end
  end)
end)

describe("manual pages", function()
  local mandoc = has "mandoc"

  it(
    "are made for the program and each command, with every flag, and are well-formed",
    function()
      local folder = os.tmpname()
      os.remove(folder)
      assert.equal(0, (sh(("mkdir '%s'"):format(folder))))
      for _, name in ipairs { "", table.unpack(names) } do
        local file = ("%s/moonclave%s.1"):format(
          folder,
          name ~= "" and "-" .. name:gsub(" ", "-") or ""
        )
        assert.equal(0, (sh(("'%s' help --man %s >'%s'"):format(program, name, file))))
        local text = assert(io.open(file)):read "a"
        for _, section in ipairs { "NAME", "SYNOPSIS", "DESCRIPTION", '"EXIT STATUS"' } do
          assert.matches("\n.SH " .. section .. "\n", text, 1, true)
        end
        for _, command in ipairs(names) do
          if (command:match "^(%S+) " or "") == name then
            assert.matches(
              "moonclave\\-" .. command:gsub("[- ]", "\\-") .. " (1)\n",
              text,
              1,
              true
            )
          end
        end
        if name ~= "" then
          for flag in pairs(help_of(name).flags) do
            assert.matches("\n.B \\-\\-" .. flag:gsub("-", "\\-"), text, 1, true)
          end
        end
      end
      assert.equal(
        0,
        (sh(("'%s' help --man settings >'%s/moonclave-settings.7'"):format(program, folder)))
      )
      if mandoc then -- the pages have a version instead of a date
        local _, text =
          sh(("mandoc -T lint -W warning '%s'/* | grep -v 'missing date'"):format(folder))
        assert.equal("", text)
      end
      sh(("rm -rf '%s'"):format(folder))
    end
  )

  it(
    "show examples exactly as they are typed, including characters special to man(7)",
    function()
      if not has "man" then return pending "man is not installed" end
      local _, text = sh(
        ("'%s' help --man start | LD_PRELOAD= MANWIDTH=120 man -l - | col -b"):format(program)
      )
      assert.matches(
        "moonclave start --join 127.0.0.1:5001 --id n4 --addr 127.0.0.1:5004",
        text,
        1,
        true
      )
      local file =
        'return { id = "n1", addr = "127.0.0.1:5001", http_port = 9091, data = "/srv/n1",'
      assert.matches(file, text, 1, true)
      assert.matches("`peers`%s+may%s+be%s+a%s+list", text)
    end
  )
end)

describe("bash completion", function()
  local folder = os.tmpname()
  os.remove(folder)
  setup(function()
    sh(
      (
        [[mkdir -p '%s/an app' '%s/data' && cd '%s' && touch one.lua two.txt ]]
        .. [['an app/fsm.lua']]
      ):format(folder, folder, folder)
    )
    sh(("'%s' help --completion bash >'%s/completion'"):format(program, folder))
  end)
  teardown(function() sh(("rm -rf '%s'"):format(folder)) end)

  -- Returns the completions after these words. Readline makes `:` and `=` words of their own.
  local function offered(...)
    local words = {}
    for i, word in ipairs { ... } do
      words[i] = "'" .. word .. "'"
    end
    local file = assert(io.open(folder .. "/ask", "w"))
    file:write(([[
source ./completion
COMP_WORDS=(moonclave %s)
COMP_CWORD=%d
_moonclave
[ ${#COMPREPLY[@]} -eq 0 ] || printf '%%s\n' "${COMPREPLY[@]}"
]]):format(table.concat(words, " "), #words))
    file:close()
    local text = expect.exit(0, sh(("cd '%s' && bash ask"):format(folder)))
    local list = {}
    for line in text:gmatch "[^\n]+" do
      list[#list + 1] = line
    end
    table.sort(list)
    return list
  end

  if not has "bash" then return end

  it("is a valid script, and offers every command and flag", function()
    assert.equal(0, (sh(("bash -n '%s/completion'"):format(folder))))
    local all = { "--help", "--version" }
    for _, name in ipairs(names) do
      if not name:find " " then all[#all + 1] = name end
    end
    table.sort(all)
    assert.same(all, offered "")
    for _, name in ipairs(commands) do
      local flags = { "--help" }
      for flag in pairs(help_of(name).flags) do
        flags[#flags + 1] = "--" .. flag
      end
      for _, flag in ipairs(takes_settings(help_of(name)) and setting_flags(false) or {}) do
        flags[#flags + 1] = "--" .. flag
      end
      table.sort(flags)
      local group, subcommand = name:match "^(%S+) (%S+)$"
      assert.same(flags, group and offered(group, subcommand, "--") or offered(name, "--"))
    end
    for group, subcommands in pairs(groups) do
      local wanted = { "--help", table.unpack(subcommands) }
      table.sort(wanted)
      assert.same(wanted, offered(group, ""))
    end
  end)

  it("completes commands, flags and their values", function()
    assert.same({ "snapshot" }, offered "sn")
    assert.same({ "start", "status" }, offered "sta")
    assert.same({ "--join" }, offered("start", "--jo"))
    assert.same({ "--election-timeout-ms" }, offered("start", "--ele"))
    assert.same({ "debug", "error", "info", "warn" }, offered("start", "--log-level", ""))
    assert.same({ "warn" }, offered("start", "--log-level", "=", "w"))
    assert.same({ "debug", "error", "info", "warn" }, offered("start", "--log-level", "="))
    assert.same({ "zsh" }, offered("help", "--completion", "z"))
    assert.same({ "false", "true" }, offered("status", "--json", "=", ""))
  end)

  it("completes files and folders, and apps in argument positions", function()
    assert.same({ "an app", "data" }, offered("start", "--data", ""))
    assert.same({ "data" }, offered("start", "--data", "=", "d"))
    assert.same({ "one.lua" }, offered("start", "--config", "on"))
    assert.same({ "an app", "data", "one.lua" }, offered("sim", ""))
    assert.same({ "an app", "data", "one.lua" }, offered("sim", "--json", "--seeds", "5", ""))
    assert.same(
      { "an app" },
      offered("start", "--addr", "127.0.0.1", ":", "5001", "--id", "=", "n1", "an")
    )
    assert.same({}, offered("sim", "one.lua", ""))
    assert.same({ "get", "list", "set" }, offered("config", ""))
    assert.same({ "an app", "data" }, offered("repair", "doctor", "--json", ""))
    assert.same({ "stability", "start", "state", "status" }, offered("help", "sta"))
    assert.same({ "add", "address" }, offered("help", "member", "ad"))
    assert.same({ "one.lua" }, offered("sim", "--", "on"))
  end)

  it("offers nothing after an unknown command, or for values that it cannot know", function()
    assert.same({}, offered("zzz", ""))
    assert.same({}, offered("start", "--id", ""))
    assert.same({}, offered("bench", "--addr", "127.0.0.1", ":", "50"))
  end)
end)

describe("zsh completion", function()
  it("is a valid script that covers every command", function()
    local code, text = run "help --completion zsh"
    assert.equal(0, code)
    assert.matches("^#compdef moonclave\n", text)
    for _, name in ipairs(commands) do
      assert.matches("\n        '" .. name .. "') _arguments", text, 1, true)
    end
    if not has "zsh" then return end
    code, text = sh(("'%s' help --completion zsh | zsh -n"):format(program))
    assert.same({ 0, "" }, { code, text })
  end)

  it("is the only alternative to bash: other shells are rejected", function()
    local code, text = run "help --completion fish"
    assert.same(
      { 2, "moonclave: help: --completion fish: must be bash or zsh\n" },
      { code, text }
    )
  end)
end)

describe("colours", function()
  it("are not used in help that is not printed to a terminal", function()
    for _, name in ipairs(commands) do
      assert.is_nil(help_of(name).whole:find "\27")
    end
  end)
end)

describe("moonclave env", function()
  it("sets the paths with which lua5.4 finds the library", function()
    local code, text = sh(
      ("cd / && eval \"$(LUA_PATH= LUA_CPATH= '%s' env)\" && lua5.4 -e '%s'"):format(
        program:match "^/" and program or os.getenv "PWD" .. "/" .. program,
        'print(type(require("moonclave.sim").cluster), package.path:find("/usr", 1, true) ~= nil)'
      )
    )
    assert.same({ 0, "function\ttrue\n" }, { code, text })
  end)

  it(
    "keeps the existing paths of Lua 5.4, and changes no variable of other versions",
    function()
      local show = (
        'eval "$(\'%s\' env)" && echo "$LUA_PATH $LUA_CPATH" ' .. "&& lua5.4 -e '%s'"
      ):format(
        program,
        'print(package.path:match "[^;]*$", package.cpath:match "[^;]*$")'
      )
      assert.same(
        { 0, "a b\na\tc\n" },
        { sh("export LUA_PATH=a LUA_CPATH=b LUA_CPATH_5_4=c && " .. show) }
      )
    end
  )
end)
