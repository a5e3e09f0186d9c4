-- A node's dashboard in Chromium, operated with the keyboard alone, and the two endpoints that
-- exist for it.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local APP = [[
local fsm = { commands = {}, queries = {}, declare = { get = { arguments = {
  key = { type = "string", max = 9 }, view = { type = "string", one_of = { "a", "b" }, default = "b" },
} } } }
fsm.sql = { tables = { notes = { columns = { text = "string", n = "integer?" }, key = { "text" } } } }
function fsm.init()
  local state = { items = {}, long = {}, odd = { [1] = 1.0, [math.maxinteger] = { "far" }, ["\255"] = { "raw" } } }
  for i = 1, 120 do state.items[("k%03d"):format(i)], state.long[i] = { n = i }, ("x"):rep(5000) end
  return state
end
-- Stores <img src=//evil.test/about>.
function fsm.commands.put(state, command, ctx)
  if not (command.key and command.value) then error { code = "empty", message = command.key } end
  state.items[command.key] = command.value
  ctx.sql.put("notes", { text = command.key })
end
function fsm.queries.get(state, query) return state.items[query.key] end
return fsm
]]
local OPEN_FLOWS = 'return { access = { ["flows.*"] = "read" } }'
local EVIL = "<img src=//evil.test/data>"

local function with_cluster(nodes, body, app, api)
  cluster.in_folder(function(folder)
    local file = folder .. "/secret"
    shell.must("mkdir '%s/app'", folder)
    cluster.write_file(folder .. "/app/fsm.lua", app or APP)
    if api then cluster.write_file(folder .. "/app/api.lua", api) end
    cluster.write_file(file, secret.make() .. "\n")
    shell.must("chmod 600 '%s'", file)
    local function token(role) return assert(secret.token(file, role, role, 4102444800)) end
    local c <close> = cluster.new {
      nodes = nodes,
      app = folder .. "/app",
      flags = { "--secret-file=" .. file },
    }
    c.headers = { authorization = "Bearer " .. token "admin" }
    c:start()
    body(c, token)
  end)
end

describe("POST /v1/state", function()
  cluster.it("returns a table of the state in pages of limited size", function()
    with_cluster(1, function(c)
      local function ask(body) return c:http("n1", "POST", "/v1/state", body) end
      local function items(body)
        return ask(body).body:gsub(',"size":%d+', ""):match '"items":(.*)}$'
      end
      local size = 224 + 48 + 120 * (56 + 16 + 4 + 8 + 10 + 1) -- src/replicated/state/internal.h
      assert.matches(
        ('{"count":120,"key":"items","size":%d}'):format(size),
        ask().body,
        1,
        true
      )
      assert.matches(
        '[{"count":120,"key":"items"},{"count":120,"key":"long"},',
        items(),
        1,
        true
      )
      assert.equal(
        '[{"count":1,"key":"k008","value":{"n":8}}],"more":true',
        items '{"path":["items"],"after":"k007","limit":1}'
      )
      assert.equal(
        '[{"count":1,"key":"k019","value":{"n":19}}],"more":false',
        items '{"path":["items"],"prefix":"k01","after":"k018","limit":1}'
      )
      assert.equal('[],"more":false', items '{"path":["items"],"prefix":"z","after":7}')
      assert.equal(
        '[{"key":1,"value":"raw"}],"more":false',
        items '{"path":["odd",{"$bytes":"/w=="}]}'
      )
      local long = items '{"path":["long"],"limit":500}'
      assert.equal(4096, #long:match '"bytes":5000,"key":64,"value":"(x*)"}],"more":true$')
      for _, body in ipairs { '{"path":["none","x"]}', '{"path":["long",1]}' } do
        assert.equal(404, ask(body).status, body)
      end
      for _, body in ipairs {
        "1",
        '{"limit":0}',
        '{"limit":501}',
        '{"path":"a"}',
        '{"path":[1.5]}',
        '{"until":1}',
      } do
        assert.equal(400, ask(body).status, body)
      end
    end)
  end)
end)

describe("GET /v1/overview", function()
  cluster.it(
    "includes the leader's report at a follower, but does not wait for a silent leader",
    function()
      with_cluster(2, function(c)
        local leader = c:leader()
        local function view() return c:http(c:others(leader)[1], "GET", "/v1/overview").body end
        cluster.eventually(
          "the leader's view",
          function() return view():find '"leads":true.*"node":.*"leads":false' end
        )
        c:signal(leader, "sigstop")
        cluster.eventually(
          "only the own view",
          function() return view():find '^{"leader":null,"node":{"health"' end
        )
      end)
    end
  )
end)

describe("the dashboard #extra", function()
  if not browser.exists() then return pending "there is no chromium, or only a snap" end

  cluster.it("says that it is loading until the node has answered", function()
    local c <close> = cluster.started { nodes = 1 }
    local site = ("http://127.0.0.1:%d/"):format(c.nodes.n1.http_port)
    local page <close> = browser.open(c.folder, "about:blank")
    -- Requests wait while their path matches `held`, until release() is called.
    page:call("Page.enable", "")
    page:call(
      "Page.addScriptToEvaluateOnNewDocument",
      '"source":"const send = fetch, waiting = []; var held = /v1/;'
        .. " function release() { held = /^$/; waiting.splice(0).forEach(go => go()) }"
        .. " fetch = async (path, how) => { if (held.test(path))"
        .. ' await new Promise(go => waiting.push(go)); return send(path, how) }"'
    )

    page:go(site)
    page:sees("#loading", "Loading")
    page:eval "release()"
    page:sees("#health", "1 of 1 voters")
    page:sees("#loading", "^$")

    page:eval "held = /v1.state/"
    page:choose "State"
    page:sees("#loading", "Loading")
    page:eval "release()"
    page:sees("#items", "items")
    page:sees("#loading", "^$")
  end)

  cluster.it(
    "keeps serving an operator while the leader and then its own node are killed",
    function()
      with_cluster(3, function(c, token)
        local leader = c:leader()
        local own = c:others(leader)[1]
        local site = ("http://127.0.0.1:%d/"):format(c.nodes[own].http_port)
        local page <close> = browser.open(c.folder, site)
        local function enter(text)
          page:type(text)
          page:press "Enter"
        end
        local function put(value)
          local body = ('{"key":"k001","value":%s}'):format(value)
          cluster.eventually(
            "a put",
            function() return c:http(own, "POST", "/v1/command/put", body).status == 200 end
          )
        end
        local function fits()
          assert.equal("true", page:eval "document.documentElement.scrollWidth <= innerWidth")
        end
        page:resize(360, 640)

        page:sees("#login", "needs a token")
        enter "wrong"
        page:sees("#rejection", "token")
        enter(token "read")
        page:sees("#health", "3 of 3 voters")
        -- Only the leader knows the lag of every member.
        page:sees("#members", "^n1 %D* 0 Manage n2 %D* 0 Manage n3 %D* 0")
        page:sees("#tables", "^long 120 6%d%d kB items 120 ")
        fits()
        page:choose "State"
        page:sees("#range", "needs a token with the role operate")
        page:choose "Sign out"
        page:sees("#login", "needs a token")
        enter(token "operate")

        page:sees("#items", "items table with 120 keys 11.7 kB")
        page:choose "odd"
        page:sees("#items", "^1 1%.0 9223372036854775807")
        page:choose "9223372036854775807"
        page:sees("#items", '^1 "far"')
        page:go(site .. 'ui/#/state/"items"')
        page:sees("#range", "^1–50 of 120 keys")
        page:choose "Next"
        page:sees("#items", "^k051")
        page:press "Enter"
        page:sees("#range", "^101–120 of")

        page:choose "App"
        page:sees("#names", "get Commands put")
        page:choose "put"
        page:sees("#call", "Stores <img src")
        enter(EVIL)
        page:sees("#result", '"code": "empty", "message": "' .. EVIL)
        page:reach "value"
        enter(EVIL)
        page:sees("#outcome", "Done")
        fits()
        c:catch_up(own)
        page:go(site .. 'ui/#/state/"items"')
        page:sees("#items", ('^"%s" "%s" k001'):format(EVIL, EVIL))
        fits()
        page:reach "Keys that begin with"
        enter "k11"
        page:sees("#range", "^1–10 with this prefix")

        page:choose "SQL"
        page:sees("#declared", "notes")
        page:choose "notes"
        page:sees("#found", ("^text n %s NULL$"):format(EVIL))
        fits()
        page:reach "Statement"
        page:type " nonsense"
        page:choose "Run"
        page:sees("#selected", "syntax error")

        page:choose "Workflows"
        page:sees("#trouble", "The app uses no workflows")

        page:go(site .. "ui/#/app/query/get")
        page:sees("#call", "key string of at most 9 characters, required view string %(b%) a b")
        page:reach "key"
        page:type "k001"
        page:choose "Watch"
        page:sees("#result", '"n": 1')
        c:kill(leader)
        put(math.maxinteger)
        page:sees("#result", "^9223372036854775807$")
        page:choose "Overview"
        page:sees("#health", "^Degraded 2 of 3 voters")
        page:sees("#members", leader .. " No answer")
        page:sees("#calls", "put command [3-9] 0 [%d.]+ %S+s")
        page:sees("#elections", c:leader(leader) .. " leads.*" .. leader .. " leads")
        cluster.eventually("both charts have values", function()
          put(1)
          return page:eval(
            "[commits, latency].every(card => "
              .. "parseFloat(card.querySelector('b').innerText))"
          ) == "true"
        end)

        local follower = c:leader(leader) == own and c:others(leader)[2] or own
        page:choose("Manage " .. follower)
        page:press " "
        page:choose "Confirm"
        page:sees("#figures", "^Leader " .. follower)
        page:sees("#dialog", "^$")
        -- The focus survives a refresh.
        assert.equal("Manage " .. follower, page:eval "document.activeElement.ariaLabel")

        local colour = page:eval "getComputedStyle(document.body).color"
        page:choose(page:eval "theme.innerText")
        assert.not_equal(colour, page:eval "getComputedStyle(document.body).color")

        c:kill(own)
        page:sees("#gone", own .. ", the node of this dashboard, does not respond")
        c:start(own)
        page:sees("#gone", "^$")
        page:go(site .. "ui/#/events")
        page:sees("#log", "the node has restarted.*identity=operate")

        assert.same({}, page.errors)
        assert.is_true(#page.requests > 20)
        for _, url in ipairs(page.requests) do
          assert.equal(site, url:sub(1, #site))
        end
      end)
    end
  )

  cluster.it("shows the app's problems, and their details only to an operator", function()
    local app = [[return { commands = {}, health = function() return {
      { code = "late", message = "pay", detail = "<img src=//evil.test/data>" },
      { code = "late", message = "ship", detail = "A-7" },
    } end }]]
    with_cluster(3, function(c, token)
      local site = ("http://127.0.0.1:%d/"):format(c.nodes[c:others(c:leader())[1]].http_port)
      local page <close> = browser.open(c.folder, site)
      local function sign_in(role)
        page:sees("#login", "needs a token")
        page:type(token(role))
        page:press "Enter"
      end
      sign_in "read"
      page:sees(
        "#health",
        "^The app needs attention .* app: pay %(needs the role operate%) Remedy: fix_app app: "
      )
      page:choose "Sign out"
      sign_in "operate"
      page:sees("#health", "app: pay " .. EVIL .. " Remedy: fix_app app: ship A%-7")
    end, app)
  end)

  cluster.it(
    "lists workflows with the line at which each waits, and explains a `suspended` one",
    function()
      with_cluster(1, function(c, token)
        local page <close> = browser.open(
          c.folder,
          ("http://127.0.0.1:%d/#/workflows"):format(c.nodes.n1.http_port)
        )
        local function send(name, body)
          assert.equal(200, c:http("n1", "POST", "/v1/command/" .. name, body).status)
        end
        local function fits()
          assert.equal("true", page:eval "document.documentElement.scrollWidth <= innerWidth")
        end
        c:leader()
        -- The rest of the app's source is not exposed.
        assert.not_matches("upper", c:http("n1", "GET", "/v1/app").body)
        page:resize(360, 640)
        page:sees("#login", "needs a token")
        page:type(token "read")
        page:press "Enter"
        page:sees(
          "#runs",
          '^a01 running local answer = flow:wait%("answer"%) %-%- <img '
            .. "src=//evil.test/line> fsm.lua:9 "
        )
        fits()
        page:choose "Next"
        page:sees("#runs", "^a51 ")

        send("flows.start", ('{"id":"%s","name":"ask"}'):format(EVIL))
        send("flows.signal", ('{"id":"%s","name":"answer","value":{}}'):format(EVIL))
        page:sees("#statuses", "^all 61 running 60 compensating 0 suspended 1 ")
        page:reach "Name of the workflow"
        page:type "ask"
        page:choose "Load"
        page:sees("#listed", "^Page 1, oldest first")
        page:choose "failing"
        page:sees(
          "#runs",
          ("^%s suspended fsm.lua:10: attempt to index a nil value %%(field 'text'%%)$"):format(
            EVIL
          )
        )
        page:choose(EVIL)
        page:sees("#run", "%(field 'text'%) fsm.lua:10 .* 1 now done 2 wait \"answer\" done$")
        fits()
        page:choose "Retry"
        page:sees("#call", 'needs a token with the role write.*"id":"' .. EVIL)

        send("flows.start", '{"id":"Poll","name":"survey"}')
        page:eval 'location.hash = "#/workflows/flows/all/Poll"'
        page:sees("#run", "0 of 3 done, 2 open Children Poll/1%-%x+%.1 running ")
        fits()
        page:choose "Poll/1-"
        page:sees("#run", " Parent Poll ")

        assert.same({}, page.errors)
        for _, url in ipairs(page.requests) do
          assert.not_matches("evil", url:match "^[^#]*")
        end
      end, require "support.apps.flows_app", OPEN_FLOWS)
    end
  )

  cluster.it("opens on the app's own functions, and lists the results of workflows", function()
    local app = [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      fsm.use("locks", require "moonclave.locks")
      function flows.define.pay(_, amount) return amount and { paid = amount } or error { code = "declined" } end
      function fsm.init()
        flows.start { id = "a", name = "pay", input = 7 }
        flows.start { id = "b", name = "pay" }
        return {}
      end
      function fsm.commands.order() end
      function fsm.commands.tidy() end
      fsm.declare.tidy = { access = "internal" }
      return fsm]]
    with_cluster(1, function(c, token)
      c:leader()
      local page <close> =
        browser.open(c.folder, ("http://127.0.0.1:%d/#/app"):format(c.nodes.n1.http_port))
      page:sees("#login", "needs a token")
      page:type(token "admin")
      page:press "Enter"
      page:sees("#names", "^Commands order Module flows Module locks$")
      page:sees("#call", "^order ")
      page:choose "Module locks"
      page:sees(
        "#names",
        "Queries locks.check ?locks.holder Commands locks.acquire ?locks.release ?locks.revoke$"
      )
      page:choose "Workflows"
      page:sees("#runs", '^a .*{"paid":7}.* b .*failed {"code":"declined"')
      assert.same({}, page.errors)
    end, app, "return {}")
  end)

  cluster.it("deletes an ended workflow through its link", function()
    with_cluster(1, function(c, token)
      c:leader()
      assert.equal(200, c:http("n1", "POST", "/v1/command/flows.cancel", '{"id":"a01"}').status)
      local page <close> =
        browser.open(c.folder, ("http://127.0.0.1:%d/#/workflows"):format(c.nodes.n1.http_port))
      page:sees("#login", "needs a token")
      page:type(token "write")
      page:press "Enter"
      page:sees("#runs", "^a01 cancelled")
      page:choose "a01"
      page:sees("#run", "Delete")
      page:choose "Delete"
      page:sees("#call", '"id":"a01"')
      page:choose "Run"
      page:sees("#result", "^true$")
      page:choose "Workflows"
      page:sees("#statuses", "^all 59 ")
      assert.same({}, page.errors)
    end, require "support.apps.flows_app", OPEN_FLOWS)
  end)

  cluster.it("lists failed work, and retries it", function()
    local app = [[return { commands = {
      begin = function(_, _, ctx) ctx.after(1, "work", { note = "<b>first</b>" }) end,
      mend = function(state) state.is_mended = true end,
      work = function(state) assert(state.is_mended, "out of order") end,
    } }]]
    with_cluster(1, function(c, token)
      c:leader()
      c:http("n1", "POST", "/v1/command/begin", "{}")
      cluster.eventually(
        "the timer has failed",
        function() return c:http("n1", "GET", "/v1/failures").body:find "timer:work" end
      )
      c:http("n1", "POST", "/v1/command/mend", "{}")
      local page <close> =
        browser.open(c.folder, ("http://127.0.0.1:%d/#/failures"):format(c.nodes.n1.http_port))
      page:sees("#login", "needs a token")
      page:type(token "operate")
      page:press "Enter"
      page:sees("#failed", "timer:work.*out of order")
      page:choose "timer:work"
      page:sees("#failed", "<b>first</b>")
      page:choose "Retry all"
      page:sees("#failures-outcome", "Retried 1 item")
      page:choose "All kinds"
      page:sees("#failed-title", "No background work has failed")
      assert.same({}, page.errors)
    end, app)
  end)

  cluster.it("asks before a retry restarts a schedule's workflow", function()
    local app = [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      fsm.use("cron", require "moonclave.scheduler", { commands = { "flows.start" } })
      function flows.define.bill() error { code = "declined" } end
      return fsm]]
    local schedule =
      '{"name":"a","cron":"* * * * * *","command":"flows.start","arguments":{"name":"bill"}}'
    with_cluster(1, function(c, token)
      c:leader()
      c:http("n1", "POST", "/v1/command/cron.set", schedule)
      cluster.eventually(
        "the schedule has failed",
        function() return c:http("n1", "GET", "/v1/failures").body:find "declined" end
      )
      local url = ("http://127.0.0.1:%d/#/failures/cron"):format(c.nodes.n1.http_port)
      local page <close> = browser.open(c.folder, url)
      page:sees("#login", "needs a token")
      page:type(token "operate")
      page:press "Enter"
      page:sees("#failed", "declined")
      page:eval "window.confirm = text => window.question = text"
      page:choose "Retry all"
      page:sees("#failures-outcome", "Retried 1 item")
      assert.matches("again with new idempotency keys", page:eval "String(window.question)")
    end, app)
  end)

  cluster.it("asks again if a dismissal would leave more than it has named", function()
    local app = [[
      local fsm = require "moonclave.fsm" { version = 1 }
      local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.bill(flow) flow.typo() end
      return fsm]]
    with_cluster(1, function(c, token)
      c:leader()
      c:http("n1", "POST", "/v1/command/flows.start", '{"id":"a","name":"bill"}')
      local url = ("http://127.0.0.1:%d/#/failures/flows"):format(c.nodes.n1.http_port)
      local page <close> = browser.open(c.folder, url)
      page:sees("#login", "needs a token")
      page:type(token "operate")
      page:press "Enter"
      page:sees("#failed", "typo")
      -- Another workflow is suspended while the operator reads the first question.
      page:eval(([[window.questions = [], window.confirm = text => {
        const request = new XMLHttpRequest();
        request.open("POST", "/v1/command/flows.start", false);
        request.setRequestHeader("authorization", "Bearer %s");
        request.setRequestHeader("content-type", "application/json");
        request.send('{"id":"b","name":"bill"}');
        return questions.push(text);
      }]]):format(token "operate"))
      page:choose "Dismiss all"
      page:sees("#failures-outcome", "Dismissed 0 items. 2 items left")
      page:sees("#failed", "^a .*Not dismissed: .*flows.cancel.* b .*Not dismissed")
      assert.equal("2", page:eval "questions.length")
      assert.matches("and leave 1.*and leave 2", page:eval "questions.join()")
    end, app)
  end)

  cluster.it("shows the form of a command named constructor #extra", function()
    local app = [[
      local fsm = { commands = {} }
      function fsm.commands.constructor(state, args)
        state.last = args.caller
      end
      return fsm]]
    with_cluster(1, function(c, token)
      c:leader()
      local page <close> =
        browser.open(c.folder, ("http://127.0.0.1:%d/#/app"):format(c.nodes.n1.http_port))
      page:sees("#login", "needs a token")
      page:type(token "write")
      page:press "Enter"
      page:sees("#call", "constructor.*caller")
      assert.same({}, page.errors)
    end, app)
  end)

  cluster.it("does not call a watched query live while there is no leader", function()
    with_cluster(2, function(c, token)
      local url = ("http://127.0.0.1:%d/#/app/query/get"):format(c.nodes.n1.http_port)
      local page <close> = browser.open(c.folder, url)
      page:sees("#login", "needs a token")
      page:type(token "read")
      page:press "Enter"
      page:sees("#call", "Watch")
      page:reach "key"
      page:type "k001"
      page:choose "Watch"
      page:sees("#outcome", "Live$")

      c:kill "n2"
      page:sees("#outcome", "No leader: the result may be outdated$")
      c:launch "n2"
      page:sees("#outcome", "Live$")
    end)
  end)

  cluster.it("adds, demotes, promotes and unpins a node", function()
    local c <close> = cluster.started { nodes = 1 }
    c.nodes.nobody = { port = cluster.free_port(c.claims) }
    c:join("n2", "nobody") -- so it cannot ask to be added
    c.nodes.nobody = nil
    local page <close> =
      browser.open(c.folder, ("http://127.0.0.1:%d/"):format(c.nodes.n1.http_port))
    local function confirm(role)
      page:choose "Confirm"
      page:sees("#dialog", "^$")
      page:sees("#members", "n2 %a+ " .. role)
      c:wait_for_members("n1", "n1 voter, n2 " .. role)
    end
    page:resize(1280, 800)
    page:sees("#members", "n1")
    page:choose "Add a node"
    page:reach "Id"
    page:type "n2"
    page:reach "Address"
    page:type(c:address "n2")
    confirm "voter"
    for _, step in ipairs { { "demote", "learner" }, { "promote", "voter" } } do
      page:choose "Manage n2"
      page:eval(("document.querySelector('[value=%s]').checked = true"):format(step[1]))
      confirm(step[2])
      page:sees(
        "#members",
        ("%s, pinned as a %s an operator has pinned"):format(step[2], step[2])
      )
    end
    page:choose "Manage n2"
    page:eval "document.querySelector('[value=unpin]').checked = true"
    page:choose "Confirm"
    page:sees("#members", "n2 %a+ voter 127")
  end)
end)
