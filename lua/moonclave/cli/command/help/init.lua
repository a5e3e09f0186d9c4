local commands = require "moonclave.cli.command"
local guide = require "moonclave.cli.docs.guide"
local help = require "moonclave.cli.command.help.text"
local paged = require "moonclave.cli.shell.pager".paged
local tty = require "moonclave.tty"

local WIDTH_MAX = 100

-- Returns true for a wrong TOPIC/SECTION, and for a group of commands followed by a typo.
-- A search would find their first half, and hide the mistake.
local function is_misspelled_name(words)
  local first, separator, second = words:match "^([^/ ]+)([/ ])(%S*)$"
  if separator == "/" then return first == "guide" or guide.has_topic(first) end
  return first
    and (commands.load(first) or {}).subcommands
    and (
      commands.suggest(second, first) or not require "moonclave.cli.docs.search".find(second)[1]
    )
end

-- Returns a topic, a section, or the result of a search; nil if nothing is found.
local function from_guide(words)
  local text = require "moonclave.cli.docs.text"
  local width = math.min(
    tty.isatty(1) and tty.size() or tonumber(os.getenv "COLUMNS" or "") or WIDTH_MAX,
    WIDTH_MAX
  )
  local colours = tty.isatty(1) and (os.getenv "NO_COLOR" or "") == ""
  if words == "guide" then return help.topics(width) end
  local blocks = guide.blocks(words)
  if blocks then return text.render(blocks, width, colours) end
  if is_misspelled_name(words) then return nil end
  return help.search(
    words,
    width,
    colours,
    function(name) return arg[0] .. " help " .. name end,
    help.setting(words) ~= nil
  )
end

return {
  summary = "show the help of a command, or read and search the guide",
  usage = "[COMMAND | settings | TOPIC | WORD...] [--man] [--completion bash|zsh]",
  help = [[
Explains a command and its flags, or shows a page of the guide. Write TOPIC/SECTION to see only one
section, and guide/TOPIC if a command has the same name as the page. For any other words, the guide
and the commands' help are searched. At a terminal, long pages are shown with $PAGER, or else with
less. Every node also serves the guide at /docs.

  moonclave help start
  moonclave help member add
  moonclave help settings
  moonclave help request_timeout_ms
  moonclave help tutorial
  moonclave help http/errors
  moonclave help 503

This command can also print manual pages and completion scripts, in case they are not installed:

  moonclave help --man start | man -l -
  eval "$(moonclave help --completion bash)"
]],
  arguments = { "TOPIC", "WORD..." },
  flags = {
    { "man", "as a manual page, in man(7)", unstable = true },
    {
      "completion",
      "a completion script for bash or zsh",
      value = "SHELL",
      one_of = { "bash", "zsh" },
      unstable = true,
    },
    -- These two list names, one per line, for scripts/package/install.
    { "commands", hidden = true },
    { "topics", hidden = true },
  },
  colours = true,
  excludes = { completion = "TOPIC man" },
  run = function(options)
    if options.completion then
      return nil, require "moonclave.cli.command.help.completion".script(options.completion)
    end
    if options.commands then return nil, table.concat(commands.names(), "\n") end
    if options.topics then return nil, table.concat(help.topic_names(), "\n") end

    local manual = options.man and require "moonclave.cli.command.help.manual"
    if not options[1] then return nil, manual and manual.page() or help.overview() end
    local words = table.concat(options, " ")
    if words == "settings" then
      return nil, manual and manual.settings() or paged(help.settings())
    end

    local is_topic = guide.has_topic((words:gsub("^guide/", "")))
    local name = commands.load(words) and words or not is_topic and commands.full_name(words)
    if name then return nil, manual and manual.page(name) or help.command(name) end

    local text = (manual and manual.topic or from_guide)(words)
    local setting = not manual and help.setting(words)
    if setting then text = text and setting .. "\n\n" .. text or setting end
    if text then return nil, manual and text or paged(text) end

    local nearest = require "moonclave.program".nearest
    local meant = nearest(words, commands.names())
      or nearest(words, { "settings", table.unpack(help.topic_names()) })
    local group = options[2] and (commands.load(options[1]) or {}).subcommands and options[1]
    local page = guide.has_topic(words:match "^(.-)/") and words:match "^(.-)/"
    if page then meant = "one of " .. table.concat(guide.sections(page), ", ") end
    -- Match only the second word, because the group's name would make all its commands look
    -- similar.
    if group then meant = commands.suggest(options[2], group) end
    require "moonclave.cli.shell.flags".usage(
      'there is no command or topic "%s": %s',
      words:sub(1, 64),
      meant and ("did you mean %s?"):format(meant)
        or ("`%s help%s` lists them"):format(arg[0], group and " " .. group or "")
    )
  end,
}
