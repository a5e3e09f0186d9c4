-- Small scripts on a real Redis 7.0 and on examples/redis: the bytes of the replies must be the
-- same, except for the order of the members of JSON objects.
local cluster = require "support.cluster"
local corpus = require "system.redis.scripts_support"
local pair_support = require "system.redis.pair_support"

-- `show` turns the results of an expression into strings, which differ whenever the values do.
local SHOW =
  [[local function show(...) local all = {} for i = 1, select("#", ...) do local v = select(i, ...)
  local text = type(v) == "number" and string.format("%.17g", v) or type(v) == "table" and cjson.encode(v)
  all[i] = type(v) .. " " .. (text or type(v) == "function" and "" or tostring(v)) end return all end ]]

-- An indented line continues the line before it.
local function each_line(text, make)
  local commands = {}
  for line in text:gsub("\n  ", " "):gmatch "[^\n]+" do
    commands[#commands + 1] = make(line)
  end
  return commands
end

local function eval(script) return { "EVAL", script, 0 } end

local function compare(commands)
  local pair <close> = pair_support.start()
  local differences = {}
  for _, protocol in ipairs { 2, 3 } do
    local fresh =
      { { "HELLO", protocol }, { "FLUSHALL" }, { "SCRIPT", "FLUSH" }, { "FUNCTION", "FLUSH" } }
    for _, command in ipairs(fresh) do
      pair_support.ask(pair, command)
    end
    for _, command in ipairs(commands) do
      local theirs, ours = pair_support.ask(pair, command)
      if pair_support.with_sorted_json(theirs) ~= pair_support.with_sorted_json(ours) then
        local text = table.concat(command, " "):gsub("^.*return all end ", "")
        differences[#differences + 1] = ("RESP%d %s\n  Redis: %q\n  here:  %q"):format(
          protocol,
          text,
          theirs,
          ours
        )
      end
    end
    assert(#differences == 0, "\n" .. table.concat(differences, "\n"):gsub("\\13\\\n", " "))
  end
end

describe("the comparison of replies", function()
  it(
    "sorts the members of JSON objects, and keeps every other byte",
    function()
      assert.equal(
        [[$9 {"a":[2,1,{"x":1.0,"y":"}\",{"}],"b":{}} {"open":1,"a":2]],
        pair_support.with_sorted_json(
          [[$9 {"b":{},"a":[2,1,{"y":"}\",{","x":1.0}]} ]] .. [[{"open":1,"a":2]]
        )
      )
    end
  )
end)

describe("compared with a real Redis, a script", function()
  cluster.it(
    "treats numbers identically in replies, conversions and libraries #extra",
    function()
      local commands = {}
      for number in corpus.numbers:gmatch "%S+" do
        for use in corpus.uses:gmatch "[^\n]+" do
          commands[#commands + 1] = eval(("%s local x = %s %s"):format(SHOW, number, use))
        end
      end
      compare(commands)
    end
  )

  cluster.it("gets the same results from the language and its libraries", function()
    compare(
      each_line(
        corpus.expressions,
        function(line) return eval(SHOW .. "return show(" .. line .. ")") end
      )
    )
  end)

  cluster.it(
    "has the same replies and errors",
    function() compare(each_line(corpus.scripts, eval)) end
  )

  cluster.it("visits and encodes the same keys", function()
    local commands = {}
    for seed = 1, 60 do
      commands[seed] = { "EVAL", corpus.keys, 0, seed }
    end
    compare(commands)
  end)

  cluster.it("is stored, found and rejected in the same way", function()
    compare(each_line(corpus.commands, function(line)
      local command = {}
      for word in
        line:gsub("LIBRARY", "FUNCTION|LOAD|#!lua name=a\\n"):gsub("\\n", "\n"):gmatch "[^|]+"
      do
        command[#command + 1] = word
      end
      return command
    end))
  end)
end)
