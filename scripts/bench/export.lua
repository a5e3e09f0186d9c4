-- Measures `moonclave export` and `import` on three local nodes: the time, and the most memory of
-- the command.
--   make bench WHAT=export ARGS="[RECORDS]"
-- The default is 1,000,000 records of examples/kv, with values of 64 bytes. It fails unless the
-- export has the lines that were imported.
local cluster = require "support.cluster"
local uv = require "luv"

local records = tonumber(arg[1]) or 1000000

local function measure(c, ...)
  local began, peak_kib = uv.hrtime(), 0
  local process = cluster.process(
    cluster.program,
    { ... },
    { log = c.folder .. "/" .. ... .. ".log" }
  )
  while not process.exited do
    local status = cluster.read_file("/proc/" .. process.pid .. "/status") or ""
    peak_kib = tonumber(status:match "VmHWM:%s*(%d+)") or peak_kib
    cluster.sleep(10)
  end
  assert(process.code == 0, cluster.read_file(process.log))
  local seconds = (uv.hrtime() - began) / 1e9
  print(
    ("%s  %d records in %.2f s, %.0f a second; the command's peak memory is %.1f MiB"):format(
      ...,
      records,
      seconds,
      records / seconds,
      peak_kib / 1024
    )
  )
end

cluster.run(function()
  local c <close> = cluster.started { nodes = 3, flags = { "--log-level=warn" } }
  local given, exported, address =
    c.folder .. "/given", c.folder .. "/exported", "--addr=" .. c:address(c:leader())
  local file = assert(io.open(given, "w"))
  file:write '{"path":["items"],"value":{}}\n'
  for i = 1, records do
    file:write(
      ('{"path":["items","key%012d"],"value":{"revision":%d,"value":"%064d"}}\n'):format(
        i,
        i,
        i
      )
    )
  end
  assert(file:close())
  measure(c, "import", given, "--yes", address)
  measure(c, "export", exported, "--table=items", address)
  local next_line = io.lines(exported)
  next_line()
  for line in io.lines(given) do
    assert(next_line() == line, line)
  end
end)
