-- The page on the Lua API, from the annotations.
local reference = require "moonclave.cli.docs.reference"

---@return string
return function() return reference.page "lua/moonclave" end
