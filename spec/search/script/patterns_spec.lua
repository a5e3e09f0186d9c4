-- Random patterns and subjects. api.lua and both levels of fsm.lua must give the results and errors
-- of the Lua that runs this spec, and the steps of level 6 must grow linearly with the subject.
local api = require "support.units.api"
local depth = require "support.depth"
local fsm = require "native.machine"

local random = math.random

-- This code runs in all four places. It returns a function that describes the outcome of one call.
local OUTCOME = [[
local function joined(...)
  local parts = table.pack(...)
  for i = 1, parts.n do parts[i] = ("%q"):format(parts[i]) end
  return table.concat(parts, " ")
end
local calls = {
  find = function(s, p, n) return s:find(p, n) end,
  plain = function(s, p, n) return s:find(p, n, true) end,
  match = function(s, p, n) return s:match(p, n) end,
  gsub = function(s, p) return s:gsub(p, "<%1>") end,
  gsub_some = function(s, p, n) return s:gsub(p, "%2%0", n) end,
  gsub_table = function(s, p) return s:gsub(p, { a = 1, b = false, ab = {}, "first" }) end,
  gsub_function = function(s, p) return s:gsub(p, joined) end,
  gmatch = function(s, p, n)
    local found = {}
    for a, b in s:gmatch(p, n) do found[#found + 1] = joined(a, b) end
    return table.concat(found, ",")
  end,
}
return function(name, s, p, n)
  local results = table.pack(pcall(calls[name], s, p, n))
  if not results[1] then return results[2]:sub((results[2]:find(" ", 1, true))) end
  return joined(table.unpack(results, 2, results.n))
end]]

local FSM = [[local outcome = require "outcome"
return { commands = {
  call = function(_, c) return outcome(table.unpack(c)) end,
  search = function(_, c)
    if c.name == "gmatch" then for _ in c.s:gmatch(c.p) do end else c.s:gsub(c.p, "") end
  end,
} }]]

local API = [[local outcome = require "outcome"
return { routes = { ["POST /"] = function(request)
  return 200, { outcome(string.unpack("s1s2s2i1", request.body)) }
end } }]]

local function new_machine(level)
  local machine = fsm.new({ command_steps_max = 200000000 }, level)
  assert.equal("ok", machine:load(fsm.bundle { ["fsm.lua"] = FSM, ["outcome.lua"] = OUTCOME }))
  machine:steps()
  return machine
end

-- Returns the reply and the steps of a command.
local function run(machine, name, arguments)
  local code, reply = machine:apply({ index = 2 }, name, arguments)
  if code ~= "ok" then error(reply.message) end
  return reply, machine:steps()
end

local function words(text)
  local list = {}
  for word in text:gmatch "%S+" do
    list[#list + 1] = word
  end
  return list
end

local function pick(list) return list[random(#list)] end

-- There are few letters, so that the runs of different repetitions overlap.
local LETTERS = { "a", "a", "a", "b", "b", "c", " ", " ", "(", ")", "1", "\0", "\255" }
local CLASSES = words "a a b b c . . %a %s %S %w [ab] [^a] [^b] [b-c] [%sa] %z %("
local QUANTIFIERS = { "", "", "*", "*", "+", "-", "-", "?" }
local REGULAR = words "() %f[a] %f[^%s]"
local IRREGULAR = words "%1 %1 %1 %2 %b() %bab ( ) % [ [^ ] %f %b ^ $ - * %0"
local NAMES = words "find find plain match match gsub gsub_some gsub_table gsub_function gmatch"

-- A regular pattern is well formed, and has neither %b nor a back-reference.
local function random_pattern(is_regular)
  local items = {}
  for i = 1, random(1, 6) do
    items[i] = random(12) == 1 and pick(REGULAR) or pick(CLASSES) .. pick(QUANTIFIERS)
  end
  for _ = 1, random(0, 2) do
    local first = random(#items)
    local last = random(first, #items)
    items[first] = "(" .. items[first]
    items[last] = items[last] .. ")"
  end
  if not is_regular then table.insert(items, random(#items + 1), pick(IRREGULAR)) end
  return (random(5) == 1 and "^" or "") .. table.concat(items) .. (random(3) == 1 and "$" or "")
end

local function random_text(runs, run_max)
  local parts = {}
  for i = 1, runs do
    parts[i] = pick(LETTERS):rep(random(run_max))
  end
  return table.concat(parts)
end

describe("a pattern", function()
  it("gives Lua's results and errors everywhere, and is never dearer at level 6", function()
    local stock, old, new = load(OUTCOME, "=outcome")(), new_machine(5), new_machine(6)
    local node = api.new { ["api.lua"] = API, ["outcome.lua"] = OUTCOME }
    finally(function() node:close() end)

    local cheaper = 0
    depth.each_seed(depth(10, 1000), function(seed)
      math.randomseed(seed)
      for _ = 1, 1000 do
        local name, subject = pick(NAMES), random_text(random(0, 8), 4)
        local pattern = name == "plain" and random_text(2, 2) or random_pattern(random(3) > 1)
        local call = { name, subject, pattern, random(3) == 1 and random(-9, 9) or 1 }
        local expected = stock(table.unpack(call))
        local at_5, steps_5 = run(old, "call", call)
        local at_6, steps_6 = run(new, "call", call)
        local in_api = node:answer("POST /", ("s1s2s2i1"):pack(table.unpack(call))).value[1]
        node.answers = {}

        if at_5 ~= expected or at_6 ~= expected or in_api ~= expected or steps_6 > steps_5 then
          local text = "%s(%q, %q, %d)"
          assert.same({ expected, expected, expected, true }, {
            at_5,
            at_6,
            in_api,
            steps_6 <= steps_5,
          }, text:format(table.unpack(call)))
        end
        if steps_6 < steps_5 then cheaper = cheaper + 1 end
      end
    end)
    assert.is_true(cheaper > 100)
  end)
end)

describe("the steps of a pattern at level 6", function()
  local machine = new_machine(6)

  -- subject(n) returns a text whose length is in proportion to n. Quadratic growth would take 64
  -- times the steps. The constant covers the tick of the instructions, and a long pattern.
  local function assert_linear(pattern, subject, n)
    for _, name in ipairs { "gsub", "gmatch" } do
      local _, few = run(machine, "search", { name = name, s = subject(n), p = pattern })
      local _, many = run(machine, "search", { name = name, s = subject(8 * n), p = pattern })
      if many > 11 * few + 4000 then
        error(("%s(%q, %q): %d steps, then %d"):format(name, subject(2), pattern, few, many))
      end
    end
  end

  local function around(before, piece, after)
    return function(n) return before .. piece:rep(n) .. after end
  end

  for title, row in pairs {
    ["the usual trim"] = { "^%s*(.-)%s*$", around("x", " ", "x") },
    ["a trim that needs a letter"] = { "^%s*(.-)%s*x$", around("", " ", "") },
    ["a trim at the end"] = { "%s+$", around("x", " ", "x") },
    ["an unanchored greedy repetition"] = { "(%w+)=(%w+)", around("", "a", "") },
    ["an unanchored lazy repetition"] = { "<(.-)>", around("", "<", "") },
    ["several repetitions of one class"] = { "a*a-a+a*b", around("", "a", "") },
    ["repetitions with separators"] = { "(.*)/(.*)/(.*)%.lua", around("", "a/", "") },
    ["a last piece without its end"] = { "([^\n]*)\n", around("a\nb\n", "c", "") },
    ["many pieces that match"] = { "%s*(.-)%s*,", around("", "a  b ,", "") },
    ["many pieces that do not match"] = { "%s*,.-;", around("", "   ,", "") },
    ["pieces that grow"] = {
      "%s*(%S-)%s*,",
      function(n) return ((" "):rep(n // 4) .. "a b,"):rep(4) end,
    },
  } do
    it("grow linearly for " .. title, function() assert_linear(row[1], row[2], 1000) end)
  end

  it("grow linearly for random patterns on repetitive subjects", function()
    depth.each_seed(depth(3, 200), function(seed)
      math.randomseed(seed)
      for _ = 1, 100 do
        local parts = {}
        for i = 1, 2 * random(1, 3) + 1 do
          parts[i] = random_text(i % 2 == 0 and random(1, 3) or random(0, 2), 2)
        end
        assert_linear(random_pattern(true), function(n)
          local texts = {}
          for i, part in ipairs(parts) do
            texts[i] = part:rep(i % 2 == 0 and n or 1)
          end
          return table.concat(texts)
        end, 100)
      end
    end)
  end)
end)
