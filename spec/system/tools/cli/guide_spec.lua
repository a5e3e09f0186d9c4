-- The guide in a terminal, in the REPL, as manual pages and at /docs.
local cluster = require "support.cluster"
local expect = require "support.expect"
local reader = require "support.clients.reader"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local GUIDE = "src/guide/"

local function help(words, columns)
  return shell.must("COLUMNS=%d '%s' help %s", columns or 100, shell.program, words)
end

local function has(text, part) assert.matches(part, text, 1, true) end

local function sorted(text, pattern)
  local list = {}
  for match in text:gmatch(pattern) do
    list[#list + 1] = match
  end
  table.sort(list)
  return list
end

local TOPICS = sorted(shell.must("ls %s[a-z]*.md", GUIDE), "([%l-]+)%.md")

describe("moonclave help", function()
  it(
    "lists and completes every topic, and shows it within the terminal's width #extra",
    function()
      local names, list, completion =
        help "--topics", help "guide", help "--completion bash":match "'help 1'[^\n]*"
      assert.same(TOPICS, sorted(names, "([%l-]+)\n"))
      for name in names:gmatch "%S+" do
        has(list, "\n  " .. name .. "  ")
        has(completion, " " .. name)
        local text = help(name, 72)
        assert.equal(
          shell.read(reader.path(name:match "[%l-]+$")):match "[^\n]*",
          text:match "[^\n]*"
        )
        for line in text:gmatch "[^\n]+" do
          -- code, or one long word
          assert(utf8.len(line) <= 72 or line:find "^    " or not line:find "%S %S", line)
        end
      end
    end
  )

  it(
    "prefers a command to a topic of the same name, and refers to the topic",
    function()
      assert.matches("^usage: moonclave backup.*moonclave help guide/backups", help "backup")
    end
  )

  it("finds the section for a word, and names sections that it can show #extra", function()
    local text = help "503"
    assert.matches(
      "^## Errors by HTTP status\n.*\n503 +`unavailable` +no +There is no leader",
      text
    )
    assert.is_nil(text:find "too_large")
    assert.matches("^## Errors by HTTP status\n.*too_large", help(text:match " help (%S+)\n"))
    assert.matches("^# Back up and restore\n", help "how do I back up")
    has(help "expire", "expire(table, key, time)")
    has(
      expect.exit(2, shell.run("'%s' help tutorail", shell.program)),
      "did you mean tutorial?"
    )
    has(expect.exit(2, shell.run("'%s' help http/nothing", shell.program)), "http/errors, ")
    for _, words in ipairs { "'%[('", "http/nothing", "guide/../README", "''", "--man 503" } do
      has(
        expect.exit(2, shell.run("'%s' help %s", shell.program, words)),
        "there is no command or topic"
      )
    end
  end)

  it("shows a page whose title has the word with all rows of its tables", function()
    local whole = expect.exit(0, shell.moonclave { "help", "guide/upgrades" })
    local found = expect.exit(0, shell.moonclave { "help", "upgrading" })
    assert.equal(whole, found:sub(1, #whole))
  end)

  it("finds words of the guide, of the annotations and of the commands #extra", function()
    for words, wanted in pairs {
      cookie = "cookie",
      cors = "cors",
      profile = "--profile",
      export = "JSON lines",
      ["flow:command"] = "flow:command(name",
      ["crypto.sha1"] = "crypto.sha1(text)",
      verifier = "jwt.verifier(options)",
      ["no-open"] = "help dev\n",
      kill = "and kill a node",
    } do
      has(help(words), wanted)
    end
  end)

  it("makes a manual page of each topic", function()
    has(help "--man lua-api", ".SS\nexpire\n.RS\n.EX\nexpire(table, key, time)\n.EE")
    for _, name in ipairs(shell.has "mandoc" and TOPICS or {}) do
      assert.equal(
        "",
        help("--man guide/" .. name .. " | mandoc -T lint -W warning | sed '/missing date/d'")
      )
    end
  end)
end)

describe("a node", function()
  -- Returns the text and structure of a page, without attributes, links and the space between tags.
  local function skeleton(html)
    return (
      html
        :gsub("<small>.-</small>", "")
        :gsub("(<%w+) [^>]*", "%1")
        :gsub("</?[abp]>", "")
        :gsub("</?t[hb]%l+>", "")
        :gsub("%s+", " ")
        :gsub(" ?(%b<>) ?", "%1")
        :gsub(" $", "")
    )
  end

  cluster.it("serves the guide as cmark-gfm reads it, and no link is dead", function()
    local c <close> = cluster.started { nodes = 1 }
    local pages = setmetatable({}, {
      __index = function(pages, name)
        local path = name:find "^/" and name or "/docs/" .. name:gsub("^%./", "")
        local answer = c:http("n1", "GET", (path:gsub("^/docs/%.%./", "/")))
        assert.equal(200, answer.status, name)
        has(answer.headers["content-security-policy"], "default-src 'none'")
        pages[name] = answer.body
        return answer.body
      end,
    })
    for _, name in ipairs(TOPICS) do
      local ours = skeleton(pages[name]:match "<main.->(.*)</main>")
      local theirs =
        skeleton(shell.must("cmark-gfm -e table -e strikethrough %s", reader.path(name)))
      for at = 1, #theirs + 1, 200 do
        assert.equal(theirs:sub(at, at + 199), ours:sub(at, at + 199), name)
      end
    end
    for _, name in ipairs { "", table.unpack(TOPICS) } do
      for page, id in pages[name]:gmatch ' href="([^":#]*)#?([^":]*)"' do
        local target = pages[page == "" and name or page]
        assert(
          id == "" or target:find(' id="' .. id .. '"', 1, true),
          ("%s links to %s#%s"):format(name, page, id)
        )
      end
    end
    assert.matches("<strong>Use the modules</strong>.-Locks, leases", pages.http)
    assert.equal(pages.http, pages["/ui/docs/http"])
    assert.equal("docs/", c:http("n1", "GET", "/docs").headers.location)
    for _, path in ipairs {
      "/docs/nothing",
      "/ui/../guide/style.css",
      "/ui/..",
      "/docsx",
      "/ui/" .. ("x"):rep(99),
    } do
      assert.equal(404, c:http("n1", "GET", path).status, path)
    end
    has(
      expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", 'help "after"')),
      "ctx.after(ms, command"
    )
  end)

  cluster.it(
    "needs no token for the guide, and leaves / and /docs to an app that wants them",
    function()
      cluster.in_folder(function(folder)
        shell.must(
          "cd '%s' && mkdir app && umask 077 && echo %s >secret",
          folder,
          secret.make()
        )
        cluster.write_file(folder .. "/app/fsm.lua", "return { commands = {} }")
        cluster.write_file(
          folder .. "/app/api.lua",
          'return { routes = { ["GET /*rest"] = function() return 200, "mine" end } }'
        )
        local c <close> = cluster.new {
          nodes = 1,
          app = folder .. "/app",
          flags = { "--secret-file=" .. folder .. "/secret" },
        }
        c.headers = {
          authorization = "Bearer "
            .. secret.token(folder .. "/secret", "read", "me", 4102444800),
        }
        c:start()
        for _, path in ipairs { "/", "/docs", "/docs/http" } do
          assert.equal("mine", c:http("n1", "GET", path).body)
          assert.equal(401, c:http("n1", "GET", path, nil, { headers = {} }).status)
        end
        has(
          c:http("n1", "GET", "/ui/docs/http", nil, { headers = {} }).body,
          '<h2 id="errors">'
        )
      end)
    end
  )
end)
