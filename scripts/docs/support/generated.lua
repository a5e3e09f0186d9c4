-- The generated pages of the guide. The file ../pages/NAME.lua returns a function that makes the
-- text of src/guide/NAME.md from the program's tables or annotations. `make reference` writes them.
local shell = require "support.shell"

local M = {}

---Returns the text of each generated page under its path.
---@return table<string, string>
function M.pages()
  local pages = {}
  for name in shell.must("ls scripts/docs/pages"):gmatch "([%l-]+)%.lua" do
    pages[("src/guide/%s.md"):format(name)] = require("scripts.docs.pages." .. name)()
  end
  return pages
end

function M.write()
  for path, text in pairs(M.pages()) do
    shell.write(path, text)
  end
end

return M
