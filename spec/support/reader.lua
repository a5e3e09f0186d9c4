-- Follows a Markdown page as a person would: each command must print what the page shows. Only the ports are replaced.
local cluster = require "support.cluster"

local reader = {}
reader.__index = reader

function reader.new(folder)
  local claims = {}
  return setmetatable({ folder = folder, claims = claims, port = cluster.free_port(claims, 6) }, reader)
end

function reader:__close()
  if self.nodes then
    cluster.signal(self.nodes, "sigterm")
    cluster.wait(self.nodes)
    os.remove(self.nodes.log)
  end
  for _, claim in ipairs(self.claims) do claim:close() end
end

function reader:start(app)
  self.nodes = cluster.process(cluster.program,
    { "cluster", app, "--port=" .. self.port, "--http-port=" .. self.port + 3 }, { cwd = self.folder })
  cluster.eventually("the cluster is ready", function()
    local said = cluster.read_file(self.nodes.log)
    return said:find "The cluster is ready", said
  end)
end

-- A command that only looks is repeated until it prints what is shown: people type more slowly than a spec.
function reader:type(command, shown)
  local first = { ["500"] = self.port, ["909"] = self.port + 3 }
  local line = command:gsub(":([59]0[09])([123])", function(kind, n) return ":" .. first[kind] + n - 1 end)
  local script = ("PATH='%s':$PATH; curl() { command curl -s --noproxy '*' \"$@\"; }; %s")
    :format(cluster.program:match "^(.*)/", line)
  local pattern = "^" .. shown:gsub("%p", "%%%0"):gsub("%%%.%%%.%%%.", ".*") .. "%s*$"
  local function prints_it()
    local _, text = cluster.execute("sh", { "-c", script }, { cwd = self.folder })
    return text:find(pattern), ("$ %s\n%s"):format(command, text)
  end
  if command:find "^moonclave health" or command:find "^curl" and not command:find " %-d " then
    return cluster.eventually(shown, prints_it)
  end
  assert(prints_it())
end

-- Returns the number of commands.
function reader:follow(page)
  local commands = 0
  for before, kind, block in cluster.read_file(page):gmatch "(.-)```(%l+)\n(.-)```" do
    local app = (kind == "sh" and block or before):match "moonclave cluster ([%w/]+)"
    if app then self:start(app) end
    if kind == "lua" then cluster.write_file(self.folder .. "/" .. before:match "Save this as `(.-)`:%s*$", block) end
    for command, shown in ("\n" .. block):gsub("\n%$ ", "\0"):gmatch "\0([^\n\0]+)([^\0]*)" do
      self:type(command, shown:match "^%s*(.-)%s*$")
      commands = commands + 1
    end
  end
  return commands
end

return reader
