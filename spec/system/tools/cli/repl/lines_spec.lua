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
  for input in lines.inputs(text:gmatch "([^\n]*)\n") do
    inputs[#inputs + 1] = input
  end
  reader.finished = finished
  return inputs, checks
end

-- Splits a text by asking the reader after every line.
local function split_slowly(text)
  local inputs, pending = {}, nil
  for line in text:gmatch "([^\n]*)\n" do
    pending = pending and pending .. "\n" .. line or line
    if reader.finished(pending, true) then
      inputs[#inputs + 1], pending = pending, nil
    end
  end
  inputs[#inputs + 1] = pending
  return inputs
end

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

  it("form the same inputs as a check after every line, for the REPL's own source", function()
    for _, name in ipairs { "lines", "reader", "sql", "session", "functions/tools" } do
      local text = shell.read(("lua/moonclave/cli/repl/%s.lua"):format(name))
      assert.same(split_slowly(text), (split(text)))
    end
  end)

  it(
    "end a short input at its syntax error, and an unfinished one at the end",
    function() assert.same({ "f{\n= 1", "g(" }, (split "f{\n= 1\ng(\n")) end
  )
end)
