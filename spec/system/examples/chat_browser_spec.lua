-- examples/chat in Chromium, against three nodes with a secret. Each of three people has a browser.
-- Those of Ann and Eve reach the nodes through taps, which record the bytes that the nodes send.
local chromium = require "support.clients.browser"
local cluster = require "support.cluster"
local oidc = require "support.external.oidc"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

-- This text is in the title, the names and each message of the room that Eve is not in.
local PRIVATE = "hush"
local c, app, site, ann, bob, eve
local sockets, browsers = {}, {}

local function new_socket()
  sockets[#sockets + 1] = uv.new_tcp()
  return sockets[#sockets]
end

local function close(...)
  for _, socket in ipairs { ... } do
    if not socket:is_closing() then socket:close() end
  end
end

-- Calls serve(connection) for each client of a new port, and returns the port.
local function listen(serve)
  local port, server = cluster.free_port(c.claims), new_socket()
  assert(server:bind("127.0.0.1", port))
  assert(server:listen(64, function()
    local connection = new_socket()
    server:accept(connection)
    serve(connection)
  end))
  return port
end

-- Returns the port of a tap in front of a node. wire[i] is the list of what connection i has
-- received. If wire.lose is set, it is called with the node's name in place of passing on the next
-- confirmation of a message.
local function tap(wire, name)
  return listen(function(browser)
    local node, received, says = new_socket(), {}, false
    wire[#wire + 1] = received
    node:connect("127.0.0.1", c.nodes[name].http_port, function(problem)
      if problem then return close(browser, node) end
      browser:read_start(function(_, bytes)
        if not bytes then return close(browser, node) end
        says = says or bytes:find "^POST /v1/command/say"
        node:write(bytes)
      end)
      node:read_start(function(_, bytes)
        if not bytes then return close(browser, node) end
        received[#received + 1] = bytes
        if says and wire.lose and bytes:find "^HTTP/1.1 200" then return wire.lose(name) end
        says = false
        browser:write(bytes)
      end)
    end)
  end)
end

local function received(person)
  local connections = {}
  for i, pieces in ipairs(person.wire) do
    connections[i] = table.concat(pieces)
  end
  return table.concat(connections, "\n")
end

local function new_browser(name, tapped)
  local wire, detours = {}, {}
  for _, node in ipairs(tapped and c.names or {}) do
    detours[c.nodes[node].http_port] = tap(wire, node)
  end
  shell.must("mkdir '%s/%s'", c.folder, name)
  local browser = chromium.open(c.folder .. "/" .. name, "about:blank", detours)
  browser.wire, browsers[#browsers + 1] = wire, browser
  return browser
end

local function origin(name) return ("http://%s.test:%d"):format(name, c.nodes[name].http_port) end

-- Another site, which has only index.html. As README.md says, its two links lead to a node.
local function new_site()
  local self = {}
  self.origin = "http://127.0.0.1:"
    .. listen(function(browser)
      browser:read_start(function(_, bytes)
        if not bytes then return close(browser) end
        local page = cluster
          .read_file(app .. "/public/index.html")
          :gsub('"(%l+%.[cj]ss?)"', '"' .. self.node .. '/%1"')
        browser:write(
          ("HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: %d\r\n\r\n%s"):format(
            #page,
            page
          )
        )
      end)
    end)
  return self
end

local function configure(provider)
  local nodes = ("%q, %q, %q"):format(origin "n1", origin "n2", origin "n3")
  cluster.write_file(
    app .. "/config.lua",
    ("return { nodes = { %s }, origins = { %s, %q }, provider = %s }"):format(
      nodes,
      nodes,
      site.origin,
      provider
    )
  )
end

local function enter(person, label, text)
  person:reach(label)
  person:type(text)
  person:press "Enter"
end

local function fill_in(person, name, button)
  person:sees("#login", "Sign up")
  person:reach "Name"
  person:type(name)
  person:reach "Password"
  person:type "long enough"
  person:choose(button)
  person:sees("#me", name)
  person:sees("nav", "ROOMS")
end

local function sign_up(person, url, name)
  person:go(url)
  fill_in(person, name, "Sign up")
end

local function open_room(host, title, guest, guest_name)
  enter(host, "New room", title)
  host:sees("#members", "online")
  if not guest then return end
  enter(host, "Invite", guest_name)
  guest:sees("#invitations", title)
  guest:choose(title)
  guest:sees("#members", "online.*online")
end

-- Runs the body of an async function in the page. `app` is a client of its own there, with the
-- page's token.
local function script(person, body)
  assert(
    person:eval(
      ([[void (window.outcome = undefined, (async () => {
    const node = new URL(document.querySelector("script").src).origin, { config } = await import(node + "/login.js")
    const app = (await import(node + "/v1/client.js")).connect({ addresses: config.nodes, token: sessionStorage.token })
    %s })().then(value => outcome = String(value ?? "done"), error => outcome = error.stack))]]):format(
        body
      )
    )
  )
  return cluster.eventually("the script ends", function()
    local outcome = person:eval "outcome"
    return outcome ~= "undefined" and outcome
  end)
end

local function becomes(person, expression, wanted)
  cluster.eventually(expression .. " is " .. wanted, function()
    local value = person:eval(expression)
    return value == wanted, value
  end)
end

-- Sends five numbered messages through the page's form whenever the page shows all earlier ones of
-- both people.
local TALK =
  [[void (window.sent = 0, window.last = Infinity, window.talker = setInterval(() => {
  if (sent >= last || document.querySelectorAll("#messages li").length < 2 * sent) return
  for (let i = 0; i < 5; i++) {
    document.querySelector("#say input").value = "%s " + ++sent
    document.querySelector("#say").requestSubmit()
  }
}, 5))]]
local MESSAGES = "[...document.querySelectorAll('#messages p')].map(p => p.textContent).join()"

local function sent(person) return tonumber(person:eval "sent") end

local function talk_goes_on()
  local before = sent(ann)
  cluster.eventually(
    "the talk goes on",
    function()
      return sent(ann) >= before + 15, ann:eval "document.querySelector('#error').textContent"
    end
  )
end

-- Kills the leader, then a node that has just applied a message from Ann but not yet confirmed it
-- to her, and then any remaining node.
local function kill_each_node()
  local killed = {}
  local function survive(name)
    killed[name] = true
    c:kill(name)
    talk_goes_on()
    c:start(name)
  end
  talk_goes_on()
  survive(c:leader())
  local own
  function ann.wire.lose(name)
    own, ann.wire.lose = name, nil
  end
  survive(cluster.eventually("a node confirms a message", function() return own end))
  for _, name in ipairs(c.names) do
    if not killed[name] then survive(name) end
  end
end

-- Ends the conversation. Both pages must show the same messages: each one once, and each person's
-- messages in order.
local function each_message_is_shown_once()
  for _, person in ipairs { ann, bob } do
    person:eval "last = 0"
  end
  local last = math.max(sent(ann), sent(bob))
  for _, person in ipairs { ann, bob } do
    person:eval("last = " .. last)
  end
  for _, person in ipairs { ann, bob } do
    for _, name in ipairs { "ann", "bob" } do
      person:sees("#messages", ("%s %d%%f[%%D]"):format(name, last))
    end
  end
  local shown, counts = ann:eval(MESSAGES), { ann = 0, bob = 0 }
  for name, number in shown:gmatch(PRIVATE .. " (%l+) (%d+)") do
    counts[name] = counts[name] + 1
    assert.equal(counts[name], tonumber(number), shown)
  end
  assert.same({ ann = last, bob = last }, counts)
  assert.equal(shown, bob:eval(MESSAGES))
end

local function talk_through_kills(url, suffix)
  cluster.all {
    function() sign_up(ann, url, PRIVATE .. "ann" .. suffix) end,
    function() sign_up(bob, url, PRIVATE .. "bob" .. suffix) end,
    function() sign_up(eve, url, "eve" .. suffix) end,
  }
  open_room(eve, "alone")
  -- Until the next room exists, `room` does not read ctx.user, so Ann and Eve share its runs.
  local room = tonumber(eve:eval "document.querySelector('#rooms button').value") + 1
  for _, person in ipairs { ann, eve } do
    script(
      person,
      ([[window.seen = new Set()
      await Promise.all(["messages", "room"].map(name => new Promise(answered => app.live(name, { room: %d },
        result => answered(seen.add(result.length === 0 ? "empty" : name)),
        error => answered(seen.add(error.code))))))]]):format(room)
    )
  end
  open_room(ann, PRIVATE .. " room", bob, PRIVATE .. "bob" .. suffix)
  ann:eval(TALK:format(PRIVATE .. " ann"))
  bob:eval(TALK:format(PRIVATE .. " bob"))
  kill_each_node()
  each_message_is_shown_once()

  assert.equal(
    "no_room,no_room,no_room,no_room",
    script(
      eve,
      ([[const room = %d
    return Promise.all([app.query("messages", { room }).then(JSON.stringify), app.query("room", { room }),
      app.command("say", { room, text: "hello" }), app.command("invite", { room, name: "eve%s" })]
      .map(call => call.catch(error => error.code)))]]):format(room, suffix)
    )
  )
  enter(eve, "Message", "anybody there " .. suffix)
  eve:sees("#messages", "anybody there")
  becomes(ann, "[...seen].sort()", "empty,messages,no_room,room")
  assert.equal("no_room", eve:eval "[...seen].sort()")
  assert.matches(PRIVATE .. " bob 1", received(ann))
  assert.matches("anybody there " .. suffix, received(eve))
  assert.is_nil(received(eve):match(".?.?.?" .. PRIVATE .. "[^\n]*"))
  for _, person in ipairs(browsers) do
    assert.same(
      { "" },
      { person:eval "document.querySelector('#error').textContent", person.errors[1] }
    )
  end
end

describe("the chat example in Chromium #extra", function()
  if not chromium.exists() then return pending "there is no chromium, or only a snap" end

  setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 3 }
      local file = c.folder .. "/secret"
      app, site = c.folder .. "/chat", new_site()
      shell.must("cp -R examples/chat '%s' && mkdir '%s/secrets'", app, c.folder)
      cluster.write_file(c.folder .. "/secrets/LOGIN_KEY", secret.make())
      cluster.write_file(file, secret.make() .. "\n")
      shell.must("chmod 600 '%s'", file)
      configure()
      c.app, c.flags =
        app, { "--secret-file=" .. file, "--app-secrets=" .. c.folder .. "/secrets" }
      c.headers =
        { authorization = "Bearer " .. assert(secret.token(file, "admin", "spec", 4102444800)) }
      c:start()
      ann, bob, eve = new_browser("ann", true), new_browser "bob", new_browser("eve", true)
    end)
  end)

  after_each(function()
    cluster.run(function()
      for _, person in ipairs(browsers) do
        person:eval "sessionStorage.clear()"
        person:go "about:blank"
      end
    end)
  end)

  teardown(function()
    cluster.run(function()
      for _, browser in ipairs(browsers) do
        browser:__close()
      end
      close(table.unpack(sockets))
      c:close()
    end)
  end)

  cluster.it(
    "loses, duplicates and leaks no message while nodes are killed, when a node serves the page",
    function() talk_through_kills(origin(c:others(c:leader())[1]), "1") end
  )

  cluster.it(
    "loses, duplicates and leaks no message while nodes are killed, from another origin",
    function()
      site.node = origin(c:others(c:leader())[1])
      talk_through_kills(site.origin, "2")
    end
  )

  cluster.it(
    "follows 50 live queries in one page, also after their node is killed #deep",
    function()
      sign_up(bob, origin "n1", "busy")
      script(
        bob,
        [[window.lengths = []
      const rooms = await Promise.all(Array.from({ length: 50 }, () => app.command("create", { title: "one of many" })))
      rooms.forEach((room, i) => app.live("messages", { room }, messages => lengths[i] = messages.length))
      window.sayInEach = () => rooms.forEach(room => app.command("say", { room, text: "hello" }))]]
      )
      becomes(bob, "lengths.join('')", ("0"):rep(50))
      bob:eval "sayInEach()"
      becomes(bob, "lengths.join('')", ("1"):rep(50))
      c:kill "n1"
      bob:eval "sayInEach()"
      becomes(bob, "lengths.join('')", ("2"):rep(50))
      c:start "n1"
    end
  )

  cluster.it(
    "shows earlier messages on request, and runs no SELECT for a message in another room",
    function()
      sign_up(bob, origin "n1", "wordy")
      script(
        bob,
        [[const room = await app.command("create", { title: "long" })
      await Promise.all(Array.from({ length: 103 }, () => app.command("say", { room, text: "hello" })))]]
      )
      local shown =
        "[...document.querySelectorAll('#messages li')].map(item => item.value).join()"
      local numbers = {}
      for i = 1, 103 do
        numbers[i] = i
      end
      bob:sees("#rooms", "long")
      bob:choose "long"
      becomes(bob, shown, table.concat(numbers, ",", 4))
      bob:choose "Earlier messages"
      becomes(bob, shown, table.concat(numbers, ","))
      becomes(bob, "document.querySelector('#earlier').hidden", "true")
      local function selects()
        local sum = 0
        for _, name in ipairs(c.names) do
          sum = sum
            + c:http(name, "GET", "/metrics").body
              :match 'app_calls_total{kind="query",name="messages"} (%d+)'
        end
        return sum
      end
      local before = selects()
      script(
        bob,
        [[const room = await app.command("create", { title: "other" })
      await app.command("say", { room, text: "hello" })
      await app.query("messages", { room })]]
      )
      assert.equal(before + 1, selects())
    end
  )

  cluster.it("signs a user with a password out at every node's address", function()
    sign_up(bob, origin "n1", "leaver")
    assert.equal("", bob:eval "document.querySelector('#login').password.value")
    local first_tab = bob.session
    bob:open_tab(origin "n2")
    fill_in(bob, "leaver", "Sign in")
    bob:choose "Sign out"
    bob:sees("#login", "Sign in")
    bob:close_tab(first_tab)
    bob:sees("#error", "You have signed out")
    fill_in(bob, "leaver", "Sign in")
  end)

  cluster.it("signs people in with an OpenID provider, across a key rotation #deep", function()
    site.node = origin "n1"
    local provider <close> =
      oidc.start { audience = "chat", redirect_uris = { site.origin .. "/" } }
    configure(("{ issuer = %q, audience = 'chat' }"):format(provider.issuer))
    local code, text =
      cluster.moonclave("deploy", app, "--yes", "--addr=" .. c:address "n1", c.flags[1])
    assert.equal(0, code, text)
    assert.equal(404, c:http("n1", "POST", "/sign-up", "{}").status)

    local function sign_in(person, name)
      person:sees("#login", "^Name Sign in$")
      enter(person, "Name", name)
      person:sees("#provider", "Log in")
      person:click "#provider"
      person:sees("#me", name)
      person:sees("nav", "ROOMS")
      return person:eval "JSON.parse(atob(sessionStorage.token.split('.')[0])).kid"
    end
    local function say(person, words)
      enter(person, "Message", words)
      for _, reader in ipairs { ann, bob } do
        reader:sees("#messages", words)
      end
    end
    for _, person in ipairs(browsers) do
      person:go(site.origin)
    end
    local old_key = sign_in(ann, "ann@example")
    provider:change_keys(true)
    assert.not_equal(old_key, sign_in(bob, "bob@example"))
    open_room(ann, "keys", bob, "bob@example")
    say(ann, "with the old key")
    say(bob, "with the new key")

    -- Eve's token makes the nodes fetch the keys again. Ann's next request after that leads her to
    -- the provider.
    ann:reach "Message"
    ann:type "typed too late"
    local anns, bobs = ann:eval "sessionStorage.token", bob:eval "sessionStorage.token"
    provider:change_keys(false)
    sign_in(eve, "eve@example")
    local function status(name, token)
      return c:http(
        name,
        "GET",
        "/v1/query/rooms",
        nil,
        { headers = { authorization = "Bearer " .. token } }
      ).status
    end
    for _, name in ipairs(c.names) do
      assert.equal(200, status(name, eve:eval "sessionStorage.token"))
      cluster.eventually(
        name .. " rejects the old keys",
        function() return status(name, anns) == 401 and status(name, bobs) == 401 end
      )
    end
    ann:press "Enter"
    assert.not_equal(old_key, sign_in(ann, "ann@example"))
    ann:sees("#messages", "typed too late")
    sign_in(bob, "bob@example") -- His page has asked for the new message.
    becomes(bob, MESSAGES, "with the old key,with the new key,typed too late")
  end)
end)
