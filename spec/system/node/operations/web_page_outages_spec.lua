-- The dashboard behind a proxy's path prefix, and while nodes are down.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local function close(handle)
  if not handle:is_closing() then handle:close() end
end

-- Returns a server that passes the requests below /staging/ and /live/ to a port, without that
-- prefix. It answers 404 to the others, and 502 if the port is closed.
local function listen_as_proxy(port)
  local server = uv.new_tcp()
  server:bind("127.0.0.1", 0)
  server:listen(64, function()
    local near, far = uv.new_tcp(), uv.new_tcp()
    local function finish(status)
      close(far)
      if near:is_closing() then return end
      local text = status and ("HTTP/1.1 %d \r\nconnection: close\r\n\r\n"):format(status)
      if not near:write(text or "", function() close(near) end) then close(near) end
    end

    server:accept(near)
    far:connect("127.0.0.1", port, function(is_refused)
      near:read_start(function(_, data)
        if not data or is_refused then return finish(data and 502) end
        local path = data:match "^%u+ (/%S*)"
        if path and not (path:find "^/staging/" or path:find "^/live/") then
          return finish(404)
        end
        far:write((data:gsub("^(%u+ )/%l+/", "%1/")))
      end)
      far:read_start(function(_, data) return data and near:write(data) or finish() end)
    end)
  end)
  return server
end

describe("the dashboard #extra", function()
  if not browser.exists() then return pending "there is no chromium, or only a snap" end
  local c, page, folder, proxy, token, own, other

  setup(function()
    folder = cluster.folder()
    local file = folder .. "/secret"
    cluster.write_file(file, secret.make() .. "\n")
    shell.must("chmod 600 '%s'", file)
    token = assert(secret.token(file, "admin", "me", 4102444800))
    cluster.run(function()
      c = cluster.new { nodes = 3, flags = { "--secret-file=" .. file } }
      c.headers = { authorization = "Bearer " .. token }
      c:start()
      own, other = table.unpack(c:others(c:leader()))
      proxy = listen_as_proxy(c.nodes[own].http_port)
      page = browser.open(c.folder, "about:blank")
    end)
  end)
  teardown(function()
    cluster.run(function()
      page:__close()
      c:close()
      proxy:close()
    end)
    cluster.remove(folder)
  end)

  local function through_proxy(path)
    return ("http://127.0.0.1:%d%s"):format(proxy:getsockname().port, path)
  end

  local function sign_in(url)
    page:go "about:blank"
    page:go(url)
    page:sees("#login", "needs a token")
    page:type(token)
    page:press "Enter"
    page:sees("#identity", "Sign out")
  end

  cluster.it("works below a path prefix, and keeps its token from other prefixes", function()
    sign_in(through_proxy "/staging/#/app/command/put")
    page:sees("#call", "/staging/v1/command/put")
    page:reach "key"
    page:type "a"
    page:reach "value"
    page:type "b"
    page:choose "Run"
    page:sees("#outcome", "Done")
    page:choose "Events"
    page:sees("#log", own .. " has started")
    page:choose "Guide"
    page:sees("header", "Moonclave guide")
    for _, url in ipairs(page.requests) do
      assert.is_truthy(
        url:find(through_proxy "/staging/", 1, true) or not url:find "/[uv][i1]/",
        url
      )
    end

    sign_in(through_proxy "/live/ui")
    page:sees("#health", "3 of 3 voters")
    c:kill(own)
    page:sees("#gone", "does not respond")
    c:start(own)
    assert.same({}, page.errors)
  end)

  local function directly(address)
    return ("http://127.0.0.1:%d/ui/%s"):format(c.nodes[own].http_port, address)
  end

  cluster.it("does not call a watched query live while its node hangs", function()
    sign_in(directly "#/app/query/list")
    page:sees("#call", "Watch")
    page:choose "Watch"
    page:sees("#outcome", "Live$")
    c:signal(own, "sigstop")
    page:sees("#gone", "does not respond")
    local outcome = page:eval "outcome.innerText"
    c:signal(own, "sigcont")
    assert.not_matches("Live", outcome)
    page:sees("#outcome", "Live$")
  end)

  cluster.it("offers a dead node neither as the leader nor for its dashboard", function()
    local function choices(name)
      page:choose("Manage " .. name)
      page:sees("#dialog", "Remove it")
      local text = page:eval "dialog.innerText"
      page:press "Escape"
      return text
    end
    page:go(directly "#/overview")
    c:kill(other)
    page:sees("#members", other .. " No answer")
    assert.not_matches("Make it the leader", choices(other))

    c:kill(own)
    page:sees("#gone", "open the dashboard of n%d%.")
    assert.not_matches(other, page:eval "gone.innerText")
  end)

  cluster.it("does not report the removal of its own node as an outage", function()
    c:launch(other)
    c:start(own)
    page:new_tab()
    sign_in(directly "#/overview")
    page:sees("#health", "3 of 3 voters")
    page:choose("Manage " .. own)
    page:click "[value=remove]"
    page:choose "Confirm"
    page:sees("#gone", "open the dashboard of n%d or n%d")
    assert.matches("removed", page:eval "gone.innerText")
    assert.equal("false", page:eval "dialog.open")
  end)
end)
