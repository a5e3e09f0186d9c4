-- The programs of spec/support/external/oidc, which need `scripts/deps --all`. Call these functions
-- within cluster.run.
--
--   local provider <close> = oidc.start { audience = "chat" }
--   local access_token, id_token = provider:tokens "ada"
--   provider:change_keys()
--
-- The tokens are valid for a verifier with { issuer = provider.issuer, audience = "chat" }.
local cluster = require "support.cluster"

local M = {}
local provider = {}
provider.__index = provider

local function nodejs(...)
  return "env", { "NODE_PATH=build/oidc/node_modules", "node", "--no-warnings", ... }
end

-- Runs tokens.js with these arguments, and returns what it has printed.
function M.jose(...)
  local code, text = cluster.execute(nodejs("spec/support/external/oidc/tokens.js", ...))
  assert(code == 0, text)
  return text
end

-- Starts a provider, whose URL is in the field `issuer`. `options.audience` is also the id of the
-- provider's client. `options.redirect_uris` is a list for browsers, which sign in at ISSUER/auth
-- with PKCE, scope=openid+app and login_hint=USER, and then click the button #provider.
function M.start(options)
  local self = setmetatable({ claims = {} }, provider)
  self.port = cluster.free_port(self.claims)
  self.issuer = "http://127.0.0.1:" .. self.port
  self.process = cluster.process(
    nodejs(
      "spec/support/external/oidc/provider.js",
      tostring(self.port),
      options.audience,
      table.unpack(options.redirect_uris or {})
    )
  )
  local up, problem = pcall(cluster.eventually, "the provider listens", function()
    assert(not self.process.exited, cluster.read_file(self.process.log))
    return (pcall(self.key_fetches, self))
  end)
  if up then return self end
  self:close()
  error(problem, 0)
end

function provider:ask(path)
  local connection = cluster.client(self.port)
  local answer = connection:request("GET", "/spec/" .. path)
  connection:close()
  return assert(answer, cluster.read_file(self.process.log)).body
end

-- Signs the user in. Returns the access token and the ID token.
function provider:tokens(user)
  local text = self:ask("tokens?user=" .. user)
  return assert(text:match '"access_token":"(.-)"', text), text:match '"id_token":"(.-)"'
end

-- From now on the provider signs with a new key. With `keep`, it still publishes the old ones.
function provider:change_keys(keep) self:ask("change-keys" .. (keep and "?keep" or "")) end

-- Returns how often the key set was fetched.
function provider:key_fetches() return tonumber(self:ask "key-fetches") end

function provider:close()
  cluster.signal(self.process, "sigkill")
  cluster.wait(self.process)
  os.remove(self.process.log)
  for _, claim in ipairs(self.claims) do
    claim:close()
  end
  self.claims = {}
end
provider.__close = provider.close

return M
