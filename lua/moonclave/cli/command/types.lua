local config = require "moonclave.cli.shell.config"
local flags = require "moonclave.cli.shell.flags"
local start = require "moonclave.cli.command.start"

return {
  summary = "generate an app's types for TypeScript, Python or Lua",
  usage = "APP [flags]",
  help = [[
Prints the types of an app's commands, queries and feeds for a client library. A type checker then
rejects a misspelled name or a wrong argument. The types come from fsm.declare and from the routes.
The types that routes declare are included, for use with any HTTP library.
Names whose access is "internal" are left out. The command needs no cluster. It does not run
fsm.init, but it does run api.start, which gets the app_config of --config.

  moonclave types examples/warehouse >warehouse.d.ts
  moonclave types examples/warehouse --language python >warehouse.py

With --language lua, it instead writes annotations for lua-language-server into .types in the app's
folder, replacing the earlier ones. They describe Moonclave's functions, and the app's arguments and
SQL rows. It also creates .luarc.json, unless that exists.
]],
  unstable = true,
  topic = "clients",
  arguments = { "APP" },
  needs = 1,
  flags = {
    config.APP_FLAG,
    {
      "language",
      "typescript (the default), python or lua",
      value = "NAME",
      one_of = { "typescript", "python", "lua" },
      default = "typescript",
    },
  },
  run = function(options)
    if options.language == "lua" then
      if options.config then flags.usage "--config cannot be used with --language lua" end
      require "moonclave.cli.types.editor".write(options[1])
      return nil, ("wrote %s/.types/"):format(options[1])
    end
    local calls =
      require "moonclave.cli.types.calls".of(options[1], start.read_app_config(options.config))
    return nil, require("moonclave.cli.types." .. options.language).source(calls)
  end,
}
