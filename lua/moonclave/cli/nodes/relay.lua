-- The relay of one node: a process that listens on the node's advertised address, and forwards
-- every connection to the node. During a partition it drops the data of connections from nodes on
-- another side. It learns from /proc which process has opened a connection, and never inspects the
-- data, so it also works with TLS.
--
-- A partition is a file with a line "PORT SIDE PID" for each running node. The relay reads the file
-- before it forwards anything, so a change takes effect as soon as the file is written. PID is 0
-- while a node is being started.
local program = require "moonclave.program"
local sockets = require "moonclave.sockets"

local M = {}

M.NODE_HOST = "127.0.0.2"

local READ, WRITE = sockets.READ, sockets.WRITE
local STDIN = 0
local IDLE_S, HOLD_S = 0.1, 0.005
local LOOKS = 3 -- /proc/net/tcp may leave out a connection while others come and go

local function read_file(path)
  local file <close> = io.open(path)
  return file and file:read "a" or ""
end

-- Returns the set of the inodes of a process' open files.
function M.inodes_of(pid, inodes)
  local folder = ("/proc/%d/fdinfo/"):format(pid)
  for _, name in ipairs(program.folder(folder) or {}) do
    local inode = read_file(folder .. name):match "\nino:%s*(%d+)"
    if inode then inodes[inode] = true end
  end
  return inodes
end

local relay = {}
relay.__index = relay

-- ---- connections: each has two ends, which are { socket, other, unsent, ended } ----

function relay:close(one)
  for _, each in ipairs { one, one.other } do
    sockets.close(each.socket)
    self.ends[each.socket] = nil
  end
end

-- Returns the end of a new connection that faces its caller, and has the caller's `port`.
function relay:accept()
  local socket, port = sockets.accept(self.listener)
  if not socket then return sockets.wait({}, HOLD_S) and nil end -- there may be no descriptor left
  local inner = sockets.connect(M.NODE_HOST, self.port)
  if not inner then return sockets.close(socket) and nil end
  local outer = { socket = socket, port = port, unsent = "" }
  outer.other = { socket = inner, other = outer, unsent = "" }
  self.ends[socket], self.ends[inner] = outer, outer.other
  return outer
end

function relay:flush(one)
  local sent = sockets.send(one.socket, one.unsent)
  if sent then
    one.unsent = one.unsent:sub(sent + 1)
  else
    self:close(one)
  end
end

function relay:forward(one)
  local bytes, other = sockets.receive(one.socket), one.other
  local is_cut = one.is_cut or other.is_cut
  if not bytes or bytes == "" and (other.ended or is_cut or not sockets.send(other.socket)) then
    self:close(one)
  elseif bytes == "" then
    one.ended = true
  elseif not is_cut then
    other.unsent = bytes
    self:flush(other)
  end
end

-- ---- partitions ----

-- Returns the inodes of the callers' sockets, by their ports.
function relay:caller_inodes(callers)
  local inodes, row =
    {}, (":(%%x+) 0100007F:%04X %%x+ %%S+ %%S+ %%S+ +%%d+ +%%d+ (%%d+)"):format(self.port)
  for _ = 1, LOOKS do
    for port, inode in read_file "/proc/net/tcp":gmatch(row) do
      if inode ~= "0" or not inodes[tonumber(port, 16)] then
        inodes[tonumber(port, 16)] = inode
      end
    end
    local is_complete = true
    for _, caller in ipairs(callers) do
      is_complete = is_complete and inodes[caller.port]
    end
    if is_complete then break end
  end
  return inodes
end

-- Cuts the connections that cross the partition. A connection that was cut and no longer crosses
-- the partition has lost data, so it is closed.
function relay:judge(callers)
  local own, foreign = ("\n" .. self.partition):match("\n" .. self.port .. " (%d+)"), {}
  local inodes = own and callers[1] and self:caller_inodes(callers) or {}
  for side, pid in self.partition:gmatch " (%d+) (%d+)\n" do
    if side ~= own then M.inodes_of(tonumber(pid), foreign) end
  end
  for _, caller in ipairs(callers) do
    if foreign[inodes[caller.port] or ""] then
      caller.is_cut = true
    elseif caller.is_cut then
      self:close(caller)
    end
  end
end

function relay:read_partition()
  local partition, callers = read_file(self.path), {}
  if partition == self.partition then return end
  for _, one in pairs(self.ends) do
    callers[#callers + 1] = one.port and one
  end
  self.partition = partition
  self:judge(callers)
end

-- ---- the loop ----

-- Returns false when the parent has ended.
function relay:step()
  local wanted = { [STDIN] = READ, [self.listener] = READ }
  for socket, one in pairs(self.ends) do
    local events = (one.unsent ~= "" and WRITE or 0)
      | ((one.ended or one.other.unsent ~= "") and 0 or READ)
    wanted[socket] = events ~= 0 and events or nil
  end
  local ready = sockets.wait(wanted, IDLE_S)

  self:read_partition()
  for socket, events in pairs(ready) do
    if events & READ ~= 0 and self.ends[socket] then self:forward(self.ends[socket]) end
    if events & WRITE ~= 0 and self.ends[socket] then self:flush(self.ends[socket]) end
  end

  if ready[self.listener] and self.partition:find " 0\n" then
    -- Wait before accepting, because the caller may be the node whose pid is not known yet.
    sockets.wait({}, HOLD_S)
  elseif ready[self.listener] then
    local caller = self:accept()
    if caller and self.partition ~= "" then self:judge { caller } end
  end
  return not ready[STDIN]
end

-- Runs the relay until its standard input ends. `text` is "PORT,PID,FILE": the node's port and
-- process, and the file of the partition. Returns the exit code.
function M.run(text)
  local port, pid, path = text:match "^(%d+),(%d+),(.+)$"
  local listener, why = sockets.listen("127.0.0.1", tonumber(port))
  if not listener then
    io.stderr:write(("cannot listen on 127.0.0.1:%s: %s\n"):format(port, why))
    return 1
  end
  local self = setmetatable(
    { port = tonumber(port), path = path, listener = listener, ends = {}, partition = "" },
    relay
  )
  repeat
  until not self:step()
  -- Resume the node, because a paused node would never notice that the parent has ended.
  os.execute(("kill -s CONT -- -%s 2>/dev/null"):format(pid))
  return 0
end

return M
