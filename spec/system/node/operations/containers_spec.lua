-- The arguments of compose.yaml and kubernetes.yaml, on real nodes. No container runs: the spec
-- gives each node a folder as its volume, free ports, and a new address at every start, which its
-- name then resolves to.
local cluster = require "support.cluster"
local reader = require "support.clients.reader"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local yaml = require "lyaml"

local function read(file)
  return table.unpack(yaml.load(shell.read("examples/deploy/" .. file), { all = true }))
end

-- nodes: { name (in DNS), image, line (its command), secret (a path), volume (a path) }
-- typed: how the guide's commands for this cluster begin. They run without `docker compose exec`
-- and `kubectl exec`. `typed.first` deploys the first app.
local function survives(nodes, make_secret, typed)
  local c <close> = cluster.new()
  local port, http_port, starts = c.nodes.n1.port, c.nodes.n1.http_port, 0
  c.options.hosts = c.folder .. "/names"
  shell.must("cd '%s' && mkdir names secret n1 n2 n3", c.folder)
  local function script(line)
    return ("cd '%s'; PATH='%s':$PATH; export MOONCLAVE_SECRET_FILE=.%s; %s"):format(
      c.folder,
      shell.build,
      nodes[1].secret,
      (line:gsub("/secret/", "secret/"))
    )
  end
  shell.must(script(make_secret))
  local token = shell.output(script "moonclave token --name=app --role=write"):match "%S+"

  function c.options.wrap(_, name)
    local node = nodes[tonumber(name:sub(2))]
    assert.equal("moonclave:" .. require "moonclave.channel".version, node.image)
    starts = starts + 1
    node.ip = "127.0.44." .. starts
    shell.write(c.options.hosts .. "/" .. node.name, node.ip)
    local line, on_volume = node.line
      :gsub("%d+", { ["5001"] = port, ["9091"] = http_port })
      :gsub("0%.0%.0%.0", node.ip)
      :gsub("%[::%]", node.ip)
      :gsub("%-%-data=" .. node.volume, "--data=" .. name)
    assert.equal(1, on_volume)
    return shim.wrap(
      c,
      name,
      "sh",
      { "-c", script("exec " .. line .. " --election-timeout-ms=300") }
    )
  end
  local function ask(i, path, flags)
    return cluster.eventually(path .. " at " .. nodes[i].name, function()
      local line = string.format(
        "curl -sSf -m 10 --noproxy '*' -H 'Authorization: Bearer %s' %s http://%s:%d%s",
        token,
        flags or "",
        nodes[i].ip,
        http_port,
        path
      )
      local code, text = cluster.execute("sh", { "-c", line })
      return code == 0 and text, text .. c:log("n" .. i)
    end)
  end
  local function serves(round)
    for i = 1, 3 do
      ask(i, "/readyz")
    end
    ask(1, "/kv/" .. round, "-X PUT -d " .. round)
    for i = 1, 3 do
      for key = 1, round do
        assert.equal(tostring(key), ask(i, "/kv/" .. key))
      end
    end
  end

  local function here(line)
    line = line
      :gsub("^token=%$%(docker compose exec %-T n1 (.*)%)$", "%1 >token")
      :gsub("^curl", "token=$(cat token); curl -sSf --noproxy '*'")
      :gsub(
        "127%.0%.0%.1:909(%d)",
        function(i) return nodes[tonumber(i)].ip .. ":" .. http_port end
      )
      :gsub("/data/shop", "examples/kv")
      :gsub("^docker compose exec n1 ", "kubectl exec moonclave-0 -- ")
      :gsub("^kubectl exec moonclave%-0 %-%- (.*)", "%1 --addr " .. nodes[1].ip .. ":" .. port)
    if line:find "curl" then return script(line) end
    -- The command needs the shim in order to resolve the nodes' names.
    local program, words = shim.wrap(c, "command", "sh", { "-c", script(line) })
    for i, word in ipairs(words) do
      words[i] = shell.quote(word)
    end
    return program .. " " .. table.concat(words, " ")
  end
  local function type_command(start)
    cluster.eventually(start, function()
      local code, text = reader.command("containers", start, here)
      return code == 0, text
    end)
  end
  c:launch()
  type_command(typed.first)
  serves(1)
  for _, start in ipairs(typed) do
    type_command(start)
  end
  c:kill("n1", "n2", "n3")
  shell.must("rm '%s'/*", c.options.hosts)
  local logged = #c:log "n1"
  c:launch "n1"
  cluster.eventually(
    "n1 misses a name",
    function() return c:log "n1":find(nodes[2].name .. ":", logged, true) end
  )
  c:launch("n2", "n3")
  serves(2)
  c:kill("n2", "n3") -- n1 keeps running, and must look the names up again
  c:launch("n2", "n3")
  serves(3)
end

describe("a cluster keeps its data when all nodes get new addresses", function()
  cluster.it("with kubernetes.yaml #extra", function()
    local set, names = read "kubernetes.yaml"
    assert.same(
      { "Parallel", true },
      { set.spec.podManagementPolicy, names.spec.publishNotReadyAddresses }
    )
    assert.equal(names.metadata.name, set.spec.serviceName)
    local container, nodes = set.spec.template.spec.containers[1], {}
    local domain = container.env[4].value:gsub("%$%(NAMESPACE%)", "shop")
    assert.equal(set.spec.serviceName .. ".shop.svc.cluster.local", domain)
    for i = 1, set.spec.replicas do
      local pod = set.metadata.name .. "-" .. i - 1
      nodes[i] = {
        name = pod .. "." .. domain,
        image = container.image,
        line = "moonclave " .. table
          .concat(container.args, " ")
          :gsub("%$%((%u+)%)", { POD = pod, DOMAIN = domain }),
        secret = container.env[2].value,
        volume = container.volumeMounts[1].mountPath,
      }
    end
    local exec = "kubectl exec moonclave-0 -- moonclave "
    survives(
      nodes,
      "moonclave secret >/secret/cluster.secret",
      { first = exec .. "deploy", "moonclave secret", exec .. "health" }
    )
  end)

  cluster.it("with compose.yaml #extra", function()
    local services, nodes = read "compose.yaml".services, {}
    for i = 1, 3 do
      local service = services["n" .. i]
      nodes[i] = {
        name = "n" .. i,
        image = service.image,
        secret = service.environment.MOONCLAVE_SECRET_FILE,
        line = table.concat(service.entrypoint, " ")
          .. " "
          .. table.concat(service.command, " "),
        volume = service.volumes[1]:match("^n" .. i .. ":(.*)"),
      }
    end
    local curl = 'curl -H "Authorization: Bearer $token" '
    survives(
      nodes,
      services.secret.entrypoint[3],
      { first = "docker compose exec", "token=", curl .. "-X PUT", curl .. "http" }
    )
  end)
end)

describe("the address in kubernetes.yaml, in a network namespace", function()
  if not os.execute "unshare -rn ip address add fd00::1/128 dev lo 2>/dev/null" then
    return pending "there are no network namespaces with IPv6"
  end

  -- Starts a pod's node with these variables, and asserts that it serves at each of the hosts.
  local function serves(hosts, variables_for)
    local pod = read "kubernetes.yaml".spec.template.spec.containers[1]
    local c <close> = cluster.new { nodes = 1 }
    local secret = "--secret-file=" .. c.folder .. "/secret"
    shell.must("'%s' secret >'%s/secret'", shell.program, c.folder)
    local address = hosts[1] .. ":5001"
    c.flags = {
      table.concat(pod.args, " "):match "%-%-addr=%S+",
      "--advertise=" .. address,
      "--http-port=9091",
      secret,
    }
    function c.peers() return "n1=" .. address end
    function c.options.wrap(_, _, program, arguments)
      local script =
        'ip link set lo up && ip address add fd00::1/128 dev lo && exec env %s "$0" "$@"'
      local variables = variables_for and table.concat(variables_for(c.folder .. "/lib"), " ")
        or ""
      return "unshare",
        { "-rn", "sh", "-c", script:format(variables), program, table.unpack(arguments) }
    end
    c:launch()

    local function must(...)
      local words =
        { "-t", tostring(c.nodes.n1.process.pid), "-U", "-n", "--preserve-credentials", ... }
      cluster.eventually(table.concat(words, " "), function()
        assert(not c.nodes.n1.process.exited, c:log "n1")
        local code, text = cluster.execute("nsenter", words)
        return code == 0, text
      end)
    end
    -- Before this line of the log, the process may still be in the machine's own namespace.
    cluster.eventually(
      "n1 listens",
      function() return c:log "n1":find "nodes and RPC on" or c.nodes.n1.process.exited end
    )
    must(
      shell.program,
      "deploy",
      "examples/kv",
      "--first",
      "--yes",
      "--addr=" .. address,
      secret
    )
    for _, host in ipairs(hosts) do
      must("curl", "-gsSf", "--noproxy", "*", "http://" .. host .. ":9091/readyz/voter")
      must(shell.program, "status", "--addr=" .. host .. ":5001", secret)
    end
  end

  cluster.it("serves IPv6 and IPv4 #extra", function() serves { "[fd00::1]", "127.0.0.1" } end)

  cluster.it(
    "serves IPv4 if the kernel has no IPv6 #extra",
    function() serves({ "127.0.0.1" }, shim.no_ipv6) end
  )
end)
