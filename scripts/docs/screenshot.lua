-- Takes the README's screenshot of the dashboard from a real cluster under load, after a faulty
-- deploy and its rollback. It needs Chromium and pngquant, and runs for three minutes.
--   lua5.4 scripts/docs/screenshot.lua
package.path = "spec/?.lua;" .. package.path
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local incident = require "support.apps.incident"
local shell = require "support.shell"
local uv = require "luv"

local WIDTH, MARGIN, PHASE_MS = 1280, 15, 55000

local function photograph(nodes, bad_app)
  local began = uv.now()
  local function wait_for_phase(n) cluster.sleep(math.max(0, began + n * PHASE_MS - uv.now())) end
  local url = ("http://127.0.0.1:%d/ui/"):format(nodes.nodes[nodes:leader()].http_port)
  local page <close> = browser.open(nodes.folder, url)
  page:call("Emulation.setScrollbarsHidden", '"hidden":true')
  page:resize(WIDTH, WIDTH)
  wait_for_phase(1)
  incident.operate(nodes, "deploy", bad_app)
  wait_for_phase(2)
  incident.operate(nodes, "rollback")
  wait_for_phase(3)
  page:sees("#health", "^Healthy")
  local bottom = page:eval "document.querySelector('#members').getBoundingClientRect().bottom"
  page:resize(WIDTH, math.floor(bottom) + MARGIN)
  local file = nodes.folder .. "/screenshot.png"
  page:screenshot(file)
  shell.must("pngquant --strip - <'%s' >scripts/docs/dashboard.png", file)
end

cluster.run(function()
  cluster.in_folder(function(folder)
    incident.write_apps(folder)
    local nodes <close> = cluster.started { nodes = 3, app = folder .. "/good" }
    nodes:http(nodes:leader(), "POST", "/v1/command/fill", "{}")
    cluster.with_clients(3, function(number, going)
      while going() do
        incident.call_routes(nodes, "n" .. number, math.random(5000))
        cluster.sleep(math.floor(250 + 70 * math.sin(uv.now() / 20000)))
      end
    end, function() photograph(nodes, folder .. "/bad") end)
  end)
end)
