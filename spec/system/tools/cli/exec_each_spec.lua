-- `moonclave exec --each` on real nodes: interruptions, and the ways to go on after them.
-- unit/tools/kit/exec_each_spec.lua covers what the code is given, and what it may write.
local cluster = require "support.cluster"
local depth = require "support.depth"
local expect = require "support.expect"
local json = require "moonclave.json"
local nodes = require "support.compatibility.kept.nodes"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local uv = require "luv"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.orders = {
  key = { "id" },
  columns = { id = "integer", changes = "integer", rank = "integer" },
  indexes = { by_rank = { "rank" } },
}
function fsm.init() return { calls = 0, sum = 0 } end
function fsm.queries.all(state) return state end
fsm.sql.queries.changes = "SELECT changes, count(*) AS n FROM orders GROUP BY changes"
return fsm]]
local FILL = "for id = 1, %d do ctx.sql.put('orders', { id = id, changes = 0, rank = id }) end"
local COUNT = "state.calls, state.sum = state.calls + 1, state.sum + row.id\n"
local UPDATE = COUNT .. "row.changes = row.changes + 1 ctx.sql.put('orders', row)\n"

local folder, c

local function has(text, ...)
  for _, part in ipairs { ... } do
    assert.matches(part, text, 1, true)
  end
end

local function path(name) return folder.path .. "/" .. name end

local function addresses()
  local list = {}
  for i, name in ipairs(c.names) do
    list[i] = c:address(name)
  end
  return "--addr=" .. table.concat(list, ",")
end

local function run(command, ...) return cluster.moonclave(command, addresses(), ...) end
local function must(...) return expect.exit(0, run(...)) end
local function exec(code, ...) return run("exec", "-e", code, "--yes", ...) end

local function query(name)
  return json.decode(cluster.eventually("a response to " .. name, function()
    local response = c:http(c:leader(), "GET", "/v1/query/" .. name)
    return response.status == 200 and response.body
  end))
end

local function start(count, rows, flags)
  c = cluster.started { nodes = count, app = path "app", flags = flags }
  expect.exit(0, exec(FILL:format(rows)))
end

local tool = {}
tool.__index = tool

-- Starts the tool in the background. Each batch prints 16 KB to a pipe, so the tool is never more
-- than about five batches ahead of tool:read, however slow this spec is.
local function launch(code, ...)
  code = "print(('.'):rep(16000)) " .. code
  local words =
    { "exec", addresses(), "-e", code, "--yes", "--timeout=60", "--each=orders", ... }
  local pipe = assert(uv.pipe())
  local process =
    cluster.process(cluster.program, words, { log = path "log", output = pipe.write })
  uv.fs_close(pipe.write)
  return setmetatable({ process = process, pipe = pipe.read, text = "" }, tool)
end

-- Reads the output until `count` more batches are applied. Returns false if the tool ends first.
function tool:read(count)
  local function batches() return select(2, self.text:gsub("\nbatch %d", "")) end
  local wanted = batches() + count
  while batches() < wanted do
    local bytes = assert(uv.fs_read(self.pipe, 4096))
    if bytes == "" then return false end
    self.text = self.text .. bytes:gsub("%.%.+", "")
  end
  return true
end

-- Returns the exit code and the output.
function tool:finish()
  self:read(math.huge)
  return cluster.wait(self.process), self.text
end

function tool:__close()
  cluster.signal(self.process, "sigkill")
  cluster.wait(self.process)
  uv.fs_close(self.pipe)
end

local function assert_each_changed_once(rows)
  assert.same({ { changes = 1, n = rows } }, query "changes")
end

-- Returns the flag that an error asks for, in order to resume a run after a deploy.
local function flag_in(text)
  return "--accept-deploy=" .. assert(text:match "%-%-accept%-deploy (%d+)", text)
end

before_each(function()
  folder = shell.folder()
  shell.write_files(path "app", { ["fsm.lua"] = FSM, ["api.lua"] = "return {}" })
end)

after_each(function()
  cluster.run(function() c:close() end)
  folder.remove()
end)

describe("moonclave exec --each, while it and the leader are killed,", function()
  local ROWS, ROUNDS = depth(400, 20000), depth(1, 3)
  local BATCH_SIZE = "--batch-size=" .. ROWS // (10 + 30 * ROUNDS)

  for what, code in pairs {
    updates = UPDATE,
    deletes = COUNT .. "ctx.sql.delete('orders', { id = row.id })",
    ["changes the index of"] = ("row.rank = row.rank + %d "):format(ROWS) .. UPDATE,
  } do
    cluster.it(("%s each of %d rows once #extra"):format(what, ROWS), function()
      start(3, ROWS)
      local flags = { BATCH_SIZE }
      -- A batch that a killed tool has sent may still overtake the preview of the next tool.
      local function resume(use)
        cluster.eventually("the run goes on", function()
          local running <close> = launch(code, table.unpack(flags))
          flags = { BATCH_SIZE, "--resume" }
          if not running:read(2) then return false, running.text end
          use(running)
          return true
        end)
      end
      local function kill_leader(running)
        local leader = c:leader()
        assert(running:read(2), running.text)
        c:kill(leader)
        c:start(leader)
        assert(running:read(8), running.text)
      end
      local function kill_tool(running)
        cluster.signal(running.process, "sigkill")
        assert.equal(128 + 9, (running:finish()))
      end
      for _ = 1, ROUNDS do
        resume(kill_tool)
        resume(function(running)
          kill_leader(running)
          kill_tool(running)
        end)
      end
      resume(function(running) expect.exit(0, running:finish()) end)
      assert.same({ calls = ROWS, sum = ROWS * (ROWS + 1) // 2 }, query "all")
      assert.same(what == "deletes" and {} or { { changes = 1, n = ROWS } }, query "changes")
    end)
  end
end)

describe("moonclave exec --each", function()
  cluster.it("resumes, restarts or abandons a failed run only when it is told to", function()
    start(1, 5)
    local code, corrected = UPDATE .. "assert(row.id < 4, 'too early')", UPDATE
    local function each(text, ...) return exec(text, "--each=orders", "--batch-size=2", ...) end
    local function repl(text, options)
      local input = ("exec(%q, { batch_size = 2, %s })"):format(text, options)
      return cluster.moonclave("repl", c:address "n1", "-y", "-e", input)
    end
    has(expect.exit(1, exec(code, "--resume")), "no run of batches is unfinished")
    has(expect.exit(0, each("row.rank = 0", "--dry-run")), "changing `row`, or assigning")
    has(
      expect.exit(1, each(code)),
      "later ones are neither previewed nor compared",
      "batch 1   2 rows and 2 keys, up to orders[2]",
      "at orders[4]: exec:3: too early",
      "stay applied: continue with --resume"
    )
    has(expect.exit(1, each(corrected)), "1 batch applied", "up to orders[2]", "--restart")
    has(expect.exit(1, repl(corrected, "each = 'orders'")), "resume = true")
    has(expect.exit(0, exec("state.calls = 0", "--dry-run")), "does not resume")
    has(
      expect.exit(0, each(corrected, "--restart", "--dry-run")),
      "nothing is undone",
      "orders[1]"
    )
    has(must("exec", "--abandon", "--dry-run"), "would abandon")
    has(expect.exit(2, run("exec", "--abandon", "--max-rows=1")), "leave out --max-rows")
    has(expect.exit(2, exec("return", "--stable-keys")), "--stable-keys needs --each")
    must("export", path "rows", "--table=orders")
    has(
      expect.exit(1, run("import", path "rows", "--mode=replace", "--yes")),
      "nothing was imported, because a run of `exec --each` is unfinished"
    )
    has(expect.exit(0, each(corrected, "--resume", "--dry-run")), "other code", "orders[3]")
    has(expect.exit(1, each(corrected, "--resume", "--max-rows=1")), "at most 1")
    has(expect.exit(0, exec(corrected, "--resume")), "applied: 3 rows")
    has(expect.exit(1, repl(corrected, "resume = true")), "the latest one ended at")
    has(
      expect.exit(1, each(corrected)),
      "had this code for orders, and has finished or was abandoned",
      "--restart"
    )
    assert_each_changed_once(5)
    expect.exit(0, each(corrected, "--restart"))
    assert.same({ { changes = 2, n = 5 } }, query "changes")
    expect.exit(1, each(code))
    has(must("exec", "--abandon", "--yes"), "stay applied")
    has(expect.exit(1, run("exec", "--abandon", "--yes")), "no run of batches is unfinished")
  end)

  cluster.it("advises plain exec for a list, and for a write to another item #extra", function()
    start(1, 0)
    expect.exit(0, exec "state.list, state.map = { 1 }, { a = 1 }")
    has(
      expect.exit(1, exec("return", "--each=state.list")),
      "is a list",
      "plain `moonclave exec`"
    )
    has(
      expect.exit(1, exec("state.map.b = item", "--each=state.map")),
      "at state.map.a: ",
      "plain `moonclave exec`"
    )
  end)

  cluster.it("walks a map with the keys 1 to n only if those are declared stable", function()
    start(1, 0)
    local fill = "state.%s = {} for i = %d, 3 do state.%s[i] = { n = 0 } end"
    expect.exit(
      0,
      exec(fill:format("dense", 1, "dense") .. " " .. fill:format("ids", 2, "ids"))
    )
    local code = "item.n = item.n + 1"
    has(expect.exit(1, exec(code, "--each=state.dense")), "keys 1 to n", "--stable-keys")
    has(expect.exit(0, exec(code, "--each=state.dense", "--stable-keys")), "0 rows and 3 keys")
    has(expect.exit(0, exec(code, "--each=state.ids")), "0 rows and 2 keys")
    assert.equal(1, query "all".dense["1"].n)
  end)

  cluster.it("stops at a restore, and resumes at the position in the backup #extra", function()
    start(1, 40)
    local running <close> = launch(UPDATE, "--batch-size=1")
    assert(running:read(2))
    must("backup", path "backup")
    assert(running:read(10))
    must("restore", path "backup", "--yes")
    has(expect.exit(1, running:finish()), "The earlier batches may be undone")
    local flag = flag_in(expect.exit(1, exec(UPDATE, "--resume")))
    has(expect.exit(0, exec(UPDATE, "--resume", flag)), "a restore or an import has come")
    assert_each_changed_once(40)
  end)

  cluster.it(
    "stops at a migration and at its rollback, and resumes after each #extra",
    function()
      start(1, 40)
      local versions = [[version = 2 }
      function fsm.migrate(state) return { moved = "yes", calls = state.calls, sum = state.sum } end
      fsm.rollback = { [2] = function(state) return { calls = state.calls, sum = state.sum } end }]]
      shell.write(path "app/fsm.lua", (FSM:gsub("version = 1 }", versions)))
      local first <close> = launch(UPDATE, "--batch-size=1")
      assert(first:read(2))
      must("deploy", path "app", "--yes")
      local text = expect.exit(1, first:finish())
      has(text, "from 1 to 2", "The earlier batches stay applied")
      local second <close> = launch(UPDATE, "--batch-size=1", "--resume", flag_in(text))
      assert(second:read(2))
      must("rollback", "--yes")
      text = expect.exit(1, second:finish())
      has(text, "ran in version 1 of the app", "from 2 to 1")
      has(
        expect.exit(0, exec(UPDATE, "--resume", flag_in(text))),
        "ran in version 2 of the app"
      )
      assert_each_changed_once(40)
      assert.same({ calls = 40, sum = 820 }, query "all")
    end
  )

  -- Deploys the app with a rename, which needs no new version.
  local function deploy_renamed(old, new, source)
    local renamed = (source or FSM):gsub(old, new)
    shell.write(path "app/fsm.lua", renamed)
    must("deploy", path "app", "--yes", "--force")
  end

  cluster.it("applies no batch after a deploy that keeps the version", function()
    start(1, 40)
    local running <close> = launch("if row.rank then " .. UPDATE .. "end", "--batch-size=1")
    assert(running:read(2))
    deploy_renamed(
      'rank = "integer" },%s*indexes = { by_rank = { "rank" }',
      'place = { type = "integer", renamed_from = "rank" } }, indexes = { by_rank = { "place" }'
    )
    local text = expect.exit(1, running:finish())
    has(text, "a deploy or a rollback at index", "continue with --resume")
    expect.exit(0, exec(UPDATE, "--resume", flag_in(text)))
    assert_each_changed_once(40)
    assert.not_matches("may have run", text)
  end)

  cluster.it(
    "stops at such a deploy at level 6, and names the doubtful batch #extra",
    function()
      start(1, 40, { "--initial-level=6" })
      local code = "if row.rank then " .. UPDATE .. "end"
      local running <close> = launch(code, "--batch-size=1")
      assert(running:read(2))
      deploy_renamed(
        'rank = "integer" },%s*indexes = { by_rank = { "rank" }',
        'place = { type = "integer", renamed_from = "rank" } }, indexes = { by_rank = { "place" }'
      )
      local text = expect.exit(1, running:finish())
      has(text, "a deploy or a rollback at index", "continue with --resume")
      local batch = tonumber(text:match "Batch (%d+) ")
      has(text, ("(from after orders[%d] to orders[%d])"):format(batch - 1, batch))
      assert.is_true(query "all".calls >= batch - 1)
      assert.equal(flag_in(text), flag_in(expect.exit(1, exec(UPDATE, "--resume"))))
      text = expect.exit(0, exec(UPDATE, "--resume", flag_in(text)))
      has(text, ("applied: %d rows"):format(40 - batch))
    end
  )

  cluster.it("resumes after a deploy, rollback or restore only if a flag names it", function()
    start(1, 5)
    expect.exit(1, exec(UPDATE .. "assert(row.id < 3)", "--each=orders", "--batch-size=2"))

    -- Returns the flag that --resume asks for, after checking that no row has been visited.
    local function rejected(what, ...)
      local text = expect.exit(1, exec(UPDATE, "--resume", ...))
      local index = json.decode(c:status "n1").app.index
      has(text, "nothing was changed", ("%s at index %d"):format(what, index))
      assert.equal("--accept-deploy=" .. index, flag_in(text))
      assert.equal(2, query "all".calls)
      return flag_in(text)
    end

    deploy_renamed(
      'rank = "integer" },%s*indexes = { by_rank = { "rank" }',
      'place = { type = "integer", renamed_from = "rank" } }, indexes = { by_rank = { "place" }'
    )
    local flag = rejected "a deploy or a rollback has come"
    assert.equal(flag, flag_in(expect.exit(0, exec(UPDATE, "--resume", "--dry-run"))))
    has(expect.exit(2, exec(UPDATE, "--each=orders", flag)), "--accept-deploy needs --resume")

    must("rollback", "--yes", "--force")
    flag = rejected("a deploy or a rollback has come", flag)

    must("backup", path "backup")
    must("restore", path "backup", "--yes")
    flag = rejected("`repair recover` has come, and the present app is the one", flag)

    local input = ("exec(%q, { resume = true, accept_deploy = %s })"):format(
      UPDATE,
      flag:match "%d+"
    )
    expect.exit(0, cluster.moonclave("repl", c:address "n1", "-y", "-e", input))
    assert_each_changed_once(5)

    -- A run that begins after those changes needs no flag.
    expect.exit(1, exec(UPDATE .. "assert(row.id < 3)", "--each=orders", "--batch-size=2"))
    expect.exit(0, exec(UPDATE, "--resume"))
  end)

  cluster.it("does not blame the first deploy if --resume follows `repair recover`", function()
    start(2, 5)
    expect.exit(1, exec(UPDATE .. "assert(row.id < 3)", "--each=orders", "--batch-size=2"))
    c:kill("n1", "n2")
    expect.exit(0, cluster.moonclave("repair", "recover", c.nodes.n1.data, "--yes"))
    c:start "n1"

    local text = expect.exit(1, exec(UPDATE, "--resume"))
    has(text, "a restore, an import or `repair recover` has come")
    expect.exit(0, exec(UPDATE, "--resume", flag_in(text)))
    assert_each_changed_once(5)
  end)

  cluster.it("does not advise --resume after its table has been renamed", function()
    start(1, 40)
    local running <close> = launch(COUNT, "--batch-size=1")
    assert(running:read(2))
    deploy_renamed(
      "orders = {",
      'sales = { renamed_from = "orders",',
      (FSM:gsub("FROM orders", "FROM sales"))
    )
    for _, text in ipairs {
      expect.exit(1, running:finish()),
      (expect.exit(1, exec(COUNT, "--resume"))),
    } do
      has(text, "cannot be resumed", "use --restart")
      assert.not_matches("applied: continue with --resume", text, 1, true)
    end
    has(expect.exit(1, exec(COUNT, "--resume", "--each=sales")), "use --restart")
    expect.exit(0, exec(COUNT, "--restart", "--each=sales"))
  end)

  cluster.it("can only abandon the unfinished run in the backup of 1.0.0-rc1 #extra", function()
    local kept <close> = releases.unpack(releases.open(releases.FOLDER .. "/1.0.0-rc1"))
    local _ <close> = nodes.use_zones(path "zones")
    c = cluster.new { nodes = 1, wrap = shim.wrap }
    nodes.set_clocks_back(c)
    c:start()
    must(
      "restore",
      kept.path .. "/backup",
      "--app",
      kept.path .. "/scenario/app",
      "--force",
      "--yes"
    )
    must("import", "--abandon", "--yes")
    local RUNS = { { "--resume" }, { "--each=notes" }, { "--each=notes", "--restart" } }
    for _, flags in ipairs(RUNS) do
      local text = expect.exit(1, exec("return", table.unpack(flags)))
      has(text, "a run that names no table", "moonclave exec --abandon")
    end
    local next_batch = { code = "", each = "notes", batch_size = 1, run = 1, batch = 2 }
    c.headers = { Authorization = "Bearer mct1.admin.dev" }
    has(c:http("n1", "POST", "/v1/exec", json.encode(next_batch)).body, "does not walk notes")
    must("exec", "--abandon", "--yes")
    expect.exit(0, exec("return", "--each=notes"))
  end)
end)
