-- Tests which certificate authorities moonclave.http trusts, and for how long. The node has a mount
-- namespace, in which a folder of the spec replaces Debian's /etc/ssl/certs.
local cluster = require "support.cluster"
local container = require "support.faults.container"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local API = [[
local http = require "moonclave.http"
return { routes = { ["GET /call"] = function(request)
  local response, err = http.request { url = request.query.url, ca_file = request.query.ca_file }
  return 200, response and "trusted" or err.message
end } }]]

local SYSTEM_FILE = "certs/ca-certificates.crt"

local has_cache = shell.run "pkg-config --atleast-version=7.87 libcurl" == 0
local has_file = shell.output "curl-config --ca":find("/etc/ssl/" .. SYSTEM_FILE, 1, true)
if not (has_cache and has_file and container.is_available()) then
  return pending "the trust of moonclave.http needs Debian's libcurl 7.87 and user namespaces"
end

describe("the trust of moonclave.http", function()
  local c, folder, environment
  local servers = {}

  -- Each server has a self-signed certificate, and closes the connection after one response.
  local function start_server(name)
    local key, certificate = name .. ".key", name .. ".pem"
    shell.must(
      "cd '%s' && openssl req -x509 -newkey ed25519 -nodes -keyout %s -out %s -subj /CN=%s "
        .. "-addext subjectAltName=IP:127.0.0.1",
      folder,
      key,
      certificate,
      name
    )

    local server = cluster.process(
      "openssl",
      { "s_server", "-www", "-key", key, "-cert", certificate, "-accept", "127.0.0.1:0" },
      { cwd = folder, log = ("%s/%s.log"):format(folder, name) }
    )
    servers[name] = server
    server.address = cluster.eventually(
      "the server listens",
      function() return cluster.read_file(server.log):match "ACCEPT (%S+)\n" end
    )
  end

  local function wrap(_, _, program, arguments)
    local script =
      'mount --bind %s/certs /etc/ssl/certs && exec env no_proxy=127.0.0.1 %s "$0" "$@"'
    script = script:format(folder, table.concat(environment, " "))
    return "unshare", { "-rm", "sh", "-c", script, program, table.unpack(arguments) }
  end

  -- The copy has an old modification time, which hides the change from the node.
  local function install(name, file)
    shell.must("cd '%s' && cp %s.pem %s && touch -d yesterday %s", folder, name, file, file)
  end

  local function set_clock_ahead(seconds) shell.write(folder .. "/clock", ("s"):rep(seconds)) end

  -- Returns the names of the servers that a request trusts, with or without a ca_file.
  local function trusted(ca_file)
    local names = {}
    for _, name in ipairs { "a", "b", "c" } do
      local path = "/call?url=https://" .. servers[name].address
      if ca_file then path = ("%s&ca_file=%s/%s"):format(path, folder, ca_file) end
      local outcome = assert(c:http("n1", "GET", path)).body
      assert(outcome == "trusted" or outcome:find "self.signed certificate", outcome)
      if outcome == "trusted" then table.insert(names, name) end
    end
    return table.concat(names, " ")
  end

  lazy_setup(function()
    folder = cluster.folder()
    shell.write_files(
      folder .. "/app",
      { ["fsm.lua"] = "return { commands = {} }", ["api.lua"] = API }
    )
    environment = shim.http_clock(folder .. "/clock")
    cluster.run(function()
      for _, name in ipairs { "a", "b", "c" } do
        start_server(name)
      end
    end)
  end)
  lazy_teardown(function()
    for _, server in pairs(servers) do
      cluster.signal(server, "sigkill")
    end
    cluster.remove(folder)
  end)
  before_each(function()
    shell.must("cd '%s' && rm -rf certs clock && mkdir certs", folder)
    install("a", SYSTEM_FILE)
    local options =
      { nodes = 1, app = folder .. "/app", flags = { "--api-workers=1" }, wrap = wrap }
    cluster.run(function() c = cluster.started(options) end)
  end)
  after_each(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("never leaks between the system's file and a ca_file, or two of those", function()
    for _ = 1, 2 do
      assert.equal("a", trusted())
      assert.equal("b", trusted "b.pem")
      assert.equal("c", trusted "c.pem")
    end
  end)

  cluster.it("does not include an authority that is only in the system's folder", function()
    install("b", "certs/$(openssl x509 -hash -noout -in b.pem).0")
    assert.equal("a", trusted())
  end)

  cluster.it("stays cached while requests with and without a ca_file take turns", function()
    assert.equal("a", trusted())
    install("c", SYSTEM_FILE)
    assert.equal("b", trusted "b.pem")
    assert.equal("a", trusted())
  end)

  cluster.it("follows a change of either file at once if its time shows the change", function()
    install("b", "own.pem")
    assert.same({ "a", "b" }, { trusted(), trusted "own.pem" })

    shell.must("cd '%s' && cp c.pem own.pem && cat c.pem >>%s", folder, SYSTEM_FILE)
    assert.same({ "c", "a c" }, { trusted "own.pem", trusted() })
  end)

  cluster.it("follows any other change of either file after five minutes", function()
    install("b", "own.pem")
    assert.same({ "a", "b" }, { trusted(), trusted "own.pem" })

    install("c", SYSTEM_FILE)
    install("c", "own.pem")
    set_clock_ahead(300)
    assert.same({ "c", "c" }, { trusted "own.pem", trusted() })
  end)
end)
