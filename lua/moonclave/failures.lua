-- Makes the texts of a caught error fit for the state, which must be the same on nodes with
-- different releases of Lua 5.4. The sandbox keeps addresses out of them. What remains to differ is
-- how Lua names what it calls by itself.
local M = {}

---Returns a message without the notes that Lua has added since 5.4.3.
function M.message(text)
  return (text:gsub(" %(metamethod '%l+'%)", ""):gsub(" %(for iterator 'for iterator'%)", ""))
end

---Returns the positions of a traceback, as one "FILE:LINE" in each line, or nil if there are none.
---With `is_own`, those in Moonclave's modules are left out.
function M.positions(traceback, is_own)
  local positions = {}
  for frame in (traceback or ""):gmatch "[^\n]+" do
    if not (is_own and frame:find "/moonclave/") then
      positions[#positions + 1] = frame:match "^.-:%d+%f[:\0]"
    end
  end
  return positions[1] and table.concat(positions, "\n")
end

return M
