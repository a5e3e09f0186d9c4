-- The dashboard with the everyday habits of a browser's user: Back, a reload, a download, a phone
-- and typing mistakes.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
local LONG = ("long_name"):rep(6)
for _, name in ipairs { "notes", "customers", "invoices", "invoice_lines", LONG } do
  fsm.sql.tables[name] = { key = { "n" }, columns = { n = "integer", text = "string?" } }
end
fsm.declare.echo = { arguments = { text = "string?", value = "any?", list = { type = "list?", items = "any" },
  choice = { type = "string?", one_of = { "", "a" } } } }
function flows.define.order(flow, is_declined)
  if is_declined then error { code = "declined" } end
  flow:wait "paid"
end
function flows.define.faulty(flow) flow.typo() end
function fsm.init()
  local state = { items = { other = 0 } }
  for i = 1, 120 do
    state.items[("k&%03d"):format(i)] = i
    flows.start { id = ("a&%03d"):format(i), name = "order" }
  end
  flows.start { id = "<b>b</b>", name = "order", input = true }
  return state
end
function fsm.commands.begin(_, _, ctx)
  for i = 1, 51 do ctx.after(1, LONG, { n = i, url = LONG:rep(3) }) end
end
fsm.commands[LONG] = function() error(LONG:rep(2)) end
function fsm.queries.echo(_, args) return args end
return fsm
]]
local TIMERS = "#/failures/timer%3A" .. ("long_name"):rep(6)

describe("the dashboard #extra", function()
  if not browser.exists() then return pending "there is no chromium, or only a snap" end
  local c, page, folder

  setup(function()
    folder = cluster.folder()
    cluster.write_file(folder .. "/fsm.lua", APP)
    cluster.run(function()
      c = cluster.started { nodes = 1, app = folder .. "/fsm.lua" }
      page = browser.open(c.folder, ("http://127.0.0.1:%d/ui/"):format(c.nodes.n1.http_port))
      page:call(
        "Browser.setDownloadBehavior",
        ('"behavior":"allow","downloadPath":%q'):format(folder)
      )
      page:resize(360, 740)
      page:sees("#health", "1 of 1 voters")
    end)
  end)
  teardown(function()
    cluster.run(function()
      page:__close()
      c:close()
    end)
    cluster.remove(folder)
  end)
  after_each(function() assert.same({}, page.errors) end)

  local function open(address, selector, pattern)
    page:eval(("location.hash = %q"):format(address))
    page:sees(selector, pattern)
  end

  local function reload()
    page:eval "window.isOld = true, location.reload()"
    cluster.eventually(
      "a new page",
      function() return page:eval "window.isOld" == "undefined" end
    )
  end

  local function back() page:eval "history.back()" end

  local function fill(label, text)
    page:reach(label)
    page:eval "document.activeElement.select()"
    page:type(text)
  end

  local function value(selector)
    return page:eval(("document.querySelector(%q).value"):format(selector))
  end

  cluster.it("keeps the page and the filter of State", function()
    open('#/state/"items"', "#range", "^1–50 of 121")
    fill("Keys that begin with", "k&")
    page:press "Enter"
    page:sees("#range", "^1–50 with this prefix")
    page:choose "Next"
    page:sees("#range", "^51–100 with")
    page:press "Enter"
    page:sees("#range", "^101–120 with")

    reload()
    page:sees("#items", "^k&101 .*k&120 120 ?$")
    assert.equal("k&", value "#find input")
    page:choose "Previous"
    page:sees("#range", "^51–100 with")
    open("#/state", "#items", "items table")
    back()
    page:sees("#items", "^k&051 ")
  end)

  cluster.it("keeps the page and the filter of Workflows", function()
    open("#/workflows", "#runs", "^<b>b</b> failed")
    fill("Name of the workflow", "order")
    page:eval 'search.elements.age.value = "order=newest"'
    page:press "Enter"
    page:sees("#runs", "^a&120 ")
    page:choose "Next"
    page:sees("#runs", "^a&070 ")
    page:choose "a&070"
    page:sees("#run", "Back to the list a&070")

    reload()
    page:sees("#run", "Back to the list")
    page:choose "Back to the list"
    page:sees("#runs", "^a&070 ")
    assert.same(
      { "order", "order=newest" },
      { value "#search [name=name]", value "#search select" }
    )
    page:choose "failed"
    page:sees("#listed", "^Page 1, newest first")
    back()
    page:sees("#listed", "^Page 2, newest first")
    page:choose "Previous"
    page:sees("#runs", "^a&120 ")
  end)

  cluster.it("keeps the SQL statement, and leaves it out of the address", function()
    open("#/sql", "#declared", "notes")
    for _, word in ipairs { "first", "second" } do
      fill("Statement", ("SELECT '%s' AS word"):format(word))
      page:choose "Run"
      page:sees("#rows", word)
    end
    fill("Statement", "SELECT unfinished")

    reload()
    page:sees("#declared", "notes")
    assert.same(
      { "SELECT unfinished", "#/sql" },
      { value "#statement", page:eval "location.hash" }
    )
    page:sees("#rows", "second")
    back()
    page:sees("#rows", "first")
    assert.equal("SELECT 'first' AS word", value "#statement")
  end)

  cluster.it("downloads a whole result as `sql --csv` writes it, or nothing", function()
    local numbers =
      "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < %d) "
    open("#/sql", "#declared", "notes")
    fill("Statement", numbers:format(100001) .. "SELECT i FROM s")
    page:choose "Download CSV"
    page:sees("#selected", "^Nothing was downloaded: .*sql %-%-csv")

    -- The page shows only the first 1,000 rows.
    local statement = numbers:format(1001)
      .. [[SELECT i, '=1+1' AS "@f", 'ä,"' t, '' e, NULL z, x'6162' b, 2.0 f, 9223372036854775807 m FROM s]]
    fill("Statement", statement)
    page:choose "Download CSV"
    page:sees("#selected", "^Downloaded .* 1,002 cells got an apostrophe")
    local _, expected =
      shell.moonclave { "sql", "--addr=" .. c:address "n1", "--csv", statement }
    assert.matches([[1001,'=1+1,"ä,""","",,\x6162,2.0,9223372036854775807]], expected, 1, true)
    cluster.eventually(
      "the file is saved",
      function() return cluster.read_file(folder .. "/result.csv") == expected end
    )
    assert.equal(
      400,
      c:http("n1", "POST", "/v1/sql", '{"sql":"SELECT 1","hex_blobs":true}').status
    )
  end)

  cluster.it("links from Failures and from the health report to workflows", function()
    open("#/failures", "#failures", "background work has failed")
    assert.not_matches("No background work", page:eval "failures.innerText")
    page:choose "flows: 1 failed workflow"
    page:sees("#runs", '^<b>b</b> failed {"code":"declined"} ?$')

    c:http("n1", "POST", "/v1/command/flows.start", '{"id":"c","name":"faulty"}')
    open("#/overview", "#health", "suspended.*Show the workflows")
    page:choose "Show the workflows"
    page:sees("#runs", "^c suspended")
  end)

  cluster.it("fits Failures and SQL on a phone, and keeps the page of Failures", function()
    local function assert_fits()
      local excess = "(e => e.scrollWidth - e.clientWidth)(document.documentElement)"
      assert.equal("0", page:eval(excess))
    end
    c:http("n1", "POST", "/v1/command/begin", "{}")
    cluster.eventually(
      "the timers have failed",
      function() return c:http("n1", "GET", "/v1/failures").body:find '"count":51' end
    )
    open("#/sql", "#declared", "notes")
    fill("Statement", "SELECT hex(zeroblob(200)) AS wide")
    page:choose "Run"
    page:sees("#rows", "^0+$")
    assert_fits()
    open("#/failures", "#failed", "timer:long")
    assert_fits()
    open(TIMERS, "#failed", '"n":1,')
    assert_fits()

    page:choose "Next"
    page:sees("#failed", '^[^{]*{"n":51,')
    reload()
    page:sees("#failed", '^[^{]*{"n":51,')
  end)

  cluster.it("says when a form's JSON is broken, and does not send it", function()
    for _, row in ipairs {
      { "list", "1,2" },
      { "Arguments as JSON", "{a}" },
      { "value", '{"a":1' },
    } do
      local label, text = table.unpack(row)
      open("#/app/query/flows.counts", "#call", "^flows.counts")
      open("#/app/query/echo", "#call", "^echo")
      if label:find "JSON" then
        page:choose(label)
        page:press "Tab"
      end
      fill(label, text)
      page:choose "Run"
      page:sees("#outcome", "^Not sent")
      page:sees("#broken", "is not valid JSON")
    end
    fill("value", '"{a"')
    page:press "Enter"
    page:sees("#result", '^{ "value": "{a" }$')
    page:sees("#broken", "^$")
  end)

  cluster.it("sends the empty string from a form", function()
    open("#/app/query/flows.counts", "#call", "^flows.counts")
    open("#/app/query/echo", "#call", "^echo")
    page:eval 'call.querySelector("select").selectedIndex = 1'
    fill("text", '""')
    page:press "Enter"
    page:sees("#outcome", "Done")
    assert.equal('{"choice":"","text":""}', (page:eval "result.innerText":gsub("%s", "")))
  end)
end)
