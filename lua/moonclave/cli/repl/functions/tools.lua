-- The REPL's functions that send no request themselves. init.lua describes the rows.
local channel = require "moonclave.channel"
local cluster = require "moonclave.cli.cluster"
local printer = require "moonclave.base.printer"
local state = require "moonclave.cli.repl.state"

return {
  {
    "moonclave",
    "moonclave COMMAND ...",
    "run a command of the program on this cluster, as in a shell",
    details = "You can paste any command that a message advises. The shell reads the line, so "
      .. "quotes, pipes and redirections work as usual.",
    examples = { "moonclave failures timer:interest", "moonclave errors --json >errors.json" },
  },
  {
    "shell",
    "shell.NAME(...)",
    "call any command of the moonclave program as a function",
    details = "Pass the command's arguments as strings and numbers, and its flags in a table. "
      .. "With json = true, the function returns the command's output as a value. You can "
      .. "omit `shell.` if the name has no other meaning in the REPL. `shell` itself takes the "
      .. "rest of a command line.",
    examples = {
      "top()",
      'restore "kv.backup"',
      "bench{ seconds = 2 }",
      'member.label("n1", "zone=a")',
      "shell.health{ json = true }.state",
      'shell "failures timer:interest --retry --all"',
    },
    value = function(session) return session.shell end,
  },
  {
    "sleep",
    "sleep(SECONDS)",
    "wait for that long, or until Ctrl-C",
    examples = { "sleep(0.5)" },
    run = function(_, seconds) cluster.sleep(seconds) end,
  },
  {
    "json",
    "json(value)",
    "return a value as JSON text",
    examples = { "json(status())" },
    run = function(_, value) return printer.json(state.plain(value)) end,
  },
  {
    "null",
    "null",
    "the value for JSON's null, which a table can hold, unlike nil",
    value = function() return channel.null end,
  },
  {
    "show",
    "show(value)",
    "return the text that the REPL would print for a value",
    examples = { "print(show(members()))" },
    run = function(session, value) return session:render(value, { colours = false }) end,
  },
  {
    "help",
    'help "NAME"',
    "explain a function, or search the guide",
    details = "NAME can be a function of the app or the REPL, a function that apps can use, a "
      .. "command of the moonclave program, or a page of the guide. For any other text, "
      .. "the guide is searched.",
    examples = { 'help "member.add"', 'help "ctx.after"', 'help "\\\\watch"' },
    run = function(session, topic) session:help(topic) end,
  },
}
