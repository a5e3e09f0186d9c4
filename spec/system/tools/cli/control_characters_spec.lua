-- A client can put control characters into an app's errors, logs and keys. The tools must escape
-- them, because an operator's terminal would obey them.
local cluster = require "support.cluster"
local shell = require "support.shell"
local shows = require "moonclave.cli.dev.show"

local APP = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return {} end
function fsm.commands.crash(_, args) error(args.text) end
function fsm.commands.reject(_, args) error { code = "no", message = args.text } end
function fsm.commands.note(state, args)
  state.text = args.text
  log(args.text)
end
function fsm.commands.crash_later(_, args, ctx) ctx.after(1, "crash", args) end
function fsm.queries.rows(_, args) return { { [args.text] = args.text } } end
return fsm]]

-- ESC and CSI both begin an escape sequence.
local EVIL = "evil\27[2J\r\a\u{9b}2Jend"
local LITERAL = [["evil\27[2J\r\a\u{9b}2Jend"]]

local function assert_escaped(text)
  assert.matches("evil.+2Jend", text)
  assert.not_matches("[\27\r\a\x9b]", text)
end

describe("control characters in an app's text", function()
  cluster.it("are escaped by the REPL and the commands", function()
    local c <close> = cluster.new { nodes = 1 }
    c.app = c.folder .. "/fsm.lua"
    shell.write(c.app, APP)
    c:start()
    local function output(...)
      local _, printed, complaint = shell.moonclave({ ... }, "/dev/null")
      return printed .. complaint
    end
    local function online(name, ...) return output(name, "--addr", c:address "n1", ...) end

    for _, input in ipairs {
      "crash{ text = %s }",
      "reject{ text = %s }",
      "rows{ text = %s }",
      "note{ text = %s } return state",
    } do
      assert_escaped(online("repl", "-e", input:format(LITERAL)))
    end
    assert_escaped(online("repl", "-e", "\\x", "-e", ("rows{ text = %s }"):format(LITERAL)))
    assert_escaped(online("repl", "--json", "-e", ("rows{ text = %s }"):format(LITERAL)))
    cluster.eventually(
      "the error is listed",
      function() return online("errors"):find "evil" end
    )
    assert_escaped(online "errors")

    local broken = c.folder .. "/broken.lua"
    shell.write(
      broken,
      (APP:gsub("return fsm", "function fsm.migrate(s) error(s.text) end %0"))
    )
    assert_escaped(online("deploy", broken, "--dry-run", "--show-calls"))

    c:kill "n1"
    assert_escaped(output("inspect", "log", c.nodes.n1.data))
    assert_escaped(output("inspect", "replay", c.nodes.n1.data))
  end)

  for _, flag in ipairs { "--log-level=info", "--log-json" } do
    cluster.it("are escaped in strings, events, exports, and a log with " .. flag, function()
      local c <close> = cluster.new { nodes = 1, flags = { flag } }
      c.app = c.folder .. "/fsm.lua"
      shell.write(c.app, APP)
      c:start()
      local function online(name, ...)
        local code, printed, complaint = shell.moonclave { name, "--addr", c:address "n1", ... }
        assert.equal(0, code, complaint)
        return printed
      end

      local text = LITERAL .. ' .. "\\nforged"'
      online("repl", "-e", ("note{ text = %s } crash_later{ text = %s }"):format(text, text))
      local events = cluster.eventually("the timer fails", function()
        local printed = online("events", "--once")
        return printed:find "timer_failed" and printed
      end)
      assert_escaped(events)
      assert.not_matches("\nforged", events)

      for _, input in ipairs {
        "state.text",
        "print(state.text)",
        "{ setmetatable({}, { __tostring = function() return state.text end }) }",
        [["evil\x9b2Jend"]], -- This byte is CSI in a text that is not UTF-8.
      } do
        assert_escaped(online("repl", "-e", input))
      end
      local inside = { "repl", c.nodes.n1.data, "-e", "print(state.text)" }
      assert_escaped(select(2, shell.moonclave(inside)))

      local export = online "export"
      assert_escaped(export)
      shell.write(c.folder .. "/export", export)
      online(
        "repl",
        "-e",
        [[note{ text = "evil\x9b2Jend" } note{ text = "Привет, £5" }]]
      )
      online("import", c.folder .. "/export", "--yes", "--mode=replace", "--without-timers")
      assert.equal("true\n", online("repl", "-e", "state.text == " .. text))

      c:stop "n1"
      assert_escaped(c:log "n1")
      assert.matches("Привет, £5", c:log "n1")
      assert.not_matches("\nforged", c:log "n1")
    end)
  end

  it("are escaped in the log lines of `moonclave dev`", function()
    local file <close> = io.tmpfile()
    shows.new("app", file):log(1, EVIL, nil, 0)
    file:seek "set"
    assert_escaped(file:read "a")
  end)
end)
