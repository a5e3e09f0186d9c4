-- The REPL and the process that runs its nodes communicate through files in a private folder. One
-- process appends lines to a file, and the other reads them.
--
--   requests   from the REPL: a number, a name and words, as in "7 kill n2" or "8 join n4 zone=a"
--   replies    to the REPL, one for each request: "7 done TEXT" or "7 failed TEXT"
--   news       to the REPL: lines to display
--   ended      to the REPL: the id of each node that has ended by itself
local mailbox = {}
mailbox.__index = mailbox

-- Opens the files in a folder. For each file, the mailbox has a field with a handle for appending.
function mailbox.open(folder)
  local self = setmetatable({ readers = {}, begun = {} }, mailbox)
  for _, name in ipairs { "requests", "replies", "news", "ended" } do
    self[name] = assert(io.open(folder .. "/" .. name, "a"))
    self[name]:setvbuf "no"
    self.readers[name], self.begun[name] = assert(io.open(folder .. "/" .. name)), ""
  end
  return self
end

-- The file has no buffer, in which Ctrl-C could leave a request that a later one would send.
function mailbox:send(name, line) assert(self[name]:write(line .. "\n")) end

-- Returns the next complete line of a file, or nil if there is none yet.
function mailbox:receive(name)
  local text = self.begun[name] .. (self.readers[name]:read "L" or "")
  local is_complete = text:sub(-1) == "\n"
  self.begun[name] = is_complete and "" or text
  return is_complete and text:sub(1, -2) or nil
end

-- Iterates over the lines of a file that have arrived.
function mailbox:lines(name)
  return function() return self:receive(name) end
end

return mailbox
