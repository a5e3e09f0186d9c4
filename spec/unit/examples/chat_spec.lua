-- examples/chat in the test kit. chat_browser_spec.lua tests its web page, and
-- spec/search/sim/examples_spec.lua runs its sim.lua.
local sim = require "moonclave.sim"

local DAY_S = 86400

local function new_cluster()
  return sim.cluster {
    app = "examples/chat",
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
    for _, name in ipairs { "attempt", "signed_in", "sign_up", "forget" } do
      assert.equal(
        403,
        c:request { path = "/v1/command/" .. name, json = { name = "ann" }, token = token }.status
      )
    end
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
      bob("leave", { room = first })
      assert.equal("no_room", select(2, messages()).code)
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
