-- Web pages in a real browser, headless Chromium, against a node without a secret.
-- no_secret_spec.lua sends the headers that browsers are known to send; this shows that a browser
-- does send them.
local chromium = require "support.clients.browser"
local cluster = require "support.cluster"
local fsm = require "moonclave.fsmcore"
local shell = require "support.shell"
local uv = require "luv"

-- Five requests that need no preflight, one after another. Then the page reports what it could see
-- of each answer. The empty icon keeps the browser from making a sixth.
local PAGE = [[<!doctype html><link rel="icon" href="data:,"><iframe name="sink"></iframe>
<form method="post" enctype="text/plain" target="sink" action="@node@/v1/command/put">
<input name='{"key":"form","value":"' value='"}'></form>
<script type="module">
const post = (path, mode, body) => fetch("@node@" + path, { method: "POST", mode, body: JSON.stringify(body),
  headers: { "content-type": "text/plain" } }).then(answer => answer.status || answer.type, () => "error");
const seen = [
  await post("/v1/command/put", "cors", { key: "plain", value: "1" }),
  await post("/v1/command/put", "no-cors", { key: "no-cors", value: "1" }),
  await new Promise(done => {
    document.querySelector("iframe").onload = () => done("sent");
    document.forms[0].submit();
  }),
  await new Promise(done => {
    const stream = new EventSource("@node@/v1/events");
    stream.onopen = stream.onerror = event => { stream.close(); done(event.type) };
  }),
  await post("/v1/admin/deploy", "cors", { bundle: { $bytes: "@bundle@" } }),
];
fetch("@site@/seen/" + seen, { mode: "no-cors" });
</script>]]
local ASKED = "/v1/command/put /v1/command/put /v1/command/put /v1/events /v1/admin/deploy"

local LIVE_PAGE = [[<!doctype html><script>
const stream = new EventSource("http://127.0.0.1:%d/v1/query/get?key=a&live"), seen = [];
let reported = Promise.resolve();
stream.onopen = stream.onmessage = event => {
  seen.push(event.data ? JSON.parse(event.data).value : event.type);
  reported = reported.then(() => fetch("/seen/" + seen));
};
</script>]]

-- Serves the page, and stores its report in `seen`. Connections that request /v1/ are relayed to
-- the node unchanged, which imitates DNS rebinding: the site's name now leads to the node.
local function serve(port, page, node_port)
  local site = setmetatable({}, {
    __close = function(self)
      for _, socket in ipairs(self) do
        socket:close()
      end
    end,
  })
  local function socket()
    site[#site + 1] = uv.new_tcp()
    return site[#site]
  end
  local server = socket()
  assert(server:bind("127.0.0.1", port))
  assert(server:listen(16, function()
    local browser, head, node = socket(), "", nil
    local function answer(_, bytes) return bytes and browser:write(bytes) or browser:shutdown() end
    server:accept(browser)
    browser:read_start(function(_, bytes)
      if node or not bytes then return bytes and node:write(bytes) end
      head = head .. bytes
      local path = head:match "^%u+ (%S+).-\r\n\r\n"
      if not path then return end
      if path:find "^/v1/" then
        node = socket()
        node:connect(
          "127.0.0.1",
          node_port,
          function(problem) return problem or node:read_start(answer) end
        )
        return node:write(head)
      end
      site.seen = path:match "^/seen/(.*)" or site.seen
      browser:write(
        (
          "HTTP/1.1 200 OK\r\ncontent-type: text/html\r\nconnection: close\r\n"
          .. "content-length: %d\r\n\r\n%s"
        ):format(#page, page)
      )
    end)
  end))
  return site
end

-- Opens the page at `host`, against a new node. Returns what the page saw, and which requests the
-- node denied or applied.
local function visit(host, rebound)
  local c <close> = cluster.new { nodes = 1 }
  local port, node_port = cluster.free_port(c.claims), c.nodes.n1.http_port
  c.flags = { "--http-origins=http://shop.test:" .. port }
  c:start()
  shell.must(
    "cp -R examples/kv '%s/app' && sed -i 's|GET /inspect|GET /taken|' '%s/app/api.lua'",
    c.folder,
    c.folder
  )
  cluster.write_file(c.folder .. "/bundle", assert(fsm.bundle(c.folder .. "/app")))
  local page = PAGE:gsub("@(%l+)@", {
    node = rebound and "" or "http://127.0.0.1:" .. node_port,
    site = "http://127.0.0.1:" .. port,
    bundle = shell.must("base64 -w0 '%s/bundle'", c.folder),
  })
  local site <close> = serve(port, page, node_port)
  local browser <close> = chromium.open(c.folder, ("http://%s:%d/"):format(host, port))
  cluster.eventually(
    "the page reports",
    function() return site.seen or browser.exited, cluster.read_file(browser.log) end,
    180000
  )
  assert(site.seen, cluster.read_file(browser.log))
  local function all(field, text)
    local list = {}
    for value in text:gmatch('"' .. field .. '":"(.-)"') do
      list[#list + 1] = value
    end
    return table.concat(list, " ")
  end
  local events = shell.must(
    "'%s' events --once --json --type=denied --addr=127.0.0.1:%d",
    cluster.program,
    c.nodes.n1.port
  )
  return {
    seen = site.seen,
    denied = all("asked", events),
    keys = all("key", c:http("n1", "GET", "/kv").body),
    deployed = c:http("n1", "GET", "/taken").status == 200,
  }
end

describe("a web page in Chromium #extra", function()
  local function case(name, wanted, host, rebound)
    it(name, function()
      if not chromium.exists() then return pending "there is no chromium, or only a snap" end
      cluster.run(function() assert.are.same(wanted, visit(host, rebound)) end)
    end)
  end
  local function rejected(seen)
    return { seen = seen, denied = ASKED, keys = "", deployed = false }
  end

  it("follows a live query while its node stops, and comes back without a leader", function()
    if not chromium.exists() then return pending "there is no chromium, or only a snap" end
    cluster.run(function()
      local c <close> = cluster.new { nodes = 2 }
      local port = cluster.free_port(c.claims)
      c.flags = { "--http-origins=http://shop.test:" .. port, "--election-timeout-ms=300" }
      c:start()
      c:http("n1", "PUT", "/kv/a", "1")
      local site <close> = serve(port, LIVE_PAGE:format(c.nodes.n1.http_port))
      local _ <close> = chromium.open(c.folder, ("http://shop.test:%d/"):format(port))
      local function sees(text)
        cluster.eventually(
          "the page sees " .. text,
          function() return site.seen == text, site.seen end,
          180000
        )
      end
      sees "open,1"
      c:stop("n1", "n2")
      c:launch "n1"
      sees "open,1,open"
      c:start "n2"
      c:http("n2", "PUT", "/kv/a", "2")
      sees "open,1,open,2"
    end)
  end)

  case(
    "is rejected if it comes from another site",
    rejected "error,opaque,sent,error,error",
    "evil.test"
  )
  case(
    "is rejected if it comes from another port of this machine",
    rejected "error,opaque,sent,error,error",
    "127.0.0.1"
  )
  case(
    "is rejected if its host name is rebound to the node",
    rejected "403,403,sent,error,403",
    "evil.test",
    true
  )
  case("writes, listens and deploys if its site is in --http-origins", {
    seen = "200,opaque,sent,open,200",
    denied = "",
    keys = "form no-cors plain",
    deployed = true,
  }, "shop.test")
end)
