-- How the REPL joins the lines of a pipe into inputs.
local lines = require "moonclave.cli.repl.lines"
local reader = require "moonclave.cli.repl.reader"
local shell = require "support.shell"

-- Returns the inputs of a text, and how often the reader was asked whether one is finished.
local function split(text)
  local inputs, checks, finished = {}, 0, reader.finished
  function reader.finished(...)
    checks = checks + 1
    return finished(...)
  end
  for input in lines.inputs(lines.of_text(text)) do
    inputs[#inputs + 1] = input.text
  end
  reader.finished = finished
  return inputs, checks
end

local function bytecode(text) return string.dump(assert(load(text)), true) end

describe("the lines of a pipe", function()
  -- Each row has the beginning of an input, a part that is repeated, and the end.
  for name, row in pairs {
    ["a table"] = { "put{ value = {", "{ id = 1, name = 'a' },", "} }" },
    ["a transaction"] = { "transaction 'why (not'", "if state.a then state.a = 1 end", "end" },
    ["a function"] = { "function f()", "repeat for _ in x do t[u[1]] = -1 end until y", "end" },
    ["strings with brackets"] = { "f(", [["({\"", '\\', 'if\'', "do",]], "1)" },
    ["comments with brackets"] = { "f(", "1, -- ( '\n--[=[ ]] {\n]=] ---[[ do", "1) -- (" },
    ["a long string"] = { "x = [==[", "]] ) end ' {", "]==]" },
    ["names that contain keywords"] = { "do", "_if, do_, endless = 1, 2, 3", "end" },
    ["a SELECT"] = { "SELECT * FROM t WHERE id IN (", "1, -- it's (", "2);" },
    ["a SELECT that ends with a comment"] = { "SELECT 1; /*", "why", "*/" },
  } do
    it("form one input for " .. name .. ", which is compiled only a few times", function()
      local input = row[1] .. "\n" .. (row[2] .. "\n"):rep(500) .. row[3]
      local inputs, checks = split(input .. "\nnext()\n")
      assert.same({ input, "next()" }, inputs)
      assert.is_true(checks < 25, checks)
    end)
  end

  it("end exactly where the statements do, in the REPL's own source", function()
    for _, name in ipairs { "lines", "reader", "sql", "session", "functions/tools" } do
      local text = shell.read(("lua/moonclave/cli/repl/%s.lua"):format(name))
      local inputs = split(text)
      for i, input in ipairs(inputs) do
        assert(load(input))
        assert.not_matches("\n%a", (input:gsub("\nend", "")))
        inputs[i] = ";" .. input
      end
      assert.equal(bytecode(text), bytecode(table.concat(inputs, "\n")))
    end
  end)

  it("stay together if Lua continues a complete statement in the next line", function()
    for _, input in ipairs {
      "total = 100\n  - 20",
      "total = 100 -- a note\n\n--[==[ ]] a\nlong note ]==] * 2",
      'put\n{ key = "a" }',
      "a, b\n= f\n(1)\n.field\n:method()\n[1]",
      "x = a\nand b\nor c",
      "local x\n<const>\n= f\n'text'",
      'x = "a\\z\n  b\\\nc"',
    } do
      assert.same({ input, "next()" }, (split(input .. "\nnext()\n")))
    end
  end)

  it("are apart if the next line cannot continue the statement", function()
    for _, pair in ipairs {
      { "f()", "#t" },
      { "f();", "(g)()" },
      { "f()", ";(g)()" },
      { "x = 1", "{ 2 }" },
      { "f()", "::again::" },
      { "f()", "android()" },
      { "f()", ".exit" },
      { "f()", "/* a report */ SELECT 1;" },
      { "\\x", '"text"' },
    } do
      assert.same(pair, (split(table.concat(pair, "\n"))))
    end
  end)

  it("are rejected if they continue a statement that was returned during a pause", function()
    local arrivals = { "total = 100", false, false, "- 20" }
    local next_input = lines.inputs { read = function() return table.remove(arrivals, 1) end }
    assert.equal("total = 100", next_input().text)
    assert.matches("^line 2 continues a statement", select(2, pcall(next_input)).message)
  end)

  it(
    "end a short input at its syntax error, and an unfinished one at the end",
    function() assert.same({ "f{\n= 1", "g(" }, (split "f{\n= 1\ng(\n")) end
  )
end)
