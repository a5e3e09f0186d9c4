-- The upgrade from the version before, as the guide describes it: node by node, while clients write.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local VERSION, COMMIT = "0.1.0", "576c4a491a4c4b4f80362b23dabf7bd73983b67f"
local TREE = shell.build .. "/version-" .. VERSION
local OLD = TREE .. "/build/moonclave"
local CLIENTS = 6

if shell.run("git cat-file -e %s", COMMIT) ~= 0 then
  pending("the upgrade (this tree has no git history from which to build version " .. VERSION .. ")")
  return
end

describe("a cluster of version " .. VERSION, function()
  setup(function()
    if shell.run("'%s' version", OLD) == 0 then return end
    shell.must("mkdir -p '%s' && git archive %s Makefile src lua examples | tar -xC '%s'", TREE, COMMIT, TREE)
    shell.must([[env -i PATH="$PATH" make -j2 -C '%s' OPTIMIZE=-O0 CFLAGS= build/moonclave]], TREE)
  end)

  cluster.it("is upgraded node by node, loses no acknowledged write, and then takes the new script_level", function()
    local upgraded, acknowledged, through = {}, {}, {}
    local c <close> = cluster.new { app = TREE .. "/examples/kv",
      wrap = function(_, name, program, arguments) return upgraded[name] and program or OLD, arguments end }
    local secret = "--secret-file=" .. c.folder .. "/secret"
    shell.must("'%s' secret >'%s/secret'", OLD, c.folder)
    local token = shell.output(("'%s' token --name=app --role=write '%s'"):format(OLD, secret)):match "%S+"
    c.flags, c.headers = { secret, "--election-timeout-ms=400" }, { authorization = "Bearer " .. token }
    c:start()

    local function command(name, verb, ...)
      return cluster.moonclave(verb, "--addr=" .. c:address(name), secret, ...)
    end
    local function raise() return command("n1", "config", "set", "script_level=5") end
    local function version(name) return c:http(name, "GET", "/metrics").body:match 'version="([%d.]+)"' end
    local function each_takes_writes(names)
      through = {}
      for _, name in ipairs(names) do
        cluster.eventually("writes through " .. name, function() return (through[name] or 0) >= 10, c:log(name) end)
      end
    end
    local function lead(name)
      cluster.eventually(name .. " leads", function()
        return c:leader() == name or command(name, "transfer", name) == 0
      end)
      each_takes_writes(c.names)
    end

    cluster.with_clients(CLIENTS, function(client, going)
      local name, count = c.names[client % 3 + 1], 0
      while going() do
        count = count + 1
        local key = client .. "-" .. count
        local answer = c:http(name, "PUT", "/kv/" .. key, key)
        if answer and answer.status == 200 then
          acknowledged[#acknowledged + 1], through[name] = key, (through[name] or 0) + 1
        elseif answer then
          assert(answer.status == 503 or answer.status == 504, answer.body)
        end
        cluster.sleep(5)
      end
    end, function()
      for _, name in ipairs(c.names) do
        assert.equal(VERSION, version(name))
        local code, refusal = raise()
        assert.is_true(code ~= 0 and refusal:find "script_level" ~= nil, refusal)
        expect.exit(0, command(name, "snapshot")) -- the new program must read a snapshot, and the log after it
        lead(name) -- in each mix of versions, an old and a new node lead once
        c:stop(name)
        each_takes_writes(c:others(name))
        upgraded[name] = true
        c:start(name)
        assert.equal(require "moonclave.channel".version, version(name))
        lead(name)
      end
      assert.matches("script_level is 5 in the cluster", expect.exit(0, raise()))
      each_takes_writes(c.names)
    end)

    assert.equal(200, c:http("n1", "PUT", "/kv/last", "last").status)
    for _, name in ipairs(c.names) do
      local client = c:client(name)
      local function own(key)
        return client:request("GET", "/kv/" .. key .. "?consistency=stale", nil, { headers = c.headers }).body
      end
      cluster.eventually(name .. " has caught up", function() return own "last" == "last" end)
      for _, key in ipairs(acknowledged) do assert.equal(key, own(key)) end
      client:close()
      assert.not_matches("drift", c:log(name))
    end
  end)
end)
