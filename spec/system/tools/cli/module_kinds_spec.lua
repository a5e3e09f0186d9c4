-- The tools keep a module from getting the data of another kind of module, and stop for its review.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.commands.idle() end
%s
return fsm]]
local QUEUE = 'fsm.use("work", require "moonclave.queue")'
local LOCKS = 'fsm.use("work", require "moonclave.locks")'
local CHANGE = "nothing was sent: the module work changes its kind from queue to locks"

local folder, c

local function app(modules)
  shell.write(folder.path .. "/fsm.lua", APP:format(modules))
  return folder.path .. "/fsm.lua"
end

local function tool(code, command, ...)
  return expect.exit(code, cluster.moonclave(command, "--addr=" .. c:address "n1", ...))
end

local function deploy(code, modules, ...)
  return tool(code, "deploy", app(modules), "--yes", ...)
end

local function start(modules)
  c = cluster.started { nodes = 1, app = app(modules) }
  return c
end

local function has(text, part) assert.matches(part, text, 1, true) end

describe("a queue with jobs", function()
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function start_queue()
    start(QUEUE)
    for _ = 1, 3 do
      assert.equal(
        200,
        c:http("n1", "POST", "/v1/command/work.push", '{"delay_ms":86400000}').status
      )
    end
    return c
  end

  cluster.it("is not replaced by locks of the same name, until its data is dropped", function()
    local _ <close> = start_queue()
    has(deploy(1, LOCKS), CHANGE)
    has(deploy(1, LOCKS, "--skip-dry-run"), CHANGE)
    has(
      deploy(0, "", "--keep-data"),
      "work: 3 jobs will not run while the app lacks this module"
    )
    has(deploy(1, LOCKS), CHANGE)
    has(deploy(1, LOCKS, "--skip-dry-run"), CHANGE)
    assert.not_matches("is kept", deploy(0, 'fsm.use("other", {})', "--dry-run"))
    deploy(0, QUEUE, "--dry-run")
    tool(0, "dormant", "--drop", "--yes")
    deploy(0, LOCKS)
    local body = '{"name":"a","owner":"b"}'
    assert.equal(200, c:http("n1", "POST", "/v1/command/work.acquire", body).status)
  end)

  cluster.it("is neither restored nor imported into locks of the same name", function()
    local _ <close> = start_queue()
    local backup, export = folder.path .. "/backup", folder.path .. "/export"
    tool(0, "backup", backup)
    tool(0, "export", export)
    has(
      tool(1, "restore", backup, "--app", app(LOCKS), "--yes"),
      "its module work has the kind locks instead of queue"
    )
    deploy(0, "", "--keep-data")
    tool(0, "dormant", "--drop", "--yes")
    deploy(0, LOCKS)
    has(
      tool(1, "import", export, "--mode=replace", "--yes"),
      'the data of a module of the kind "queue" under the name work'
    )
  end)
end)

describe("a module without a kind", function()
  cluster.it("needs --force to become a queue, and so does the reverse", function()
    local temporary <close> = shell.folder()
    folder = temporary
    local OWN =
      'fsm.use("work", { version = 1, init = require "moonclave.queue"("", {}).init })'
    local _ <close> = start(OWN)
    has(deploy(1, QUEUE), "changes its kind from none to queue")
    has(deploy(0, QUEUE, "--force"), "forced    the module work changes its kind")
    has(deploy(1, OWN), "changes its kind from queue to none")
    has(tool(1, "rollback", "--yes"), "changes its kind from queue to none")
  end)
end)

describe("the review of an app's own module", function()
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function reviewing(body)
    return ('fsm.use("own", { review = function(state, occasion, ctx) %s end })'):format(body)
  end

  cluster.it("stops a deploy if it is critical, fails or is malformed", function()
    local _ <close> = start ""
    for body, text in pairs {
      ['return { { code = "a", severity = "critical", message = occasion } }'] = "own: deploy;",
      ["return state.missing.field"] = "own: its review function fails: fsm.lua:3:",
      ["state.changed = true"] = "own: its review function fails: fsm.lua:3:",
      ['return { { message = "no code" } }'] = "own: its review function fails: problem 1 needs",
    } do
      has(deploy(1, reviewing(body)), "nothing was sent: " .. text)
    end
    local warning = 'return { { code = "a", message = ctx.name .. " " .. occasion } }'
    has(deploy(0, reviewing(warning)), "warning   own: own deploy")
    has(deploy(0, "", "--keep-data"), "warning   own: own remove")
  end)

  cluster.it("is neither listed nor open to clients", function()
    local _ <close> = start ""
    assert.not_matches("_review", deploy(0, reviewing ""))
    local path = app(reviewing "")
    assert.not_matches("_review", expect.exit(0, cluster.moonclave("check", path)))
    assert.not_matches("_review", c:http("n1", "GET", "/v1/app").body)
    assert.equal(403, c:http("n1", "GET", "/v1/query/own._review").status)
  end)
end)
