-- examples/chat in Chromium, served by one node: signing in with a provider, and outages.
local chromium = require "support.clients.browser"
local cluster = require "support.cluster"
local oidc = require "support.external.oidc"
local shell = require "support.shell"

local c, provider, page, origin, insecure

-- In this page, an hour passes with each request, so the client gives up after one failure. The
-- page counts its attempts to send a message, and loses their confirmations while `loses` is set.
local HURRY = [[void (window.attempts = 0, ((now, fetch) => {
  let hours = 0
  Date.now = () => now() + hours * 3_600_000
  window.fetch = async (url, options) => {
    if (!url.includes("/command/say")) return fetch(url, options)
    try {
      const response = await fetch(url, options)
      if (window.loses) throw new TypeError("the response is lost")
      return response
    } catch (error) {
      hours++
      attempts++
      throw error
    }
  }
})(Date.now, fetch))]]

local function enter(label, text)
  page:reach(label)
  page:type(text)
  page:press "Enter"
end

local function becomes(expression, wanted)
  cluster.eventually(expression .. " is " .. wanted, function()
    local value = page:eval(expression)
    return value == wanted, value
  end)
end

local function has_messages(wanted)
  becomes("[...document.querySelectorAll('#messages p')].map(p => p.textContent)", wanted)
end

local function sign_in(name)
  page:sees("#login", "^Name Sign in$")
  enter("Name", name)
  page:sees("#me", ".")
  assert.equal(name, page:eval "document.querySelector('#me').textContent")
end

local function reload()
  page:eval "window.isOld = true"
  page:call("Page.reload", "")
  becomes("window.isOld", "undefined")
end

local function open_room(title)
  page:go(origin)
  sign_in "ann"
  enter("New room", title)
  page:sees("#members", "online")
  page:eval(HURRY)
end

describe("the chat example with an OpenID provider #extra", function()
  if not chromium.exists() then return pending "there is no chromium, or only a snap" end

  setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1 }
      c.app, origin = c.folder .. "/chat", ("http://127.0.0.1:%d/"):format(c.nodes.n1.http_port)
      provider = oidc.start { audience = "chat", redirect_uris = { origin } }
      shell.must("cp -R examples/chat '%s'", c.app)
      cluster.write_file(
        c.app .. "/config.lua",
        "return { nodes = {}, origins = {}, provider = "
          .. ("{ issuer = %q, audience = 'chat' } }"):format(provider.issuer)
      )
      insecure = origin:gsub("127.0.0.1", "chat.test")
      c.flags = { "--http-origins=" .. insecure:sub(1, -2) }
      c:start()
      page = chromium.open(c.folder, "about:blank")
    end)
  end)

  after_each(function()
    cluster.run(function()
      page:go(origin .. "config")
      becomes(
        "location.pathname + sessionStorage.clear() + localStorage.clear()",
        "/configundefinedundefined"
      )
      page:call("Network.clearBrowserCookies", "")
      assert.same({}, page.errors)
    end)
  end)

  teardown(function()
    cluster.run(function()
      page:__close()
      provider:close()
      c:close()
    end)
  end)

  cluster.it("signs a user in, and the next person as another user after a sign-out", function()
    page:go(origin)
    sign_in "zoë@example"
    assert.equal(origin, page:eval "location.href")
    page:choose "Sign out"
    sign_in "bob"
  end)

  cluster.it("says why a sign-in has failed", function()
    page:go(origin .. "?error=access_denied&error_description=<b>denied</b>")
    page:sees("#error", "^<b>denied</b>$")

    sign_in "ann"
    page:eval "sessionStorage.token = sessionStorage.token.replace(/[^.]*$/, 'AAAA')"
    reload()
    page:sees("#error", "not accepted")

    page:call("Network.setBlockedURLs", ('"urls":["%s/*"]'):format(provider.issuer))
    page:sees("#login", "Sign in")
    enter("Name", "ann")
    page:sees("#error", provider.port .. " does not respond")
    page:call("Network.setBlockedURLs", '"urls":[]')

    page:go(insecure)
    page:sees("#login", "Sign in")
    enter("Name", "ann")
    page:sees("#error", "needs HTTPS")
  end)

  cluster.it(
    "keeps the messages of a long outage pending, and then posts them in order",
    function()
      open_room "outage"
      c:kill "n1"
      enter("Message", "<b>one</b>")
      enter("Message", "two")
      becomes("attempts >= 2", "true")
      local shown = page:eval "document.querySelector('section').innerText"
      c:start "n1"
      assert.matches("<b>one</b>Sending…\ntwoSending…", shown, 1, true)
      has_messages "<b>one</b>,two"
      becomes("document.querySelector('#unsent').checkVisibility()", "false")
      assert.equal("", page:eval "document.querySelector('#error').textContent")
    end
  )

  cluster.it(
    "posts a message once, although confirmations are lost and the page reloads",
    function()
      open_room "lossy"
      page:eval "window.loses = true"
      enter("Message", "same")
      enter("Message", "same")
      page:type "a draft"
      becomes("attempts >= 2", "true")
      reload()
      becomes("document.querySelector('#say input').value", "a draft")
      page:choose "Send"
      has_messages "same,same,a draft"
    end
  )

  cluster.it("returns a rejected message to its field", function()
    open_room "strict"
    page:eval "document.querySelector('#say input').maxLength = 2000"
    enter("Message", ("x"):rep(1001))
    page:sees("#error", "was not sent")
    assert.equal("1001", page:eval "document.querySelector('#say input').value.length")
  end)
end)
