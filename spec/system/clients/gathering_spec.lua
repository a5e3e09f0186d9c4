-- How the JavaScript client gathers concurrent calls, and numbers its commands in sessions.
-- gathering.mjs has the cases, which run in Node.js.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local APP = {
  ["fsm.lua"] = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.commands.add(state, args)
  state[args.name] = (state[args.name] or 0) + 1
  if args.reject then error(args.reject) end
  return args.echo or state[args.name]
end
function fsm.queries.count(state, args) return state[args.name] or 0 end
function fsm.queries.echo(_, args) return args.value end
fsm.declare.add = { access = "user" }
fsm.declare.count = { access = "user" }
fsm.declare.echo = { access = "public" }
return fsm]],
  ["api.lua"] = [[
return {
  authenticate = function(request)
    return request.headers.authorization == "Bearer ann" and { id = "ann" } or nil
  end,
  routes = {
    ["POST /*rest"] = { access = "public", handler = function() return 200, "catch-all route" end },
  },
}]],
}

-- Runs the cases of one suite against a node of this program, and returns how many have passed.
local function run(suite, program)
  local folder <close> = shell.folder()
  shell.write_files(folder.path .. "/app", APP)
  local file = folder.path .. "/secret"
  shell.write(file, secret.make() .. "\n")
  shell.must("chmod 600 '%s'", file)
  local c <close> = cluster.started {
    nodes = 1,
    app = folder.path .. "/app",
    flags = { "--secret-file=" .. file, "--user-rate-max=0", "--http-body-bytes-max=128KiB" },
    wrap = function(_, _, _, arguments) return program, arguments end,
  }

  local order = { port = c.nodes.n1.http_port, backup = folder.path .. "/backup", tokens = {} }
  order.operate = { program, "--addr", c:address "n1", "--secret-file", file }
  for _, name in ipairs { "shop", "till" } do
    order.tokens[name] = assert(secret.token(file, "write", name, 4102444800))
  end
  local process = cluster.process("node", {
    "--test-reporter=tap",
    "--test-name-pattern=^" .. suite,
    "spec/system/clients/gathering.mjs",
    json.encode(order),
  }, { log = folder.path .. "/output" })
  local _ <close> = setmetatable(
    {},
    { __close = function() cluster.signal(process, "sigkill") end }
  )
  local code = cluster.wait(process, 180000)
  assert.equal(0, code, cluster.read_file(process.log))
  return tonumber(cluster.read_file(process.log):match "# pass (%d+)\n")
end

describe("the JavaScript client #extra", function()
  cluster.it(
    "gathers calls and uses sessions, and applies each command once",
    function() assert.equal(27, run("with this release", cluster.program)) end
  )

  cluster.it("sends single requests with keys to a node of 1.2.0", function()
    local commit
    for _, release in ipairs(releases.list()) do
      if release.version == "1.2.0" then commit = release.commit end
    end
    if not programs.has_commit(commit) then return end
    assert.equal(1, run("with 1.2.0", programs.of_commit(commit)))
  end)
end)
