-- The search in the guide: what it finds, and that a browser finds the same. The browser reaches a
-- node through a proxy that adds a prefix to its paths.
local chromium = require "support.clients.browser"
local cluster = require "support.cluster"
local collections = require "moonclave.base.collections"
local expect = require "support.expect"
local shell = require "support.shell"
local uv = require "luv"

-- The section that must come first, and what readers type to find it.
local WANTED = {
  ["members/replace-a-node"] = {
    "replace a dead node",
    "how to replace a failed server",
  },
  ["members/add-a-node"] = { "add a server" },
  ["members/remove-a-node"] = { "remove peer", "force-leave", "decommission a node" },
  ["members/stop-a-node-for-maintenance"] = { "reboot a node" },
  ["members/change-a-nodes-address"] = { "change ip address" },
  ["failures/recover-after-losing-a-majority"] = {
    "force new cluster",
    "force-new-cluster",
    "peers.json",
    "lost quorum",
    "quorum loss",
    "disaster recovery",
  },
  ["guide/failures"] = { "cluster is down" },
  ["problems/check_machine"] = { "node crashed", "a server is down" },
  ["failures/a-node-does-not-start"] = { "node won't start" },
  ["failures/no-leader-after-a-power-loss"] = { "no leader" },
  ["failures/the-disk-is-too-small"] = { "disk full", "no space left on device" },
  ["failures/the-state-is-full"] = { "database space exceeded", "NOSPACE" },
  ["failures/a-clock-is-wrong"] = { "clock skew" },
  ["failures/a-command-does-not-end"] = { "infinite loop" },
  ["capacity/plan-memory"] = { "out of memory" },
  ["members/choose-the-leader-or-pin-a-role"] = {
    "transfer leadership",
    "move-leader",
    "switchover",
  },
  ["capacity/plan-disk-space"] = { "defrag", "vacuum" },
  ["design/how-many-nodes-you-need"] = { "split brain" },
  ["guide/backups"] = { "how do I back up" },
  ["backups/make-a-backup"] = { "snapshot save", "pg_dump" },
  ["backups/restore-a-backup"] = { "snapshot restore", "restore from backup" },
  ["backups/restore-a-point-in-time"] = { "point-in-time recovery", "PITR" },
  ["backups/recover-deleted-data"] = { "accidentally deleted data" },
  ["guide/upgrades"] = { "rolling upgrade" },
  ["upgrades/go-back-to-the-old-release"] = { "downgrade" },
  ["deploys/roll-back"] = { "undo a bad deploy", "roll-back" }, -- as a frozen error names it,
  ["security/change-or-rotate-the-secret"] = { "rotate the secret" },
  ["timers/retry-or-dismiss-failed-timers-and-jobs"] = { "timer failed" },
  ["workflows/suspended-workflows"] = { "stuck workflow" },
  ["workflows/change-a-workflow"] = { "change-a-workflow" }, -- as deployed modules name it
  ["sql/changing-the-tables"] = { "ALTER TABLE" },
  ["data/from-sqlite-or-postgres"] = { "migrate from postgresql" },
  ["members/replicas-and-a-tiebreaker"] = { "read replica" },
  ["guide/locks"] = { "distributed lock" },
  ["containers/kubernetes"] = { "k8s", "kubern" },
  ["errors/errors-by-http-status"] = { "503" },
  ["problems/change_setting"] = { "too many connections" },
}
local ODD =
  { "xyzzy", "the", "%[(", "constructor", "__proto__", "é ü", "a.b-c_d", "=", "node node" }

local guide, search

setup(function()
  package.loaded["moonclave.library"] = { read = shell.read }
  guide, search = require "moonclave.cli.docs.guide", require "moonclave.cli.docs.search"
end)
teardown(function() package.loaded["moonclave.library"] = nil end)

describe("the search in the guide", function()
  it("finds the right section first for the words of an operator in trouble", function()
    local wrong = {}
    for section, queries in pairs(WANTED) do
      for _, query in ipairs(queries) do
        local first = search.find(query)[1]
        if first ~= section then wrong[query] = tostring(first) end
      end
    end
    assert.same({}, wrong)
  end)

  it("has only synonyms that lead to a section", function()
    for theirs in require "moonclave.cli.docs.vocabulary".SYNONYMS:gmatch "([^\n]+):" do
      assert(search.find(theirs:match "%S+")[1], theirs)
    end
  end)

  it("is what `moonclave help` shows", function()
    local function help(words) return expect.exit(0, shell.moonclave { "help", words }) end
    assert.matches("^## Replace a node\n", help "replace a dead node")
    assert.matches("^## Recover after losing a majority\n", help "force new cluster")
  end)
end)

describe("the guide in Chromium #extra", function()
  if not chromium.exists() then return pending "there is no chromium, or only a snap" end
  local c, page, base
  local sockets = {}

  local function new_socket()
    sockets[#sockets + 1] = uv.new_tcp()
    return sockets[#sockets]
  end

  local function close(...)
    for _, socket in ipairs { ... } do
      if not socket:is_closing() then socket:close() end
    end
  end

  -- Serves the node's paths under /prefix/, and closes the connection at any other request.
  local function forward(browser)
    local node = new_socket()
    node:connect("127.0.0.1", c.nodes.n1.http_port, function()
      browser:read_start(function(_, bytes)
        local rest = bytes and bytes:match "^GET /prefix(/.*)"
        if not rest then return close(browser, node) end
        node:write("GET " .. rest)
      end)
      node:read_start(function(_, bytes)
        if not bytes then return close(browser, node) end
        browser:write(bytes)
      end)
    end)
  end

  local function becomes(expression, wanted)
    cluster.eventually(expression .. " is " .. wanted, function()
      local value = page:eval(expression)
      return value == wanted, value
    end)
  end

  local function open(url)
    page:go(url)
    becomes("document.readyState", "complete")
  end

  local function search_for(query)
    page:click "search input"
    page:type(query)
    page:sees("#_results p", "“")
  end

  setup(function()
    cluster.run(function()
      c = cluster.started { nodes = 1 }
      local port, proxy = cluster.free_port(c.claims), new_socket()
      assert(proxy:bind("127.0.0.1", port))
      assert(proxy:listen(64, function()
        local browser = new_socket()
        proxy:accept(browser)
        forward(browser)
      end))
      base = ("http://127.0.0.1:%d/prefix/"):format(port)
      page = chromium.open(c.folder, "about:blank")
    end)
  end)

  before_each(function()
    cluster.run(function() page:resize(1200, 700) end)
  end)
  after_each(function() assert.same({}, page.errors) end)

  teardown(function()
    cluster.run(function()
      page:__close()
      close(table.unpack(sockets))
      c:close()
    end)
  end)

  cluster.it("lists the same sections in the same order as `moonclave help`", function()
    local queries = collections.append({}, ODD)
    for _, list in pairs(WANTED) do
      collections.append(queries, list)
    end
    for i, topic in ipairs(guide.topics()) do
      if i % 3 == 0 then queries[#queries + 1] = topic.title:sub(1, -1 - i % 4) end -- half typed
    end

    open(base .. "docs/")
    search_for "node"
    for _, query in ipairs(queries) do
      local wanted = table.move(search.find(query), 1, 30, 1, {})
      page:eval(
        ("(f => (f.value = %q, f.oninput()))(document.querySelector('input'))"):format(query)
      )
      local found = page:eval [[ [...document.querySelectorAll("#_results a")].map(a =>
        (a.hash ? "" : "guide/") + a.href.split("/").pop().replace("#", "/")) ]]
      assert.equal(table.concat(wanted, ","), found, query)
    end
  end)

  cluster.it(
    "opens a result with the keyboard, and returns to the results with Back",
    function()
      open(base .. "docs")
      search_for "replace a dead node"
      page:press "Enter"
      becomes("document.activeElement.textContent", "Replace a node")
      page:press "Enter"
      page:sees(":target", "^Replace a node$")
      page:eval "history.back()"
      page:sees("#_results", "for “replace a dead node”: Replace a node")

      open(base .. "docs/?q=<b>xyzzy")
      page:sees("#_results", "“<b>xyzzy”")
    end
  )

  cluster.it("shows the current page in its menu, on a desktop and on a phone", function()
    local topics = guide.topics()
    local IS_SHOWN = [[(link => (({ x, y }) => document.elementFromPoint(x + 9, y + 9))(
      link.getBoundingClientRect()) === link && scrollY === 0)(
      document.querySelector("%s > nav [aria-current]"))]]
    open(base .. "docs/" .. topics[#topics - 9].name)
    assert.equal("true", page:eval(IS_SHOWN:format "body"))

    page:resize(360, 700)
    page:click "summary"
    becomes(IS_SHOWN:format "details", "true")
    page:click "summary"
    search_for "request_timeout_ms idempotency"
    assert.equal("true", page:eval "document.documentElement.scrollWidth <= innerWidth")
  end)

  cluster.it("answers a wrong address with 404 and a page that leads back", function()
    for _, path in ipairs { "docs/nothing", "docs/HTTP.md", "ui/docs/a/b/", "docs/404" } do
      local answer = c:http("n1", "GET", "/" .. path)
      assert.equal(404, answer.status)
      assert.matches("^text/html", answer.headers["content-type"])
      open(base .. path)
      page:sees("h1", "^Page not found$")
      assert.equal("grid", page:eval "getComputedStyle(document.body).display")
      assert.equal(base .. "ui/", page:eval "document.querySelector('#_dashboard').href")
      assert.equal(
        base .. path:match ".*docs/",
        page:eval "document.querySelector('main a').href"
      )
    end
    assert.equal(404, c:http("n1", "GET", "/docs/" .. ("a/"):rep(99)).status)
  end)

  cluster.it("searches the pages of `make site` without a server", function()
    shell.must("mkdir %s/site && lua5.4 scripts/docs/site.lua %s/site", c.folder, c.folder)
    open("file://" .. c.folder .. "/site/404.html")
    search_for "force new cluster"
    page:click "#_results a"
    page:sees(":target", "^Recover after losing a majority$")
  end)
end)
