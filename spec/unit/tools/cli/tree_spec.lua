-- The trees on which the rules of `moonclave check` follow branches and values.
local analyser = require "moonclave.cli.check.analyser"
local fields = require "moonclave.kit.sim.fields"
local tree = require "moonclave.kit.source.tree"

describe("the tree of a Lua file", function()
  it("has the names of every kind of statement and expression", function()
    local file = tree.parse(
      "fsm.lua",
      [[local x = a; x, b[c] = -d, { e, [f] = g, named = (h(i)) }
      if j then k() elseif l then goto last else m:call(n) end ::last::
      while o do break end repeat local y = p until y + q
      for _ in r do do s() end end function t.u() return v end
      local function z() w {} end]]
    )
    local globals = {}
    for _, node in ipairs(file.nodes) do
      if node.kind == "name" and not node.variable then table.insert(globals, node.name) end
    end
    table.sort(globals)
    assert.equal("abcdefghijklmnopqrstvw", table.concat(globals))
  end)

  it("follows a local to its value only if nothing else is assigned to it", function()
    local file = tree.parse("fsm.lua", "local a, b = 1, 2 local c = a b = 3 return c, b")
    local values = file.root.body[4].values
    assert.equal("1", tree.value_of(values[1]).value)
    assert.equal(values[2], tree.value_of(values[2]))
  end)

  it("is linked quickly although each field is defined by the previous one twice", function()
    local lines = { "local t = {} t.a0 = t" }
    for i = 1, 60 do
      lines[i + 1] = ("t.a%d = t.a%d.a%d"):format(i, i - 1, i - 1)
    end
    local text = table.concat(lines, "\n") .. " return t.a60"
    local program = require "moonclave.kit.source.program".of { ["fsm.lua"] = text }
    local body = program.roots["fsm.lua"].body
    assert.equal(body[1].values[1], program:resolve(body[#body].values[1]))
  end)

  it("gives a string the value that Lua gives it", function()
    for _, literal in ipairs { '"p\\z\n ay"', [['\112\x61\u{79}\'']], '"a\\\nb\\\\"' } do
      local file = tree.parse("fsm.lua", "return " .. literal)
      assert.equal(load("return " .. literal)(), file.root.body[1].values[1].value)
    end
  end)

  it("ends a comment and a line at a carriage return, as Lua does", function()
    local file = tree.parse("fsm.lua", "-- a\rdo\r\n-- b\r\nend\rreturn 1")
    assert.equal(5, file.root.body[2].line)
  end)

  it("tells globals from locals, and code from strings and comments", function()
    local file = tree.parse(
      "fsm.lua",
      [==[
      local a <const>, b = 1, [[
        x = 1]]
      function f(a, ...) local function g() return a, h end c.d["e"], b = g() end
      --[=[ y = 1 ]=] z = 0x1p-4 .. '\'w\''
      for i, v in next, {} do i = v end repeat local r until r
      goto l ::l::]==]
    )
    local globals, assigned = {}, {}
    for _, node in ipairs(file.nodes) do
      if tree.global_of(node) then table.insert(globals, node.name .. node.line) end
      if node.new_value then table.insert(assigned, (node.name or node.key) .. node.line) end
    end
    assert.same({ "f3", "h3", "c3", "z4", "next5" }, globals)
    assert.same({ "f3", "e3", "b3", "z4", "i5" }, assigned)
  end)
end)

describe("the linked program", function()
  it("has the calls of an app that is larger than the cache of trees", function()
    local function large(code) return ("%s -- %s"):format(code, ("x"):rep(600000)) end
    local files = {
      ["fsm.lua"] = large "require 'a' require 'b' return function() return os.time() end",
      ["a.lua"] = large "return 1",
      ["b.lua"] = large "return 2",
    }
    assert.matches("use ctx.time", analyser.apply({ files = files }, "globals")[1].text)
  end)

  it("lets a rule follow a value that is computed from each earlier one twice", function()
    local text = "return function(h) %s cluster.command('a', { h = h + os.time() }) end"
    local files = { ["api.lua"] = text:format(("local h = h ~ h >> 3 "):rep(60)) }
    assert.matches("may_differ", analyser.apply({ files = files }, "retries")[1].text)
  end)

  it("knows that a function runs while its file loads, however it is called", function()
    local function count(code)
      local text = "local t = {} " .. code:gsub("F", "function() t.x = 1 end")
      return #analyser.apply({ files = { ["fsm.lua"] = text } }, "variables")
    end
    for _, code in ipairs { "local a = (F)()", "pcall(F)", "local f = F pcall(f)" } do
      assert.equal(0, count(code), code)
      assert.equal(1, count("return function() " .. code .. " end"), code)
    end
    assert.equal(1, count "return pcall(print, F)")
  end)

  it("gives made-up calls a user if a file that api.lua shares reads ctx.user", function()
    local files = {
      ["fsm.lua"] = "return { commands = require 'lib' }",
      ["api.lua"] = "require 'lib' return { authenticate = function(r) return r.user end }",
      ["lib.lua"] = "return { pay = function(_, _, ctx) return ctx.user.id end }",
    }
    assert.is_function(fields.users(files, {}))
  end)
end)
