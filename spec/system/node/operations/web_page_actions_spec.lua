-- The dashboard does what the operator has asked for, and does it once.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
function flows.define.order(flow) flow:wait "paid" end
function fsm.init()
  flows.start { id = "a", name = "order" }
  flows.start { id = "b", name = "order" }
  return { count = 0 }
end
function fsm.commands.pay(state, args)
  if args.reason == "decline" then error { code = "declined" } end
  state.count = state.count + 1
  return state.count
end
function fsm.commands.begin(_, _, ctx)
  for i = 1, 4 do ctx.after(1, "work", { n = i }) end
end
function fsm.commands.work(state) assert(state.is_mended, "out of order") end
function fsm.commands.mend(state) state.is_mended = true end
fsm.declare.me = { access = "public" }
function fsm.queries.me(_, _, ctx) return ctx.user and ctx.user.id end
function fsm.queries.kind(_, args) return type(args.value) end
return fsm
]]

-- `sent` lists the page's requests that change something. The next of them takes the first of the
-- `faults`: "lost" loses its response, "held" delays it until release(), and any other is the code
-- of a 404.
local SPY = [[(() => {
  const send = fetch;
  Object.assign(window, { sent: [], faults: [] });
  window.fetch = async (path, how) => {
    if (!/command|retry/.test(path)) return send(path, how);
    sent.push(how);
    const fault = faults.shift();
    if (fault === "held") await new Promise(go => window.release = go);
    else if (fault === "lost") throw await send(path, how);
    else if (fault) return Response.json({ error: { code: fault } }, { status: 404 });
    return send(path, how);
  };
})()]]

describe("the dashboard's forms and buttons #extra", function()
  if not browser.exists() then return pending "there is no chromium, or only a snap" end
  local c, page, folder

  setup(function()
    folder = cluster.folder()
    cluster.write_file(folder .. "/fsm.lua", APP)
    cluster.run(function()
      c = cluster.started { nodes = 1, app = folder .. "/fsm.lua" }
      page = browser.open(c.folder, ("http://127.0.0.1:%d/"):format(c.nodes.n1.http_port))
      page:resize(1280, 900)
      page:sees("#health", "1 of 1 voters")
      page:eval(SPY)
    end)
  end)
  teardown(function()
    cluster.run(function()
      page:__close()
      c:close()
    end)
    cluster.remove(folder)
  end)

  local function open(address, selector, pattern)
    page:eval 'location.hash = "#/overview", sent.length = faults.length = 0'
    page:sees("#health", "voters")
    page:eval(("location.hash = %q"):format(address))
    page:sees(selector, pattern)
  end

  local function open_pay()
    open("#/app/query/kind", "#call", "^kind query")
    open("#/app/command/pay", "#call", "^pay command")
  end

  local function run(outcome)
    page:click "#call .primary"
    page:sees("#outcome", outcome)
  end

  local function arguments() return page:eval 'document.querySelector("#call textarea").value' end

  cluster.it("begin with nothing from the previous workflow or visit", function()
    for command, option in pairs { Retry = "skip", Cancel = "force" } do
      for _, id in ipairs { "a", "b" } do
        open("#/workflows/flows/all/" .. id, "#run", "^Back to the list " .. id)
        page:choose(command)
        page:sees("#call", ('"id":"%s"'):format(id))
        assert.matches(('^{"id":"%s","if_revision":"%%x+"}$'):format(id), arguments())
        page:reach(option)
        page:eval 'document.activeElement.value = "true", call.oninput()'
        assert.matches(option, arguments())
      end
    end
    for _, name in ipairs { "flows.signal", "flows.retry", "flows.cancel" } do
      open("#/app/command/" .. name, "#call", "^" .. name)
      assert.equal("{}", arguments())
    end
  end)

  cluster.it("run a command once for a double click, or a key that is held down", function()
    open_pay()
    run "Done"
    page:click("#call .primary", 2)
    page:press("Enter", true)
    assert.equal("1", page:eval "sent.length")
    run "Done"
    assert.equal("2", page:eval "sent.length")
  end)

  cluster.it(
    "retry one item for a double click, or for clicks during a slow request",
    function()
      c:http("n1", "POST", "/v1/command/begin", "{}")
      cluster.eventually(
        "the timers have failed",
        function() return c:http("n1", "GET", "/v1/failures").body:find '"count":4' end
      )
      c:http("n1", "POST", "/v1/command/mend", "{}")
      open("#/failures/timer%3Awork", "#failed-title", "4 items")

      local retry = "#failed [data-action=retry]"
      page:click(retry)
      page:sees("#failed-title", "3 items")
      page:click(retry, 2)
      assert.equal("1", page:eval "sent.length")

      page:eval 'faults.push("held")'
      page:click(retry)
      page:click(retry)
      page:eval "release()"
      page:sees("#failed-title", "2 items")
      assert.equal("2", page:eval "sent.length")
    end
  )

  cluster.it("repeat a command with its key until its outcome is known", function()
    local function keys()
      return page:eval 'new Set(sent.map(one => one.headers["idempotency-key"])).size'
    end
    open_pay()
    run "Done"
    local count = tonumber(page:eval "result.innerText")

    page:eval 'faults.push("lost", "no_such_command")'
    run "may have been applied"
    page:click "#call .primary"
    page:sees("#result", "no_such_command")
    page:sees("#outcome", "may have been applied")
    run "Done"
    assert.same({ count + 1, "2" }, { tonumber(page:eval "result.innerText"), keys() })

    page:reach "reason"
    page:type "decline"
    page:eval 'faults.push("lost")'
    run "may have been applied"
    run "Error 409"
    run "Error 409"
    assert.equal("4", keys())
  end)

  local function reload()
    page:eval "window.isOld = true"
    page:call("Page.reload", "")
    cluster.eventually(
      "the page is new",
      function() return page:eval "!window.isOld" == "true" end
    )
    page:sees("#call", "command")
    page:eval(SPY)
  end

  cluster.it(
    "keep the key of an unknown outcome after Back, a reload and a new visit",
    function()
      local function back()
        page:choose "State"
        page:sees("#items", "count")
        page:eval "history.back()"
        page:sees("#call", "^pay command")
      end
      for _, leave in ipairs { back, reload, open_pay } do
        open_pay()
        run "Done"
        local count = tonumber(page:eval "result.innerText")
        page:eval 'faults.push("lost")'
        run "may have been applied"
        leave()
        run "Done"
        assert.equal(count + 1, tonumber(page:eval "result.innerText"))
      end
    end
  )

  cluster.it("keep their fields and their text after a reload", function()
    open("#/workflows/flows/all/a", "#run", "^Back to the list a")
    page:choose "Retry"
    page:sees("#call", '"id":"a"')
    local before = arguments()
    reload()
    assert.equal(before, arguments())
    page:sees("#call", "Back to the workflow")

    page:click "#call summary"
    page:reach "Arguments as JSON"
    page:eval 'document.querySelector("#call textarea").select()'
    page:type '{"name":"order"}'
    reload()
    assert.equal('{"name":"order"}', arguments())
  end)

  cluster.it("stop watching a query when its user or an argument changes", function()
    for name, field in pairs { me = "Call as user", kind = "value" } do
      open("#/app/query/" .. name, "#call", "^" .. name .. " query")
      page:reach(field)
      page:type "ann"
      page:choose "Watch"
      page:sees("#outcome", "Live$")
      page:reach(field)
      page:type "bob"
      assert.not_matches("Live", page:eval "outcome.innerText")
      assert.equal("", page:eval "result.innerText")
    end
  end)

  cluster.it("are on the screen of a phone, and so is their outcome", function()
    local function is_on_screen(selector)
      local test = "(({ top, bottom }) => top >= 0 && bottom <= innerHeight)"
      return page:eval(
        ("%s(document.querySelector(%q).getBoundingClientRect())"):format(test, selector)
      )
    end
    page:resize(390, 600)
    open("#/workflows/flows/all/a", "#run", "^Back to the list a")
    page:click '#run [href$="retry"]'
    page:sees("#call", '"id":"a"')
    local shows_form = is_on_screen "#call input"
    run "Done"
    local shows_outcome = is_on_screen "#outcome"
    page:resize(1280, 900)
    assert.same({ "true", "true" }, { shows_form, shows_outcome })
  end)

  cluster.it("send JSON as it was typed", function()
    open("#/app/query/kind", "#call", "^kind query")
    page:reach "value"
    page:type '{"\\u0024bytes":"aGk="}'
    run "Done"
    page:sees("#result", "table")
    assert.same({}, page.errors)
  end)
end)
