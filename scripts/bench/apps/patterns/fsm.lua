-- Lua's usual trim, for the section `trim` of operations.lua.
local function trim(_, args) return #args.text:match "^%s*(.-)%s*$" end

return { commands = { trim = trim }, queries = { trim = trim } }
