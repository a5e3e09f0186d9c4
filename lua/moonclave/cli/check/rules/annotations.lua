-- Says which functions the shipped modules have, and which parameters, from the files in kit/meta.
local remembered = require "moonclave.kit.source.remembered"
local tree = require "moonclave.kit.source.tree"

local M = {}

---The file that describes each table of functions. `moonclave` is the global of api.lua.
M.FILES = {
  base64 = "pure",
  cluster = "cluster",
  crypto = "crypto",
  http = "http",
  json = "pure",
  jwt = "jwt",
  moonclave = "api",
  sha256 = "pure",
  types = "types",
}

---Takes the name of a file, and returns the values that it defines by names such as "ctx.sql.get".
---@type fun(file: string): table<string, table>
M.of = remembered(function(file)
  local path, values = "moonclave/kit/meta/" .. file .. ".lua", {}
  for _, node in ipairs(tree.parse(path, require "moonclave.library".read(path)).nodes) do
    if node.new_value then values[tree.text_of(node)] = node.new_value end
  end
  return values
end)

return M
