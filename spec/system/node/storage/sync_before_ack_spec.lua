-- A node acknowledges an entry only after syncing it. The spec records the system calls of three
-- real nodes, and follows each value through them: it must be written to the WAL or the journal,
-- then synced, and only then acknowledged.
local cluster = require "support.cluster"
local strace = require "support.measure.strace"
local wire = require "native.wire"

local WRITES = {
  write = true,
  writev = true,
  sendto = true,
  sendmsg = true,
  pwrite64 = true,
  pwritev = true,
}

-- Every frame a node sent, with the time at which its last byte was handed to the kernel.
local function frames_of(calls)
  local frames, streams = {}, {}
  for _, call in ipairs(calls) do
    if WRITES[call.name] and call.path and call.path:find("socket:", 1, true) then
      local key = call.path
      local stream = streams[key]
      if not stream then
        if call.data:sub(1, 4) == "MCN1" then
          streams[key] = call.data:sub(5)
        else
          streams[key] = false -- a client's connection
        end
      elseif stream then
        streams[key] = stream .. call.data
      end
      stream = streams[key]
      while stream and #stream >= 16 do
        local size = assert(wire.frame_size(stream, 1 << 24))
        if size == 0 or #stream < size then break end
        local frame = assert(wire.decode(stream:sub(1, size)))
        frame.time = call.began
        frames[#frames + 1] = frame
        stream = stream:sub(size + 1)
        streams[key] = stream
      end
    end
  end
  return frames
end

-- Returns the time at which `text` was certainly on the disk, and the kind of file. That is the end
-- of its write if the file was opened with O_DSYNC, and otherwise the end of the first fdatasync of
-- that file that began after the write.
local function synced_at(calls, text)
  local written
  local dsync = {} -- by descriptor
  for _, call in ipairs(calls) do
    if call.name == "openat" and call.result then
      dsync[call.result] = call.arguments:find("O_DSYNC", 1, true)
    elseif not written then
      local of_log = call.path and (call.path:find "%-wal$" or call.path:find "/journal%-%d+$")
      if WRITES[call.name] and of_log and call.data:find(text, 1, true) then
        written = call
        if dsync[call.fd] and call.result == #call.data then return call.ended, "journal" end
      end
    elseif
      (call.name == "fdatasync" or call.name == "fsync")
      and call.path == written.path
      and call.began >= written.ended
      and call.result == 0
    then
      return call.ended, "wal"
    end
  end
  return nil
end

local function traced(c, name, program, arguments)
  return "/usr/bin/strace",
    {
      "-D",
      "-f",
      "-ttt",
      "-xx",
      "-s",
      "1000000",
      "-y",
      "-e",
      "signal=none",
      "-e",
      "trace=openat,write,writev,sendto,sendmsg,pwrite64,pwritev,fdatasync,fsync",
      "-o",
      c.folder .. "/" .. name .. ".strace",
      program,
      table.unpack(arguments),
    }
end

describe("an idle node", function()
  cluster.it("syncs its watermark after the journal's last batch #extra", function()
    local c <close> = cluster.started { nodes = 1, wrap = traced }
    for i = 1, 40 do
      assert.are.equal(200, assert(c:http("n1", "PUT", "/kv/k", "value-" .. i)).status)
    end
    cluster.eventually("the watermark is synced", function()
      local calls = strace.read(c.folder .. "/n1.strace")
      local written, file_kind = synced_at(calls, "value-40")
      for _, call in ipairs(file_kind == "journal" and calls or {}) do
        local of_watermark = call.path and call.path:find "/acknowledged$"
        if of_watermark and call.name:find "sync$" and call.began >= written then
          return true
        end
      end
    end)
  end)
end)

describe("an acknowledgement of an entry", function()
  cluster.it(
    "is sent only after the sync that makes the entry durable, on every node",
    function()
      local c <close> = cluster.new { wrap = traced }
      c:start()
      local leader = c:leader()
      local acknowledged = {}
      for i = 1, 30 do
        -- This write is large enough to start a journal.
        if i == 16 then assert(c:http(leader, "PUT", "/kv/load", ("l"):rep(100000))) end
        local text = ("durable-value-%04d-%s"):format(i, ("x"):rep(i))
        local answer = assert(c:http(leader, "PUT", "/kv/d" .. i, text))
        assert.are.equal(200, answer.status, answer.body)
        acknowledged[#acknowledged + 1] =
          { text = text, index = tonumber(answer.body:match '"revision":(%d+)') }
      end
      c:stop(table.unpack(c.names))

      local acks, durable, file_kinds = 0, {}, { wal = 0, journal = 0 }
      for _, name in ipairs(c.names) do
        local path = c.folder .. "/" .. name .. ".strace"
        cluster.eventually(
          "the record is complete",
          function() return cluster.read_file(path):find("+++ exited with", 1, true) end
        )
        local calls = strace.read(path)
        local frames = frames_of(calls)
        for _, value in ipairs(acknowledged) do
          local synced, file_kind = synced_at(calls, value.text)
          if file_kind then file_kinds[file_kind] = file_kinds[file_kind] + 1 end
          durable[value] = durable[value] or 0
          if synced then durable[value] = durable[value] + 1 end
          for _, frame in ipairs(frames) do
            if
              frame.type == "append_result"
              and frame.success
              and frame.match >= value.index
            then
              acks = acks + 1
              assert.is_truthy(
                synced,
                name .. " vouched for " .. value.index .. " without syncing it"
              )
              assert.is_true(
                synced <= frame.time,
                ("%s vouched for %d %.6f s before it was durable"):format(
                  name,
                  value.index,
                  synced - frame.time
                )
              )
              break
            end
          end
        end
      end
      assert.is_true(
        file_kinds.wal >= 15 and file_kinds.journal >= 15,
        file_kinds.wal .. " and " .. file_kinds.journal
      )
      assert.is_true(acks >= 30, "only " .. acks .. " acks were seen")
      for _, value in ipairs(acknowledged) do
        assert.is_true(
          durable[value] >= 2,
          value.index .. " was acknowledged with too few copies synced"
        )
      end
    end
  )
end)
