-- A finding that predicts a wrong result stops a deploy, a founding start, and `restore --app`.
local cluster = require "support.cluster"
local expect = require "support.expect"
local fsm = require "moonclave.fsmcore"
local loading = require "moonclave.cli.check.bundle.loading"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = %d }
function fsm.init() return { users = {}, by_email = {}, list = { 1, 2, 3 } } end
function fsm.queries.size(s) return count(s.users) end
%s
return fsm]]
local SHARES = "function fsm.commands.add(s) s.users.u = {} s.by_email.e = s.users.u end"
local COPIES = SHARES:gsub("= s.users.u", "= copy(s.users.u)")
local SHARED = "fsm.lua:4: a table is stored in a second place"
-- Made-up arguments never reach `%s`.
local GUARDED = 'function fsm.commands.add(s, a) if a.code == "secret" then %s end end'

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.matches(part, text, 1, true)
  end
end

-- Makes a cluster's nodes check their app, as those of users do.
local function checking(_, _, program, arguments)
  return "env", { "-u", "MOONCLAVE_FORCE_START", program, table.unpack(arguments) }
end

describe("a finding that predicts a wrong result", function()
  local folder, c
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function write(code, version)
    shell.write(folder.path .. "/fsm.lua", APP:format(version or 1, code))
    return folder.path
  end

  local function start(code, options)
    options = options or {}
    options.nodes, options.app = 1, code and write(code)
    c = cluster.new(options)
    c:launch()
    if code then cluster.eventually("n1 is ready", function() return c:ready "n1" end) end
    return c
  end

  local function tool(status, command, ...)
    local address = "--addr=" .. c:address "n1"
    return expect.exit(status, cluster.moonclave(command, address, "-y", ...))
  end

  local function deploy(status, code, ...) return tool(status, "deploy", write(code), ...) end

  cluster.it("stops a deploy, whether the source or a call shows it", function()
    local _ <close> = start ""
    has(deploy(1, SHARES), "nothing was sent: " .. SHARED, "copy(t)", "--force")
    has(deploy(1, SHARES, "--skip-dry-run"), "nothing was sent: " .. SHARED)
    for code, rule in pairs {
      ["function fsm.commands.drop(s) s.list[2] = nil return #s.list end"] = "holes",
      ["function fsm.queries.allowed(s, a) return s.typo[a.user] end"] = "never done",
      ["function fsm.commands.plan(s, _, ctx) ctx.at(ctx.time * 1000, 'plan') end"] = "time",
      ["function fsm.queries.now() return os.time() end"] = "not there",
      ["function fsm.queries.name() return 'Zo\xeb' end"] = "encoding",
    } do
      assert.matches("nothing was sent: fsm.lua:4: [^\n]*%[" .. rule .. "%]", deploy(1, code))
    end
    deploy(0, COPIES .. " function fsm.queries.bytes() return 'Zo\\xeb' end -- Zo\xeb")
    deploy(0, SHARES .. " -- check: ignore")

    shell.write(folder.path .. "/api.LUA", "return {}")
    has(deploy(1, COPIES), "nothing was sent: api.LUA: this file is not loaded")
    has(expect.exit(1, cluster.moonclave("check", folder.path, "--entries=0")), "[file name]")
  end)

  cluster.it("stops a deploy if only a real call or the migration shows it", function()
    local _ <close> = start(GUARDED:format "")
    assert.equal(200, c:http("n1", "POST", "/v1/command/add", '{"code":"secret"}').status)
    local code = GUARDED:format "for _, k in ipairs { 'a', 'b' } do s.users[k] = s.list end"
    has(deploy(1, code), "nothing was sent: " .. SHARED)
    has(deploy(0, code, "--force"), "\nforced")
    deploy(0, "\n" .. code)

    local migration =
      "function fsm.migrate(s) for k in pairs { a = 1 } do s[k] = s.list end return s end"
    has(tool(1, "deploy", write(migration, 2)), "nothing was sent: " .. SHARED)
  end)

  cluster.it("blocks no hotfix and no rollback, but a second place like it does", function()
    local _ <close> = start(SHARES)
    deploy(0, "\n\n" .. SHARES)
    deploy(0, (SHARES:gsub("by_email.e", "by_email.f")))
    local second = "\nfunction fsm.commands.more(s) s.users.v = {} s.list = s.users.v end"
    local text = deploy(1, SHARES .. second)
    has(text, "nothing was sent: fsm.lua:5: a table is stored")
    assert.not_matches(SHARED, text, 1, true)
    deploy(0, COPIES)
    tool(0, "rollback")
  end)

  local commit
  for _, release in ipairs(releases.list()) do
    if release.version == "1.1.0" then commit = release.commit end
  end
  local with_1_1 = programs.has_commit(commit) and cluster.it or pending
  with_1_1("blocks no hotfix of an app that 1.1.0 runs", function()
    local old = programs.of_commit(commit)
    local _ <close> = start(SHARES, { wrap = function(_, _, _, words) return old, words end })
    releases.pin_modules("1.1.0", folder.path) -- A deploy brings no modules of another release.
    deploy(0, "\n" .. SHARES)
    has(deploy(1, SHARES .. "\nfunction fsm.queries.q(s) return s.no.x end"), "[never done]")
  end)

  cluster.it("stops the first deploy, and `restore --app`", function()
    local _ <close> = start(false)
    cluster.eventually("n1 answers", function() return c:status "n1" end)
    has(deploy(1, SHARES, "--first"), "nothing was sent: " .. SHARED)
    deploy(0, COPIES, "--first")

    local backup = c.folder .. "/backup"
    expect.exit(0, cluster.moonclave("backup", backup, "--addr=" .. c:address "n1"))
    has(tool(1, "restore", backup, "--app", write(SHARES)), "nothing has changed: " .. SHARED)
    tool(0, "restore", backup, "--app", write(SHARES), "--force")
    expect.exit(0, cluster.moonclave("backup", backup .. "2", "--addr=" .. c:address "n1"))
    tool(0, "restore", backup .. "2", "--app", write("\n" .. SHARES))
  end)

  cluster.it("stops a start that founds a cluster, but no restart and no join", function()
    local new <close> = cluster.new { nodes = 1, app = write(SHARES), wrap = checking }
    new:launch()
    assert.equal(1, (cluster.wait(new.nodes.n1.process)))
    has(new:log "n1", "no cluster is founded", SHARED, "--force")

    new.flags = { "--force" }
    new:start()
    new:stop "n1"
    new.flags = {}
    new:start()

    local joining <close> = cluster.new { nodes = 1, app = false, wrap = checking }
    joining.nodes.n1.id, joining.nodes.n1.join = "n2", new:address "n1"
    joining.flags = { "--id=n2", folder.path }
    joining:start()
  end)

  cluster.it(
    "is only a warning for a new cluster if it predicts harm in a later deploy",
    function()
      local code = "function fsm.on_deploy(_, ctx) ctx.every(60000, 'tick') end\n"
        .. "function fsm.commands.tick() end"
      local _ <close> = start(code, { wrap = checking })
      assert.matches("start: warning: fsm.lua:4: [^\n]*%[timer%]", c:log "n1")
      has(
        deploy(1, "\n" .. code),
        "nothing was sent: fsm.lua:5: a deploy sets a repeating timer"
      )
    end
  )

  cluster.it("leaves a new cluster of nodes with --auto-join waiting for an app", function()
    local _ <close> =
      start(false, { wrap = checking, flags = { "--auto-join", write(SHARES) } })
    cluster.eventually("n1 waits", function() return c:log("n1"):find "has no app" end)
    has(c:log "n1", SHARED)
    deploy(0, COPIES, "--first")
  end)

  cluster.it("is looked for without sim.lua, and without running an action", function()
    local _ <close> = start ""
    local touch = ("io.open(%q, 'w'):close()"):format(c.folder .. "/ran")
    shell.write_files(folder.path, {
      ["sim.lua"] = touch .. " return {}",
      ["api.lua"] = "return { actions = { pay = function() " .. touch .. " end } }",
    })
    deploy(
      0,
      [[local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.order(flow) flow:call("pay", nil, { irreversible = true }) end
      function fsm.commands.buy(_, _, ctx)
        flows.start { type = "order", id = "" .. ctx.new_id() }
      end]]
    )
    assert.is_nil(io.open(c.folder .. "/ran"))
  end)

  cluster.it(
    "stops a deploy with an undeclared call, even if the running version has it",
    function()
      local code = [[local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.join(flow) flow:call("mail", 1, %s) end]]
      local _ <close> = start(code:format "nil")
      local _, report = cluster.moonclave("upgrade", "check", "--addr=" .. c:address "n1")
      has(report, "the next deploy would stop: fsm.lua:5: the call of `mail`")
      has(deploy(1, code:format "{}"), "the call of `mail` does not say", "[compensation]")
      deploy(0, code:format "{ compensation = false }")
      expect.exit(0, cluster.moonclave("rollback", "--yes", "--addr=" .. c:address "n1"))
    end
  )

  cluster.it(
    "stops each deploy whose feed says nothing of a delete, but no rollback",
    function()
      local code = [[fsm.sql.tables.t = { columns = { id = "integer" }, key = { "id" } }
      fsm.feed("news", { table = "t", %s })
      function fsm.commands.forget(_, _, ctx) ctx.sql.delete("t", { id = 1 }) end]]
      local _ <close> = start(code:format "deletions = false")
      local address = "--addr=" .. c:address "n1"
      deploy(0, code:format "", "--force")
      local _, report = cluster.moonclave("upgrade", "check", address)
      has(report, "the next deploy would stop: fsm.lua:", "the readers of the feed `news`")
      has(deploy(1, code:format "where = nil"), "`deletions = true`", "[deletions]")
      c:stop "n1"
      c:start()
      local backup = c.folder .. "/backup"
      expect.exit(0, cluster.moonclave("backup", backup, address))
      local substitute = "--app=" .. write(code:format "deletions = true")
      has(tool(1, "restore", backup, substitute), "the deletions of the feed news")
      tool(0, "restore", backup)
      assert.not_matches("deleted_", deploy(0, code:format "deletions = true"))
      expect.exit(0, cluster.moonclave("rollback", "--yes", address))
    end
  )

  cluster.it("stops a deploy that removes an action which a workflow still calls", function()
    local flows = 'local flows = fsm.use("flows", require "moonclave.workflows") '
    local function with_actions(fields)
      shell.write(folder.path .. "/api.lua", ("return { actions = { %s } }"):format(fields))
      return flows
        .. 'function flows.define.order(flow) flow:call("pay", nil, { irreversible = true }) end'
    end
    local _ <close> = start(with_actions "pay = function() end, unused = function() end")
    local text = deploy(1, with_actions "")
    has(text, "nothing was sent: api.actions no longer has `pay`")
    assert.not_matches("`unused`", text)
    has(deploy(1, with_actions "--[[ pay = function() end ]]"), "no longer has `pay`")
    deploy(0, with_actions "", "--force")
  end)
end)

describe("every example", function()
  local apps = { "examples/counter.lua" }
  for app in shell.must("ls examples/*/fsm.lua"):gmatch "(%S+)/fsm%.lua" do
    apps[#apps + 1] = app
  end

  it("is free of `check: ignore`", function()
    assert.is_true(#apps > 15)
    assert.same({ 1, "" }, { shell.run "grep -rn --include='*.lua' 'check: ignore' examples" })
  end)

  cluster.it("passes a first deploy without --force", function()
    local secrets <close> = shell.folder()
    for _, app in ipairs(apps) do
      for _, name in ipairs(loading.listed_secrets((fsm.bundle(app)))) do
        shell.write(secrets.path .. "/" .. name, ("k"):rep(32))
      end
    end
    local flags = { "--label=zone=a", "--app-secrets=" .. secrets.path }
    local c <close> = cluster.new { nodes = 1, app = false, flags = flags }
    c:launch()
    cluster.eventually("n1 answers", function() return c:status "n1" end)
    for _, app in ipairs(apps) do
      local address = "--addr=" .. c:address "n1"
      expect.exit(0, cluster.moonclave("deploy", app, "--first", "--dry-run", address))
    end
  end)
end)
