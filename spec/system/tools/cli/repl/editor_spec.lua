-- The REPL's line editor alone, in a terminal: keys are sent, and what the editor returns is
-- printed in quotes.
local cluster = require "support.cluster"
local screens = require "support.clients.screen"

local PROGRAM = [[
local editor = require "moonclave.cli.editor"
local history = { "four", "fine", "four", "one", "two words", "for\n  three\nend" }
local line = editor.new({
  prompt = function() return "\27[1m>\27[0m " end,
  finished = function(text) return not text:find "^do" or text:find "end$" ~= nil end,
  complete = function(text, at)
    if text:sub(1, at) == "ab" then return 1, "bc", nil end
    return 0, "", "abc  abd\n"
  end,
  idle = function() return 1 end,
}, history)
for number = 1, math.huge do
  local text, why = line:read()
  io.write(("%d: %q"):format(number, text or why)) -- the editor begins a new line itself
  if why == "end" or why == "ended" then break end
end
]]

-- Runs the test with a function that types text, or keys by tmux's names, and then Enter. That
-- function returns the editor's result.
local function edit(test)
  cluster.run(function()
    local sanitizers = "LD_PRELOAD=" .. (os.getenv "LD_PRELOAD" or "")
    local screen <close> = screens.open(
      { "env", sanitizers, "lua5.4", "-e", PROGRAM },
      { columns = 20, rows = 8 }
    )
    local number = 0
    screen:expect "^>$"
    test(screen, function(...)
      for _, key in ipairs { ... } do
        if key:find "^[CM]%-." or key:find "^%u%u?%l+$" then
          screen:keys(key)
        else
          screen:type(key)
        end
      end
      screen:keys "Enter"
      number = number + 1
      local pattern = ('\n%d: "(.*)"\n>$'):format(number)
      return (screen:expect(pattern):match(pattern):gsub("\n", "")) -- the terminal has wrapped it
    end)
  end)
end

describe("the line editor", function()
  it("moves and deletes by character, word and line, and reinserts deleted text", function()
    edit(function(_, typed)
      assert.equal("xab日", typed("ab日", "C-a", "x"))
      assert.equal("aöc", typed("abc", "Left", "BSpace", "ö"))
      assert.equal("ONE two x", typed("one two three", "M-b", "C-k", "x", "C-a", "M-u"))
      assert.equal("b a", typed("a b", "C-w", "BSpace", "BSpace", "C-y", " a"))
      assert.equal("ab", typed("ba", "C-t"))
      assert.equal("acb!", typed("abc", "Left", "C-t", "!"))
      assert.equal("acb", typed("ab", "Escape", "Left", "C-z", "c"))
      assert.equal("x", typed("gone", "C-u", "x"))
      assert.equal("a\\9b", typed("a", "C-v", "Tab", "b"))
      assert.equal(
        "cb",
        typed("a b", "Home", "M-f", "C-u", "a b", "Home", "M-d", "Delete", "c")
      )
    end)
  end)

  it("does not run pasted lines after Ctrl-V or another unfinished key", function()
    edit(function(_, typed)
      for _, key in ipairs { "\22", "\27", "\27O", "\27[" } do
        assert.equal("a\\b", typed(key .. "\27[200~a\nb\27[201~"))
      end
    end)
  end)

  it("ignores the whole of a mouse report or of a terminal's reply", function()
    edit(function(_, typed) assert.equal("ab", typed "a\27[<0;9;9M\27[?1;2c\27[97:65;2ub") end)
  end)

  it("shows a C1 control character, which the terminal would obey, as its code", function()
    edit(function(screen)
      screen:type "a\u{9b}2Jb"
      screen:expect "^> a\\u{9b}2Jb$"
    end)
  end)

  it("browses and searches the history, and returns to the unfinished input", function()
    edit(function(_, typed)
      assert.equal("draft!", typed("draft", "Up", "C-p", "Down", "C-n", "C-n", "!"))
      assert.equal("one", typed("C-r", "o", "C-r", "C-r"))
      assert.equal("two words", typed("C-r", "o", "C-r", "C-r", "C-s"))
      assert.equal("mine", typed("mine", "C-r", "one", "C-g"))
    end)
  end)

  it("browses only the inputs that begin with the text before the cursor", function()
    edit(function(_, typed)
      assert.equal("one", typed("o", "Up", "Up"))
      assert.equal("one", typed("ox", "Left", "Up"))
      assert.equal("four", typed("f", "Up", "Up", "Up", "Up"))
      assert.equal("fine", typed("f", "Up", "Up", "Up", "Up", "Up", "Up"))
      assert.equal("t!", typed("t", "Up", "Down", "!"))
      assert.equal("new", typed("new", "Up"))
      assert.equal("two words", typed("o", "Up", "C-u", "t", "Up"))
      assert.equal("two words", typed("Up", "Up", "Up", "Up"))
    end)
  end)

  it("completes a word, and lists the candidates below the input", function()
    edit(function(screen, typed)
      screen:keys "Tab"
      screen:expect "^>\nabc  abd\n>$"
      assert.equal("abc", typed("ab", "Tab"))
    end)
  end)

  it("cancels the input if Ctrl-C comes in the middle of a paste", function()
    edit(function(screen)
      screen:type "a\27[200~b"
      screen:expect "^> a"
      screen:keys "C-c"
      screen:expect '1: "cancelled"\n>$'
    end)
  end)

  it("shows input that is wider or taller than the screen", function()
    edit(function(screen, typed)
      assert.equal(("x"):rep(17) .. "yz", typed(("x"):rep(17), "y", "z"))
      screen:type(("日"):rep(12))
      screen:expect("\n> " .. ("日"):rep(9) .. "\n" .. ("日"):rep(3) .. "$")
      screen:keys "C-u"
      screen:type "do\n1\n2\n3\n4\n5\n6\n7\n8"
      screen:expect "^1\n2\n3\n4\n5\n6\n7\n8$"
      for _ = 1, 8 do
        screen:keys "Up"
      end
      screen:expect "^> do\n1\n2\n3\n4\n5\n6\n7$"
      screen:keys "C-c"
      screen:expect '2: "cancelled"\n>$'
      screen:keys "C-d"
      assert.equal(0, screen:ended())
      screen:expect '\n> 3: "end"'
    end)
  end)
end)
