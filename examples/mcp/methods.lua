-- The JSON-RPC methods. Each one receives the parameters, the session's id and the request's id.
-- It returns a result, or nil and the id of a call whose messages are the response.
local cluster = require "moonclave.cluster"
local tools = require "tools"

local methods = {}

function methods.ping() return moonclave.object() end

-- Returns the JSON Schema of arguments that are strings, numbers or booleans.
local function schema_of(arguments)
  local properties, required = moonclave.object(), moonclave.array()
  for name, form in pairs(arguments) do
    form = type(form) == "string" and { type = form } or form
    local kind, optional = form.type:match "^(%a+)(%??)$"
    local min, max = "minimum", "maximum"
    if kind == "string" then
      min, max = "minLength", "maxLength"
    end
    properties[name] = {
      type = kind,
      [min] = form.min,
      [max] = form.max,
      enum = form.one_of,
      default = form.default,
    }
    if optional == "" and form.default == nil then table.insert(required, name) end
  end
  return {
    type = "object",
    properties = properties,
    required = required,
    additionalProperties = false,
  }
end

methods["tools/list"] = function()
  local list = moonclave.array()
  for name, tool in pairs(tools) do
    local schema = tool.schema or schema_of(tool.arguments)
    table.insert(list, { name = name, description = tool.description, inputSchema = schema })
  end
  return { tools = list }
end

methods["tools/call"] = function(params, session, id)
  if not tools[params.name] then
    error { code = "bad_request", message = "there is no such tool" }
  end
  local progress = type(params._meta) == "table" and params._meta.progressToken or nil
  local args =
    { session = session, request = id, progress = progress, arguments = params.arguments or {} }
  local ok, result = pcall(cluster.command, "call_" .. params.name, args)
  if ok then return nil, result end
  if result.code ~= "bad_request" then error(result, 0) end
  -- Wrong arguments are the tool's error, so that the model can read it and correct them.
  return { isError = true, content = { { type = "text", text = result.message } } }
end

return methods
