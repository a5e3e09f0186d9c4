-- `moonclave restore --app` restores a backup's data with another app of the same version.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 2 }
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.use("own", { version = 1 })
local newer = { version = 1, queries = {} }
function newer.queries.form(state) return state.form or "old" end
fsm.use("newer", newer)
fsm.sql = {
  tables = { notes = { columns = { id = "integer", text = "string" }, key = { "id" } } },
  queries = { notes = "SELECT id, text FROM notes ORDER BY id" },
}
fsm.declare.ring = { arguments = { number = "integer" } }
function fsm.migrate() error "the migration must not run" end
function fsm.commands.ring() end
function fsm.commands.prepare(_, _, ctx)
  ctx.sql.put("notes", { id = 1, text = "kept" })
  for number = 1, 20 do
    ctx.after(86400000 + number, "ring", { number = number })
  end
  return true
end
function flows.define.order(flow)
  flow:command("ring", { number = 1 })
  flow:wait "paid"
end
return fsm
]]

local folder, backup

-- Writes the app with each plain text in `edits` replaced by the text after it. Returns its path.
local function variant(...)
  local text, edits = APP, { ... }
  for i = 1, #edits, 2 do
    local from, to = assert(text:find(edits[i], 1, true))
    text = text:sub(1, from - 1) .. edits[i + 1] .. text:sub(to + 1)
  end
  shell.write(folder.path .. "/fsm.lua", text)
  return folder.path .. "/fsm.lua"
end

-- Converts the backup without a cluster. Returns the exit code, and all output.
local function convert(app, ...)
  local new = folder.path .. "/new"
  os.remove(new)
  local code, output, errors =
    shell.moonclave { "restore", backup, "--app", app, "--output", new, ... }
  local file <close> = io.open(new)
  assert.equal(code == 0, file ~= nil)
  return code, output .. errors
end

local function connect(c)
  return assert(moonclave.connect { addresses = { c:address "n1" }, timeout = 60 })
end

local function must(c, ...)
  local words = { ... }
  table.insert(words, "--addr=" .. c:address "n1")
  local code, output = cluster.moonclave(table.unpack(words))
  assert(code == 0, output)
  return output
end

describe("restore --app", function()
  lazy_setup(function()
    folder = shell.folder()
    backup = folder.path .. "/backup"
    cluster.run(function()
      local c <close> = cluster.started { nodes = 1, app = variant() }
      local client <close> = connect(c)
      assert(client:command "prepare")
      assert(client:command("flows.start", { id = "first", name = "order" }))
      cluster.eventually(
        "the workflow waits",
        function() return c:http("n1", "GET", "/v1/query/flows.get?id=first").body:find "paid" end
      )
      must(c, "deploy", variant("return fsm", "return fsm -- deployed"), "--yes")
      must(c, "backup", backup)
    end)
  end)
  lazy_teardown(function() shell.remove(folder.path) end)

  it(
    "finds the app's version in the backup",
    function()
      assert.matches(
        "\n  app +%x+, version 2,",
        select(2, shell.moonclave { "restore", "--verify", backup })
      )
    end
  )

  cluster.it(
    "converts the data of newer modules, runs on_deploy, and forgets the previous app",
    function()
      local app = variant(
        "local newer = { version = 1,",
        'local newer = { version = 2, migrate = function() return { form = "new" } end,',
        "return fsm",
        [[function fsm.on_deploy(_, ctx)
        ctx.sql.put("notes", { id = 2, text = ctx.sql.get("notes", { id = 1 }).text .. " too" })
      end
      return fsm]]
      )
      local c <close> = cluster.started { nodes = 3 }
      must(c, "restore", backup, "--app", app, "--yes")
      c:stop "n1"
      c:start "n1"
      local client <close> = connect(c)
      assert.equal("new", client:query "newer.form")
      assert.same(
        { { id = 1, text = "kept" }, { id = 2, text = "kept too" } },
        client:query "notes"
      )
      assert.matches("nothing to do", must(c, "deploy", app, "--yes"))
      local code, output = cluster.moonclave("rollback", "--yes", "--addr=" .. c:address "n1")
      assert.equal(1, code)
      assert.matches("no previous", output)
    end
  )

  cluster.it("gives on_deploy ids between those of the old and the restored cluster", function()
    local app = variant(
      "return fsm",
      [[function fsm.commands.new_id(_, _, ctx) return ctx.new_id() end
      function fsm.on_deploy(state, ctx) state.id = ctx.new_id() end
      function fsm.queries.id(state) return state.id end
      return fsm]]
    )
    local old <close> = cluster.started { nodes = 1, app = app }
    local new <close> = cluster.started { nodes = 1 }
    local before <close> = connect(old)
    must(old, "backup", old.folder .. "/backup")
    local lost_id = assert(before:command "new_id")
    must(new, "restore", old.folder .. "/backup", "--app", app, "--yes")
    local after <close> = connect(new)
    local id = assert(after:query "id")
    assert.is_true(lost_id < id)
    assert.is_true(id < after:command "new_id")
  end)

  cluster.it("restores a moment of an archive", function()
    local c <close> = cluster.started { nodes = 1, app = variant() }
    local archive = c.folder .. "/archive"
    local follow = { "backup", "--follow", archive, "--addr", c:address "n1" }
    local archiver =
      cluster.process(cluster.program, follow, { log = c.folder .. "/archiver.log" })
    local _ <close> = setmetatable({}, {
      __close = function()
        cluster.signal(archiver, "sigterm")
        cluster.wait(archiver)
      end,
    })
    local client <close> = connect(c)
    assert(client:command "prepare")
    local app, to =
      variant("SELECT id, text", "SELECT text"), "--to=" .. client:status().applied_index
    cluster.eventually("the archive has the moment", function()
      local code, output = cluster.moonclave(
        "restore",
        archive,
        to,
        "--app",
        app,
        "--yes",
        "--addr",
        c:address "n1"
      )
      return code == 0, output
    end)
    assert.same({ { text = "kept" } }, client:query "notes")
  end)

  for _, case in ipairs {
    {
      "has version 3, but the backup's data has version 2",
      "{ version = 2 }",
      "{ version = 3 }",
    },
    {
      "has version 1, but the backup's data has version 2",
      "{ version = 2 }",
      "{ version = 1 }",
    },
    { "it lacks the module own", 'fsm.use("own", { version = 1 })', "" },
    { "it adds the module more", "fsm.sql = {", 'fsm.use("more", {}) fsm.sql = {' },
    { "its module own has version 0 instead of 1", '"own", { version = 1', '"own", {' },
    {
      "it adds the column notes.size",
      'text = "string"',
      'text = "string", size = "integer?"',
    },
    { "it drops the table notes", "tables = { notes", "tables = { memos" },
    { "it adds an index", 'key = { "id" }', 'key = { "id" }, indexes = { { "text" } }' },
    {
      "it declares the table notes differently",
      'key = { "id" }',
      'key = { "id" }, renamed_from = "old"',
    },
    {
      "it deletes the rows of notes after 5 ms",
      'key = { "id" }',
      'key = { "id" }, keep_ms = 5',
    },
    { "does not load", "return fsm", "return" },
    {
      "data: fsm.lua:%d+: broken",
      "return fsm",
      'function fsm.on_deploy() error "broken" end return fsm',
    },
  } do
    it(("rejects an app even with --force, and says %q"):format(case[1]), function()
      local code, output = convert(variant(case[2], case[3]), "--force")
      assert.equal(1, code)
      assert.matches(case[1], output)
    end)
  end

  for _, case in ipairs {
    {
      "fsm.lua:%d+ uses ctx.overdraw, which this release lacks",
      "ctx.sql.put(",
      "ctx.overdraw(1) ctx.sql.put(",
    },
    -- Only the ten earliest timers of a command are run.
    {
      "2 pending timers of ring cannot run",
      '{ number = "integer" }',
      '{ number = { type = "integer", max = 18 } }',
    },
    {
      "pending timers of ring fail, 10 of the 10",
      "ring() end",
      "ring(_, args) return args.number .. {} end",
    },
    {
      "flows: 1 open workflow would be suspended",
      'flow:command("ring", { number = 1 })',
      "flow:sleep(1)",
    },
  } do
    it(("needs --force for an app that may not fit, and says %q"):format(case[1]), function()
      local app = variant(case[2], case[3])
      local code, output = convert(app)
      assert.equal(1, code)
      assert.matches("nothing has changed: " .. case[1], output)
      code, output = convert(app, "--force")
      assert.equal(0, code)
      assert.matches("forced: +" .. case[1], output)
    end)
  end

  it(
    "needs no --force if a timer's command rejects the timer",
    function()
      assert.equal(
        0,
        (convert(variant("ring() end", 'ring() error { code = "too_late" } end')))
      )
    end
  )

  it("writes no file in a dry run", function()
    local code, output = convert(variant(), "--dry-run")
    assert.equal(2, code)
    assert.matches("--output has no dry run", output, 1, true)
  end)

  it("replaces no file, and neither do --tables and `repair salvage --output`", function()
    local other, bytes = folder.path .. "/other", shell.read(backup)
    shell.write(other, bytes)
    for _, path in ipairs { other, backup } do
      for _, words in ipairs {
        { "restore", backup, "--app", variant(), "--output", path },
        { "restore", backup, "--verify", "--tables", path },
        { "repair", "salvage", folder.path, "--from", backup, "--output", path },
      } do
        local code, _, errors = shell.moonclave(words)
        assert.matches(path .. " exists already", errors, 1, true)
        assert.equal(2, code)
        assert.is_true(shell.read(path) == bytes)
      end
    end
  end)
end)
