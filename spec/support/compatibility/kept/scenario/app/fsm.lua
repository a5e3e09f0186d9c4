-- An app that uses rows, timers and every shipped module. All background work
-- reports its end to the command `finish`.
local fsm = require "moonclave.fsm" { version = 2 }
local base64 = require "moonclave.base64"
local json = require "moonclave.json"
local next_number = require "counter"
local sha256 = require "moonclave.sha256"
local timezones = require "moonclave.timezones"
local types = require "moonclave.types"

local DAY_MS = 86400000

local flows = fsm.use("flows", require "moonclave.workflows", {
  on_end = "flow_ended",
  selects = { "tags" },
})
local jobs = fsm.use("jobs", require "moonclave.queue", { retry_ms = DAY_MS })
local leases = fsm.use("leases", require "moonclave.leases", { on_end = "lease_ended" })
fsm.use("mails", require "moonclave.queue", { action = "mail" })
fsm.use("locks", require "moonclave.locks")
fsm.use("quota", require "moonclave.limiter", { limit = 1, window_ms = DAY_MS })
local cron = fsm.use("cron", require "moonclave.scheduler", {
  commands = { "finish", "finish_or_refuse", "reject", "flows.start" },
  timezones = timezones,
})

fsm.sql = {
  tables = {
    notes = {
      columns = {
        id = "integer",
        text = { type = "string", renamed_from = "body" },
        done = "boolean?",
        share = "number?",
        raw = "bytes?",
        draft = { type = "integer?", references = "notes", on_delete = "set_null" },
        multiple = { type = "integer?", computed = function(row) return 2 * #row.text end },
        -- The note 2 stops the fill, so the kept data has a cursor and a failure.
        size = {
          type = "integer?",
          fill_from = { "text" },
          fill = function(row) return row.id ~= 2 and #row.text or error "no size" end,
        },
      },
      key = { "id" },
      indexes = { { "text" }, by_share = { "share" } },
      search = { "text", ignore_accents = true },
    },
    tags = {
      columns = {
        id = "integer",
        note = { type = "integer", references = "notes", on_delete = "cascade" },
        name = "string",
        active = { type = "boolean", default = true },
      },
      key = { "id" },
      search = { "name" },
      indexes = {
        by_name = {
          "name",
          unique = true,
          ignore_case = true,
          where = { active = true, name = { except = "" } },
        },
      },
    },
    visits = {
      columns = { page = "string" },
      key = { "page" },
      keep_ms = DAY_MS,
      large_rows = true,
    },
    codes = {
      columns = { id = "integer", code = "string?", n = "integer?" },
      key = { "id" },
      indexes = {
        by_code = { "code", unique = true, ignore_case = true },
        by_n = { "n", unique = true },
      },
    },
    pages = { -- Its document gives it the layout for large rows.
      columns = {
        path = "string",
        body = types.map "any",
        labels = types.list("string", { default = { "new" } }),
        plain = {
          type = "string?",
          computed = function(row) return json.encode_plain(row.body) end,
        },
      },
      key = { "path" },
      indexes = { by_plain = { "plain" } },
    },
    stock = { columns = { item = "string" }, key = { "item" } },
  },
  queries = {
    texts = "SELECT text FROM notes WHERE id IN (1, 10) ORDER BY text",
    tags = "SELECT count(*) AS n FROM tags WHERE note = :note",
    found = "SELECT id FROM notes_search(prefixes('SÉC'))",
    sizes = "SELECT id, size FROM notes WHERE id <= 10 AND size NOT NULL ORDER BY id",
    outdated = "SELECT id FROM notes WHERE multiple IS NOT 2 * length(text)",
    pages = "SELECT body, body ->> 'title' AS title, body -> 'n' AS n FROM pages "
      .. "WHERE path = '/'",
    visits = "SELECT page FROM visits",
    stock = "SELECT item FROM stock ORDER BY item",
  },
}

fsm.invariants.drafts = "SELECT id FROM notes WHERE draft NOT IN (SELECT id FROM notes);"

fsm.feed("tag_changes", {
  table = "tags",
  columns = "id",
  where = "name LIKE 'Deleted%'",
  deletions = true,
  keep_deletions_ms = 3650 * DAY_MS,
})

fsm.declare.pages =
  { result = types.list { body = types.map "any", title = "string", n = types.list "number" } }
fsm.declare.compute = { access = "user" }
fsm.declare.nest = { arguments = { wide = "integer" }, result = types.list "integer" }
fsm.declare.tags = { arguments = { note = "integer?" } }
fsm.declare.finish_if_large = { arguments = types.patch { reason = "string?" } }

fsm.reset_after_each_call = { "counter" }

fsm.expected_errors = { "too_late" }

function fsm.init() return { total = 0, finished = {}, values = {} } end

function fsm.migrate(state)
  state.finished, state.values = {}, {}
  return state
end

local commands = fsm.commands

function commands.rename_schedule(_, names)
  if names.old then moonclave.try(cron.delete, { name = names.old }) end
  local arguments = { name = "Deployed run" }
  cron.set { name = names.new, cron = "0 3 * * *", command = "finish", arguments = arguments }
end

-- wider.lua renames this schedule. A rollback leaves both names, and the module stops the newer.
function fsm.on_deploy(state, ctx)
  commands.rename_schedule(state, { old = not ctx.is_rollback and "Renamed", new = "Deployed" })
end

function fsm.queries.finished(state, args) return state.finished[args.name] end

function fsm.queries.has_begun(_, args) return cron.get(args).failure ~= nil end

function commands.finish(state, args) state.finished[args.name] = true end

function commands.reject() error { code = "rejected", message = "rejected on purpose" } end

function commands.decline() error { code = "too_late", message = "this is expected" } end

function commands.flow_ended(state, run) state.finished[run.id] = run.result or run.status end

function commands.lease_ended(state, lease)
  assert(not lease.values.Fragile or state.total > 100, "the total is too small")
  state.finished[next(lease.values)] = lease.reason
end

function commands.add(state, args)
  state.total = state.total + args.amount
  return state.total
end

function commands.count(state, args)
  state.counter = (state.counter or 0) + args.by
  return state.counter
end

function commands.rows(_, args, ctx)
  local id = args.id
  ctx.sql.insert("notes", { id = id, text = args.text, share = 0.1, raw = "\0\1" })
  ctx.sql.put("notes", { id = id + 1, text = "deleted" })
  ctx.sql.insert("tags", { id = 0, note = id + 1, name = "Deleted with its note" })
  ctx.sql.update("notes", { id = 1 }, { done = true, draft = id + 1 })
  ctx.sql.delete("notes", { id = id + 1 })
  assert(ctx.sql.get("notes", { id = 1 }).draft == nil)
  ctx.sql.put("visits", { page = args.text })
  return {
    ctx.sql.get("notes", { id = 1 }),
    ctx.sql.range("notes", "all", { reverse = true })(),
  }
end

function commands.tag(_, row, ctx)
  ctx.sql.insert("tags", row)
  return ctx.sql.get("tags.by_name", { name = row.name:upper() }).note
end

-- Stores values of all types, and results of the sandbox's libraries.
function commands.compute(state, args, ctx)
  assert(next_number() == 1, "the counter was not reset")
  local words = {}
  for word in args.text:gmatch "%a+" do
    words[#words + 1] = word:upper()
  end
  table.sort(words)
  -- At level 5, each of these would exceed the step limit.
  local spaced = args.text .. (" "):rep(20000) .. "."
  assert(spaced:match "^%s*(.-)%s*$" == spaced)
  local ended = spaced .. "\0"
  for i = 1, 5000 do
    assert(spaced:byte(-i) and spaced:find(" ", i, true) and string.unpack("z", ended, -2))
    assert(utf8.len(spaced, i, i) and utf8.codepoint(spaced, i) and utf8.offset(spaced, 2, i))
  end
  state.values[args.text] = {
    words = json.decode(json.encode(words)),
    scalars = {
      true,
      null,
      math.mininteger,
      0.1,
      math.sin(1),
      2 ^ 0.5,
      ("%5.2f"):format(1 / 3),
    },
    digest = base64.encode(sha256.digest(key(args.text, -1))),
    dates = {
      os.date("!%F %T", ctx.time // 1000),
      timezones.date("Kept/Zone", "%F %T", ctx.time // 1000),
    },
    context = { ctx.index, ctx.new_id(), math.random(1 << 40), ctx.user and ctx.user.id },
    caught = { select(2, json.decode "{"), (select(2, pcall(ctx.sql.get, "none", {}))) },
  }
  expire(state.values, args.text, ctx.time + args.ms)
  return state.values[args.text]
end

-- Stores and changes tables that are nested, empty and wide, which have compact forms in memory.
function commands.nest(state, args)
  state.order = state.order
    or { customer = { address = { city = "Ulm" } }, lines = {}, wide = {} }
  local order, fields = state.order, 0
  table.insert(order.lines, { item = order.customer.address.city, options = {} })
  for _ in pairs(order.wide) do
    fields = fields + 1
  end
  for i = fields + 1, args.wide do
    order.wide["Field" .. i] = i
  end
  return { #order.lines, fields }
end

-- Stores a list of 100 levels, or changes its innermost list.
function commands.deepen(state)
  state.deep = state.deep or json.decode(("["):rep(100) .. ("]"):rep(100))
  local inner = state.deep
  for _ = 2, 100 do
    inner = inner[1]
  end
  table.insert(inner, 1, #inner)
  return #inner
end

function commands.timers(_, args, ctx)
  ctx.cancel(ctx.after(1, "reject"))
  ctx.every(DAY_MS, "finish", { name = "Repeated" })
  return ctx.after(args.ms, "finish", { name = args.name })
end

-- The timer of `fail_later` fails while the total is at most 100.
function commands.fail_later(_, _, ctx)
  return ctx.after(1, "finish_if_large", { reason = null })
end

function commands.finish_if_large(state, args)
  assert(state.total > 100, "the total is too small")
  state.finished["Retried timer"] = args.reason == null
end

function commands.schedule(_, args, ctx) ctx.after(1, args.command, { name = args.name }) end

function commands.unschedule(_, args) moonclave.try(cron.delete, args) end

-- Sets a daily schedule whose first run is due within a second.
function commands.schedule_daily(_, args, ctx)
  local line = os.date("!%S %M %H * * *", ctx.time // 1000 + 1)
  cron.set { name = args.name, cron = line, command = "finish_or_refuse", arguments = args }
end

function commands.fail() error "failed on purpose" end

function commands.finish_or_refuse(state, args)
  if state.total <= 100 then error { code = "busy", message = "try again", status = 429 } end
  state.finished[args.name] = true
end

function commands.finish_if_stocked(state, args, ctx)
  state.finished[args.name] = ctx.sql.get("stock", { item = "Bolt" }) ~= nil
end

function commands.imported(state) return state.imported.Bolt end

function commands.revise(_, args, ctx)
  local page = ctx.sql.get("pages", { path = "/" })
    or { path = "/", body = json.decode_plain '{"n":[]}' }
  page.body.title, page.body.n[#page.body.n + 1] = args.title, 0.5
  page.plain = nil
  ctx.sql.put("pages", page)
  local plain = json.encode_plain(page.body)
  assert(
    ctx.sql.range("pages.by_plain", "all", { from = null, to = plain })().labels[1] == "new"
  )
  return ctx.sql.range("pages.by_plain", { plain = plain })().body.title
end

-- Returns the first row within the bounds, or the error. They are arguments because a deploy would
-- otherwise stop for those without a `from`.
function commands.first_note(_, bounds, ctx)
  local ok, found = pcall(
    function() return ctx.sql.range("notes.by_share", "all", bounds)() end
  )
  return { is_rejected = not ok, found = found }
end

function commands.put_note(_, row, ctx) ctx.sql.put("notes", row) end

function commands.put_code(_, row, ctx) ctx.sql.put("codes", row) end

function commands.delete_code(_, row_key, ctx) ctx.sql.delete("codes", row_key) end

function commands.renew(_, args) return leases.renew { ids = { leases.get(args).lease } } end

-- Acts as an outside worker: takes a new job, and reports on it with the command `args.report`.
function commands.work(_, args)
  jobs.push { body = args.body or "Job", attempts = args.attempts }
  local job = jobs.take { lease_ms = DAY_MS }
  return jobs[args.report] { id = job.id, token = job.token }
end

-- Acts as an outside worker for the action `manual`.
function commands.answer(_, answer)
  local call = flows.work { actions = { "manual" }, take = 1 }.calls[1]
  answer.key, answer.token = call.key, call.token
  return flows.work { answers = { answer } }
end

function commands.revoke(_, args) return leases.revoke { id = leases.get(args).lease } end

function flows.define.double(flow, number)
  return flow:call("double", number, { irreversible = true })
end

function flows.define.manual(flow)
  return flow:call("manual", 1, { retry_ms = DAY_MS, irreversible = true })
end

function flows.define.once(flow)
  return flow:call("manual", 1, { attempts = 1, irreversible = true })
end

function flows.define.catch(flow)
  local _, err = pcall(flow.call, flow, "manual", 1, { retry_ms = 1, irreversible = true })
  return err.code
end

function flows.define.unschedule(flow)
  flow:command("unschedule", { name = "Deleted" })
  flow:command "reject"
end

function flows.define.tag(flow, row) return flow:command("tag", row) end

function flows.define.sleep(flow, number)
  if number < 3 then flow:sleep(DAY_MS) end
  return flow:call("double", number, { irreversible = true })
end

function flows.define.parent(flow)
  return table.concat(flow:map("sleep", { 1, 2, 3 }, { concurrency = 2 }), " ")
end

function flows.define.order(flow)
  flow:add_compensation("finish", { name = flow.id .. " compensated" })
  flow:command("finish", { name = flow.id .. " begun" })
  flow:query("finished", { name = "None" })
  flow:all { function() return flow:now() end, function() return flow:random(9) end }
  local _, number = flow:first {
    function() return flow:wait "Go" end,
    function() return flow:wait("Never", 2 * DAY_MS) end,
  }
  return flow:child("double", number)
end

function flows.define.report(flow, args)
  local before = flow:select("tags", args)[1].n
  flow:command("finish", { name = "Selected" })
  flow:wait "Go"
  return before .. " " .. flow:select("tags", args)[1].n
end

function flows.define.stocked(flow)
  flow:command("finish_if_stocked", { name = "Unlocked step" })
end

function flows.define.refused(flow)
  flow:add_compensation("finish_or_refuse", { name = "Refused compensation" })
  flow:command "reject"
end

-- Only the call of the first round has an effect that nothing undoes.
function flows.define.charge(flow, round)
  if round == 1 then
    flow:call("manual", 1, { irreversible = true })
    flow:restart(2, { compensations = "keep" })
  end
  flow:call("manual", 2, { compensation = false })
  pcall(flow.first, flow, {
    function() flow:call("manual", 3, { irreversible = true }) end,
    function() flow:command "reject" end,
  })
  flow:wait "Go"
  flow:command "reject"
end

function flows.define.decline(flow)
  flow:call("manual", 1, { irreversible = true })
  flow:command "reject"
end

function flows.define.guardian(flow)
  pcall(flow.child, flow, "decline")
  flow:wait "Go"
end

function flows.define.impatient(flow, round)
  if round == 1 then
    flow:wait("Paid", 1)
    flow:restart(2)
  end
  flow:command("finish", { name = "Timed out" })
  flow:wait "Go"
end

function flows.define.read_later(flow)
  flow:wait "Go"
  return flow:wait "Unread"
end

function flows.define.rounds(flow, round)
  if round == 1 then flow:restart(2) end
  flow:command "reject"
end

return fsm
