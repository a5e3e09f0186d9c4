-- A deploy, a rollback and a restore print no data of the cluster, unless they get --show-calls.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local moonclave = require "moonclave"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
local people = { id = "string", team = "string", pin = "integer" }
fsm.sql.tables.people = { columns = people, key = { "id" } }
function fsm.init() return { accounts = {}, pins = {}, sessions = {} } end
function fsm.commands.join(state, a, ctx)
  if state.pins[a.pin] then error { code = "taken", message = a.email .. " has joined" } end
  state.accounts[a.email] = { key = a.key, phrase = a.phrase, cents = a.pin, status = "active" }
  state.pins[a.pin], state.sessions[a.key] = a.code, a.email
  expire(state.sessions, a.key, ctx.time + 86400000)
  ctx.sql.put("people", { id = a.email, team = a.phrase, pin = a.pin })
  ctx.after(86400000, "remind", { email = a.email })
  return a.code
end
function fsm.commands.remind(_, a) return a.email end
function fsm.queries.account(state, a) return { [a.email] = state.accounts[a.email] } end
function fsm.queries.key(state, a) return state.accounts[a.email].key end
function flows.define.welcome(flow, input) flow:wait(input.signal) end
-- more
return fsm]]

local PHRASE = "zebra open walrus"
local PEOPLE = {
  { email = "quokka@wombat.test", key = "sk_yak_51Hx", code = "493817", pin = 771203 },
  { email = "narwhal@wombat.test", key = "sk_yak_77Qr", code = "602954", pin = 880316 },
}
local SECRETS = "quokka narwhal wombat yak zebra walrus 493817 602954 771203 880316"

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.matches(part:gsub("%p", "%%%0"):gsub("%%#N", "#%%d+"), text)
  end
end

local function has_no_secret(text)
  for secret in SECRETS:gmatch "%S+" do
    assert.not_matches(secret, text:lower(), 1, true)
  end
  return text
end

describe("the output", function()
  local c, path

  -- Writes the app with each of the texts replaced by the next one.
  local function write(...)
    local source, edits = APP, { ... }
    for i = 1, #edits, 2 do
      local first, last = assert(source:find(edits[i], 1, true))
      source = source:sub(1, first - 1) .. edits[i + 1] .. source:sub(last + 1)
    end
    shell.write(path, source)
  end

  local function tool(code, ...)
    local words = { ... }
    words[#words + 1] = "--addr=" .. c:address "n1"
    return expect.exit(code, cluster.execute(cluster.program, words))
  end

  lazy_setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1 }
      path = c.folder .. "/fsm.lua"
      c.app = path
      write()
      c:start()
      c:leader()
      local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
      for _, person in ipairs(PEOPLE) do
        person.phrase = PHRASE
        assert(client:command("join", person))
        local start = { id = person.email, name = "welcome", input = { signal = person.key } }
        assert(client:command("flows.start", start))
        assert(client:query("account", person))
        assert(client:query("key", person))
      end
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  local function with_migration(body, ...)
    local migrate = ("function fsm.migrate(state, _, ctx) %s end"):format(body)
    write("version = 1", "version = 2", "-- more", migrate .. "\n-- more", ...)
  end

  cluster.it("of a deploy names what changes or fails, but no data", function()
    with_migration(
      [[
      for email, account in pairs(state.accounts) do
        account.cents = account.cents * 100
        log("converted " .. email)
        ctx.sql.update("people", { id = email }, { pin = account.cents })
      end
      local sessions = {}
      for key, email in pairs(state.sessions) do sessions[key] = email end
      state.pins, state.sessions, state.logins = {}, {}, sessions
      return state]],
      'pin = "integer" }',
      [[pin = "integer",
        upper = { type = "string?", computed = function(row) return row.id:upper() end },
        short = { type = "string?", fill = function(row) error("no team " .. row.team) end } }]],
      "  return a.code",
      '  error("cannot use " .. a.key:sub(1, 7):upper())',
      "return a.email end",
      'error("cannot remind " .. a.email) end',
      "].key end",
      '].key:gsub("_", "-") end',
      "flow:wait(input.signal)",
      "flow:wait(input.signal:upper())"
    )
    local text = has_no_secret(tool(1, "deploy", path, "--dry-run", "--same-answers"))
    has(
      text,
      "~ accounts[<text #N>]  { cents = <integer #N>, key = <text #N>, phrase = <text #N>,",
      'status = "active" } -> { cents = <integer #N * 100>,',
      "- pins[<integer #N>]  <text #N>",
      "~ people[<text #N>].pin  <integer #N> -> <integer #N * 100>",
      "~ account  2 of 2: result[<text #N>].cents  <integer #N> -> <integer #N * 100>",
      "~ key  2 of 2: result  <text #N> -> <text #N>",
      ": cannot remind <text #N>",
      'people.short fails for the row { id = "<text #N>" }',
      ": no team <text #N>",
      "2 open workflows would be suspended",
      'state.sessions["<text #N>"] expires, but after the deploy state.logins["<text #N>"]',
      "it logs   converted <text #N>",
      "--show-calls prints it"
    )
    local report = has_no_secret(tool(1, "deploy", path, "--dry-run", "--json"))
    assert.is_true(json.decode(report:match "^[^\n]*").hidden)

    local shown = tool(1, "deploy", path, "--dry-run", "--show-calls")
    has(shown, "converted quokka@wombat.test", "no team " .. PHRASE, "771203 -> 77120300")
    assert.not_matches("#%d+>", shown)
  end)

  cluster.it("of a rejected deploy has no data, with or without a dry run", function()
    with_migration 'error("cannot convert " .. next(state.accounts))'
    for _, flag in ipairs { "--json", "--skip-dry-run" } do
      has(has_no_secret(tool(1, "deploy", path, "--yes", flag)), ": cannot convert <text #N>")
    end

    write('key = { "id" }', 'key = { "id" }, indexes = { by_team = { "team", unique = true } }')
    has(has_no_secret(tool(1, "deploy", path, "--yes")), "people.by_team has", "<text #N>")
  end)

  cluster.it("of a restore with another app has no data", function()
    local backup = c.folder .. "/backup"
    tool(0, "backup", backup)
    write(
      "return a.email end",
      'error("cannot remind " .. a.email) end',
      "flow:wait(input.signal)",
      "flow:wait(input.signal:upper())"
    )
    local function restore(code, ...)
      return tool(code, "restore", backup, "--app", path, "--dry-run", ...)
    end
    has(has_no_secret(restore(1)), "would be suspended", ": cannot remind <text #N>")
    has_no_secret(restore(0, "--force", "--json", "--yes"))
    has(restore(1, "--show-calls"), "! quokka@wombat.test: ")
  end)

  cluster.it("of a rollback has no data, nor have the earlier errors that it quotes", function()
    write("return a.email end", 'error("cannot remind " .. a.email) end')
    tool(0, "deploy", path, "--yes", "--force")
    local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
    assert.is_nil((client:command("remind", PEOPLE[1])))
    with_migration(
      'for _, one in pairs(state.accounts) do one.key = one.key .. "!" end return state',
      "-- more",
      "fsm.rollback = { [2] = function(state) state.pins = {} return state end }"
    )
    has_no_secret(tool(0, "deploy", path, "--yes"))

    has(
      has_no_secret(tool(0, "rollback", "--dry-run")),
      "upgrading again would change 4 items, first accounts[<text #N>]",
      ": cannot remind <text #N>. `moonclave errors`"
    )
    has(tool(0, "rollback", "--dry-run", "--show-calls"), "cannot remind quokka@wombat.test")
    has_no_secret(tool(0, "rollback", "--yes", "--json"))
    has(has_no_secret(tool(1, "deploy", path, "--yes")), "does not convert data twice")
  end)
end)
