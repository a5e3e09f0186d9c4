-- The findings of `moonclave check` about shared tables, and about lengths of tables with holes.
local fsm = require "moonclave.fsmcore"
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

describe("the clock of moonclave check", function()
  -- After a long pause, the timers cause a finding about a shared table.
  local APP = [[
    local fsm = require "moonclave.fsm" { version = 1 }
    function fsm.init() return {} end
    function fsm.commands.tick(state, _, ctx)
      if ctx.timer then
        if ctx.time - state.began > 3600000 then local t = {} state.a = t state.b = t return end
        ctx.at(ctx.%s + 1000, "tick", {})
      elseif not state.began then
        state.began = ctx.time
        for _ = 1, 20 do ctx.after(1000, "tick", {}) end
      end
    end
    return fsm]]

  local function output(base)
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP:format(base))
    return (select(2, shell.run("'%s' check '%s' --entries 110", shell.program, folder.path)))
  end

  it("skips a day, unless timers would run for every second of it", function()
    assert.matches("%[shared%]", output "time")
    local text = output "due"
    assert.matches("110 entries applied alike", text)
    assert.not_matches("%[shared%]", text)
  end)
end)
