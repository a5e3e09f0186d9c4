-- A node starts without a secret only if it is told to, and with a secret only if it is told where
-- its data is.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local uv = require "luv"

-- Returns a cluster that is not yet started. Its nodes run in its folder. They have the variable
-- MOONCLAVE_INSECURE only if `c.variable` gives a value, and lack the flags that match `c.omitted`.
local function new_cluster(nodes)
  return cluster.new {
    nodes = nodes or 1,
    wrap = function(c, _, program, arguments)
      local words = { "-C", c.folder, "-u", "MOONCLAVE_INSECURE" }
      if c.variable then words[#words + 1] = "MOONCLAVE_INSECURE=" .. c.variable end
      words[#words + 1] = program
      for _, word in ipairs(arguments) do
        if not (c.omitted and word:find(c.omitted)) then words[#words + 1] = word end
      end
      return "env", words
    end,
  }
end

-- Launches the node, which must end with a usage error. Returns what it has printed.
local function refusal(c)
  os.remove(c.folder .. "/n1.log")
  c:launch()
  local process = c.nodes.n1.process
  cluster.eventually(
    "the node ends or serves",
    function() return process.exited or (c:http("n1", "GET", "/healthz") or {}).status end
  )
  assert.equal(2, process.code, c:log "n1")
  return c:log "n1"
end

local function secret_flag(c)
  shell.must("'%s' secret >'%s/secret'", shell.program, c.folder)
  return "--secret-file=" .. c.folder .. "/secret"
end

describe("a node on a loopback address", function()
  cluster.it("does not start without a secret, and creates no data folder", function()
    local c <close> = new_cluster()
    for _, value in ipairs { false, "", "0", "false" } do
      c.variable = value
      assert.matches("%-%-secret%-file is missing.*proxy.*%-%-insecure", refusal(c))
    end
    c.variable, c.flags = nil, { "--insecure=false" }
    assert.matches("--secret-file is missing", refusal(c), 1, true)
    assert.is_nil((uv.fs_stat(c.nodes.n1.data)))
  end)

  cluster.it("does not restart without its secret", function()
    local c <close> = new_cluster()
    c.flags = { secret_flag(c) }
    c:start():stop "n1"
    c.flags = {}
    assert.matches("--secret-file is missing", refusal(c), 1, true)
  end)

  cluster.it("is healthy with --insecure, and with MOONCLAVE_INSECURE=1", function()
    for _, way in ipairs { { flags = { "--insecure" } }, { flags = {}, variable = "1" } } do
      local c <close> = new_cluster(3)
      c.flags, c.variable = way.flags, way.variable
      c:start()
      cluster.eventually("the cluster is healthy", function()
        local code, text = cluster.moonclave("health", "--addr", c:address "n1")
        return code == 0, text
      end)
    end
  end)

  cluster.it("requires tokens if it has a secret, despite the flag and the variable", function()
    local c <close> = new_cluster()
    c.flags, c.variable = { secret_flag(c), "--insecure" }, "1"
    assert.equal(401, c:start():http("n1", "GET", "/v1/backup").status)
  end)

  cluster.it("requires --data with a secret, and names the former default", function()
    local c <close> = new_cluster()
    c.flags, c.omitted = { secret_flag(c) }, "^%-%-data="
    assert.matches("%-%-data is missing.* %./data/n1", refusal(c))
    assert.is_nil((uv.fs_stat(c.folder .. "/data")))

    c.flags = { "--insecure" }
    c:start()
    assert.is_truthy(uv.fs_stat(c.folder .. "/data/n1/moonclave.db"))
  end)
end)

describe("a node that other machines can reach", function()
  if not shim.library() then
    return pending "there is no C compiler for the preloaded library"
  end

  -- The name also stands for an address that this machine lacks, so only loopback is listened on.
  local function exposed_node()
    local c =
      cluster.new { nodes = 1, hosts = "node.test=203.0.113.7,127.0.0.1", wrap = shim.wrap }
    c.flags = { "--http=node.test:" .. c.nodes.n1.http_port }
    return c
  end

  cluster.it("does not take MOONCLAVE_INSECURE=1 for --insecure", function()
    local c <close> = exposed_node()
    assert.equal("1", os.getenv "MOONCLAVE_INSECURE")
    assert.matches("other machines can reach --http node.test", refusal(c), 1, true)
  end)

  cluster.it("reports --insecure in its log, its status and its health", function()
    local c <close> = exposed_node()
    table.insert(c.flags, "--insecure")
    c:start()
    local warning =
      "WARN  node   --insecure: any client that reaches this node has full control"
    assert.matches(warning, c:log "n1", 1, true)
    for command, code in pairs { health = 1, status = 0 } do
      local text = expect.exit(code, cluster.moonclave(command, "--addr", c:address "n1"))
      assert.matches("n1 was started with --insecure", text, 1, true)
    end
  end)
end)
