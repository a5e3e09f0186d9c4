-- People copy the examples and the template of `moonclave new`, so these must open no more than
-- they need. The chat has its own spec.
local fsm = require "moonclave.fsmcore"
local json = require "moonclave.json"
local shell = require "support.shell"

-- For each app, everything that can be called below the role operate, by rule.
local APPS = {
  ["counter.lua"] = { read = "get", write = "add" },
  bank = { read = "balance, statement", write = "open, transfer" },
  billing = { read = "invoices, usage", write = "record" },
  consul = {
    read = "GET /v1/*rest, GET /v1/agent/self, GET /v1/kv/*key, GET /v1/session/info/:id, "
      .. "GET /v1/session/list, GET /v1/session/node/:node",
    write = "DELETE /v1/*rest, DELETE /v1/kv/*key, POST /v1/*rest, PUT /v1/*rest, PUT /v1/kv/*key, "
      .. "PUT /v1/session/create, PUT /v1/session/destroy/:id, PUT /v1/session/renew/:id, "
      .. "PUT /v1/txn",
  },
  kv = {
    read = "GET /inspect, GET /kv, GET /kv/:key, get, list",
    write = "DELETE /delete, DELETE /kv/:key, POST /kv/:key/append, POST /kv/:key/cas, "
      .. "POST /store, PUT /kv/:key, append, cas, delete, put",
  },
  leaderboard = { public = "GET /, top", read = "player", write = "remove, score" },
  locks = { read = "locks.holder", write = "locks.acquire, locks.release" },
  mcp = { write = "DELETE /mcp, GET /mcp, POST /mcp" },
  orders = { read = "flows.result, owed, totals", write = "earn, order, stock" },
  queue = {
    read = "queue.counts, queue.ready",
    write = "queue.ack, queue.fail, queue.push, queue.release, queue.renew, queue.take, "
      .. "queue.work",
  },
  quota = { read = "quota.used", write = "quota.take" },
  scheduler = {},
  streams = {
    read = "GET /v1/stream/*name, HEAD /v1/stream/*name",
    write = "DELETE /v1/stream/*name, POST /v1/stream/*name, PUT /v1/stream/*name",
  },
  warehouse = {
    read = "order, packing_list, search, shelf",
    write = "cancel, describe, pick, place, receive, register",
  },
  zones = { read = "get", write = "set" },
}
local CLOSED = { operate = true, admin = true, internal = true }

local function rules_of(path)
  local code, text = shell.run("'%s' check '%s' --entries 0 --json", shell.program, path)
  assert.equal(0, code, text)
  return json.decode(text).access
end

local function open_names(rules)
  local open = {}
  for _, of_kind in pairs(rules) do
    for name, rule in pairs(of_kind) do
      open[rule] = open[rule] or {}
      table.insert(open[rule], name)
    end
  end
  for rule, names in pairs(open) do
    table.sort(names)
    open[rule] = not CLOSED[rule] and table.concat(names, ", ") or nil
  end
  return open
end

-- Asserts that the app's own open commands declare their arguments, with a length for each string.
local function assert_bounded(path, rules)
  local machine = fsm.new()
  assert.equal("ok", (machine:restore_begin((fsm.bundle(path)))))
  for name, rule in pairs(rules.commands) do
    if not CLOSED[rule] and not name:find "%." then
      for argument, form in
        pairs((assert(machine:names().declare[name].arguments, name .. " is not declared")))
      do
        assert(
          form.type ~= "string" and form.type ~= "bytes" or form.max,
          name .. " has no max for " .. argument
        )
      end
    end
  end
end

describe("an app that people copy", function()
  for name, expected in pairs(APPS) do
    it("opens only what its clients need: " .. name, function()
      local rules = rules_of("examples/" .. name)
      assert.same(expected, open_names(rules))
      -- The store's limit is in bytes and comes from its config, so its commands check it.
      if name ~= "kv" then assert_bounded("examples/" .. name, rules) end
    end)
  end

  it("opens only what its clients need: the template", function()
    local folder <close> = shell.folder()
    local path = folder.path .. "/shop"
    shell.must("'%s' new '%s'", shell.program, path)
    local rules = rules_of(path)
    assert.same({
      read = "GET /items, GET /items/:name, get, list",
      write = "POST /items/:name/add, POST /items/:name/take, add, take",
    }, open_names(rules))
    assert_bounded(path, rules)
  end)

  it("is listed in this spec", function()
    for name in select(2, shell.run "ls examples/*/fsm.lua"):gmatch "examples/(.-)/" do
      assert(APPS[name] or name == "chat", name)
    end
  end)
end)
