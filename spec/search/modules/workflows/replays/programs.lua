-- Random programs of workflows, and the changes that a deploy may make to them.
--
-- A program is a list of lines. A line has its `text`, in which INPUT stands for the line's value
-- and NAME for its name. A line that `is_step` can be removed, and another can be put before it.
local M = {}

local function pick(list) return list[math.random(#list)] end

-- Neighbours in this list are so similar that a fingerprint might confuse them, or tell them apart
-- although their JSON is the same.
local VALUES = {
  "nil",
  "null",
  "false",
  "1",
  "1.0",
  '"1"',
  "{}",
  "moonclave.array {}",
  "{ a = null }",
  "{ a = 1, b = 2 }",
  "{ b = 2, a = 1 }",
  "{ a = 2, b = 1 }",
  '("x"):rep(30)',
  '("x"):rep(31)',
  '("x"):rep(300) .. "a"',
  '("x"):rep(300) .. "b"',
  "{ [2] = 1 }",
  '"\\xff"',
  "input",
}
-- These depend on variables that all branches share.
local SHARED = { "next_number()", "next_number()", "number", "last" }
local SHAPES = { "%s", "%s", "{ value = %s }", '{ value = %s, padding = ("p"):rep(100) }' }

-- Several of these steps in a row become a span of the history.
local PLAIN_STEPS = {
  'last = flow:call("NAME", INPUT)',
  'last = flow:call("NAME", INPUT)',
  'last = flow:call("NAME", INPUT, { retry_ms = 100 })',
  'flow:command("record", { input = INPUT })',
  'flow:command("record", { input = INPUT })',
  'last = flow:query("echo", { input = INPUT })',
  "flow:sleep(300)",
  'last = flow:wait("NAME", 2000)',
  "last = flow:random(9)",
  "flow:now()",
}
local STEPS = {
  'flow:call("NAME", INPUT, { attempts = 1, compensation = "tidy" })',
  'flow:command("record", { input = INPUT }, { compensation = "record" })',
  'flow:command("when_open", { input = INPUT })',
  'flow:query("echo_when_open", { input = INPUT })',
  'flow:add_compensation("NAME", INPUT)',
  'flow:add_compensation("record", { input = INPUT })',
  'pcall(flow.command, flow, "reject", { input = INPUT })',
  "next_number()",
  table.unpack(PLAIN_STEPS),
}
local STEPS_OF_PARENTS = {
  'last = flow:child("part", INPUT)',
  'flow:map("part", { 1, { INPUT } }, { concurrency = 1, compensation = "tidy" })',
}
local REJECTION = 'if flow:random(3) == 1 then error { code = "planned" } end'
-- The last bug rolls the wake-up back, so that it is repeated up to its last completed step.
local BUGS = {
  'error "a faulty workflow"',
  'error "a faulty workflow"',
  'flow:command "faulty"',
  'flow:command "unencodable"',
}
local RESTART = 'if input ~= "again" then flow:restart("again", { compensations = "drop" }) end'
-- A workflow with so many steps receives its events in batches.
local WIDE = [[local branches = {} for i = 1, 52 do branches[i] = function()
flow:now() flow:call("a", i > 50 and INPUT or i) end end flow:all(branches)]]

local HEAD = [[

local function when_open(body)
  return function(state, arguments)
    if state.is_closed then error { code = "closed", status = 429 } end
    return body(state, arguments)
  end
end
function fsm.commands.record(state, arguments) table.insert(state.notes, arguments) end
function fsm.queries.echo(_, arguments) return arguments.input end
fsm.commands.when_open = when_open(fsm.commands.record)
fsm.queries.echo_when_open = when_open(fsm.queries.echo)
function fsm.commands.toggle(state) state.is_closed = not state.is_closed end
function fsm.commands.reject() error { code = "rejected" } end
function fsm.commands.faulty() error "a faulty command" end
function fsm.commands.unencodable() return { ["$integer:1"] = 1 } end]]
local HEAD_LINES = select(2, HEAD:gsub("\n", "")) + 1
local BEGINNING = [[function flows.define.%s(flow, input)
local number, last = 0, nil local function next_number() number = number + 1 return number end]]

local function line_of(program, text)
  return {
    text = text,
    is_step = true,
    name = pick { "a", "b" },
    shape = pick(SHAPES),
    value = math.random(#VALUES),
    shared = math.random() < program.sharing and pick(SHARED),
  }
end

local function add(program, text) table.insert(program, { text = text }) end

local function add_steps(program, levels, may_have_children)
  for _ = 1, math.random(3) do
    local choice = math.random(20)
    if choice <= 4 and levels > 0 then
      add(program, pick { "flow:all {", "flow:first {" })
      for _ = 1, math.random(2, 3) do
        add(program, "function()")
        add_steps(program, levels - 1, may_have_children)
        add(program, "end,")
      end
      add(program, "}")
    elseif choice <= 6 and levels > 0 then
      add(program, pick { "pcall(function()", "moonclave.try(function()" })
      add_steps(program, levels - 1, may_have_children)
      add(program, "end)")
    elseif choice == 8 and levels > 0 then
      add(program, "for _ = 1, 3 do")
      add_steps(program, 0, false)
      add(program, "end")
    elseif choice == 7 and may_have_children then
      table.insert(program, line_of(program, pick(STEPS_OF_PARENTS)))
    else
      table.insert(program, line_of(program, math.random(30) == 1 and REJECTION or pick(STEPS)))
    end
  end
end

---Returns a program with the workflow `main`, and `part` for its children.
function M.new()
  local program =
    { sharing = pick { 0, 0.2, 0.6 }, is_wide = math.random(15) == 1, revision = 1 }
  add(program, BEGINNING:format "part")
  add_steps(program, 1, false)
  add(program, "return last end")
  add(program, BEGINNING:format "main")
  if program.is_wide then table.insert(program, line_of(program, WIDE)) end
  for _ = 1, 3 do
    for _ = 1, pick { 0, 2, 5 } do
      table.insert(program, line_of(program, pick(PLAIN_STEPS)))
    end
    add_steps(program, 2, true)
  end
  if math.random(5) == 1 then add(program, RESTART) end
  add(program, "return { number, last } end")
  return program
end

local function change_input(line)
  local distance = math.random(2) == 1 and pick { -1, 1 } or math.random(#VALUES - 1)
  line.value, line.shared = (line.value - 1 + distance) % #VALUES + 1, nil
end

local function add_bug(program, position)
  table.insert(program, position, line_of(program, pick(BUGS)))
end

-- Changes the commands and compensations from a position on, and puts a bug after each. A pass
-- keeps such a step, although it fits only this version.
local function interrupt_after_changes(program, first)
  for at = #program, first, -1 do
    if program[at].text:find "^flow:command%(" or program[at].text:find "^flow:add_comp" then
      change_input(program[at])
      add_bug(program, at + 1)
    end
  end
end

-- Each edit takes a program, and the position of one of its steps.
local EDITS = {
  function() end,
  function(program, at) change_input(program[at]) end,
  function(program, at) change_input(program[at]) end,
  function(program, at) change_input(program[at]) end,
  function(program, at) program[at].name = program[at].name == "a" and "b" or "a" end,
  function(program, at) table.insert(program, at, line_of(program, pick(STEPS))) end,
  function(program, at) program[at].text = "" end,
  add_bug,
  function(program) program.version = (program.version or 1) + 1 end,
  function(program, at) program[at].shared = "flow.version" end,
}

local function copy(original)
  local copied = {}
  for field, value in pairs(original) do
    copied[field] = type(value) == "table" and copy(value) or value
  end
  return copied
end

---Returns a changed copy of a program. Its source always differs, if only in a comment.
---With the `line` of the source in which a workflow waits, the changes may begin just after it.
function M.edit(original, line)
  local program = copy(original)
  program.revision = math.random(1 << 30)
  if line and math.random(2) == 1 then
    interrupt_after_changes(program, line - HEAD_LINES + 1)
    return program
  end
  for _ = 1, math.random(2) do
    local at
    repeat
      at = math.random(#program)
    until program[at].is_step
    pick(EDITS)(program, at)
  end
  return program
end

---Returns the source of a program for support.units.workflows.
function M.source(program)
  local lines = { HEAD }
  for i, line in ipairs(program) do
    local input = line.is_step and line.shape:format(line.shared or VALUES[line.value])
    lines[i + 1] = line.text:gsub("%u+", { INPUT = input, NAME = line.name }):gsub("\n", " ")
  end
  local tail = "\nflows.versions.main = %d -- revision %d\n"
  return table.concat(lines, "\n") .. tail:format(program.version or 1, program.revision)
end

return M
