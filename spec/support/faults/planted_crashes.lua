-- Measures the dry run of a deploy. A node gets ordinary traffic, and then `deploy --dry-run` gets
-- one version of its app for each line of the commands, with a crash at the start of that line.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"

local M = {}

local ROUNDS = 100 -- The dry run sees only the last 200 commands, as in a cluster with a past.

-- The timers of this app are pending during the dry run. `close` ends the voting for good, and each
-- vote replaces the timer of `remind`.
local POLLS = [[
local fsm = require "moonclave.fsm" {}
local DAY_MS = 86400 * 1000
function fsm.init() return { polls = {} } end
function fsm.commands.open(state, args, ctx)
  if state.polls[args.poll] then error { code = "exists" } end
  state.polls[args.poll] = { votes = {}, total = 0 }
  ctx.after(DAY_MS, "close", args.poll)
end
function fsm.commands.vote(state, args, ctx)
  local poll = state.polls[args.poll]
  if not poll or poll.is_closed then error { code = "closed" } end
  if poll.votes[args.voter] then error { code = "voted" } end
  poll.votes[args.voter], poll.total = args.choice, poll.total + 1
  if poll.reminder then ctx.cancel(poll.reminder) end
  poll.reminder = ctx.after(DAY_MS // 2, "remind", args.poll)
end
function fsm.commands.remind(state, name)
  state.polls[name].is_quiet = true
end
function fsm.commands.close(state, name)
  state.polls[name].is_closed = true
end
return fsm
]]

-- The apps, each with its file or its text, and a function that sends the i-th round of its
-- traffic. `timers` is the set of the commands with pending timers, whose first lines count as run.
M.APPS = {
  {
    path = "README.md",
    traffic = function(send, i)
      local function booking(n, name) return { seat = "A" .. n, name = name or "guest" .. n } end
      send("hold", booking(i))
      if i % 7 == 0 then send("hold", booking(i, "late")) end
      if i > 3 and i % 5 > 0 then send("pay", booking(i - 3)) end
    end,
  },
  {
    text = POLLS,
    timers = { remind = true, close = true },
    traffic = function(send, i)
      if i % 40 == 1 then send("open", { poll = "poll" .. i }) end
      for n = 1, 3 do
        send("vote", { poll = "poll1", voter = ("voter%d-%d"):format(i, n), choice = n })
      end
    end,
  },
  {
    path = "src/template/fsm.lua",
    traffic = function(send, i)
      send("add", { name = "item" .. i % 9, count = 5 })
      send("take", { name = "item" .. i % 9, count = i % 10 == 0 and 500 or 3 })
    end,
  },
  {
    path = "examples/bank/fsm.lua",
    traffic = function(send, i)
      if i % 5 == 1 then send("open", { account = "user" .. i // 5, amount = 1000 }) end
      for n = 1, 3 do
        local from, to = "user" .. math.random(0, i // 5), "user" .. math.random(0, i // 5)
        send("transfer", { from = from, to = to, amount = n * 90 })
      end
    end,
  },
  {
    path = "examples/kv/fsm.lua",
    traffic = function(send, i)
      send("put", { key = "jobs/" .. i, value = "new" })
      send("append", { key = "log", value = "x" })
      send(
        "cas",
        { key = "jobs/" .. i, expected = i % 6 == 0 and "old" or "new", value = "done" }
      )
      if i % 3 == 0 then send("delete", { key = "jobs/" .. i - 2 }) end
    end,
  },
  {
    path = "examples/warehouse/fsm.lua",
    traffic = function(send, i)
      local email, sku = ("user%d@example.com"):format((i - 1) // 4), "sku" .. (i - 1) // 10
      if i % 4 == 1 then send("register", { email = email }) end
      if i % 10 == 1 then send("describe", { sku = sku, name = "a product" }) end
      if i % 5 == 1 then
        send("receive", { sku = sku, location = "shelf" .. i % 3, count = 12 })
      end
      local items = { { sku = sku, count = i % 9 == 0 and 100 or 2 } }
      send("place", { email = email, ref = "order-" .. i, items = items })
      if i % 6 == 0 then send("cancel", { email = email, ref = "order-" .. i }) end
      if i % 2 == 0 then send("pick", {}) end
    end,
  },
}

-- Returns the source with statement(number) inserted at each of these places.
local function with_statements(lines, places, statement)
  local copy = table.move(lines, 1, #lines, 1, {})
  for _, place in ipairs(places) do
    local line = lines[place.line]
    copy[place.line] = ("%s do %s end %s"):format(
      line:sub(1, place.column),
      statement(place.line),
      line:sub(place.column + 1)
    )
  end
  return table.concat(copy, "\n")
end

local function crash() return "local _ = #nil" end

-- Returns a list of { line, column, command } for the statements of the commands and of the local
-- functions. `command` is the command's name if this is its first statement.
local function places_of(lines)
  local places, is_inside, command = {}, false, nil
  for number, line in ipairs(lines) do
    local head = line:match "^function fsm%.commands%.[%w_]+%b()"
      or line:match "^local function [%w_]+%b()"
    if head then
      is_inside, command = true, head:match "commands%.([%w_]+)"
    end
    local place = { line = number, column = #(head or ""), command = command }
    local word = line:match("^%s*(%a+)", place.column + 1)
    local is_statement = is_inside and word and word ~= "end" and word ~= "else"
    if is_statement and load(with_statements(lines, { place }, crash)) then
      places[#places + 1], command = place, nil
    end
    if line:find "^end" or head and line:find " end$" then is_inside = false end
  end
  return places
end

-- Sends the traffic to the node, whose app logs its lines. Returns the set of the lines that ran.
local function run_traffic(c, app)
  math.randomseed(1)
  for i = 1, ROUNDS do
    app.traffic(function(name, arguments)
      local body = next(arguments) and json.encode(arguments) or "{}"
      local response = c:http("n1", "POST", "/v1/command/" .. name, body)
      assert(response.status < 500, response.body)
    end, i)
  end
  local ran = {}
  for line in c:log "n1":gmatch "ran line (%d+)" do
    ran[tonumber(line)] = true
  end
  return ran
end

-- Returns true if the dry run has stopped the deploy, and the field `tried` of its report.
local function dry_run(c, source)
  local path = c.folder .. "/next.lua"
  shell.write(path, source)
  local code, text =
    cluster.moonclave("deploy", path, "--dry-run", "--json", "--addr", c:address "n1")
  local report = json.decode(assert(text:match "{[^\n]+", text))
  return code ~= 0, assert(report.tried, text)
end

-- Returns true if a report admits that a command has not succeeded.
local function admits(tried, command)
  for _, name in ipairs(tried.untested or {}) do
    if name == command then return true end
  end
  return false
end

-- Measures cluster.program with one of M.APPS. Call it within cluster.run. Returns a table with
-- these fields:
--   planted   the number of lines that got a crash
--   ran       the number of those that the traffic ran
--   missed    the text of each line that ran, and whose crash did not stop the deploy
--   commands  the number of commands, each of which got a crash on its first line
--   claimed   those of the commands that the report then did not show as untested
function M.measure(app)
  local text, lines = app.text or shell.read(app.path), {}
  for line in ((text:match "```lua\n(.-)```" or text)):gmatch "(.-)\n" do
    lines[#lines + 1] = line
  end
  local places, folder <close> = places_of(lines), shell.folder()
  local logging = with_statements(
    lines,
    places,
    function(n) return ("log 'ran line %d'"):format(n) end
  )
  shell.write(folder.path .. "/fsm.lua", logging)
  local c <close> = cluster.started { nodes = 1, app = folder.path }
  local ran = run_traffic(c, app)
  assert(not dry_run(c, table.concat(lines, "\n")), "the dry run has stopped the correct app")
  local result = { planted = #places, ran = 0, missed = {}, commands = 0, claimed = {} }
  for _, place in ipairs(places) do
    local is_stopped, tried = dry_run(c, with_statements(lines, { place }, crash))
    if ran[place.line] or (app.timers or {})[place.command] then
      result.ran = result.ran + 1
      if not is_stopped then table.insert(result.missed, lines[place.line]) end
    end
    if place.command then
      result.commands = result.commands + 1
      if not admits(tried, place.command) then table.insert(result.claimed, place.command) end
    end
  end
  return result
end

return M
