-- Edits the examples, and sees what the dry run makes of the recent calls of each. It must stop or
-- show nearly all bugs, and let the intended changes pass.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local moonclave = require "moonclave"
local shell = require "support.shell"

-- An edit is { title, what the dry run does, text, replacement, ... }. The dry run "stops" the
-- deploy, "shows" a difference that stops it only with --same-answers, "shows fields" that are new,
-- or "passes" it in silence. It is "unsure" if it says that it could not compare some calls.
local EXAMPLES = {}

EXAMPLES.bank = {
  traffic = function(command, query)
    for _, account in ipairs { "ann", "bob", "cem" } do
      command("open", { account = account, amount = 1000 })
    end
    for i = 1, 5 do
      command("transfer", { from = "ann", to = "bob", amount = i })
    end
    command("transfer", { from = "cem", to = "ann", amount = 5000 })
    for _, account in ipairs { "ann", "bob", "nobody" } do
      query("balance", { account = account })
      query("statement", { account = account })
    end
  end,
  bugs = {
    { "a transfer debits twice", "shows", "-command.amount", "-2 * command.amount" },
    { "a transfer credits nobody", "shows", "command.to, command.amount", "command.to, 0" },
    { "an account can be overdrawn", "shows", "after < 0", "after < -TOTAL_MAX" },
    { "a statement begins at its end", "shows", "line DESC", "line" },
  },
  changes = {
    { "a longer page", "passes", "LIMIT 20", "LIMIT 50" },
    { "a further column", "shows fields", "SELECT line,", "SELECT account, line," },
    { "a reworded error", "shows", "there is no account", "unknown account" },
    {
      "a new column that a SELECT returns",
      "unsure",
      'other = "string?",',
      'other = "string?", memo = "string?",',
      "SELECT line,",
      "SELECT memo, line,",
    },
  },
}

EXAMPLES.kv = {
  traffic = function(command, query)
    for _, key in ipairs { "a/1", "a/2", "b/1" } do
      command("put", { key = key, value = "one" })
      command("append", { key = key, value = ", two" })
      query("get", { key = key })
    end
    query("list", { prefix = "a/" })
    query("list", {})
  end,
  bugs = {
    {
      "get reads a misspelt field",
      "stops",
      "state.items[query.key]",
      "state.item[query.key]",
    },
    { "append overwrites", "shows", '(item and item.value or "") .. ', "" },
    { "list ignores its prefix", "shows", "prefix = query.prefix, ", "" },
  },
  changes = {
    {
      "a further field",
      "shows fields",
      "{ key = key, value",
      "{ size = #item.value, key = key, value",
    },
    {
      "a new query",
      "passes",
      "return fsm",
      "function fsm.queries.size(s) return count(s.items) end return fsm",
    },
    {
      "a migration that renames a part of the state",
      "passes",
      "{ version = 1 }",
      "{ version = 2 } function fsm.migrate(s) s.data = copy(s.items) s.items = nil return s end",
      "{ items = {}",
      "{ data = {}",
      "state.items",
      "state.data",
    },
  },
}

EXAMPLES.leaderboard = {
  traffic = function(command, query)
    for i, player in ipairs { "ann", "bob", "cem", "dan", "ann" } do
      command("score", { player = player, points = 10 * i })
      query("player", { player = player })
    end
    query("top", { n = 3 })
    query("top", {})
  end,
  bugs = {
    { "top returns one player too many", "shows", "query.n - 1", "query.n" },
    { "a score replaces the earlier points", "shows", "or 0) + points", "or 0) * 0 + points" },
  },
  changes = {
    { "a refactoring", "passes", "list[#list + 1] =", "list[position - query.from + 1] =" },
    { "a smaller default page", "shows", "default = 10", "default = 3" },
  },
}

EXAMPLES.chat = {
  traffic = function(command, query)
    local ann, eve = { user = { id = "ann" } }, { user = { id = "eve" } }
    command("here", {}, ann)
    command("here", {}, eve)
    local room = command("create", { title = "plans" }, ann)
    command("say", { room = room, text = "hello" }, ann)
    for _, user in ipairs { ann, eve } do
      query("rooms", {}, user)
      query("room", { room = room }, user)
      query("messages", { room = room }, user)
    end
  end,
  bugs = {
    {
      "anybody can read a room",
      "shows",
      "and room.members[me(state, ctx)] and room",
      "and room",
    },
  },
  changes = {
    { "a longer message", "passes", "text(1000)", "text(2000)" },
    {
      "a new required argument",
      "stops",
      'room = { access = "user", arguments = { room = ROOM',
      'room = { access = "user", arguments = { since = "integer", room = ROOM',
    },
  },
}

EXAMPLES.warehouse = {
  traffic = function(command, query)
    command("register", { email = "ann@example.com" })
    for i, sku in ipairs { "bolt", "nut" } do
      command("describe", { sku = sku, name = "steel " .. sku })
      command("receive", { sku = sku, location = "A" .. i, count = 10 })
    end
    for _, ref in ipairs { "first", "second" } do
      local items = { { sku = "bolt", count = 2 } }
      local order = command("place", { email = "ann@example.com", ref = ref, items = items })
      query("packing_list", { id = order.id })
      query("order", { email = "ann@example.com", ref = ref })
    end
    command("cancel", { email = "ann@example.com", ref = "second" })
    query("shelf", { location = "A1" })
    query("search", { text = "steel" })
  end,
  bugs = {
    { "a shelf lists later shelves", "shows", "location = :location", "location >= :location" },
    { "a cancelled order keeps its stock", "shows", "add_stock(line, line.count, ctx)", "" },
  },
  changes = {
    {
      "a new index",
      "passes",
      'by_location = { "location" }',
      'by_location = { "location" }, by_count = { "count" }',
    },
  },
}

local API = "return { authenticate = function() end }" -- The routes play no part.

local function edited(source, edit)
  for i = 3, #edit, 2 do
    local count
    source, count = source:gsub(edit[i]:gsub("%p", "%%%0"), { [edit[i]] = edit[i + 1] })
    assert(count > 0, "the example lacks " .. edit[i])
  end
  return source
end

-- Only the repeated calls count, and not what `moonclave check` finds.
local function result_of(report)
  local result = "passes"
  for _, summary in ipairs { report.tried, report.asked, (report.asked or {}).later } do
    if (summary.differences or {})[1] then result = "shows fields" end
  end
  for _, text in ipairs(report.objections or {}) do
    if text:find "with the new version, in %d+ of" then return "stops" end
    if text:find "answers differently" or text:find "writes other data" then
      result = "shows"
    end
    if text:find "cannot be compared" and result ~= "shows" then result = "unsure" end
  end
  return result
end

for name, example in pairs(EXAMPLES) do
  cluster.it("the dry run judges bugs and intended changes in examples/" .. name, function()
    local c <close> = cluster.new { nodes = 1 }
    local app, source = c.folder .. "/app", shell.read("examples/" .. name .. "/fsm.lua")
    shell.write_files(app, { ["fsm.lua"] = source, ["api.lua"] = API })
    c.app = app
    c:start()
    local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
    example.traffic(
      function(...) return client:command(...) end,
      function(...) return client:query(...) end
    )

    local expected, results = {}, {}
    for _, edits in ipairs { example.bugs, example.changes } do
      for _, edit in ipairs(edits) do
        shell.write(app .. "/fsm.lua", edited(source, edit))
        local _, text = cluster.moonclave(
          "deploy",
          app,
          "--dry-run",
          "--json",
          "--same-answers",
          "--addr=" .. c:address "n1"
        )
        local report = json.decode(text:match "^[^\n]*")
        assert(report.tried, text)
        expected[edit[1]], results[edit[1]] = edit[2], result_of(report)
      end
    end
    assert.same(expected, results)
  end)
end
