-- Creates completion scripts for bash and zsh from the commands' tables. A value is completed by
-- its name in the help (FILE, DIR, APP ...), or from its list of words, so new commands need no
-- change here.
local commands = require "moonclave.cli.command"
local help = require "moonclave.cli.command.help.text"
local program = require "moonclave.program"

local M = {}

-- For each placeholder of the help: the kind for bash's `_moonclave_offer`, and the action for
-- zsh's `_arguments`.
local KINDS = {
  APP = { "app", "_files" },
  FILE = { "file", "_files" },
  PATH = { "file", "_files" },
  DIR = { "folder", "_files -/" },
  FOLDER = { "folder", "_files -/" },
  DATA = { "folder", "_files -/" },
  LEVEL = { "debug info warn error", "(debug info warn error)" },
}
local ANY = { "any", " " }

local function kind_of(name, words)
  if name == "TOPIC" then
    words = {
      table.concat(commands.first_words(), " "),
      "settings",
      table.unpack(help.topic_names()),
    }
  end
  words = words and table.concat(words, " ")
  return words and { words, "(" .. words .. ")" } or KINDS[name] or ANY
end

-- Returns the visible flags of a command, with the stable settings if it takes them.
local function flags_of(command)
  local rows = {}
  for _, row in ipairs(command.flags or {}) do
    if not row.hidden then rows[#rows + 1] = row end
  end
  for _, row in ipairs(command.settings and program.settings() or {}) do
    if not row.experimental then rows[#rows + 1] = { row.name, row.help, value = "N" } end
  end
  return rows
end

local function dashed(name) return "--" .. name:gsub("_", "-") end

-- An argument in lower case lists the words to type, as in "list|get|set". Returns them, or nil for
-- a placeholder.
local function words_of(argument) return argument:find "^%l" and { (argument:gsub("|", " ")) } end

M.kind_of, M.flags_of, M.words_of = kind_of, flags_of, words_of -- for Tab in the REPL

-- ---- bash ----

local BASH = [[
# Completion of moonclave for bash: made by `moonclave help --completion bash`.

_moonclave_commands() {
    echo '%s'
}
_moonclave_subcommands() { # GROUP
    case $1 in
%s    esac
}
_moonclave_flags() { # COMMAND
    case $1 in
%s    esac
}
_moonclave_value() { # COMMAND FLAG: the kind of its value, or none
    case "$1 $2" in
%s    '* --help') echo none ;;
    *) echo any ;;
    esac
}
_moonclave_argument() { # COMMAND NUMBER
    case "$1 $2" in
%s    *) echo any ;;
    esac
}
]]

-- Readline splits words at `:` and `=`, so the function joins them first.
local BASH_TAIL = [=[

# _moonclave_offer KIND CURRENT: sets the possible completions
_moonclave_offer() {
    case $1 in
    any) ;;
    none) mapfile -t COMPREPLY < <(compgen -W 'true false' -- "$2") ;;
    file) mapfile -t COMPREPLY < <(compgen -f -- "$2") && compopt -o filenames 2>/dev/null ;;
    folder) mapfile -t COMPREPLY < <(compgen -d -- "$2") && compopt -o filenames 2>/dev/null ;;
    app)
        mapfile -t COMPREPLY < <(compgen -d -- "$2"; compgen -f -X '!*.lua' -- "$2")
        compopt -o filenames 2>/dev/null
        ;;
    *) mapfile -t COMPREPLY < <(compgen -W "$1" -- "$2") ;;
    esac
}

_moonclave() {
    local words=() glue= i current command subcommands first=2 flag= number=0
    for ((i = 0; i <= COMP_CWORD; i++)); do
        if [[ $i -gt 0 && ( -n $glue || ${COMP_WORDS[i]} == [:=]* ) ]]; then
            words[${#words[@]} - 1]+=${COMP_WORDS[i]}
            [[ ${COMP_WORDS[i]} == [:=]* ]] && glue=yes || glue=
        else
            words+=("${COMP_WORDS[i]}") glue=
        fi
    done
    COMPREPLY=()
    current=${words[${#words[@]} - 1]}
    if [[ ${#words[@]} -le 2 ]]; then
        _moonclave_offer "$(_moonclave_commands) --help --version" "$current"
        return
    fi
    command=${words[1]}
    if [[ $command == help && ${#words[@]} -eq 4 && $current != -* && ${words[2]} != -* ]]; then
        _moonclave_offer "$(_moonclave_subcommands "${words[2]}")" "$current"
        return
    fi
    subcommands=$(_moonclave_subcommands "$command")
    if [[ -n $subcommands && ${#words[@]} -eq 3 ]]; then
        _moonclave_offer "$subcommands --help" "$current"
        return
    elif [[ -n $subcommands ]]; then
        command="$command ${words[2]}" first=3
    fi
    for ((i = first; i < ${#words[@]} - 1; i++)); do
        case ${words[i]} in
        --) number=$((number + ${#words[@]} - 2 - i)) flag=-- i=${#words[@]} ;;
        -*=*) ;;
        -?*)
            if [[ $(_moonclave_value "$command" "${words[i]}") != none ]]; then
                flag=${words[i]}
                i=$((i + 1))
                [[ $i -eq $((${#words[@]} - 1)) ]] || flag=
            fi
            ;;
        *) number=$((number + 1)) ;;
        esac
    done
    if [[ $flag == --* && $flag != -- ]]; then
        _moonclave_offer "$(_moonclave_value "$command" "$flag")" "$current"
    elif [[ $current == --*=* && -z $flag ]]; then
        _moonclave_offer "$(_moonclave_value "$command" "${current%%=*}")" "${current#*=}"
    elif [[ $current == -* && -z $flag ]]; then
        _moonclave_offer "$(_moonclave_flags "$command") --help" "$current"
    else
        _moonclave_offer "$(_moonclave_argument "$command" $((number + 1)))" "$current"
    fi
}
complete -F _moonclave moonclave]=]

local function bash()
  local groups, all, values, arguments = {}, {}, {}, {}
  for _, name in ipairs(commands.names()) do
    local command, names = commands.load(name), {}
    if command.subcommands then
      groups[#groups + 1] = ("    %s) echo '%s' ;;\n"):format(
        name,
        table.concat(command.subcommands, " ")
      )
    end

    for i, row in ipairs(flags_of(command)) do
      names[i] = dashed(row[1])
      local kind = row.value and kind_of(row.value, row.one_of)[1] or "none"
      if kind ~= "any" then
        values[#values + 1] = ("    '%s %s') echo '%s' ;;\n"):format(name, names[i], kind)
      end
    end
    if names[1] then
      all[#all + 1] = ("    '%s') echo '%s' ;;\n"):format(name, table.concat(names, " "))
    end

    for i, argument in ipairs(command.arguments or {}) do
      local kind = kind_of(argument, words_of(argument))[1]
      if kind ~= "any" then
        arguments[#arguments + 1] = ("    '%s %d') echo '%s' ;;\n"):format(name, i, kind)
      end
    end
  end

  return BASH:format(
    table.concat(commands.first_words(), " "),
    table.concat(groups),
    table.concat(all),
    table.concat(values),
    table.concat(arguments)
  ) .. BASH_TAIL
end

-- ---- zsh ----

local ZSH = [[
#compdef moonclave
# Completion of moonclave for zsh: made by `moonclave help --completion zsh`.

_moonclave() {
    local context state state_descr line
    typeset -A opt_args
    local -a commands=(
%s    )
    _arguments -C '1:command:->command' '*::argument:->rest' '--help[list the commands]' && return
    case $state in
    command) _describe command commands ;;
    rest)
        local name=$words[1]
        local -a subcommands
        case $name in
%s        esac
        if (( $#subcommands && CURRENT == 2 )); then
            _describe command subcommands
            return
        elif (( $#subcommands )); then
            name="$name $words[2]"
            shift words
            (( CURRENT-- ))
        fi
        case $name in
%s        esac
        ;;
    esac
}

if [ "$funcstack[1]" = _moonclave ]; then
    _moonclave "$@"
else
    compdef _moonclave moonclave
fi]]

-- Escapes text for '...' and for the brackets of an option.
local function quoted(text)
  return (
    text:gsub(
      "[%[%]:\\']",
      { ["'"] = "'\\''", ["["] = "\\[", ["]"] = "\\]", [":"] = "\\:", ["\\"] = "\\\\" }
    )
  )
end

-- Returns the lines of an array for `_describe`: the name and the summary of each command.
local function described(names, prefix, indent)
  local lines = {}
  for i, name in ipairs(names) do
    lines[i] = ("%s'%s:%s'\n"):format(
      (" "):rep(indent),
      name,
      quoted(commands.load(prefix .. name).summary)
    )
  end
  return table.concat(lines)
end

local function zsh()
  local groups, cases = {}, {}
  for _, name in ipairs(commands.names()) do
    local command, parts = commands.load(name), {}
    if command.subcommands then
      local list = described(command.subcommands, name .. " ", 12)
      groups[#groups + 1] = ("        %s) subcommands=(\n%s        ) ;;\n"):format(name, list)
    end

    for _, row in ipairs(flags_of(command)) do
      local value = row.value
          and (":%s:%s"):format(quoted(row.value), kind_of(row.value, row.one_of)[2])
        or ""
      parts[#parts + 1] = ("'%s%s[%s]%s'"):format(
        dashed(row[1]),
        row.value and "=" or "",
        quoted(row[2]),
        value
      )
    end

    for i, argument in ipairs(command.arguments or {}) do
      local action = kind_of(argument, words_of(argument))[2]
      local bare, several = argument:gsub("%.%.%.$", "")
      parts[#parts + 1] = ("'%s:%s:%s'"):format(several == 1 and "*" or i, quoted(bare), action)
    end

    parts[#parts + 1] = "'--help[show the help]' ;;\n"
    cases[#cases + 1] = ("        '%s') _arguments \\\n            %s"):format(
      name,
      table.concat(parts, " \\\n            ")
    )
  end

  return ZSH:format(
    described(commands.first_words(), "", 8),
    table.concat(groups),
    table.concat(cases)
  )
end

-- Returns the completion script for "bash" or "zsh".
function M.script(shell) return shell == "bash" and bash() or zsh() end

return M
