-- The credentials of a client, for nodes that require them: a token, or the cluster's secret in a
-- file. The environment variables apply if neither is given.
local environment = require "moonclave.base.environment"
local trim = require "moonclave.base.format".trim

local M = {
  secret_file = environment.get "MOONCLAVE_SECRET_FILE",
  token = trim(os.getenv "MOONCLAVE_TOKEN" or ""):match ".+",
}

-- Sets the secret file for all connections of this process. A command's flag overrides the
-- environment.
function M.use(secret_file)
  M.secret_file, M.token = secret_file, nil
end

---Returns a token for one connection, or nil if the client has no credentials. The file is read for
---each connection, because secrets change. Returns nil and the reason if the file cannot be read.
---@param options? { secret_file?: string, token?: string }
---@return string? token
---@return string? why
function M.get(options)
  options = options and (options.token or options.secret_file) and options or M
  if options.token then return options.token end
  if not options.secret_file then return nil end
  local token, _, why = require "moonclave.secret".operator(options.secret_file)
  return token, why
end

-- Returns true if this process has a token or a secret file.
function M.given() return (M.token or M.secret_file) ~= nil end

-- Returns true if the text contains a cluster secret or a TLS private key.
function M.contains_secret(text)
  return text:find "mcs1%.%x" ~= nil or text:find("PRIVATE KEY-----", 1, true) ~= nil
end

-- Returns the text with all secrets and tokens hidden.
function M.redact(text) return (text:gsub("(mc[st]1%.)[%w._-]+", "%1***")) end

return M
