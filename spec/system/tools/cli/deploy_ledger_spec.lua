-- Edits a ledger whose replies show nothing of what it writes. The dry run must show the bugs, and
-- say nothing about the harmless edits.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local shell = require "support.shell"

local LEDGER = shell.read "spec/support/apps/ledger.lua"

-- An edit is { title, text, replacement, ... }. No bug changes a reply to the traffic below.
local BUGS = {
  { "the payee gets a cent too little", "payee, cents - fee)", "payee, cents - fee - 1)" },
  { "the fee is taken, but not booked", 'if fee > 0 then book(ctx, id, "fees", fee) end', "" },
  { "an amount at the threshold is free", "cents >= FEE_FROM", "cents > FEE_FROM" },
  { "the journal loses the sign", "amount = amount,", "amount = math.abs(amount)," },
  { "the journal has seconds", "time = ctx.time", "time = ctx.time // 1000" },
  {
    "a record swaps its accounts",
    "payer = payer, payee = payee",
    "payer = payee, payee = payer",
  },
  {
    "a batch loses its last item",
    "1, #args.transfers do",
    "1, #args.transfers - 1 do",
    is_quick = true,
  },
  { "a hold replaces the earlier ones", "payer.held + args.cents", "args.cents" },
  {
    "a partial capture takes the whole hold",
    "args.payee, args.cents)\nend\n\nfunction fsm.commands.void",
    "args.payee, hold.cents)\nend\n\nfunction fsm.commands.void",
  },
  { "a void counts as a capture", 'args.hold, "voided"', 'args.hold, "captured"' },
  { "a refund pays again", "paid.payee, paid.payer", "paid.payer, paid.payee" },
  {
    "a booking clears the held amount",
    'ctx.sql.put("accounts", account)',
    'ctx.sql.put("accounts", { id = id, balance = account.balance, held = 0 })',
  },
}

local HARMLESS = {
  { "a comment moves all lines", "local FEE_FROM", "-- The fee is in cents.\nlocal FEE_FROM" },
  {
    "update replaces put",
    'ctx.sql.put("accounts", account)',
    'ctx.sql.update("accounts", { id = id }, { balance = account.balance })',
  },
  {
    "the credit comes before the debit",
    "  book(ctx, id, payer, -cents)\n",
    "",
    "  if fee > 0",
    "  book(ctx, id, payer, -cents)\n  if fee > 0",
    is_quick = true,
  },
  {
    "a new optional column",
    'held = "integer" }',
    'held = "integer", time = "integer?" }',
    "{ id = args.id, balance = 0,",
    "{ id = args.id, time = ctx.time, balance = 0,",
    is_quick = true,
  },
  {
    "a new index",
    'key = { "line" },',
    'key = { "line" }, indexes = { by_account = { "account" } },',
  },
  {
    "a new table for an audit trail",
    "local CENTS",
    'fsm.sql.tables.audit = { columns = { id = "integer", what = "string" },'
      .. ' key = { "id" } }\nlocal CENTS',
    "  local fee =",
    '  ctx.sql.insert("audit", { id = ctx.new_id(), what = id })\n  local fee =',
    is_quick = true,
  },
  {
    "a migration reshapes the state",
    "{ version = 1 }",
    "{ version = 2 }\nfunction fsm.migrate(state) return { posted = state.counts.transfers } end",
    "{ counts = { transfers = 0 } }",
    "{ posted = 0 }",
    "state.counts.transfers = state.counts.transfers + 1",
    "state.posted = state.posted + 1",
  },
  {
    "a renamed column",
    'cents = "integer", status = "string"',
    'cents = "integer", stage = { type = "string", renamed_from = "status" }',
    "hold.status",
    "hold.stage",
    "{ status = status }",
    "{ stage = status }",
    'status = "open"',
    'stage = "open"',
  },
  {
    "a check moves behind a write, which it rolls back",
    '  if payer.balance - payer.held < args.cents then error { code = "no_funds" } end\n',
    "",
    'status = "open" }\n  )',
    'status = "open" }\n  )\n'
      .. '  if payer.balance - payer.held < args.cents then error { code = "no_funds" } end',
  },
  {
    "a new counter in the state",
    '  return "voided"',
    '  state.counts.voids = (state.counts.voids or 0) + 1\n  return "voided"',
    "void(_,",
    "void(state,",
  },
}

local function send_traffic(c)
  local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
  local function command(...) assert(client:command(...)) end
  local people, count = { "ann", "bob", "cem", "dan" }, 0
  local function transfer(payer, payee, cents)
    count = count + 1
    return { id = "t" .. count, payer = payer, payee = payee, cents = cents }
  end

  for _, name in ipairs(people) do
    command("open", { id = name })
    command("transfer", transfer("bank", name, 1000000))
  end
  for i, cents in ipairs { 450, 12999, 10000, 75 } do
    local payer, payee, batch = people[i], people[i % #people + 1], {}
    command("hold", { id = "rent" .. i, payer = payer, cents = 5000 })
    command("hold", { id = "fuel" .. i, payer = payer, cents = 8000 })
    command("transfer", transfer(payer, payee, cents))
    command("refund", { id = "r" .. i, transfer = "t" .. count })
    command("capture", { hold = "fuel" .. i, payee = payee, cents = 6150 })
    if i % 2 == 0 then command("void", { hold = "rent" .. i }) end
    for n = 1, 20 do
      batch[n] = transfer(payer, payee, 100 + n)
    end
    command("batch", { transfers = batch })
  end
end

local function write(c, edits)
  local source = LEDGER
  for _, edit in ipairs(edits) do
    for i = 2, #edit, 2 do
      local count
      source, count = source:gsub(edit[i]:gsub("%p", "%%%0"), { [edit[i]] = edit[i + 1] })
      assert(count == 1, "the ledger must have this once: " .. edit[i])
    end
  end
  shell.write(c.app, source)
end

local function deploy(c, edits, ...)
  write(c, edits)
  return cluster.moonclave("deploy", c.app, "--addr=" .. c:address "n1", ...)
end

-- Returns a cluster that runs the ledger with these edits, and has had some traffic.
local function started(...)
  local c = cluster.new { nodes = 1 }
  c.app = c.folder .. "/fsm.lua"
  write(c, { ... })
  c:start()
  send_traffic(c)
  return c
end

describe("the dry run of a ledger", function()
  local c

  local function dry_run(edit, ...) return deploy(c, { edit }, "--dry-run", ...) end

  lazy_setup(function()
    cluster.run(function() c = started() end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("shows the first difference in a column, and hides the data in it", function()
    local code, text = dry_run(BUGS[1])
    assert.equal(0, code, text)
    local line =
      "~ transfer  writes accounts[<text #1>].balance  <integer #2> -> <integer #3>\n"
    assert.matches(line, text, 1, true)
    text = select(2, dry_run(BUGS[1], "--show-calls"))
    assert.matches("~ transfer  writes accounts%S+%.balance  1000000 %-> 999999\n", text)
  end)

  for _, edit in ipairs(BUGS) do
    cluster.it("shows that " .. edit[1] .. (edit.is_quick and "" or " #deep"), function()
      local code, text = dry_run(edit, "--same-answers")
      assert.equal(1, code, text)
      assert.matches("%-%-same%-answers: %l+ writes other data", text)
    end)
  end

  for _, edit in ipairs(HARMLESS) do
    cluster.it("is silent if " .. edit[1] .. (edit.is_quick and "" or " #deep"), function()
      local code, text = dry_run(edit, "--same-answers")
      assert.equal(0, code, text)
      assert.matches("\ntried +the log's last (%d+) commands: %1 succeeded\nrollback", text)
    end)
  end

  cluster.it("finds a crash that only a whole batch of new items reaches", function()
    local edit = {
      "",
      "    local one =",
      "    assert(i < 20 or ctx.sql.get('transfers', { id = args.transfers[i].id }))\n"
        .. "    local one =",
    }
    local code, text = dry_run(edit)
    assert.equal(1, code, text)
    assert.matches("batch fails with the new version, in 1 of 4 calls", text)
  end)
end)

describe("an invariant in the dry run", function()
  local function declared(name, sql)
    return { "", "local CENTS", ("fsm.invariants.%s = [[%s]]\nlocal CENTS"):format(name, sql) }
  end
  local function migration(code, version)
    local text = "{ version = %d }\nfunction fsm.migrate(state, _, ctx) %s return state end"
    return { "", "{ version = 1 }", text:format(version or 2, code) }
  end
  local BALANCED =
    declared("books", "SELECT sum(balance) AS total FROM accounts HAVING total <> 0")
  local GIFT = migration 'ctx.sql.put("accounts", { id = "gift", balance = 5, held = 0 })'

  cluster.it("stops a deploy that breaks it, but not one that finds it broken", function()
    local c <close> = started(BALANCED)
    local function check(expected, part, ...)
      local code, text = deploy(c, { ... }, "--dry-run")
      assert.equal(expected, code, text)
      assert.matches(part, text)
    end
    check(
      1,
      "sent: the invariant books is broken after the repeated commands, first by { total = <int",
      BALANCED,
      BUGS[1]
    )
    check(
      1,
      "sent: the invariant books is broken after the migration, first by { total = 5 }",
      BALANCED,
      GIFT
    )
    check(0, "succeeded\nrollback  possible\ndry run", BALANCED, HARMLESS[6])
    check(
      0,
      "lacks the invariant books\nwarning   the invariant rich is broken after the switch",
      declared("rich", "SELECT id FROM accounts WHERE balance > 9")
    )

    local lost = [[SELECT id FROM accounts WHERE id = 'bank' UNION ALL
      SELECT transfer FROM journal GROUP BY transfer HAVING sum(amount) <> 0]]
    check(1, "%d+ rows break it, but only 1 with the running", declared("lost", lost), BUGS[1])
    check(
      1,
      "the invariant timed is broken [^\n]*running version cannot run it",
      declared("timed", "SELECT id FROM accounts WHERE time IS NULL"),
      HARMLESS[4]
    )

    assert.equal(0, (deploy(c, { BALANCED, GIFT }, "--yes", "--force")))
    check(0, "warning   the invariant books is broken", BALANCED, GIFT, HARMLESS[3])

    -- The repair of rows on which the SELECT even fails may leave others to a later step.
    local huge = 'for _, id in ipairs { "x", "y" } do '
      .. 'ctx.sql.put("accounts", { id = id, balance = math.maxinteger, held = 0 }) end'
    assert.equal(0, (deploy(c, { BALANCED, migration(huge, 3) }, "--yes", "--force")))
    local repair = migration(huge:gsub("math.maxinteger", "0"), 4)
    check(0, "warning   the invariant books is broken", BALANCED, repair)
  end)

  cluster.it(
    "is judged by the running version's writes, and by its statement #extra",
    function()
      local few = declared("few", "SELECT count(*) AS n FROM holds HAVING n > 8")
      local c <close> = started(few, BALANCED)
      local code, text = deploy(c, { few, HARMLESS[3] }, "--dry-run")
      assert.equal(0, code, text)
      assert.matches("warning   the invariant few is broken after the repeated commands", text)

      -- These statements cannot run on the running version's tables.
      local statement = "SELECT id FROM holds WHERE stage = 'voided'"
      assert.equal(1, (deploy(c, { declared("books", statement), HARMLESS[8] }, "--dry-run")))
      assert.equal(0, (deploy(c, { BALANCED, GIFT }, "--yes", "--force")))
      assert.equal(
        0,
        (deploy(c, { declared("books", statement), GIFT, HARMLESS[8] }, "--dry-run"))
      )

      -- An unfinished fill excuses only the invariants that read its own table.
      local many = 'for i = 1, 5000 do ctx.sql.put("holds", { id = "n" .. i, payer = "", '
        .. 'cents = 1, status = "" }) end'
      assert.equal(
        0,
        (
          deploy(
            c,
            { BALANCED, migration(many .. ' ctx.sql.delete("accounts", { id = "gift" })', 3) },
            "--yes",
            "--force"
          )
        )
      )
      local column =
        'status = "string", balance = { type = "integer?", fill = function() return 1 end }'
      local filled, same = { "", 'status = "string"', column }, migration("", 3)
      local unfilled = declared("filled", "SELECT id FROM holds WHERE balance IS NULL")
      code, text = deploy(c, { BALANCED, unfilled, filled, same, BUGS[1] }, "--dry-run")
      assert.equal(1, code, text)
      assert.matches("warning   the invariant filled is broken", text)
      assert.matches("sent: the invariant books is broken after the repeated commands", text)

      local endless =
        "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r) SELECT max(n) FROM r"
      write(c, { declared("endless", endless), same })
      local script = [[require "moonclave.cli.deploy.trial.invariants".STEPS_MAX = 1000
      deploy(%q, { dry_run = true })]]
      code, text = cluster.moonclave("repl", c:address "n1", "-e", script:format(c.app))
      assert.equal(0, code, text)
      assert.matches(
        "warning   the dry run has not checked the invariant endless: the SELECT ran until",
        text
      )
    end
  )
end)
