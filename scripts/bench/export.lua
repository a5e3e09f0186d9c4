-- Measures `moonclave import` and `export` on three local nodes.
--   make bench WHAT=export ARGS="[RECORDS] [--against=PROGRAM]"
-- First it counts the instructions that one more imported record takes, in a node and in the
-- command. Then it measures the time and the peak memory of both commands with RECORDS records
-- (1,000,000; 0 skips this part), and fails unless the export has the lines that were imported.
-- The records are those of examples/kv, with values of 64 bytes. With --against, each figure is
-- also measured for another build of Moonclave.
local callgrind = require "support.callgrind"
local cluster = require "support.cluster"
local uv = require "luv"

local FEW, MANY = 1000, 11000 -- the difference between two imports leaves out their fixed costs
local LINE = '{"path":["items","key%012d"],"value":{"revision":%d,"value":"%064d"}}\n'

local records, against = 1000000, nil
for _, word in ipairs(arg) do
  local program = word:match "^%-%-against=(.+)"
  if program then
    against = program
  else
    records = assert(math.tointeger(tonumber(word)), "usage: [RECORDS] [--against=PROGRAM]")
  end
end

-- Writes a file with the records from `first` to `last`, and returns its path.
local function write_records(c, first, last)
  local path = c.folder .. "/given"
  local file = assert(io.open(path, "w"))
  if first == 1 then file:write '{"path":["items"],"value":{}}\n' end
  for i = first, last do
    file:write(LINE:format(i, i, i))
  end
  assert(file:close())
  return path
end

-- Runs a program to its end. Returns the seconds that it took, and its peak memory in MiB.
local function run(c, program, ...)
  local began, peak_kib = uv.hrtime(), 0
  local process = cluster.process(program, { ... }, { log = c.folder .. "/command.log" })
  while not process.exited do
    local status = cluster.read_file("/proc/" .. process.pid .. "/status") or ""
    peak_kib = tonumber(status:match "VmHWM:%s*(%d+)") or peak_kib
    cluster.sleep(10)
  end
  assert(process.code == 0, cluster.read_file(process.log))
  return (uv.hrtime() - began) / 1e9, peak_kib / 1024
end

local function applied_index(c, name)
  return tonumber(c:status(name):match '"applied_index":(%d+)')
end

local function count_instructions(program)
  local c <close> = callgrind.cluster(program)
  local leader = callgrind.start(c)
  local follower, address = c:others(leader)[1], "--addr=" .. c:address(leader)
  local function import(first, last)
    local given, folder = write_records(c, first, last), c.folder .. "/command" .. first
    assert(uv.fs_mkdir(folder, tonumber("700", 8)))
    local output = "--callgrind-out-file=" .. folder .. "/%p"
    local _, _, nodes = callgrind.count(c, function()
      run(c, "valgrind", "--tool=callgrind", output, program, "import", given, "--yes", address)
      -- The clocks are stopped, so only another command tells the followers of the last commit.
      local applied = applied_index(c, leader)
      run(c, program, "import", write_records(c, last, last), "--yes", address)
      cluster.eventually(
        "the follower has applied the import",
        function() return applied_index(c, follower) >= applied end
      )
    end)
    local command = 0 -- in all of its processes
    for name in uv.fs_scandir_next, assert(uv.fs_scandir(folder)) do
      local profile = cluster.read_file(folder .. "/" .. name)
      command = command + assert(profile:match "\ntotals: (%d+)", "a profile is incomplete")
    end
    return { nodes[leader].instructions, nodes[follower].instructions, command }
  end
  import(1, FEW) -- a node does some work only for its first requests
  local few = import(FEW + 1, 2 * FEW)
  local many, rows = import(2 * FEW + 1, 2 * FEW + MANY), {}
  for i, part in ipairs { "leader", "follower", "command" } do
    local figure = (many[i] - few[i]) / (MANY - FEW)
    rows[i] = { "import: instructions per record, " .. part, "%.0f", figure }
  end
  return rows
end

local function measure_time(program)
  local c <close> = cluster.started {
    nodes = 3,
    flags = { "--log-level=warn" },
    wrap = function(_, _, _, arguments) return program, arguments end,
  }
  local given, exported = write_records(c, 1, records), c.folder .. "/exported"
  local address = "--addr=" .. c:address(c:leader())
  local check_seconds = run(c, program, "import", given, "--dry-run", address)
  local import_seconds, import_mib = run(c, program, "import", given, "--yes", address)
  local export_seconds, export_mib =
    run(c, program, "export", exported, "--table=items", address)
  local next_line = io.lines(exported)
  next_line()
  for line in io.lines(given) do
    assert(next_line() == line, line)
  end
  return {
    { ("import: seconds for %d records"):format(records), "%.2f", import_seconds },
    { "import --dry-run: seconds", "%.2f", check_seconds },
    { "import: peak MiB of the command", "%.1f", import_mib },
    { "export: seconds", "%.2f", export_seconds },
    { "export: peak MiB of the command", "%.1f", export_mib },
  }
end

-- Prints the rows { title, format, figure } that `measure` returns for each program.
local function report(measure)
  local rows, others = measure(cluster.program), against and measure(against)
  for i, row in ipairs(rows) do
    local title, format, figure = table.unpack(row)
    local text = ("%-52s %8s"):format(title, format:format(figure))
    if others then
      local other = others[i][3]
      text = ("%s  against %8s (%.2fx)"):format(text, format:format(other), other / figure)
    end
    print(text)
  end
end

cluster.run(function()
  report(count_instructions)
  if records > 0 then report(measure_time) end
end)
