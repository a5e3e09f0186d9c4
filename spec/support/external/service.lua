-- A service in Node.js that apps call over HTTP/2 or HTTP/1.1. service.js lists its paths. Call
-- these functions within cluster.run.
--
--   local remote <close> = service.start()
--   local url = service.url("HTTP/2", remote.ports["HTTP/2"]) -- trust remote.ca_file for it
--   remote:ask "/release"
local cluster = require "support.cluster"
local shell = require "support.shell"

local M = { PROTOCOLS = { "HTTP/2", "HTTP/1.1" } }
local Service = {}
Service.__index = Service

---Returns the URL of the service's port for that protocol, or of a proxy for that port.
function M.url(protocol, port)
  return (protocol == "HTTP/2" and "https" or "http") .. "://127.0.0.1:" .. port
end

---Starts a service. It has `ports` by protocol, and its certificate is in `ca_file`.
function M.start()
  local folder = cluster.folder()
  shell.must(
    "cd '%s' && openssl req -x509 -newkey ed25519 -nodes -keyout key.pem -out certificate.pem "
      .. "-subj /CN=service -addext subjectAltName=IP:127.0.0.1",
    folder
  )

  local script, log = shell.here .. "/spec/support/external/service.js", folder .. "/log"
  local self = setmetatable({
    folder = folder,
    ca_file = folder .. "/certificate.pem",
    process = cluster.process("node", { script }, { cwd = folder, log = log }),
  }, Service)
  self.ports = cluster.eventually("the service listens", function()
    local output = cluster.read_file(log)
    assert(not self.process.exited, output)
    local http2, http1 = output:match "ports (%d+) (%d+)\n"
    return http2 and { ["HTTP/2"] = tonumber(http2), ["HTTP/1.1"] = tonumber(http1) }
  end)
  return self
end

---Sends a GET directly to the service, and returns the body of the response.
function Service:ask(path)
  local connection = cluster.client(self.ports["HTTP/1.1"])
  local response = connection:request("GET", path)
  connection:close()
  return assert(response, cluster.read_file(self.process.log)).body
end

function Service:close()
  cluster.signal(self.process, "sigkill")
  cluster.wait(self.process)
  cluster.remove(self.folder)
end
Service.__close = Service.close

return M
