-- Fills the btrfs of a follower while four clients write to an SQL table. The follower must keep
-- running, catch up after each filling, and have every acknowledged row at the end.
-- Usage: scripts/verify/btrfs [FILLINGS (10)] [OLD_PROGRAM].
--
-- With OLD_PROGRAM, which must be 1.1.0 or later, that program writes the follower's data folder
-- first, and is killed.
--
-- This fails on Linux 6.1, which ignores `chattr +C` for mapped files.
local cluster = require "support.cluster"

local FILLINGS = assert(math.tointeger(tonumber(arg[1] or 10)), "FILLINGS must be an integer")
local OLD_PROGRAM = arg[2]
local WRITERS = 4
local APP = [[
local tables = { t = { columns = { n = "integer", text = "string" }, key = { "n" } } }
local function add(_, args, ctx) ctx.sql.put("t", { n = args.n, text = ("x"):rep(200) }) end
return { commands = { add = add }, sql = { tables = tables } }
]]

local function must(program, ...)
  local code, text = cluster.execute(program, { ... })
  assert(code == 0, ("`%s` has failed:\n%s"):format(table.concat({ program, ... }, " "), text))
  return text
end

local rows = 0

local function add_row(c)
  rows = rows + 1
  local body = ('{"n":%d}'):format(rows)
  cluster.eventually("a row is added", function()
    local answer = c:http("n1", "POST", "/v1/command/add", body)
    return answer and answer.status == 200, answer and answer.body
  end)
end

-- After each sync, the next write to a mapped page needs a block. A sync also frees some space, so
-- the disk is filled several times.
local function fill(disk)
  for _ = 1, 5 do
    local _, text = cluster.execute("sh", { "-c", 'LC_ALL=C cat /dev/zero >>"$0/other"', disk })
    assert(text:find "No space left", text)
    cluster.sleep(300)
    must("sync", "-f", disk)
  end
  assert(os.remove(disk .. "/other"))
  must("sync", "-f", disk)
end

local function verify(disk)
  local c <close> = cluster.new { nodes = 3 }
  local follower = c.nodes.n3
  c.app, follower.data = c.folder .. "/app.lua", disk .. "/n3"
  cluster.write_file(c.app, APP)
  function c.options.wrap(_, name, program, arguments)
    return name == "n3" and OLD_PROGRAM or program, arguments
  end
  c:start()
  add_row(c)
  c:catch_up "n3"

  c:kill "n3"
  c:leader()
  c.options.wrap = nil
  c:start "n3"

  local function writer(_, going)
    while going() do
      add_row(c)
      cluster.sleep(5)
    end
  end
  cluster.with_clients(WRITERS, writer, function()
    for filling = 1, FILLINGS do
      fill(disk)
      c:ready "n3" -- This raises an error if the process has ended.
      c:catch_up "n3"
      print(("filling %d: the follower has caught up, at %d rows"):format(filling, rows))
    end
  end)

  cluster.eventually("the follower has all rows", function()
    local answer = assert(c:http("n3", "POST", "/v1/sql", '{"sql":"SELECT count(*) n FROM t"}'))
    return answer.body == ('[{"n":%d}]'):format(rows), answer.body
  end)
  c:stop "n3"
  must(cluster.program, "repair", "doctor", follower.data, "--alone")
  print(
    ("ok: the follower has survived %d fillings, and has all %d rows"):format(FILLINGS, rows)
  )
end

cluster.run(function()
  cluster.in_folder(function(folder)
    local image, disk = folder .. "/image", folder .. "/disk"
    must("truncate", "--size=300M", image)
    must("mkfs.btrfs", image)
    must("mount", "-o", "loop,X-mount.mkdir", image, disk)
    local ok, problem = xpcall(verify, debug.traceback, disk)
    must("umount", "--lazy", disk)
    if not ok then error(problem, 0) end
  end)
end)
