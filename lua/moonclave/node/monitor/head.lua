-- Shortens the texts of the monitor's reports.

---Returns at most the first `size` bytes of a text, without cutting a UTF-8 character in two.
---@param text string
---@param size integer
---@return string
return function(text, size)
  if #text <= size then return text end
  return (text:sub(1, size + 1):gsub("[^\x80-\xbf]?[\x80-\xbf]*$", "", 1))
end
