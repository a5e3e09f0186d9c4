-- What the dashboard shows about the app during an incident, and the figures behind it. To keep
-- screenshots, set MOONCLAVE_SCREENSHOTS to a folder.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local incident = require "support.apps.incident"

local function with_shop(nodes, body)
  cluster.in_folder(function(folder)
    incident.write_apps(folder)
    local c <close> = cluster.started { nodes = nodes, app = folder .. "/good" }
    assert.equal(200, c:http(c:leader(), "POST", "/v1/command/fill", "{}").status)
    body(c, folder .. "/bad")
  end)
end

-- Checks that the page fits a phone and a laptop, with `selector` on its first screen.
local function check_layout(page, name, selector)
  local folder = os.getenv "MOONCLAVE_SCREENSHOTS"
  local fits = ("document.querySelector('%s')"):format(selector)
    .. ".getBoundingClientRect().bottom <= innerHeight"
    .. " && document.documentElement.scrollWidth <= innerWidth"
  for _, width in ipairs { 375, 1280 } do
    page:resize(width, 800)
    for _, theme in ipairs(folder and { "dark", "light" } or {}) do
      page:eval "theme.click()"
      page:screenshot(("%s/%s-%d-%s.png"):format(folder, name, width, theme))
    end
    cluster.eventually(name .. " fits", function() return page:eval(fits) == "true" end)
  end
end

describe("GET /v1/overview", function()
  cluster.it("has the sizes of SQL tables, and SELECTs stay restricted afterwards", function()
    with_shop(1, function(c)
      local wanted = '"sql_tables":%[{"bytes":%d+,"name":"customers","rows":1000},'
        .. '{"bytes":2%d%d%d%d%d%d,"name":"orders","rows":1000}%]'
      c:http("n1", "POST", "/v1/sql", '{"sql":"SELECT count(*) FROM orders"}')
      cluster.eventually("the tables are measured", function()
        local body = c:http("n1", "GET", "/v1/overview").body
        return body:find(wanted), body:match '"sql_tables".*'
      end)
      for _ = 1, 8 do
        local body = c:http("n1", "POST", "/v1/sql", '{"sql":"SELECT * FROM dbstat"}').body
        assert.matches("no such table", body)
      end
    end)
  end)
end)

describe("the dashboard during an incident #extra", function()
  if not browser.exists() then return pending "there is no chromium, or only a snap" end

  local function watch(c, bad_app)
    local function wait_for(path, pattern)
      cluster.eventually(
        pattern,
        function() return c:http("n3", "GET", path).body:find(pattern) end
      )
    end
    wait_for("/v1/traffic", '"p99_us"')
    for _, node in ipairs { "n1", "n2" } do
      wait_for("/v1/traffic", ('"id":"%s","since_ms"'):format(node))
    end
    incident.operate(c, "deploy", bad_app)
    wait_for("/v1/health", "call_failing")

    local page <close> = browser.open(c.folder, "about:blank")
    page:resize(1280, 800)
    for _, node in ipairs { "n1", "n2", "n3" } do
      page:go(("http://127.0.0.1:%d/ui/"):format(c.nodes[node].http_port))
      page:sees("#node", "This node " .. node)
      page:sees("#health", "^The app needs attention .*GET /refunds/:id")
      page:sees("#calls", "^GET /refunds/:id route since %d%d:%d%d")
      page:sees("#error-rate", "^Errors per second [0.]*[1-9].*deploy")
      page:sees("#request-rate", "^Requests per second [1-9]")
      page:sees("#request-latency", "^Latency median %d.* p99 %d")
    end
    page:sees("#tables", "^orders SQL 1,000 2%.%d MB")
    page:sees("#figures", "Data size 2%.%d MB")
    check_layout(page, "failing", "#error-rate")

    page:choose "Show the error"
    page:sees(
      "#recent",
      "^api.lua:10 route GET /refunds/:id .*local 'customer'.* Nodes n1, n2 "
    )
    check_layout(page, "error", "#recent dl")

    page:choose "App"
    page:sees("#routes", "^GET /carts/:id read PUT /carts/:id write .* PUT /reviews/:id write$")
    check_layout(page, "app", "#names")

    page:choose "Overview"
    incident.operate(c, "rollback")
    page:sees("#health", "^Healthy")
    page:sees("#error-rate", "^Errors per second 0 ")
    cluster.eventually(
      "the rollback is marked, and no call is",
      function()
        return page:eval "document.querySelectorAll('#error-rate .mark').length" == "2"
          and not page:eval("calls.innerText"):find "since"
      end
    )
    check_layout(page, "recovered", "#error-rate")

    page:choose "1 h"
    page:sees("#request-rate", "1 h ago")
    c:kill "n1"
    page:sees("#gaps", "No figures from n1")
    assert.same({}, page.errors)
  end

  cluster.it(
    "names a route that a deploy has broken, on every node, until the rollback",
    function()
      with_shop(3, function(c, bad_app)
        -- n3 gets no requests, so everything that it shows comes from the other nodes.
        cluster.with_clients(2, function(number, going)
          local customer = 0
          while going() do
            customer = customer + 1
            incident.call_routes(c, "n" .. number, customer)
            cluster.sleep(100)
          end
        end, function() watch(c, bad_app) end)
      end)
    end
  )
end)
