-- The findings of `moonclave check` about shared tables, holes, and arguments that are ignored.
local fsm = require "native.machine"
local json = require "moonclave.json"
local shell = require "support.shell"

-- Returns an app whose command has `body` in line 3.
local function app(body, first_state)
  return ([[local function run(s)
    s.a, s.b, s.c, s.list = { inner = { 1 } }, { 2 }, nil, { { 1 }, { 2 }, { 3 } }
    %s
  end
  return { commands = { run = run }, init = function() local t = {} return %s end }]]):format(
    body,
    first_state or "t"
  )
end

-- Returns the findings and notes as "FILE:LINE RULE".
local function check(source)
  local folder <close> = shell.folder()
  shell.write(folder.path .. "/fsm.lua", source)
  shell.must("mkdir -p '%s/lua_modules/share/lua/5.4'", folder.path)
  shell.write(
    folder.path .. "/lua_modules/share/lua/5.4/size.lua",
    "return function(t) return #t end"
  )
  local _, text = shell.run("'%s' check '%s' --entries 2 --json", shell.program, folder.path)
  local found = {}
  for i, one in ipairs(json.decode(text).findings) do
    found[i] = ("%s:%d %s"):format(one.file, one.line, one.rule)
  end
  return found
end

describe("moonclave check", function()
  for _, row in ipairs {
    { "shared", "local r = {} s.a.id = r s.b.address = r" },
    { "shared", "local r = {} s.c = { r, r }" },
    { "shared", "table.insert(s.list, 1, s.a)" },
    { "shared", "s.b, s.c = s.a, s.a s.a = nil" },
    { "shared", "s.b = s.a.inner s.c = s.a s.a = nil" },
    { "shared", "s.a.b = s.b s.c = s.a s.a = nil" },
    { "holes", "return #{ [2] = 20, [3] = 30, [100] = 50 }" },
    { "holes", "return #{ nil, nil, nil, nil, nil, nil, 7 }" },
    { "holes", "return rawlen { [2] = 20 }" },
    { "holes", "table.unpack { [2] = 20 }" },
    { "holes", "table.insert({ [2] = 20 }, 1)" },
    { "holes", "table.remove { [2] = 20 }" },
    { "holes", "pcall(table.sort, { [2] = 20 })" },
    { "holes", "s.c = { 1, nil, 3 } return table.concat(s.c)" },
    { "holes", "s.d = s.d or { nil, 2 } return #s.d" },
    { "holes", "require 'size' { [2] = 20 }" },
  } do
    it(
      ("has the finding `%s` for: %s"):format(row[1], row[2]),
      function() assert.same({ "fsm.lua:3 " .. row[1] }, check(app(row[2]))) end
    )
  end

  for _, body in ipairs {
    "s.c = s.a s.a = nil",
    "s.a, s.b = s.b, s.a",
    "s.c = s.a.inner s.a = nil",
    "s.a.b = s.b s.b = nil s.c = s.a s.a = nil",
    "s.list = { s.list[3], s.list[1] }",
    "table.insert(s.list, table.remove(s.list, 1))",
    "s.c = s.a s.c = nil",
    "s.c = copy(s.a)",
    "moonclave._savepoint(function() s.c = { s.a } s.b.a = s.a error 'no' end, tostring)",
    "s.c = s.a -- check: ignore",
    "return #{ nil, 'why' } + #{ 1, nil, 3 }",
    "s.d = s.d or { 1, 2 } s.e = s.e or { n = 1 } return #s.d + #s.e",
    "s.c = { [0] = 0, 1, n = 1 } return #s.c",
    "local t = { [2] = 2 } table.concat(t, '', 2, 2) table.unpack(t, 1, 2) table.move(t, 1, 2, 2)",
    "table.unpack(setmetatable({}, { __len = function() return 2 end }))",
  } do
    it("has no finding for: " .. body, function() assert.same({}, check(app(body))) end)
  end

  it(
    "finds a shared table in the result of init",
    function() assert.same({ "fsm.lua:0 shared" }, check(app("", "{ x = t, y = t }"))) end
  )

  it("warns once about a loop, and changes neither its steps nor its result", function()
    local source = app [[s.b[3] = 0 moonclave._limited(20000, function()
      while true do log(#s.b + #{ [2] = 2 }) s.c = { s.a } end
    end, tostring) s.c = s.a]]
    local outcomes = {}
    local function run()
      local machine = fsm.new()
      machine:load(fsm.bundle { ["fsm.lua"] = source }, {})
      assert.equal("ok", (machine:apply({ index = 2, term = 1 }, "run", {})))
      outcomes[#outcomes + 1] = { machine:hash(), machine:logged() }
    end
    run()
    assert.matches("^fsm.lua:4: [^\n]*holes]\nfsm.lua:5: [^\n]*shared]\n$", fsm.warnings(run))
    assert.same(outcomes[1], outcomes[2])
  end)
end)

describe("a warning about an argument", function()
  -- `call` hides a function's arguments from the rules for the source.
  local APP = [[local json, sha256 = require "moonclave.json", require "moonclave.sha256"
    local function run(s, _, ctx) s.t = { 1, 2 } ctx.sql.put("t", { id = 1 })
      local function call(f, ...) return f(...) end %s
    end
    local columns = { id = "integer", n = "integer?" }
    return { commands = { run = run }, init = function() return {} end,
      sql = { tables = { t = { columns = columns, key = { "id" } } } } }]]

  -- Returns the hash of the state and the rows, and the steps.
  local function outcome(body, level)
    local machine = fsm.new({}, level)
    local entry = { index = 1, term = 1, time = 1800000000000 }
    assert.equal("ok", (machine:load(fsm.bundle { ["fsm.lua"] = APP:format(body) }, {}, entry)))
    entry.index = 2
    local code, result = machine:apply(entry, "run", {})
    assert.equal("ok", code, json.encode(result))
    return { machine:hash(), machine:steps(), result }
  end

  local function warnings_of(body)
    local found = {}
    for level = 5, 6 do
      local watched
      found[level] = fsm.warnings(function() watched = outcome(body, level) end)
      assert.same(outcome(body, level), watched)
    end
    assert.equal(found[5], found[6])
    return found[6]
  end

  for _, row in ipairs {
    { "ctx.at takes milliseconds", "ctx.at(ctx.time * 1000, 'run')" },
    { "expire takes milliseconds", "expire(s, 't', ctx.time * 1000)" },
    { "4 of ctx.sql.delete", "call(ctx.sql.delete, 't', 'all', 'all', { limit = 1 })" },
    { "4 of ctx.sql.range", "call(ctx.sql.range, 't', 'all', nil, 10)" },
    { "3 of ctx.sql.put", "call(ctx.sql.put, 't', { id = 2 }, { id = 3 })" },
    { "3 of ctx.sql.insert", "call(ctx.sql.insert, 't', { id = 2 }, s.t)" },
    { "3 of ctx.sql.get", "call(ctx.sql.get, 't', { id = 1 }, { 'n' })" },
    { "4 of ctx.sql.update", "call(ctx.sql.update, 't', { id = 1 }, {}, { upsert = true })" },
    { "1 of ctx.new_id", "call(ctx.new_id, { prefix = 'a' })" },
    { "2 of ctx.cancel", "call(ctx.cancel, 1, { all = true })" },
    { "2 of ctx.exceed_limit", "call(ctx.exceed_limit, 1, { rows = true })" },
    { "4 of expire", "call(expire, s, 't', nil, { deep = true })" },
    { "3 of expires", "call(expires, s, 't', { deep = true })" },
    { "2 of copy", "call(copy, s.t, { deep = false })" },
    { "2 of moonclave.on_rollback", "call(moonclave.on_rollback, print, s.t)" },
    { "3 of range", "call(range, s.t, nil, true)" },
    { "3 of count", "call(count, s.t, {}, { limit = 1 })" },
    { "3 of json.encode", "call(json.encode, 1, nil, { indent = true })" },
    { "2 of json.decode", "call(json.decode, '1', { null = false })" },
    { "2 of base64.encode", "call(require 'moonclave.base64'.encode, '', { url = true })" },
    { "2 of base64.decode", "call(require 'moonclave.base64'.decode, '', { url = true })" },
    { "2 of sha256.hex", "call(sha256.hex, '', { key = 'k' })" },
    { "3 of os.date", "call(os.date, '%F', 0, { zone = 'CET' })" },
    { "2 of os.time", "call(os.time, os.date('*t', 0), { zone = 'CET' })" },
    { "ignores `isdst`", "os.time { year = 2027, month = 7, day = 1, isdst = true }" },
    { "`reverse = null`", "range(s.t, { reverse = null })" },
    { "count ignores __pairs", "count(setmetatable({}, { __pairs = next }))" },
    { "at ignores __pairs", "at(setmetatable({}, { __pairs = next }), 1)" },
    { "rank ignores __pairs", "rank(setmetatable({}, { __pairs = next }), 1)" },
  } do
    it("names the line, and changes no outcome, for: " .. row[2], function()
      local text = warnings_of(row[2])
      assert.matches("^fsm.lua:3: [^\n]*%[%l+%]\n$", text)
      assert.matches(row[1], text, 1, true)
    end)
  end

  for _, body in ipairs {
    "ctx.at(ctx.time + 1000, 'run') ctx.at(2 ^ 53 - 1, 'run') ctx.at(1e15, 'run')",
    "call(ctx.sql.delete, 't', { id = 1 }, nil, nil) call(range, s.t, nil, false)",
    "sha256.hex(('a b'):gsub(' ', '')) json.decode(('1 '):gsub(' ', ''))",
    "ctx.sql.put('t', assert({ id = 2 }, { code = 'gone' })) copy(assert(s.t, 'gone'))",
    "call(ctx.sql.put, 't', { id = 2 }, true) call(json.encode, 1, {}) ctx:new_id()",
    "for k, v in pairs(s.t) do call(json.encode, v, k, s.t) end",
    "os.time { year = 2027, month = 7, day = 1, yday = 182, isdst = true }",
    "os.time { year = 2027, month = 7, day = 1, isdst = false }",
    "range(s.t, { reverse = true }) count(s.t) count(moonclave.object {})",
  } do
    it("is not given for: " .. body, function() assert.equal("", warnings_of(body)) end)
  end

  it("is one finding of check, also if the source shows the argument", function()
    local hidden = "call(ctx.sql.put, 't', { id = 2 }, { id = 3 })"
    assert.same({ "fsm.lua:3 argument" }, check(APP:format(hidden)))
    local visible = "ctx.sql.put('t', { id = 2 },\n{ id = 3 })"
    assert.same({ "fsm.lua:4 argument" }, check(APP:format(visible)))
  end)

  it(
    "finds a column's option in the type of an argument, unless the columns are reused",
    function()
      local source = [[local owner = { type = "integer?", references = "users" }
      return { commands = { run = function() end }, init = function() return {} end,
        declare = { run = { arguments = { type = "string?", fill = "string?", owner = %s } } } }]]
      assert.same({}, check(source:format "owner"))
      local inline = '{ type = "integer?", references = "users" }'
      assert.same({ "fsm.lua:3 option" }, check(source:format(inline)))
    end
  )
end)

describe("the clock of moonclave check", function()
  -- After a long pause, the timers cause a finding about a shared table.
  local APP = [[
    local fsm = require "moonclave.fsm" { version = 1 }
    fsm.sql.tables.t = { key = { "id" }, columns = { id = "integer" } }
    function fsm.init() return { a = {} } end
    function fsm.commands.tick(state, _, ctx)
      if ctx.timer then
        %s
        if ctx.time - state.began > 3600000 then state.b = state.a return end
        ctx.at(ctx.%s + 1000, "tick", {})
      elseif not state.began then
        state.began = ctx.time
        for _ = 1, 20 do ctx.after(1000, "tick", {}) end
      end
    end
    return fsm]]

  local function output(base, code)
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP:format(code or "", base))
    return (select(2, shell.run("'%s' check '%s' --entries 110", shell.program, folder.path)))
  end

  it("skips a day, unless timers would run for every second of it", function()
    assert.matches("%[shared%]", output "time")
    local text = output "due"
    assert.matches("110 entries applied alike", text)
    assert.not_matches("%[shared%]", text)
  end)

  it("skips no day either if those timers read rows", function()
    local text = output("due", 'ctx.sql.get("t", { id = 1 })')
    assert.matches("110 entries applied alike", text)
    assert.not_matches("%[shared%]", text)
  end)
end)

describe("moonclave check, for notes with the same cause and the same fix,", function()
  local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
for _, name in ipairs { "t", "u" } do
  fsm.sql.tables[name] = { key = { "id" }, columns = { id = "integer" } }
end
fsm.sql.queries.other = "SELECT * FROM u"
for i = 1, 76 do
  local name = ("c%%02d"):format(i)
  fsm.commands[name], fsm.declare[name] = function() end, { access = "public" }
end
%s
return fsm]]

  local function run(flags)
    local lines = {}
    for i = 1, 4 do
      lines[#lines + 1] = ('fsm.sql.queries.q%d = "SELECT * FROM t"'):format(i)
      lines[#lines + 1] = ('function fsm.commands.t%d(_, _, ctx) ctx.after(1, "t%d") end'):format(
        i,
        i
      )
    end
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", FSM:format(table.concat(lines, "\n")))
    local code, text =
      shell.run("cd '%s' && '%s' check . --entries 0 %s", folder.path, shell.program, flags)
    assert.equal(0, code, text)
    return text
  end

  it("prints one note with a count", function()
    local text = run ""
    assert.equal(4, select(2, text:gsub(": note: ", "")), text)
    assert.matches("`c01`[^\n]* 75 more: c02, c03, [^\n]*%-%-json[^\n]*%[undeclared%]", text)
    assert.matches("`t1`[^\n]* 3 more: t2 %(fsm.lua:13%), t3 [^\n]*%[access%]", text)
    assert.matches("queries.q1: [^\n]* 3 more: q2 %(fsm.lua:12%), q3 [^\n]*%[scan%]", text)
    assert.matches("queries.other: it reads all of u", text)
  end)

  it(
    "still lists each note with --json",
    function() assert.equal(76 + 4 + 4 + 1, #json.decode(run "--json").findings) end
  )
end)
