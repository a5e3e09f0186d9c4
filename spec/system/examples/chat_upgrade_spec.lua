-- examples/chat in the test kit, deployed over the example of an earlier release, which git has.
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local DAY_S = 86400

local function new_cluster(app)
  return sim.cluster {
    app = app,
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
  it("takes over the data and the tokens of 1.2.0's example, and rolls back to it", function()
    local old <close> = shell.folder()
    for _, release in ipairs(releases.list()) do
      if release.version == "1.2.0" then
        shell.must(
          "git archive %s:examples/chat | tar -x -C %s",
          release.commit,
          shell.quote(old.path)
        )
      end
    end
    local c <close> = new_cluster(old.path)
    local form = { name = "bob", password = "long enough" }
    c:request { path = "/sign-up", json = form }
    local token = c:request({ path = "/sign-in", json = form }):json().token
    local function listed()
      return c:request({ path = "/v1/query/invitations", token = token }):json()
    end
    local ann, eve = person(c, "ann"), person(c, "eve")
    local room = ann("create", { title = "tea" })
    ann("say", { room = room, text = "hello" })
    ann("invite", { room = room, name = "bob" })
    ann("invite", { room = room, name = "eve" })
    local before = listed()

    assert(c:deploy "examples/chat")
    assert.same({ { from = "ann", room = room, title = "tea" } }, listed())
    assert(c:deploy(old.path))
    assert.same(before, listed())
    assert(c:deploy "examples/chat")
    assert.equal(room, eve("join", { from = "ann" }))
    assert.equal(
      "hello",
      c:query("messages", { room = room }, { user = { id = "eve" } })[1].text
    )
    c:clock_jump("n1", 8 * DAY_S)
    c:run(120)
    assert.same({}, c:state("n1").people.bob.invitations)
  end)
end)
