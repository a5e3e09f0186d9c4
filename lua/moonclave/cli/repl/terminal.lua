-- The REPL at a terminal: reads inputs, runs them and shows the results. The prompt follows the
-- leader meanwhile.
local collections = require "moonclave.base.collections"
local completion = require "moonclave.cli.repl.completion"
local confirm = require "moonclave.base.prompt".confirm
local editors = require "moonclave.cli.editor"
local errors = require "moonclave.base.errors"
local format = require "moonclave.base.format"
local help = require "moonclave.cli.repl.help"
local history = require "moonclave.cli.repl.history"
local pager = require "moonclave.cli.shell.pager"
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"
local reader = require "moonclave.cli.repl.reader"
local runner = require "moonclave.cli.repl.runner"
local sql = require "moonclave.cli.repl.sql"
local tty = require "moonclave.tty"

local M = {}

-- How long the first prompt, and each later prompt, waits for the cluster's status.
local FIRST_S, AFTER_S = 1.5, 0.3
local EDITOR_ERRORS_MAX = 20
local TIME_COLUMN = 66 -- the column of the time after a result of one line

local function write(text) io.stdout:write(text, "\n") end

local function page(text)
  if pager.paged(text) then write(text) end
end

-- ---- the prompt ----

local PROMPT_COLOURS =
  { leader = "32", follower = "33", learner = "33", candidate = "33", ["no leader"] = "1;31" }

-- Colours text in the prompt.
local function painted(console, text, colour)
  if not console.colours or not colour then return text end
  return ("\27[%sm%s\27[0m"):format(colour, text)
end

local function prompt(console)
  local id, what, term, index = console.follower:view()
  if not id then
    local target = console.follower.target
    local text = target and target .. " does not respond" or "no node responds"
    return painted(console, text, "1;31") .. "> "
  end

  local inside = console.session.is_inside and " inside"
    or console.session.every and " all"
    or ""
  return ("%s%s %s t%d #%d> "):format(
    painted(console, id, "1"),
    inside,
    painted(console, what, PROMPT_COLOURS[what]),
    term or 0,
    index or 0
  )
end

-- ---- showing ----

local function timing(console, seconds)
  local paint = printer.painter(console.colours)
  return paint(
    "-- " .. format.duration(seconds) .. (console.session.was_cut and ", cut" or ""),
    "dim"
  )
end

-- Shows results and the time they took: at the right of a single line, otherwise below.
local function show(console, results, seconds)
  local session, texts = console.session, {}
  for i = 1, results.n do
    texts[i] = session:render(results[i])
  end
  local text = table.concat(texts, "\n")

  if not console.shows_time then
    if results.n > 0 then page(text) end
    if session.was_cut then write "-- cut" end
    return
  end

  local plain = text:gsub("\27%[[%d;]*m", "")
  local padding = math.min(session.style.width - 14, TIME_COLUMN) - (utf8.len(plain) or #plain)
  if results.n == 1 and not text:find "\n" and padding >= 2 then
    write(text .. (" "):rep(padding) .. timing(console, seconds))
  else
    if results.n > 0 then page(text) end
    if results.n > 0 or seconds > 0.1 or session.was_cut then
      write(timing(console, seconds))
    end
  end
end

local function report_error(console, problem)
  local paint, err = printer.painter(console.colours), problem.err
  if type(err) == "table" and err.code == "unconfirmed" then return write "not done" end
  local message, position = console.session:explain(problem)
  -- A command has already said why it has failed, if it has.
  if type(err) == "table" and err.exit_code and not (position and position.file) then
    return write(paint("-- " .. format.printable(err.message), "dim"))
  end

  write(paint("error: ", "error") .. message)
  if not position or #position.text > 200 then return end
  local where = (position.current or position.file) and "" or "an earlier input, line "
  write(paint(("  %s%s | "):format(where, position.place), "dim") .. position.text)
end

-- ---- running ----

local function run(console, text)
  local is_done = runner.enter(console, text)
  if
    is_done
    and sql.after_comments(text):find "^%s*local%s"
    and reader.kind(text) == "statements"
  then
    write "note: a local variable ends with its input; omit `local` to keep the variable"
  end
  return is_done
end

-- Calls `f`, and reports its error or Ctrl-C. An error may be any value of the user's, whose
-- description can fail or be interrupted too.
local function guarded(console, f, ...)
  console.is_displaying = false -- It is true while the results of a finished input are shown.
  local fine, err = tty.interruptible(f, console, ...)
  if fine then return end
  if err ~= tty.interrupted then
    fine, err = tty.interruptible(report_error, console, { err = err })
    if fine then return end
  end
  if err ~= tty.interrupted then return write "error: the error cannot be shown" end

  -- The input may have stopped at any instruction: in the client, while the app's functions were
  -- being installed, or while `as` or `on` was being undone.
  local session = console.session
  session.client, session.app_at = session.client:replace(), -math.huge
  session.user, session.target = nil, console.follower.target
  if console.is_displaying then return write "\ncancelled: only the display was stopped" end
  write "\ncancelled: a change that was already sent may still be applied" -- after the ^C
end

local function lines_of(text) return collections.matches(text .. "\n", "(.-)\n") end

-- Repeats an expression, and shows it from the top of the screen each time.
local function watch(console, seconds, text)
  local session = console.session
  if not sql.is_select(text) and not reader.compile(text, session.environment) then
    return run(console, text)
  end

  repeat
    local columns, rows = tty.size()
    session.style.width = columns
    local ok, results = session:evaluate(text)
    console.is_displaying = ok

    local head = ("every %s s (Enter or Ctrl-C ends it): %s"):format(
      seconds,
      (text:gsub("%s+", " "))
    )
    local lines = { head:sub(1, columns), "" }
    if ok then
      for i = 1, results.n do
        collections.append(lines, lines_of(session:render(results[i])))
      end
    else
      collections.append(lines, lines_of("error: " .. session:explain(results)))
    end
    for i = #lines, rows, -1 do
      lines[i] = nil
    end

    -- Erases each line before writing it: after a line as wide as the window, some terminals erase
    -- its last character.
    io.stdout:write("\27[H\27[K", table.concat(lines, "\n\27[K"), "\n\27[J")
    io.stdout:flush()
    local typed, why = tty.keys(seconds)
    console.is_displaying = false
  until typed or why
end

-- Asks the user for confirmation. The terminal is in its normal mode here.
local function ask(question) return confirm(io.stdout, help.wrap(question, (tty.size()))) end

-- ---- the editor ----

local function editor_command()
  for _, name in ipairs { "EDITOR", "VISUAL" } do
    if (os.getenv(name) or "") ~= "" then return os.getenv(name) end
  end
  return "vi"
end

-- Opens a text in the user's editor, and returns the text that was saved.
local function edit(text)
  local folder =
    assert(program.temporary_folder((os.getenv "TMPDIR" or "/tmp") .. "/moonclave-XXXXXX"))
  local path = folder .. (sql.is_select(text) and "/input.sql" or "/input.lua")
  local _ <close> = setmetatable({}, {
    __close = function()
      for _, name in ipairs(program.folder(folder) or {}) do -- Editors leave backups.
        os.remove(folder .. "/" .. name)
      end
      os.remove(folder)
    end,
  })
  assert(assert(io.open(path, "w")):write(text, "\n")):close()
  if not os.execute(("%s %s"):format(editor_command(), format.shell_word(path))) then
    errors.fail("command_failed", "the editor has failed: set EDITOR to choose another")
  end
  local saved <close> = assert(io.open(path))
  return (saved:read "a":gsub("%s+$", ""))
end

-- As in psql, the last line of an input may be `\e` to edit the lines before it, `\g` to run them,
-- `\r` to discard them, or `\q` to quit. Returns those lines and the letter, or nil.
local function split_ending(text) return ("\n" .. text):match "^%s*(.-)\n *\\([egqr])%s*$" end

local function open_editor(console)
  return editors.new({
    prompt = function() return prompt(console) end,
    continuation = ">> ",
    finished = function(text)
      if split_ending(text) or reader.finished(text) then return true end
      return false, sql.is_select(text) and "-- End the statement with ; or an empty line."
    end,
    complete = function(text, cursor) return completion.complete(console, text, cursor) end,
    news = console.session.news,
    idle = function()
      local seconds = console.follower:tick()
      return seconds, console.follower:descriptor()
    end,
  }, console.inputs)
end

local function greet(console)
  local session = console.session
  local members, leader = session.client:members() or {}, "no node"
  for _, member in ipairs(members) do
    if member.state == "leader" then leader = member.id end
  end
  write(
    ("moonclave %s: %s, %s leads. help() explains more, Ctrl-D ends it."):format(
      console.version,
      format.plural(#members, "member"),
      leader
    )
  )
  session:app()
end

-- Scripts do not run this file, so that they mean the same for every user.
local function run_startup_file(console)
  local given = os.getenv "MOONCLAVE_REPL_STARTUP"
  local path = given or (os.getenv "HOME" or "") .. "/.moonclave_repl.lua"
  if path ~= "" and (given or program.path(path)) then console.include(path) end
end

-- Adds an input to the history, and runs it.
local function enter(console, text)
  local lines, ending = split_ending(text)
  local kept = lines or text
  if kept ~= "" and console.inputs[#console.inputs] ~= kept then
    console.inputs[#console.inputs + 1] = kept
    history.append(console.history_file, kept)
  end

  if ending == "e" or ending == "q" then
    guarded(console, run, "\\" .. ending)
  elseif ending ~= "r" then
    guarded(console, run, kept)
  end
  io.stdout:flush()
  console.follower:refresh(AFTER_S)
end

-- Returns the results of editor:read. An error, as in a completion, costs only the current line,
-- unless it keeps coming back.
local function read(console, editor)
  local draft = console.draft
  console.draft = nil
  for _ = 1, EDITOR_ERRORS_MAX do
    local fine, text, why, was_empty = pcall(editor.read, editor, draft)
    if fine then return text, why, was_empty end
    write ""
    guarded(console, report_error, { err = text })
    draft = nil
  end
  return editor:read()
end

-- Reads and runs one input.
local function step(console, editor)
  local style = console.session.style
  style.width = tty.size()
  local text, why, was_empty = read(console, editor)
  if console.follower.cluster ~= console.session.client.cluster then
    console.session.may_be_recovered = true
  end
  style.width = tty.size() -- The window may have been resized meanwhile.

  if text then
    if text:find "%S" then enter(console, (text:gsub("%s+$", ""))) end
  elseif why ~= "cancelled" then
    write ""
    console.over = true
  elseif was_empty then
    write "Ctrl-D or exit ends it"
  end
end

-- Runs the REPL, and returns the exit code. `connection` is from main.lua: { session, follower,
-- connect, adopt }.
function M.run(connection, options)
  local console = {
    session = connection.session,
    follower = connection.follower,
    print = page,
    shows_time = true,
    colours = options.colours,
    version = options.version,
  }
  console.history_file = history.path()
  console.inputs = history.load(console.history_file)
  function console.run(text) return run(console, text) end
  function console.include(path) return runner.file(console, path) end
  function console.report(problem)
    console.is_displaying = false
    report_error(console, problem)
  end
  function console.show(results, seconds)
    console.is_displaying = not console.depth or console.depth == 0
    show(console, results, seconds)
    console.is_displaying = false
  end
  function console.follow(id) console.follower:follow(id) end
  function console.watch(seconds, text) return watch(console, seconds, text) end
  function console.edit(text) console.draft = edit(text) end
  function console.attach(where)
    local made, err = connection.connect(where)
    if not made then error(errors.of(err), 0) end
    local old = console.follower
    connection.adopt(made)
    console.follower = made.follower
    old:close()
    console.follower:refresh(FIRST_S)
  end
  function console.detach()
    console.session.is_inside, console.follower.fixed = false, nil
    console.follower:refresh(FIRST_S)
  end
  console.session.ask_person = ask

  local editor = open_editor(console)
  console.follower:refresh(FIRST_S)
  console.session.style.width = tty.size()
  guarded(console, greet)
  guarded(console, run_startup_file)
  while not console.over do
    step(console, editor)
  end
  return 0
end

return M
