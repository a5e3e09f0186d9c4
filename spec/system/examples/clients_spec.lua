-- The guide's pages on clients, and the programs of examples/clients, on real nodes.
-- `scripts/deps --all` installs their languages and libraries.
local clients = require "support.clients.packages"
local cluster = require "support.cluster"
local reader = require "support.clients.reader"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

describe("clients in other languages #extra", function()
  local folder

  setup(function()
    folder = cluster.folder()
    shell.must("cd examples/clients && cp *.py *.js package.json '%s'", folder)
    assert(
      uv.fs_symlink(shell.here .. "/build/clients/node_modules", folder .. "/node_modules")
    )
    assert(uv.fs_symlink(shell.here .. "/examples", folder .. "/examples"))
  end)
  teardown(function() cluster.remove(folder) end)

  local function follow(topic, place)
    local someone <close> = reader.new(place)
    local page = topic:find "%.md$" and topic or reader.path(topic)
    local _, commands = cluster.read_file(page):gsub("```text\n.-```", ""):gsub("\n%$ ", "")
    assert.equal(commands, someone:follow(page))
  end

  cluster.it(
    "print the output shown in the guide, including a client generated from OpenAPI",
    function()
      local readers = { function() follow("examples/clients/README.md", folder) end }
      for _, topic in ipairs { "actions", "clients", "locks" } do
        local place = folder .. "/" .. topic
        shell.must("mkdir '%s' && ln -s ../examples '%s'", place, place)
        clients.link(place)
        table.insert(readers, function() follow(topic, place) end)
      end
      cluster.all(readers)
      assert.matches("limit?: number", cluster.read_file(folder .. "/Api.d.ts"), 1, true)
    end
  )

  cluster.it("send the token in MOONCLAVE_TOKEN #deep", function()
    local c <close> = cluster.new { nodes = 1 }
    local file = c.folder .. "/secret"
    cluster.write_file(file, secret.make())
    shell.must("chmod 600 '%s'", file)
    c.flags = { "--secret-file=" .. file }
    c:start()
    local token = "MOONCLAVE_TOKEN=" .. assert(secret.token(file, "write", "shop", 4102444800))
    local function run(place, ...)
      return select(2, cluster.execute("env", { token, ... }, { cwd = place }))
    end

    local output = "rejected: not_found\nquery: hello\nlive: hello\n"
    assert.equal(output, run(folder, "/usr/bin/python3", "rpc.py", c:address "n1"))
    assert.equal(output, run(folder, "node", "rpc.js", c:address "n1"))

    clients.link(c.folder)
    local url = "http://127.0.0.1:" .. c.nodes.n1.http_port
    local python = "import moonclave; moonclave.connect(%q).query('list')"
    local node = "import('moonclave').then(m => m.connect({ addresses: %q }).query('list'))"
    assert.equal("", run(c.folder, "/usr/bin/python3", "-c", python:format(url)))
    assert.equal("", run(c.folder, "node", "-e", node:format(url)))
  end)
end)
