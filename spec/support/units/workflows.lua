-- An app with workflows in a state machine, without a cluster. The spec acts as the clients and
-- workers, and sets the clock.
local assert = require "luassert"
local fsm = require "native.machine"
local masks = require "moonclave.cli.deploy.report.mask"
local reviews = require "moonclave.cli.deploy.trial.reviews"

local M = {}
M.__index = M

-- The spec's own source begins in line 1. The command `note` appends its text to the query `notes`.
local SOURCE = 'local fsm = require "moonclave.fsm" { version = 1 }; '
  .. [[
local flows = fsm.use("flows", require "moonclave.workflows", %s); %s
function fsm.init() return { notes = moonclave.array {} } end
function fsm.commands.note(state, note)
  table.insert(state.notes, note.text)
  if note.reject then error { code = note.reject } end
  return #state.notes
end
function fsm.queries.notes(state) return state.notes end
return fsm]]

---Returns fsm.lua for the source of some workflows, and the module's options as Lua text.
function M.source(source, options) return SOURCE:format(options or "{}", source) end

local function bundle_of(...) return assert(fsm.bundle { ["fsm.lua"] = M.source(...) }) end

function M.new(source, options, settings)
  local app = setmetatable({ machine = fsm.new(settings), index = 0, time = 1700000000000 }, M)
  local code, text = app.machine:load(bundle_of(source, options), {}, app:entry())
  if code ~= "ok" then error(text, 0) end
  return app
end

function M:entry()
  self.index = self.index + 1
  return {
    index = self.index,
    term = self.term or 1,
    time = self.time,
    seed = self.index,
    fence_offset = self.fence_offset,
    no_growth = self.is_disk_low,
    holds_work = self.holds_work,
  }
end

local function outcome(code, reply)
  if code == "ok" then return reply end
  return nil, reply
end

function M:command(name, arguments, user)
  return outcome(self.machine:apply(self:entry(), name, arguments or {}, user))
end

function M:query(name, arguments) return outcome(self.machine:query(name, arguments or {})) end

---Advances the clock by `ms`, and then by a few milliseconds for timers that other timers have set.
---Raises an error if a timer fails, unless `may_fail` is true.
function M:pass(ms, may_fail)
  for _, step in ipairs { ms or 0, 1, 1, 1 } do
    self.time = self.time + step
    for _, timer in ipairs(self.machine:advance(self:entry())) do
      if timer.code ~= "ok" and not may_fail then
        error(timer.command .. ": " .. timer.reply.message)
      end
    end
  end
end

---Returns true, or nil and the reason why the deploy was rejected.
function M:deploy(source, options)
  local code, text = self.machine:upgrade(bundle_of(source, options), self:entry())
  if code ~= "ok" then return nil, text end
  self:pass()
  return true
end

local function must(result, err)
  if err then error(("%s: %s\n%s"):format(err.code, err.message, err.traceback or ""), 2) end
  return result
end

function M:must(name, arguments) return must(self:command(name, arguments)) end

---Returns the code with which a command is rejected.
function M:rejection(name, arguments)
  return (select(2, self:command(name, arguments)) or {}).code
end

---Starts the workflow `main`.
function M:start(id, input)
  return self:must("flows.start", { id = id, name = "main", input = input })
end

function M:signal(id, name, value)
  return self:must("flows.signal", { id = id, name = name, value = value })
end

function M:get(id) return must(self:query("flows.get", { id = id })) end

---Returns the problems of the module's review by their codes.
function M:review(occasion)
  local by_code = {}
  for _, problem in ipairs(reviews.run(self.machine, occasion, masks.OFF)) do
    by_code[problem.code] = problem
  end
  return by_code
end

---Returns what would stop `moonclave restore --release`, as one text. `bundle` is the app's.
function M:objections_to_release(bundle)
  local function exec(request)
    return outcome(self.machine:apply(self:entry(), "$exec", request, nil, "admin.test"))
  end
  return table.concat(
    require("moonclave.cli.archive.release").objections(bundle, nil, exec, masks.OFF),
    "\n"
  )
end

function M:notes() return table.concat(must(self:query "notes"), " ") end

---Takes all calls of the actions that are ready.
function M:take(...) return self:must("flows.work", { actions = { ... }, take = 100 }).calls end

---Answers a call. Returns the code with which the answer is rejected.
function M:answer(call, answer)
  answer.key, answer.token = call.key, call.token
  local rejected = self:must("flows.work", { answers = { answer } }).rejected[1]
  self:pass()
  return rejected and rejected.code
end

---Asserts that no call is left.
function M:assert_no_calls() assert.equal(0, must(self:query "flows.counts").calls) end

return M
