-- Takes the README's screenshot of the dashboard from a real cluster under load. It needs Chromium
-- and pngquant, and runs for five minutes, which is the time that the charts show.
--   lua5.4 scripts/docs/screenshot.lua
package.path = "spec/?.lua;" .. package.path
local browser = require "support.browser"
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

local WIDTH, MARGIN, LOAD_S = 1200, 15, 300

-- Increments and reads counters on all nodes, at a rate that rises and falls.
local function load(nodes)
  local began = uv.now()
  while uv.now() < began + LOAD_S * 1000 do
    for _, node in ipairs { "n1", "n2", "n3" } do
      local name = "page-" .. math.random(5000)
      nodes:http(node, "POST", "/v1/command/add", ('{"name":"%s"}'):format(name))
      nodes:http(node, "GET", "/v1/query/get?name=" .. name)
    end
    cluster.sleep(math.floor(25 + 12 * math.sin((uv.now() - began) / 20000)))
  end
end

cluster.run(function()
  local nodes <close> = cluster.started { nodes = 3, app = "examples/counter.lua" }
  local url = ("http://127.0.0.1:%d/ui/"):format(nodes.nodes[nodes:leader()].http_port)
  local page <close> = browser.open(nodes.folder, url)
  page:call("Emulation.setScrollbarsHidden", '"hidden":true')
  page:resize(WIDTH, WIDTH)
  load(nodes)
  local bottom = page:eval "document.querySelector('#commits').getBoundingClientRect().bottom"
  page:resize(WIDTH, math.floor(bottom) + MARGIN)
  local file = nodes.folder .. "/screenshot"
  cluster.write_file(file, page:call("Page.captureScreenshot", ""):match '"data":"(.-)"')
  shell.must("base64 -d '%s' | pngquant --strip - >scripts/docs/dashboard.png", file)
end)
