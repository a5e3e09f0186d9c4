-- examples/chat in Chromium, served by one node: signing in and out with a provider, outages, and
-- the words that a user has typed.
local chromium = require "support.clients.browser"
local cluster = require "support.cluster"
local oidc = require "support.external.oidc"
local shell = require "support.shell"

local c, provider, page, origin, second_origin, insecure, first_tab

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
  page:sees("#provider", "Log in")
  page:click "#provider"
  page:sees("#me", ".")
  page:sees("nav", "ROOMS")
  assert.equal(name, page:eval "document.querySelector('#me').textContent")
end

local function reload()
  page:eval "window.isOld = true"
  page:call("Page.reload", "")
  becomes("window.isOld", "undefined")
end

local function is_in(title)
  page:sees("#rooms [aria-current=true]", "^" .. title .. "$")
  page:sees("#members", "online")
end

local function create_room(title)
  enter("New room", title)
  is_in(title)
end

local function open_room(title, name)
  page:go(origin)
  sign_in(name or "ann")
  create_room(title)
  page:eval(HURRY)
end

local function is_signed_out()
  page:sees("#login", "^Name Sign in$")
  assert.equal("", page:eval "Object.keys({ ...sessionStorage, ...localStorage })")
end

local function status_with(token)
  local headers = { authorization = "Bearer " .. token }
  return c:http("n1", "GET", "/v1/query/rooms", nil, { headers = headers }).status
end

local function draft() return page:eval "document.querySelector('#say input').value" end

describe("the chat example with an OpenID provider #extra", function()
  if not chromium.exists() then return pending "there is no chromium, or only a snap" end

  setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1 }
      c.app, origin = c.folder .. "/chat", ("http://127.0.0.1:%d/"):format(c.nodes.n1.http_port)
      second_origin = origin:gsub("127.0.0.1", "localhost") -- It shares no storage with the first.
      provider = oidc.start { audience = "chat", redirect_uris = { origin, second_origin } }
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
      first_tab = page.session
    end)
  end)

  after_each(function()
    cluster.run(function()
      if page.session ~= first_tab then page:close_tab(first_tab) end
      page:call("Network.setBlockedURLs", '"urls":[]')
      for _, url in ipairs { origin .. "config", second_origin .. "config" } do
        page:go(url)
        becomes(
          "location.href + sessionStorage.clear() + localStorage.clear()",
          url .. "undefinedundefined"
        )
      end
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
    is_signed_out()
    page:go(second_origin) -- The provider still has her session.
    sign_in "bob"
  end)

  cluster.it("accepts no code for the provider's old session after a sign-out", function()
    page:go(origin)
    sign_in "cleo"
    page:choose "Sign out"
    page:sees("#login", "Sign in")
    page:eval "history.back()"
    page:sees("#provider", "Log in")

    -- The provider needs no login if somebody edits the URL.
    local function silently(max_age)
      local url = page:eval("location.href"):gsub("&prompt=login", ""):gsub("&max_age=0", "")
      page:go(url .. "&max_age=" .. max_age)
    end
    silently ""
    is_signed_out()
    assert.equal("", page:eval "document.querySelector('#error').textContent")

    for max_age, reason in pairs { [""] = "auth_time", ["3600"] = "You have signed out" } do
      enter("Name", "cleo")
      page:sees("#provider", "Log in")
      silently(max_age)
      page:sees("#error", reason)
      is_signed_out()
    end
  end)

  cluster.it("signs out a copied tab and another address, and lets the user return", function()
    open_room("diary", "dora")
    page:reach "Message"
    page:type "a draft"
    local token = page:eval "sessionStorage.token"
    page:open_tab(origin)
    is_in "diary"
    local copied_tab = page.session
    page:open_tab(second_origin)
    sign_in "dora"
    page:choose "Sign out"
    is_signed_out()
    local signed_out_s = os.time()

    for _, tab in ipairs { copied_tab, first_tab } do
      page:close_tab(tab)
      is_signed_out()
    end
    assert.equal(401, status_with(token))
    cluster.eventually("the second is over", function() return os.time() > signed_out_s end)
    sign_in "dora"
    page:sees("#rooms", "diary")
  end)

  cluster.it("restores no page of a user who has signed out, with Back or Forward", function()
    open_room("letters", "emma")
    local function visit(path)
      page:go(origin .. path)
      becomes("location.pathname + document.readyState", "/" .. path .. "complete")
    end
    local function visit_chat()
      visit "style.css"
      visit ""
      is_in "letters"
      page:eval "void addEventListener('pageshow', () => window.name = document.body.innerText)"
    end
    local function restore(steps)
      local index = tonumber(page:eval "navigation.currentEntry.index")
      page:eval(("(window.name = '', history.go(%d))"):format(steps))
      becomes("navigation.currentEntry.index", tostring(index + steps))
    end
    for _ = 1, 3 do
      visit_chat()
    end
    restore(-2)
    is_in "letters"

    -- Chromium 156 does not always cache a page on a busy machine, so these events are sent too.
    page:eval "window.isOld = true"
    page:eval "dispatchEvent(new PageTransitionEvent('pagehide', { persisted: true }))"
    assert.equal("Chat", page:eval "document.body.innerText.trim()")
    page:eval "dispatchEvent(new PageTransitionEvent('pageshow', { persisted: true }))"
    becomes("window.isOld", "undefined")
    is_in "letters"
    page:choose "Sign out"
    page:sees("#login", "Sign in")

    for _, steps in ipairs { 2, -4 } do
      restore(steps)
      is_signed_out()
      assert.not_matches("letters", page:eval "window.name")
    end
  end)

  cluster.it("completes a sign-out during an outage, after its tab is closed #deep", function()
    open_room("offline", "finn")
    local token = page:eval "sessionStorage.token"
    page:open_tab(origin)
    is_in "offline"
    c:kill "n1"
    enter("Message", "never sent")
    page:answer_dialogs(false)
    page:choose "Sign out"
    assert.matches("not been sent", page.dialogs[1])
    page:sees("#unsent", "never sent")

    local function is_signing_out()
      page:sees("#error", "^Signing out")
      assert.not_matches("offline", page:eval "document.body.innerText")
    end
    page:answer_dialogs(true)
    page:choose "Sign out"
    is_signing_out()
    page:close_tab(first_tab)
    is_signing_out()
    page:go "about:blank"
    becomes("location.href", "about:blank")
    c:start "n1"
    assert.equal(200, status_with(token))
    page:go(origin)
    is_signed_out()
    assert.equal(401, status_with(token))
  end)

  cluster.it("says why a sign-in has failed", function()
    page:go(origin .. "?error=access_denied&error_description=<b>denied</b>")
    page:sees("#error", "^<b>denied</b>$")

    sign_in "ann"
    page:eval "sessionStorage.token = sessionStorage.token.replace(/[^.]*$/, 'AAAA')"
    reload()
    page:sees("#error", "not accepted")
    page:eval "localStorage['signing out ann'] = 'a.b.c'"
    reload()
    page:sees("#error", "may still be signed in elsewhere")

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

  cluster.it("sends a closed tab's messages at their author's next visit", function()
    page:go(origin .. "config")
    page:open_tab(origin)
    sign_in "gus"
    create_room "closing"
    page:call("Network.setBlockedURLs", '"urls":["*/v1/command/say*"]')
    for i = 1, 5 do
      enter("Message", tostring(i))
    end
    page:sees("#unsent", "5")
    page:close_tab(first_tab)

    open_room("stranger", "gu")
    page:choose "Sign out"
    sign_in "gus"
    page:sees("#rooms", "closing")
    page:choose "closing"
    has_messages "1,2,3,4,5"
  end)

  cluster.it("keeps drafts and rejected messages in their own room", function()
    open_room("private", "hal")
    create_room "public"
    page:choose "private"
    page:call("Network.setBlockedURLs", '"urls":["*/v1/command/say*"]')
    page:eval "document.querySelector('#say input').maxLength = 2000"
    enter("Message", ("x"):rep(1001))
    page:type "a secret"
    page:reach "Invite"
    page:type "lawyer"
    page:choose "public"
    assert.same(
      { "", "" },
      { draft(), page:eval "document.querySelector('#invite input').value" }
    )

    page:call("Network.setBlockedURLs", '"urls":[]')
    page:sees("#error", "was not sent")
    assert.equal("", draft())
    page:choose "private"
    assert.equal("a secret " .. ("x"):rep(1001), draft())
  end)

  cluster.it(
    "sends waiting messages before leaving, and asks before deleting a room",
    function()
      open_room("first", "ida")
      page:open_tab(second_origin)
      sign_in "jon"
      local jons_tab = page.session
      page.session = first_tab
      enter("Invite", "jon")
      create_room "second"
      enter("Invite", "jon")
      page.session = jons_tab
      page:sees("#invitations", "first.*second")
      page:choose "first"
      is_in "first"

      page:call("Network.setBlockedURLs", '"urls":["*/v1/command/say*"]')
      enter("Message", "goodbye")
      page:choose "Leave the room"
      page:call("Network.setBlockedURLs", '"urls":[]')
      becomes("document.querySelector('#rooms').children.length", "0")
      page:close_tab(first_tab)
      page:choose "first"
      has_messages "goodbye"

      for _, accepts in ipairs { false, true } do
        is_in "first"
        page:answer_dialogs(accepts)
        page:choose "Leave the room"
        assert.matches(
          "first.*Delete",
          cluster.eventually("it asks", function() return page.dialogs[1] end)
        )
        if not accepts then
          enter("Message", "still here")
          has_messages "goodbye,still here"
        end
      end
      page:sees("#rooms", "^second$")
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
