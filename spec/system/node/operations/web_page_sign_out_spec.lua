-- After a sign-out or a rejected token, the dashboard keeps nothing of the previous operator.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.notes = { columns = { id = "integer" }, key = { "id" } }
function fsm.init() return { people = { private = { age = 1, note = ("x"):rep(9000) } } } end
function fsm.queries.echo(_, a) return a.text end
return fsm]]

-- All that a script or an operator can find in the current page. The first operator's data always
-- has the word "private".
local TRACES = [[JSON.stringify([
  location.href, history.state, { ...sessionStorage }, { ...localStorage }, document.body.textContent,
  [...document.querySelectorAll("input, textarea")].map(field => field.value),
])]]

describe("the dashboard #extra", function()
  if not browser.exists() then return pending "there is no chromium, or only a snap" end
  local c, page, folder, site

  local function token(name)
    return assert(secret.token(folder .. "/secret", "admin", name, 4102444800))
  end

  setup(function()
    folder = cluster.folder()
    shell.write_files(folder, { secret = secret.make() .. "\n", ["app/fsm.lua"] = APP })
    shell.must("chmod 600 '%s/secret'", folder)
    cluster.run(function()
      local flags = { "--secret-file=" .. folder .. "/secret" }
      c = cluster.new { nodes = 1, app = folder .. "/app", flags = flags }
      c.headers = { authorization = "Bearer " .. token "test" }
      c:start()
      c:leader()
      site = ("http://127.0.0.1:%d/ui/"):format(c.nodes.n1.http_port)
      page = browser.open(c.folder, "about:blank")
    end)
  end)
  teardown(function()
    cluster.run(function()
      page:__close()
      c:close()
    end)
    cluster.remove(folder)
  end)

  local function await_page(name)
    local function is_drawn()
      return (page:eval "node.textContent" or ""):find(name, 1, true), page.errors[1]
    end
    cluster.eventually("the page is that of " .. name, is_drawn, 120000)
  end

  local function sign_in(name)
    page:sees("#login", "needs a token")
    page:type(token(name))
    page:press "Enter"
    await_page(name)
  end

  local function begin(name)
    page:new_tab()
    page:go(site .. "#/sql")
    sign_in(name)
  end

  local function fill(label, text)
    page:reach(label)
    page:eval "document.activeElement.select()"
    page:type(text)
  end

  local function run(word)
    fill("Statement", ("SELECT '%s'"):format(word))
    page:choose "Run"
    page:sees("#rows", word)
  end

  local function is_clean()
    local traces = page:eval(TRACES)
    assert.is_nil(traces:match "%S*%s?private%s?%S*")
  end

  -- Returns the ids of the entries in the tab's history, and the position of the current one.
  local function entries()
    local text, ids = page:call("Page.getNavigationHistory", ""), {}
    for id in text:gmatch '{"id":(%d+),"url"' do
      ids[#ids + 1] = id
    end
    local index = text:match '"currentIndex":(%d+)' -- It may be missing during a navigation.
    return ids, index and index + 1
  end

  -- Goes to an entry, and waits until the page has drawn it for the operator `name`.
  local function visit(position, name)
    page:call("Page.navigateToHistoryEntry", '"entryId":' .. entries()[position])
    cluster.eventually(
      "the entry is current",
      function() return select(2, entries()) == position end
    )
    if page:eval "location.pathname" == "/ui/docs/" then return end
    await_page(name)
  end

  cluster.it(
    "keeps nothing in the history, before or after the place of the sign-out",
    function()
      begin "ann"
      run "private 1"
      run "private 2"
      page:go(site .. '#/state/"people"/"private"')
      page:sees("#items", "age")

      -- The page with those results stays in the back/forward cache.
      page:eval "window.isCached = true"
      page:choose "Guide"
      page:sees("header", "Moonclave guide")
      page:go(site .. "#/events")
      page:sees("#log", "has started")
      fill("Filter events", "private")
      page:choose "SQL"
      run "private 3"
      local _, middle = entries()
      run "private 4"
      page:go(site .. "#/state?prefix=private")
      page:sees("#range", "with this prefix")
      visit(middle, "ann")
      page:sees("#rows", "private 3")

      page:choose "Sign out"
      page:sees("#login", "needs a token")
      is_clean()
      sign_in "bob"
      page.requests = {}
      for position = #entries(), 2, -1 do
        visit(position, "bob")
        if page:eval "location.pathname" == "/ui/" then is_clean() end
      end
      assert.equal("undefined", page:eval "window.isCached")
      assert.not_matches("/v1/sql", table.concat(page.requests, " "))
      assert.same({}, page.errors)
    end
  )

  cluster.it("signs out the other tabs, even one that shows another page meanwhile", function()
    begin "ann"
    run "private"
    page:choose "Guide"
    page:sees("header", "Moonclave guide")
    local away = page.session

    begin "ann"
    page:go(site .. "#/app/query/echo")
    page:sees("#call", "Watch")
    fill("text", "private")
    page:choose "Watch"
    page:sees("#result", "private")
    local watching = page.session

    begin "ann"
    page:choose "Sign out"
    page.session = watching
    page:sees("#login", "needs a token")
    is_clean()
    page.session = away
    page:eval "history.back()"
    page:sees("#login", "needs a token")
    is_clean()
  end)

  cluster.it("forgets everything when the node no longer accepts the token", function()
    begin "eve"
    run "private 1"
    run "private 2"
    local words = { "token", "--revoke=eve", "--addr=" .. c:address "n1" }
    words[#words + 1] = "--secret-file=" .. folder .. "/secret"
    assert.equal(0, (cluster.execute(cluster.program, words)))
    page:sees("#rejection", "revoked")
    is_clean()
    sign_in "bob"
    visit(2, "bob")
    is_clean()
    assert.same({}, page.errors)
  end)

  cluster.it("blanks the page at once, even if the node hangs", function()
    begin "ann"
    run "private"
    c:signal("n1", "sigstop")
    local traces = page:eval("identity.click() || " .. TRACES)
    c:signal("n1", "sigcont")
    assert.not_matches("private", traces)
  end)

  cluster.it("keeps a link through a mistyped token", function()
    page:new_tab()
    page:go(site .. '#/state/"people"/"private"')
    page:sees("#login", "needs a token")
    page:type "wrong"
    page:press "Enter"
    page:sees("#rejection", "token")
    sign_in "bob"
    page:sees("#items", "age")
  end)
end)
