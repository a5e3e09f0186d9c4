-- Feeds that report deletions, as a reader without a library sees them in a simulated cluster.
-- copies_spec.lua has the libraries and real nodes.
local depth = require "support.depth"
local fsmcore = require "moonclave.fsmcore"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
fsm.sql.tables.people = { columns = { name = "string" }, key = { "name" } }
fsm.sql.tables.notes = {
  columns = {
    book = "integer",
    id = "integer",
    owner = { type = "string?", references = "people", on_delete = "cascade" },
    helper = { type = "string?", references = "people", on_delete = "set_null" },
    done = { type = "boolean", default = false },
    text = "string?",
    tags = types.optional(types.list "string"),
  },
  key = { "book", "id" },
}
local notes = fsm.sql.tables.notes
function fsm.commands.run(_, calls, ctx)
  for _, call in ipairs(calls) do pcall(ctx.sql[call[1] ], table.unpack(call, 2)) end
end
function fsm.commands.fill(_, count, ctx)
  for id = 1, count do ctx.sql.put("notes", { book = 1, id = id }) end
end
function fsm.init(_, ctx)
  for _, name in ipairs { "ann", "bob" } do ctx.sql.put("people", { name = name }) end
  return {}
end
%s
return fsm]]

local function feed(options)
  return ('fsm.feed("f", { table = "notes", deletions = true, %s }) '):format(options or "")
end
local MINE = feed 'where = "owner = :user OR notes.helper = :user"'

describe("a feed with deletions", function()
  local folder, c

  local function write(declaration)
    shell.write(folder.path .. "/fsm.lua", APP:format(declaration))
    return folder.path
  end
  local function start(declaration) c = sim.cluster { app = write(declaration), nodes = 1 } end
  local function deploy(declaration, options)
    assert(c:deploy(write(declaration), options))
    c:settle()
  end
  local function run(...) assert(c:command("run", { ... })) end
  local function put(id, row)
    row = row or {}
    row.book, row.id = row.book or 1, id
    return { "put", "notes", row }
  end
  local function delete(id) return { "delete", "notes", { book = 1, id = id } } end

  -- Returns a function that reads a page, and returns its ids, negative for deletions, or the code
  -- of an error. Its second result is the page.
  local function reader(user, at)
    at = at or {}
    return function(limit)
      at.limit = limit
      local rows, err = c:query("f", at, { user = user and { id = user } })
      if not rows then return err.code, err.message end
      local ids = {}
      for i, row in ipairs(rows) do
        ids[i] = row._deleted and -row.id or row.id
        at.epoch, at.index, at.number = row._epoch, row._index, row._number
        at.checked = row._checked
      end
      return ids, rows
    end
  end
  local function expect(ids, read, limit)
    local found, detail = read(limit)
    assert.same(ids, found, type(detail) == "string" and detail or nil)
    return detail
  end
  local function tombstones()
    local machine = fsmcore.new()
    machine:restore_begin((fsmcore.bundle(folder.path)))
    for name, declared in pairs(machine:sql().tables) do
      if declared.deletions then return assert(c:sql("SELECT * FROM " .. name)), name end
    end
  end

  before_each(function() folder = shell.folder() end)
  after_each(function()
    local _ <close>, running = folder, c
    c = nil
    if running then running:close() end
  end)

  it("delivers single deletes, ranges, prefixes and exec in order with the writes", function()
    start(feed())
    local read = reader()
    run(put(1), put(2), put(3), put(4), put(5, { book = 2 }), put(6, { book = 2 }))
    expect({ 1, 2, 3, 4, 5, 6 }, read)
    run(delete(2), put(7), delete(99), { "delete", "notes", { book = 2 }, "all" }, put(8))
    run { "delete", "notes", { book = 1 }, { from = 3, to = 4 } }
    local code = 'ctx.sql.delete("notes", { book = 1, id = 1 })'
    local preview = assert(c:exec(code, { dry_run = true }))
    assert(c:exec(code, { max_rows = 1, fingerprint = assert(preview.fingerprint) }))
    expect({ -2, 7, -5, -6 }, read, 4)
    expect({ 8, -3, -4, -1 }, read)
    run({ "delete", "notes", "all" }, put(8))
    expect({ -7, 8 }, read)
  end)

  it("shows a reader only the keys of the rows that it could see", function()
    start(MINE)
    local ann, bob = reader "ann", reader "bob"
    run(put(1, { owner = "ann" }), put(2, { owner = "bob" }), put(3, { owner = "bob" }))
    run(put(4, { owner = "ann", helper = "bob" }), put(5, { owner = "bob", helper = "ann" }))
    expect({ 1, 4, 5 }, ann)
    expect({ 2, 3, 4, 5 }, bob)

    run(delete(2), put(1, { owner = "bob", text = "secret" }))
    assert.is_nil(expect({ -1 }, ann)[1].text)
    expect({ -2, 1 }, bob)
    run({ "update", "notes", { book = 1, id = 4 }, { helper = "ann" } })
    expect({ 4 }, ann)
    expect({ -4 }, bob)

    run { "delete", "people", { name = "ann" } } -- a cascade, and a set_null
    expect({ -4, -5 }, ann)
    expect({ 5 }, bob)
  end)

  it("reports nothing for a delete that was rejected and caught", function()
    start(feed() .. [[fsm.feed("g", { table = "people", deletions = true })
      notes.columns.owner.on_delete = nil]])
    local last = assert(c:query "g")[2]
    run(put(1, { owner = "ann" }), { "delete", "people", { name = "ann" } })
    assert.same({}, c:query("g", { index = last._index, number = last._number }))
  end)

  it("keeps the types of its columns, and fits a deletion into the declared result", function()
    local declared = [[fsm.declare.f = { result = types.list {
      book = "integer", id = "integer", done = "boolean", tags = types.list "string" } }]]
    for _, result in ipairs { "", declared } do
      start(feed 'columns = "done, book, notes.id, tags, coalesce(text, 1) AS more"' .. result)
      local read = reader()
      run(put(1, { tags = { "a" } }))
      local row = expect({ 1 }, read)[1]
      assert.same({ false, false, { "a" } }, { row._deleted, row.done, row.tags })
      run(delete(1))
      row = expect({ -1 }, read)[1]
      assert.same({ true, 1 }, { row._deleted, row.book })
      assert.same({}, { row.done, row.tags, row.more })
      c:close()
    end
  end)

  it("keeps only the key and the columns of `where`, for keep_deletions_ms", function()
    start(feed 'where = "owner = :user", keep_deletions_ms = 60000')
    local early, late = reader "ann", reader "ann"
    run(put(1, { owner = "ann" }), put(2, { owner = "ann" }), put(3, { owner = "ann" }))
    expect({ 1, 2, 3 }, early)
    expect({ 1, 2, 3 }, late)
    run(put(3, { owner = "ann", text = "secret" }), delete(3))
    local kept, name = tombstones()
    local index = kept[1].log_index
    assert.same(
      { { c001 = 1, c002 = 3, c003 = "ann", log_index = index, log_number = 2 } },
      kept
    )
    assert.is_nil((c:exec(("ctx.sql.delete(%q, 'all')"):format(name))))
    expect({ -3 }, early)
    c:run(61)
    assert.same({}, (tombstones()))
    expect({}, early)
    expect("cursor_expired", late)

    -- A new reader goes through rows that are older than the expired deletion, and gets no
    -- deletion from before its start.
    run(put(4, { owner = "ann" }), delete(4))
    local new = reader "ann"
    expect({ 1 }, new, 1)
    run(delete(1))
    expect({ 2, -1 }, new)
  end)

  it(
    "lets the cursors expire after a deploy during which a deletion could be missed",
    function()
      local off = 'fsm.feed("f", { table = "notes", deletions = false })'
      local renamed = [[fsm.sql.tables.memos, fsm.sql.tables.notes = notes, nil
      notes.renamed_from = "notes" fsm.feed("f", { table = "memos", deletions = true })]]
      local moved = [[fsm.sql.tables.memos = notes
      fsm.feed("f", { table = "memos", deletions = true })]]
      for _, case in ipairs {
        { off, feed(), expires = true },
        { feed(), off, feed(), expires = true },
        { feed(), "", feed(), expires = true },
        { feed(), feed 'where = "NOT done"', expires = true },
        { feed(), moved, expires = true },
        { feed 'where = "NOT done"', feed 'where = "not  done -- open notes"' },
        { feed(), feed "keep_deletions_ms = 1000" .. "notes.columns.more = 'string?'" },
        { feed(), renamed },
      } do
        start(case[1])
        local read = reader()
        run(put(1), put(2))
        expect({ 1, 2 }, read)
        for i = 2, #case do
          deploy(case[i])
        end
        expect(case.expires and "cursor_expired" or {}, read)
        read = reader()
        if case[2] ~= moved then
          expect({ 1 }, read, 1)
          expect({ 2 }, read, 1)
        end
        c:close()
      end
    end
  )

  it("reports the deletes of a migration, and the rows that a backfill changes", function()
    local where = feed 'where = "size IS NULL OR size < 2"'
    start(where .. 'notes.columns.size = "integer?"')
    local read = reader()
    run(put(1), put(2), put(3))
    expect({ 1, 2, 3 }, read)
    deploy(where .. [[fsm.version = 2
      notes.columns.size = { type = "integer?", fill_from = { "id" },
        fill = function(row) return row.id end }
      function fsm.migrate(state, _, ctx)
        ctx.sql.delete("notes", { book = 1, id = 3 })
        return state
      end]])
    assert.equal(1, expect({ -3, 1, -2 }, read)[2].size)
  end)

  it("reports a delete of 10,000 rows, and lets the cursors expire for a larger one", function()
    start(feed())
    assert(c:command("fill", 20002))
    local last = assert(c:sql "SELECT _index, _number FROM notes WHERE id = 20002")[1]
    local read = reader(nil, { index = last._index, number = last._number })
    run { "delete", "notes", { book = 1 }, { from = 1, to = 10000 } }
    assert.equal(10000, #tombstones())
    expect({ -1 }, read, 1)
    run({ "delete", "notes", { book = 1 }, { from = 1, to = 20001 } }, put(1))
    expect("cursor_expired", read)
    assert.same({}, (tombstones()))
    read = reader()
    expect({ 20002 }, read, 1)
    expect({ 1 }, read)
  end)

  it("keeps each user's copy equal to their rows under random changes", function()
    depth.each_seed(depth(3, 100), function(seed)
      math.randomseed(seed)
      local function pick(...) return (select(math.random(select("#", ...)), ...)) end
      local function person() return pick("ann", "bob", nil) end
      local function change()
        local book, id = math.random(2), math.random(8)
        local row = put(id + 10 * book, { book = book, owner = person(), helper = person() })
        local key = { book = book, id = row[3].id }
        return pick(
          row,
          row,
          row,
          { "update", "notes", key, { helper = person(), text = tostring(math.random(99)) } },
          { "delete", "notes", key },
          { "delete", "notes", { book = book }, { from = key.id, to = key.id + 2 } },
          { pick("put", "put", "delete"), "people", { name = pick("ann", "bob") } }
        )
      end

      start(MINE)
      local read, copy = reader "ann", {}
      local function follow(limit)
        local _, rows = read(limit)
        for _, row in ipairs(rows) do
          copy[row.id] = not row._deleted and { row.owner, row.helper, row.text } or nil
        end
        return rows[1]
      end
      for step = 1, 100 do
        run(change(), change())
        follow(math.random(2))
        if step % 10 == 0 then
          while follow() do
          end
          local rows = {}
          for _, row in
            ipairs(assert(c:sql "SELECT * FROM notes WHERE 'ann' IN (owner, helper)"))
          do
            rows[row.id] = { row.owner, row.helper, row.text }
          end
          assert.same(rows, copy)
        end
      end
      c:close()
    end)
  end)

  it("has no row type for the table of its deletions", function()
    local machine = fsmcore.new()
    assert.equal("ok", machine:restore_begin((fsmcore.bundle(write(feed())))))
    local text = require("moonclave.cli.types.lua").source(machine)
    assert.matches("app.rows.notes", text, 1, true)
    assert.not_matches("deleted_", text)
  end)

  it("rejects a declaration with which it could miss a deletion or keep too much", function()
    local function problem(declaration, level)
      local bundle = fsmcore.bundle { ["fsm.lua"] = APP:format(declaration) }
      local code, text = fsmcore.new(nil, level):restore_begin(bundle)
      return code == "ok" and code or text
    end
    for declaration, message in pairs {
      [feed 'columns = "id, text"'] = "must have `book` of the key",
      [feed 'columns = "book, id, notes.*"'] = "without *",
      [feed 'where = "owner IN (SELECT name FROM people)"'] = "cannot read the table people",
      [feed 'where = "id IN (SELECT 1 FROM json_each(1), [people])"'] = "the table people",
      [feed 'where = "owner IN people"'] = "cannot read the table people",
      [feed 'where = "tags ->> 0 = 1"'] = "cannot use the document tags",
      [feed 'where = "id > unixepoch()"'] = "not the clock",
      [feed [[where = "text > date('now')"]]] = "not the clock",
      [feed() .. "notes.keep_ms = 1000"] = "cannot have keep_ms",
      [feed "keep_deletions_ms = 0"] = "keep_deletions_ms is a whole number",
      ['fsm.feed("f", { table = "notes", keep_deletions_ms = 1 })'] = "needs deletions = true",
      [feed [[where = "id IN (SELECT value FROM json_each('[1]')) AND text = 'people'"]]] = "ok",
      [feed [[where = "text = 'now' AND date(text) > '2020'"]]] = "ok",
    } do
      assert.matches(message, problem(declaration), 1, true)
    end
    assert.matches("run `moonclave upgrade finalize`", problem(feed(), 7), 1, true)
    assert.equal("ok", problem('fsm.feed("f", { table = "notes", deletions = false })', 7))
    local direct = 'fsm.sql.queries.f = { feed = { table = "notes" } }'
    assert.matches("has no option `feed`", problem(direct, 7), 1, true)
  end)
end)
