-- examples/chat in the test kit. chat_browser_spec.lua tests its web page, and
-- spec/search/sim/examples_spec.lua runs its sim.lua.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local DAY_S = 86400

local function new_cluster(app)
  return sim.cluster {
    app = app or "examples/chat",
    nodes = 1,
    secret = true,
    secrets = { LOGIN_KEY = ("k"):rep(32) },
  }
end

-- Returns a function that sends this user's commands, and returns the result or the error code.
local function person(c, name)
  local function send(command, arguments)
    local result, err = c:command(command, arguments or {}, { user = { id = name } })
    return err and err.code or result
  end
  send "here"
  return send
end

describe("the chat example", function()
  it("signs people up and in, and limits password guesses", function()
    local c <close> = new_cluster()
    local function post(path, name, password)
      return c:request { path = path, json = { name = name, password = password } }
    end
    assert.equal(400, post("/sign-up", "ann", "short").status)
    assert.equal(400, post("/sign-up", "Ann", "long enough").status)
    assert.equal(200, post("/sign-up", "ann", "long enough").status)
    assert.equal(409, post("/sign-up", "ann", "another one").status)
    assert.equal(401, post("/sign-in", "ann", "another one").status)
    for _ = 2, 10 do
      assert(c:command("attempt", { name = "ann", address = "127.0.0.1" }))
    end
    assert.equal(429, post("/sign-in", "ann", "long enough").status)
    c:run(61)
    local token = post("/sign-in", "ann", "long enough"):json().token
    assert.equal(
      "ann",
      c:request { path = "/v1/command/here", json = {}, token = token }:json()
    )
    assert.equal(401, c:request { path = "/v1/command/here", json = {} }.status)
    for _ = 1, 2 do -- This takes less than a second.
      assert.equal(
        200,
        c:request { path = "/v1/command/sign_out", json = {}, token = token }.status
      )
      assert.equal(401, c:request { path = "/v1/query/rooms", token = token }.status)
      token = post("/sign-in", "ann", "long enough"):json().token
    end
    for _, name in ipairs { "attempt", "signed_in", "sign_up", "forget" } do
      assert.equal(
        403,
        c:request { path = "/v1/command/" .. name, json = { name = "ann" }, token = token }.status
      )
    end
  end)

  it("rejects every call and live query of an earlier sign-in after a sign-out", function()
    local c <close> = new_cluster()
    local ann = person(c, "ann")
    local room = ann("create", { title = "tea" })
    local ahead_s = c:state("n1").people.ann.seen // 1000 + 5 -- as the provider's clock may be
    local function as(auth_time) return { user = { id = "ann", auth_time = auth_time } } end
    local follow = c:live("messages", { room = room }, as(1))
    assert.same({}, follow())
    c:command("sign_out", {}, as(ahead_s))
    assert.equal("signed_out", select(2, follow()).code)

    local calls = {
      command = {
        sign_out = {},
        here = {},
        create = { title = "tea" },
        invite = { room = room, name = "ann" },
        join = { room = room, from = "ann" },
        leave = { room = room },
        say = { room = room, text = "hello" },
      },
      query = {
        rooms = {},
        invitations = {},
        room = { room = room },
        messages = { room = room },
      },
    }
    for name in shell.read("examples/chat/fsm.lua"):gmatch '([%w_]+) = { access = "user"' do
      local kind = calls.command[name] and "command" or "query"
      for _, options in ipairs { as(ahead_s), as(1), as(nil) } do
        local _, err = c[kind](c, name, assert(calls[kind][name], name), options)
        assert.equal("signed_out", err and err.code, name)
      end
    end
    assert.equal("ann", c:command("here", {}, as(ahead_s + 1)))
  end)

  it("keeps an invitation for each sender and room, and lists those that are of use", function()
    local c <close> = new_cluster()
    local ann, bob, eve = person(c, "ann"), person(c, "bob"), person(c, "eve")
    local function listed() return c:query("invitations", {}, { user = { id = "bob" } }) end
    local tea, cake = ann("create", { title = "tea" }), ann("create", { title = "cake" })
    for _, room in ipairs { tea, cake, tea } do
      ann("invite", { room = room, name = "bob" })
    end
    assert.same({
      { from = "ann", room = tea, title = "tea" },
      { from = "ann", room = cake, title = "cake" },
    }, listed())

    ann("invite", { room = tea, name = "eve" })
    eve("join", { from = "ann", room = tea })
    eve("invite", { room = tea, name = "bob" })
    assert.equal("no_room", eve("join", { from = "ann", room = cake }))
    assert.equal(cake, bob("join", { from = "ann", room = cake }))
    ann("leave", { room = tea })
    assert.same({ { from = "eve", room = tea, title = "tea" } }, listed())
    ann("invite", { room = cake, name = "bob" })
    assert.equal(tea, bob("join", { from = "eve", room = tea }))
    assert.same({}, listed())
  end)

  it(
    "shows who is online, and ends a live query's results when its user leaves the room",
    function()
      local c <close> = new_cluster()
      local ann, bob = person(c, "ann"), person(c, "bob")
      local room = ann("create", { title = "tea" })
      assert.equal("no_person", ann("invite", { room = room, name = "nobody" }))
      ann("invite", { room = room, name = "bob" })
      bob("join", { from = "ann" })
      local follow = c:live("room", { room = room }, { user = { id = "bob" } })
      assert.same({ ann = true, bob = true }, follow().members)
      c:run(60)
      bob "here"
      c:run(31)
      assert.same({ ann = false, bob = true }, follow().members)
      bob("leave", { room = room })
      assert.equal("no_room", select(2, follow()).code)
    end
  )

  it("does not lock a person out because of the guesses of strangers #extra", function()
    local c <close> = new_cluster()
    local form = { name = "ann", password = "long enough" }
    local function guesses(address)
      for passed = 0, 20 do
        if not c:command("attempt", { name = "ann", address = address }) then return passed end
      end
    end
    c:request { path = "/sign-up", json = form }
    assert.equal(10, guesses "192.0.2.0")
    assert.equal(200, c:request { path = "/sign-in", json = form }.status)
    for i = 1, 9 do
      guesses("192.0.2." .. i)
    end
    assert.equal(0, guesses "192.0.2.10")
    assert.equal(200, c:request { path = "/sign-in", json = form }.status)
  end)

  it("lets a person create and join rooms despite unwanted invitations", function()
    local c <close> = new_cluster()
    local ann, bob = person(c, "ann"), person(c, "bob")
    for i = 1, 51 do
      local stranger = person(c, "eve" .. i)
      stranger("invite", { room = stranger("create", { title = "spam" }), name = "bob" })
    end
    assert.is_number(bob("create", { title = "mine" }))
    local room = ann("create", { title = "tea" })
    assert.equal("no_room", bob("join", { from = "ann" }))
    ann("invite", { room = room, name = "bob" })
    assert.equal(room, bob("join", { from = "ann" }))
    c:clock_jump("n1", 8 * DAY_S)
    c:run(120)
    assert.same({}, c:query("invitations", {}, { user = { id = "bob" } }))
  end)

  it(
    "posts a message once for each author's id, and deletes its receipt with the room",
    function()
      local c <close> = new_cluster()
      local ann, bob = person(c, "ann"), person(c, "bob")
      local room = ann("create", { title = "tea" })
      ann("invite", { room = room, name = "bob" })
      bob("join", { from = "ann" })
      local message = { room = room, text = "hello", id = "first" }
      assert.same(
        { 1, 2, 1 },
        { ann("say", message), bob("say", message), ann("say", message) }
      )
      ann("leave", { room = room })
      bob("leave", { room = room })
      assert.same({}, assert(c:sql "SELECT id FROM receipts"))
    end
  )

  it("limits rooms and members, and returns messages in pages", function()
    local c <close> = new_cluster()
    local ann = person(c, "ann")
    local room
    for _ = 1, 50 do
      room = ann("create", { title = "tea" })
      assert.is_number(room)
    end
    assert.equal("full", ann("create", { title = "tea" }))
    for i = 2, 51 do
      local guest = person(c, "guest" .. i)
      ann("invite", { room = room, name = "guest" .. i })
      assert.equal(i == 51 and "full" or room, guest("join", { from = "ann" }))
    end
    for _ = 1, 103 do
      ann("say", { room = room, text = "hello" })
    end
    local messages = c:query("messages", { room = room }, { user = { id = "ann" } })
    assert.same({ 100, 103, 4 }, { #messages, messages[1].number, messages[100].number })
    messages = c:query("messages", { room = room, before = 4 }, { user = { id = "ann" } })
    assert.same({ 3, 3, 1 }, { #messages, messages[1].number, messages[3].number })
  end)

  it(
    "shows messages only to members, and deletes them with their room or after a year",
    function()
      local c <close> = new_cluster()
      local ann, bob = person(c, "ann"), person(c, "bob")
      local function rows() return assert(c:sql "SELECT room FROM messages ORDER BY room") end
      local first, second = ann("create", { title = "tea" }), ann("create", { title = "tea" })
      ann("say", { room = first, text = "in 1" })
      ann("say", { room = second, text = "in 2" })
      local _, err = c:query("messages", { room = first }, { user = { id = "bob" } })
      assert.equal("no_room", err.code)
      assert.equal("no_user", select(2, c:query("messages", { room = first })).code)
      ann("invite", { room = first, name = "bob" })
      bob("join", { from = "ann" })
      local messages = c:live("messages", { room = first }, { user = { id = "bob" } })
      assert.equal("in 1", messages()[1].text)
      bob("leave", { room = first, keep = true })
      assert.equal("no_room", select(2, messages()).code)
      assert.same({ { room = first }, { room = second } }, rows())
      assert.equal("last_member", ann("leave", { room = first, keep = true }))
      assert.same({ { room = first }, { room = second } }, rows())
      ann("leave", { room = first })
      assert.same({ { room = second } }, rows())
      for _ = 1, 2 do
        ann "here"
        c:clock_jump("n1", 200 * DAY_S)
        c:run(120)
      end
      assert.same({ { ann = true }, {} }, { c:state("n1").rooms[second].members, rows() })
    end
  )

  it("deletes people after a year of absence, and rooms with their last member", function()
    local c <close> = new_cluster()
    local ann, bob = person(c, "ann"), person(c, "bob")
    local function after(days)
      c:clock_jump("n1", days * DAY_S)
      c:run(120) -- the replicated time follows a jump only after a while
      return c:state "n1"
    end
    local room = ann("create", { title = "tea" })
    ann("invite", { room = room, name = "bob" })
    bob("join", { from = "ann" })
    after(200)
    bob "here"
    assert.same({ bob = true }, after(200).rooms[room].members)
    assert.equal(
      "no_room",
      person(c, "ann")("say", { room = room, text = "I only have her name" })
    )
    assert.same({ people = {}, rooms = {}, online = {}, attempts = {} }, after(366))
  end)
end)
