-- Access rules that name callers: their errors, how they combine and widen, and a cluster that
-- enforces them. system/node/security/rules_spec.lua tries every caller on every entry point.
local access = require "moonclave.worker.access"
local analyser = require "moonclave.cli.check.analyser"
local fsmcore = require "moonclave.fsmcore"
local gate = require "moonclave.cli.check.gate"
local shell = require "support.shell"
local shown = require "moonclave.cli.check.bundle.access"
local sim = require "moonclave.sim"

local function named(...) return { callers = { ... } } end

local function rules_of(rule)
  return (access.resolve({ access = { plan = rule } }, { commands = { "plan" } }))
end

describe("an access rule that names callers", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  it("is rejected with its key and the reason if it is malformed", function()
    for rule, reason in pairs {
      [{ "a" }] = "needs a list of names",
      [{ callers = "a" }] = "needs a list of names",
      [{ callers = { "a", b = true } }] = "needs a list of names",
      [named("a", nil, "b")] = "needs a list of names",
      [{ callers = { "a" }, role = "admin" }] = "has the unknown field `role`",
      [named()] = "lists no callers",
      [named "*"] = "has the invalid caller",
      [named "a*b"] = "has the invalid caller",
      [named "write.a"] = "has the invalid caller",
      [named(("a"):rep(65))] = "has the invalid caller",
    } do
      assert.error_matches(
        function() access.check { access = { plan = rule } } end,
        "the rule of `plan` " .. reason
      )
    end
  end)

  it(
    "is listed with its role and names",
    function()
      assert.same(
        { "access    write named a-* or b: plan" },
        shown.lines(rules_of(named("b", "a-*")))
      )
    end
  )

  it("counts as opened exactly if it admits a new caller", function()
    for i, row in ipairs {
      { named "a", named("a", "b"), 1 },
      { named "a", named "a*", 1 },
      { named "ab*", named "a*", 1 },
      { named "a", "operate", 1 },
      { "operate", named "a", 1 },
      { "admin", named "a", 1 },
      { named "a*", named("a", "ab*"), 0 },
      { named("a", "b"), named("b", "a"), 0 },
      { named "a", "admin", 0 },
      { "write", named "a", 0 },
    } do
      assert.equal(row[3], #shown.opened(rules_of(row[1]), rules_of(row[2])), i)
    end
  end)

  it("restricts a module's route through a prefix, and never opens it", function()
    local function combined(prefix, module)
      local api =
        { routes = { ["PUT /m"] = true }, access = { ["PUT /*"] = prefix, ["m.*"] = module } }
      return access.resolve(api, {}, { ["PUT /m"] = "m" }).routes["PUT /m"]
    end
    assert.same({ role = "operate", callers = { "a" } }, combined(named "a", nil))
    assert.same({ role = "write", callers = { "a" } }, combined(named "a", "public"))
    assert.same(
      { role = "write", callers = { "a1", "b1" } },
      combined(named("a*", "b1"), named("a1", "b*", "c"))
    )
    assert.equal("admin", combined(named "a", named "b"))
    assert.equal("internal", combined("internal", named "a"))
  end)

  local function files_for(callers)
    return {
      ["fsm.lua"] = [[return {
        commands = { set = function(state, _, ctx) state.by = ctx.caller.name end },
        queries = { get = function(state) return state.by or "nobody" end } }]],
      ["api.lua"] = ('return { access = { ["*"] = { callers = { %s } } } }'):format(callers),
    }
  end

  it("applies on every node, and ends a live query when a deploy removes its caller", function()
    shell.write_files(folder.path, files_for '"ann", "bob"')
    local c <close> = sim.cluster { app = folder.path, secret = true }
    local function set(name, node)
      return c:request {
        path = "/v1/command/set",
        json = {},
        token = c:token("write", name),
        node = node,
      }.status
    end
    local function follow(name)
      return c:request {
        path = "/v1/query/get?live",
        token = c:token("read", name),
      }
    end
    for _, node in ipairs { "n1", "n2", "n3" } do
      assert.same({ 200, 403 }, { set("bob", node), set("eve", node) })
    end
    local ann, bob = follow "ann", follow "bob"
    assert(c:deploy(files_for '"ann"'))
    assert.same({ 200, 403 }, { set "ann", set "bob" })
    for _, stream in ipairs { ann, bob } do
      repeat
      until not stream:next_event(1)
    end
    assert.matches('"ann"', ann.body)
    assert.matches('"bob".*does not list bob', bob.body)
    assert.not_matches('"ann"', bob.body)
  end)

  it("admits every client of a cluster without a secret", function()
    shell.write_files(folder.path, files_for '"ann"')
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    assert.equal(200, c:request { path = "/v1/query/get" }.status)
  end)

  it("cannot be changed by start()", function()
    local files = files_for ""
    files["api.lua"] = [[local list = { "ann" }
      return { access = { ["*"] = { callers = list } }, start = function() list[1] = "bob" end }]]
    shell.write_files(folder.path, files)
    assert.error_matches(
      function() sim.cluster { app = folder.path, nodes = 1 } end,
      "changes api.access"
    )
  end)
end)

describe("the command that a module's on_end names", function()
  for _, module in ipairs { "leases", "workflows" } do
    it("is internal unless it declares its access: " .. module, function()
      for rules, status in pairs {
        [""] = 403,
        ['["*"] = "public"'] = 403,
        ['fsm.declare.ended = { access = "write" }'] = 200,
      } do
        local folder <close> = shell.folder()
        local wildcard = rules:match "^%[.*"
        shell.write_files(folder.path, {
          ["fsm.lua"] = ([[local fsm = require "moonclave.fsm" { version = 1 }
            fsm.use("m", require "moonclave.%s", { on_end = "ended" })
            function fsm.commands.ended() end
            %s
            return fsm]]):format(module, wildcard and "" or rules),
          ["api.lua"] = wildcard and ("return { access = { %s } }"):format(wildcard),
        })
        local c <close> = sim.cluster { app = folder.path, nodes = 1, secret = true }
        local request = { path = "/v1/command/ended", json = {}, token = c:token "write" }
        assert.equal(status, c:request(request).status, rules)
      end
    end)
  end
end)

describe("the rule for a whole module", function()
  it("lets no client set a schedule, or do the work of an action", function()
    local folder <close> = shell.folder()
    shell.write_files(folder.path, {
      ["fsm.lua"] = [[local fsm = require "moonclave.fsm" { version = 1 }
        fsm.use("cron", require "moonclave.scheduler", { commands = { "flows.start" } })
        fsm.use("flows", require "moonclave.workflows")
        fsm.use("named", require "moonclave.workflows")
        fsm.use("listed", require "moonclave.workflows")
        fsm.use("jobs", require "moonclave.queue")
        fsm.use("mails", require "moonclave.queue", { action = "send" })
        return fsm]],
      ["api.lua"] = [[return { actions = { send = function() end }, access = {
        ["cron.*"] = "write", ["flows.*"] = "write", ["named.work"] = "write",
        ["jobs.*"] = "write", ["mails.*"] = "write", ["listed.*"] = { callers = { "a" } } } }]],
    })
    local c <close> = sim.cluster { app = folder.path, nodes = 1, secret = true }
    for name, is_closed in pairs {
      ["cron.set"] = true,
      ["flows.work"] = true,
      ["mails.take"] = true,
      ["flows.start"] = false,
      ["named.work"] = false,
      ["jobs.work"] = false,
      ["jobs.take"] = false,
    } do
      for role, is_forbidden in pairs { write = is_closed, operate = false } do
        local request = { path = "/v1/command/" .. name, json = {}, token = c:token(role) }
        assert.equal(is_forbidden, c:request(request).status == 403, name)
      end
    end
    local unlisted = { path = "/v1/command/listed.work", json = {}, token = c:token "operate" }
    assert.equal(403, c:request(unlisted).status)
  end)
end)

describe("a second name for a function", function()
  local function objections(code)
    local source = [[local fsm = require "moonclave.fsm" { version = 1 }
      function fsm.commands.a() end
      function fsm.queries.q() end
      fsm.commands.b, fsm.queries.r = fsm.commands.a, fsm.queries.q
      %s
      return fsm]]
    local bundle = fsmcore.bundle { ["fsm.lua"] = source:format(code) }
    local app = gate.load { bundle = bundle }
    local finding = analyser.apply(app, "aliases")[1]
    return finding and gate.stops(finding) and gate.text_of(finding) or ""
  end

  it("stops a deploy if only the first name is restricted", function()
    for code, message in pairs {
      ['fsm.declare.a = { access = "internal" }'] = "`b` is another name for `a`",
      ['fsm.declare.a = { access = { callers = { "x" } } }'] = "fsm.lua:4: `b` is another name",
      ['fsm.declare.a, fsm.declare.b = { access = "admin" }, {}'] = "`b` is another name",
      ['fsm.declare.q = { access = "write" }'] = "`r` is another name for `q`",
      ['fsm.use("m", require "moonclave.leases", { on_end = "a" })'] = "`b` is another name",
    } do
      assert.matches(message, objections(code))
    end
  end)

  it("may have any declared access, and needs none beside an open name", function()
    for _, code in ipairs {
      "",
      'fsm.declare.a = { access = "internal" } fsm.declare.b = fsm.declare.a',
      'fsm.declare.a, fsm.declare.b = { access = "internal" }, { access = "write" }',
      'fsm.declare.a, fsm.declare.q = { access = "write" }, { access = "public" }',
    } do
      assert.equal("", objections(code))
    end
  end)
end)

describe("declared access", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function files_for(rule, api)
    local fsm = [[local fsm = require "moonclave.fsm" {}
      function fsm.commands.set() end
      fsm.commands.other = fsm.commands.set
      fsm.declare.set = { access = %s }
      return fsm]]
    return { ["fsm.lua"] = fsm:format(rule), ["api.lua"] = api }
  end

  local function start(rule, api)
    shell.write_files(folder.path, files_for(rule, api))
    return sim.cluster { app = folder.path, nodes = 1, secret = true }
  end

  local function status(c, name, role)
    local token = role and c:token(role)
    return c:request { path = "/v1/command/" .. name, json = {}, token = token }.status
  end

  it("follows each deploy of an app without api.lua, forward and back", function()
    local c <close> = start '"public"'
    for _, row in ipairs {
      { '"operate"', 401, 403, 200 },
      { '{ callers = { "wri*" } }', 401, 200, 403 },
      { "nil", 401, 200, 200 },
      { '"internal"', 401, 403, 403 },
      { '"public"', 200, 200, 200 },
    } do
      assert(c:deploy(files_for(row[1])))
      local write, operate = status(c, "set", "write"), status(c, "set", "operate")
      assert.same(row, { row[1], status(c, "set"), write, operate })
    end
  end)

  it("takes precedence over a wildcard of api.access", function()
    local c <close> = start('"write"', 'return { access = { ["*"] = "internal" } }')
    assert.same({ 200, 403 }, { status(c, "set", "write"), status(c, "other", "admin") })
  end)

  it("keeps the app from loading if it is invalid", function()
    for rule, message in pairs {
      ['"everybody"'] = "declare.set.access is not one of public, user",
      ["false"] = "declare.set.access is not one of public, user",
      ['{ "ann" }'] = "declare.set.access needs a list of names",
      ['"read"'] = "`set` gives a command to the role read",
      ['"user"'] = "`set` admits users, but the app has no api.authenticate",
    } do
      assert.error_matches(function() start(rule) end, message, 1, true)
    end
  end)
end)
