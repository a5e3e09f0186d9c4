-- Erasure on real nodes: marker strings are stored, deleted and purged, and then searched for in
-- the bytes of every file. No file of a node is compressed, and each spec first finds its markers.
local cluster = require "support.cluster"
local expect = require "support.expect"
local uv = require "luv"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.sql = { tables = { notes = {
  columns = { name = "string", tag = "string", text = "string" },
  key = { "name" },
  indexes = { { "tag" } },
} } }
function fsm.init() return { people = {}, runs = 0 } end
function flows.define.signup(_, input) return input end
function fsm.commands.store(state, a, ctx)
  state.people[a.key] = a.value
  ctx.sql.put("notes", { name = a.row, tag = a.tag, text = a.large:rep(2000) })
  state.timer = ctx.after(86400000, "ignore", a.timer)
  flows.start { id = a.workflow, name = "signup", input = a.input }
end
function fsm.commands.forget(state, a, ctx)
  state.people[a.key] = nil
  ctx.sql.delete("notes", { name = a.row })
  ctx.cancel(state.timer)
  flows.delete { id = a.workflow }
end
function fsm.commands.keep(state, a, ctx)
  state.people.other = a.text
  ctx.sql.put("notes", { name = "other", tag = "", text = a.text })
end
function fsm.commands.ignore() end
function fsm.commands.echo(state, a)
  state.runs = state.runs + 1
  return a.text:upper()
end
function fsm.queries.runs(state) return state.runs end
return fsm
]]
-- Rows of many sizes, in random order, so that SQLite often moves cells between pages.
local ROWS_FSM = [[
local dropped, fsm = %s, { commands = {}, version = %d }
local function shape(extra, keep_ms)
  local columns = { name = "string", tag = "string", text = "string", extra = extra }
  return { columns = columns, key = { "name" }, indexes = { { "tag" } }, keep_ms = keep_ms }
end
fsm.sql = { tables = {
  notes = shape(not dropped and "string?" or nil),
  brief = shape(nil, dropped and 1 or nil),
  old = not dropped and shape() or nil,
} }
function fsm.migrate(state) return state end
local function mark(name) return "MARKER_" .. name .. "_" end
local function row(n, word)
  local name = ("%%04d%%s"):format(n * 7919 %% 3001, word)
  return { name = name, tag = n %% 97 .. word, text = word:rep(n %% 50 == 0 and 900 or n %% 13) }
end
function fsm.commands.fill(_, _, ctx)
  for n = 1, 3000 do
    local note = row(n, n %% 2 == 0 and mark "ROW" or "in use")
    note.extra = not dropped and n %% 3 == 0 and mark "COLUMN" or nil
    ctx.sql.put("notes", note)
    if n %% 10 == 0 and not dropped then ctx.sql.put("old", row(n, mark "TABLE")) end
    if n %% 10 == 0 then ctx.sql.put("brief", row(n, mark "EXPIRED")) end
  end
end
function fsm.commands.forget(_, _, ctx)
  for n = 2, 3000, 2 do ctx.sql.delete("notes", { name = row(n, mark "ROW").name }) end
end
function fsm.commands.touch(_, _, ctx)
  for n = 1, 3000, 2 do ctx.sql.put("notes", row(n, "in use")) end
end
return fsm
]]
-- Keys in random order, in tables with and without other indexes. `forget` keeps every nth row.
local NUMBERS_FSM = [[
local fsm = { commands = {} }
local columns = { phone = "integer", name = "string", size = "number" }
fsm.sql = { tables = {
  people = { columns = columns, key = { "phone" } },
  listed = { columns = columns, key = { "phone" }, indexes = { { "size" } }, search = { "name" } },
  owed = { columns = columns, key = { "phone" } },
} }
local function phones(n)
  local phone = 15550000000 + n * 7919 % 10007 * 7919
  return pairs { people = phone, listed = phone + 1, owed = -phone }
end
function fsm.commands.fill(_, a, ctx)
  for n = a.from, a.from + 499 do
    for name, phone in phones(n) do
      local words = name == "people" and 300 or n % 20
      ctx.sql.put(name, { phone = phone, name = ("ann "):rep(words) .. "w" .. n, size = n / 2 })
    end
  end
end
function fsm.commands.forget(_, a, ctx)
  for n = a.from, a.from + 499 do
    for name, phone in phones(n) do
      if n % 3 == 0 then ctx.sql.delete(name, { phone = phone }) end
    end
  end
end
return fsm
]]
local PLACES = { "input", "key", "large", "row", "tag", "timer", "value", "workflow" }
local ALL = "ARGUMENT INPUT KEY KEYED LARGE ROW SESSION TAG TIMER VALUE WORKFLOW"

local function markers_json()
  local fields = {}
  for i, place in ipairs(PLACES) do
    fields[i] = ('"%s":"MARKER_%s_"'):format(place, place:upper())
  end
  return "{" .. table.concat(fields, ",") .. "}"
end

-- Returns the names of the markers in a file or folder, sorted, and grep's output.
local function markers_in(path)
  -- A checksum in the middle of a marker can spell another name.
  local pattern = ("MARKER_(%s|COLUMN|EXPIRED|TABLE)_"):format((ALL:gsub(" ", "|")))
  local _, text = cluster.execute("grep", { "-rasoHE", pattern, path })
  local seen, names, places = {}, {}, {}
  for line, name in text:gmatch "([^\n]*MARKER_(%u+)_)" do
    if not seen[name] then names[#names + 1] = name end
    if not seen[line] then places[#places + 1] = line end
    seen[name], seen[line] = true, true
  end
  table.sort(names)
  return table.concat(names, " "), table.concat(places, "\n")
end

describe("a purge", function()
  local c

  local function send(path, body, headers)
    return cluster.eventually(path, function()
      local answer = c:http("n1", "POST", path, body or "{}", { headers = headers })
      local settled = answer and answer.status < 500 and answer.status ~= 429
      return settled and answer, answer and answer.body
    end)
  end
  local keys = 0
  local function command(name, body, headers)
    keys = keys + 1
    local answer =
      send("/v1/command/" .. name, body, headers or { ["idempotency-key"] = "key" .. keys })
    assert.equal(200, answer.status, answer.body)
  end
  local function run(...)
    return cluster.moonclave(..., "--addr", c:address "n1", select(2, ...))
  end
  local function purge(...)
    local flags = { ... }
    return cluster.eventually("a purge has begun", function()
      local code, text = run("purge", table.unpack(flags))
      return (text:find "n1: " or text:find '"nodes"') and { code = code, text = text }, text
    end)
  end
  local function backup(name)
    local path = c.folder .. "/" .. name
    cluster.eventually("a backup", function()
      local code, text = run("backup", path)
      return code == 0, text
    end)
    return path
  end
  local function expect_markers(name, wanted)
    cluster.eventually(name .. " has the markers", function()
      local found = markers_in(c.nodes[name].data)
      return found == wanted, found
    end)
  end
  local function expect_none(path)
    local found, places = markers_in(path)
    assert.equal("", found, places)
  end
  local function start(nodes, source)
    c = cluster.new {
      nodes = nodes,
      flags = { "--election-timeout-ms=300", "--heartbeat-ms=30" },
    }
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, source or FSM)
    c:start()
  end
  after_each(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("leaves deleted data in no node's folder and in no new backup", function()
    start(3)
    for _ = 1, 50 do -- enough appends for the log to move to the journal
      command "ignore"
    end
    local session = send("/v1/sessions").body:match '"session":(%d+)'
    local retries = {
      ['{"text":"marker_keyed_"}'] = { ["idempotency-key"] = "echo" },
      ['{"text":"marker_session_"}'] = {
        ["moonclave-session"] = session,
        ["moonclave-sequence"] = "1",
      },
    }
    for body, headers in pairs(retries) do
      command("echo", body, headers)
    end
    command("store", markers_json())
    command("ignore", '{"text":"MARKER_ARGUMENT_"}')
    command("keep", '{"text":"still in use"}')
    assert.equal(ALL:gsub("ARGUMENT ", ""), (markers_in(backup "before")))
    for _, name in ipairs(c.names) do
      cluster.eventually("a snapshot", function()
        send "/v1/query/runs"
        c:http(name, "POST", "/v1/admin/snapshot", "{}")
        return markers_in(c.nodes[name].data) == ALL
      end)
      assert(uv.fs_mkdir(c.nodes[name].data .. "/tables.salvaged-x", tonumber("700", 8)))
      for _, file in ipairs {
        "tables.damaged",
        "tables.salvaged-1.db",
        "tables.salvaged-x/tables.db",
        "divergence-last.json",
      } do
        cluster.write_file(c.nodes[name].data .. "/" .. file, "MARKER_ROW_")
      end
    end

    command("forget", markers_json())
    assert.equal("KEYED SESSION", (markers_in(backup "deleted")))
    local purged = purge()
    assert.equal(0, purged.code, purged.text)
    assert.matches("n1: purged\nn2: purged\nn3: purged\n", purged.text)
    for _, name in ipairs(c.names) do
      expect_none(c.nodes[name].data)
    end

    local function purges() return select(2, c:log "n1":gsub("has purged", "")) end
    local purges_before = purges()
    c:kill("n1", "n2", "n3")
    c:start()
    for body, headers in pairs(retries) do
      assert.matches("sequence_too_old", send("/v1/command/echo", body, headers).body)
    end
    assert.equal("2", send("/v1/query/runs").body:match "%d+")
    local after = backup "after"
    expect_none(after)
    assert.equal(2, select(2, cluster.read_file(after):gsub("still in use", "")))
    assert.equal(purges_before, purges())
  end)

  cluster.it(
    "is not needed to keep deleted rows, columns and tables out of a backup #extra",
    function()
      start(1, ROWS_FSM:format(false, 1))
      local function count(name)
        return send("/v1/sql", ('{"sql":"SELECT count(*) AS n FROM %s"}'):format(name)).body
      end
      command "fill"
      assert.equal("COLUMN EXPIRED ROW TABLE", (markers_in(backup "before")))
      command "forget"
      assert.equal("COLUMN EXPIRED TABLE", (markers_in(backup "deleted")))
      cluster.write_file(c.app, ROWS_FSM:format(true, 2))
      expect.exit(0, run("deploy", c.app, "--keep-data", "--shorten-retention", "--yes"))
      expect.exit(0, run("dormant", "--drop", "--yes"))
      cluster.eventually(
        "the rows have expired",
        function() return count "brief" == '[{"n":0}]' end
      )
      expect_none(backup "dropped")

      -- Pages that SQLite has cached must not bring deleted rows back into the WAL.
      local purged = purge "--json"
      assert.equal(0, purged.code)
      assert.matches('"notes":%["Older backups', purged.text)
      command "touch"
      assert.equal('[{"n":1500}]', count "notes")
      expect_none(c.nodes.n1.data)
    end
  )

  cluster.it(
    "erases integer keys from all levels of a table, and changes no row #extra #layout",
    function()
      start(1, NUMBERS_FSM)
      local function for_all_rows(name)
        for from = 1, 4000, 500 do
          command(name, ('{"from":%d}'):format(from))
        end
      end
      local function selected()
        local text = {}
        for i, sql in ipairs {
          "SELECT count(*), sum(phone), sum(length(name)), sum(size), sum(_index) FROM people",
          "SELECT phone, name, size, _index FROM owed WHERE size < 400",
          "SELECT phone, name FROM listed WHERE size BETWEEN 100 AND 400 ORDER BY size",
        } do
          local answer = send("/v1/sql", ('{"sql":"%s"}'):format(sql))
          text[i] = assert(answer.status == 200 and answer.body, answer.body)
        end
        return text
      end
      -- Returns how many deleted keys of each table the files have as one of SQLite's varints.
      local function remaining()
        local path, counts = c.nodes.n1.data .. "/tables.db", { 0, 0, 0 }
        local bytes = cluster.read_file(path) .. cluster.read_file(path .. "-wal")
        local found = {}
        for varint in bytes:gmatch "[\x80-\xff][\x80-\xff][\x80-\xff][\x80-\xff]+[\0-\x7f]?" do
          found[#found + 1] = varint
        end
        bytes = table.concat(found)
        for n = 3, 4000, 3 do
          local phone = 15550000000 + n * 7919 % 10007 * 7919
          for i, key in ipairs { phone, phone + 1, -phone } do
            local varint = ""
            for _, shift in ipairs(key > 0 and { 28, 21, 14, 7 } or { 36, 29, 22, 15, 8 }) do
              varint = varint .. string.char(key >> shift & 127 | 128)
            end
            varint = varint .. (key > 0 and string.char(key & 127) or "")
            if bytes:find(varint, 1, true) then counts[i] = counts[i] + 1 end
          end
        end
        return counts
      end

      for_all_rows "fill"
      selected()
      for_all_rows "forget"
      local before = selected()
      assert.is_true(math.min(table.unpack(remaining())) > 0)
      assert.equal(0, purge().code)
      assert.same({ 0, 0, 0 }, remaining())
      assert.same(before, selected())
      c:stop "n1"
      expect.exit(0, cluster.moonclave("repair", "doctor", c.nodes.n1.data))
    end
  )

  cluster.it("empties DATA.removed, and fails while a recovery's copy exists #extra", function()
    start(1)
    local data = c.nodes.n1.data
    local saved = { ".before-recovery.partial", ".before-recovery", ".before-recovery-3" }
    for _, suffix in ipairs { ".removed", ".mine", table.unpack(saved) } do
      assert(uv.fs_mkdir(data .. suffix, tonumber("700", 8)))
      cluster.write_file(data .. suffix .. "/log.db", "MARKER_ROW_")
    end

    for _, suffix in ipairs(saved) do
      local purged = purge()
      assert.equal(1, purged.code)
      assert.matches("/n1" .. suffix .. ": delete that folder", purged.text, 1, true)
      assert(os.remove(data .. suffix .. "/log.db"))
      assert(os.remove(data .. suffix))
    end
    assert.equal(0, purge().code)
    expect_none(data .. ".removed")
    assert.truthy(uv.fs_stat(data .. ".removed"))
    assert.equal("ROW", (markers_in(data .. ".mine")))
  end)

  cluster.it("names a learner that is down, which finishes when it returns #extra", function()
    start(1)
    c:join("n2", "n1")
    c:wait_for_members("n1", "n1 voter, n2 voter")
    cluster.eventually(
      "n2 is a learner",
      function()
        return cluster.moonclave("member", "demote", "n2", "--yes", "--addr", c:address "n1")
          == 0
      end
    )
    command("store", markers_json())
    expect_markers("n2", "INPUT KEY LARGE ROW TAG TIMER VALUE WORKFLOW")
    c:kill "n2"
    command("forget", markers_json())
    local purged = purge()
    assert.equal(1, purged.code, purged.text)
    assert.matches("n1: purged\nn2: down: .*NOT complete", purged.text)
    expect_none(c.nodes.n1.data)
    c:start "n2"
    cluster.eventually("n2 has purged", function() return c:log "n2":find "has purged" end)
    expect_none(c.nodes.n2.data)
  end)

  cluster.it("waits for a stopped archiver, whose archive gets no gap #extra", function()
    start(1)
    local archive = c.folder .. "/archive"
    local function follow()
      local arguments = { "backup", "--follow", archive, "--addr", c:address "n1" }
      return cluster.process(cluster.program, arguments, { log = c.folder .. "/archiver.log" })
    end
    local archiver = follow()
    finally(function() uv.kill(archiver.pid, "sigkill") end)
    cluster.eventually("the archive has a snapshot and a log file", function()
      local code, text = cluster.moonclave("restore", "--verify", archive)
      return code == 0, text
    end)
    cluster.signal(archiver, "sigkill")
    cluster.wait(archiver)
    command("ignore", '{"text":"MARKER_ARGUMENT_"}')
    cluster.eventually("the purge names the archiver", function()
      local code, text = run("purge", "--timeout", "2")
      assert.are_not.equal(0, code, text)
      return text:find "n1: pending: it keeps its log for the archiver", text
    end)
    cluster.eventually("health names the archiver", function()
      local _, text = run "health"
      return text:find "has not finished the purge at index %d+: [^\n]*for the archiver", text
    end)
    archiver = follow()
    assert.equal(0, purge().code)
    expect_none(c.nodes.n1.data)
    assert.equal("ARGUMENT", (markers_in(archive)))
    assert.not_matches("gap", expect.exit(0, cluster.moonclave("restore", "--verify", archive)))
  end)
end)
