-- Real nodes under callgrind, with their clocks stopped (still.c): counts the instructions
-- and allocations of some work, in all threads. With MOONCLAVE_KEEP=1 the profiles stay in the
-- cluster's folder, for callgrind_annotate.
local cluster = require "support.cluster"
local uv = require "luv"

local M = {}
local ALLOCATORS =
  { malloc = true, calloc = true, realloc = true, posix_memalign = true, aligned_alloc = true }

local function under_callgrind(c, name, program, arguments)
  local words = { "LD_PRELOAD=" .. c.folder .. "/still.so" }
  if program == "env" then -- valgrind does not follow into the program that env starts
    while arguments[1]:find "^[%u_]+=" do
      table.insert(words, table.remove(arguments, 1))
    end
    program = table.remove(arguments, 1)
  end
  -- In the repository, a node would take its built-in app from the folder examples/kv, which an
  -- older program may be unable to load.
  if c.app == "examples/kv" and arguments[1] == "start" then
    table.insert(words, 1, "--chdir=" .. c.folder)
    program = uv.fs_realpath(program) or program
  end
  for _, word in ipairs {
    "valgrind",
    "--tool=callgrind",
    "--vgdb=no",
    "--dump-before=end_profile",
    "--compress-strings=no",
    "--trace-children=" .. (c.options.count_workers and "yes" or "no"),
    "--callgrind-out-file=" .. c.folder .. "/profile." .. name .. ".%p",
    program,
    table.unpack(arguments),
  } do
    table.insert(words, word)
  end
  return "env", words
end

-- Makes the nodes of a cluster that is not yet started run under callgrind, and returns the
-- cluster. Servers other than Moonclave are then started with c:start(), and their clocks run.
-- With the cluster's option `count_workers`, a node's figures include its worker processes.
function M.attach(c)
  local code, text = cluster.execute(
    "gcc",
    { "-O1", "-shared", "-fPIC", "-o", c.folder .. "/still.so", "spec/support/measure/still.c" }
  )
  assert(code == 0, text)
  local wrap = c.options.wrap or function(_, _, ...) return ... end
  function c.options.wrap(_, name, ...) return under_callgrind(c, name, wrap(c, name, ...)) end
  return c
end

-- Returns a cluster whose nodes run the built-in key-value app of `program`, which defaults to this
-- build.
function M.cluster(program)
  return M.attach(cluster.new {
    app = "examples/kv",
    wrap = function(_, _, own, arguments) return program or own, arguments end,
  })
end

-- Starts the nodes, and stops their clocks at a moment when all follow one leader. Returns the
-- leader's name.
function M.start(c)
  local START_LIMIT_MS = 600000 -- Under callgrind, a busy machine needs minutes to load an app.
  c:launch()
  for _, name in ipairs(c.names) do
    local function is_ready() return c:ready(name), c:log(name) end
    cluster.eventually(name .. " is ready", is_ready, START_LIMIT_MS)
  end
  local function toggle()
    for _, name in ipairs(c.names) do
      c:signal(name, "sigurg")
    end
  end
  return cluster.eventually("all nodes follow one leader", function()
    local leader = c:leader()
    toggle()
    for _, name in ipairs(c.names) do
      local status = c:status(name) or ""
      if not (status:find('"leader":"' .. leader .. '"') and status:find '"ready":true') then
        return toggle()
      end
    end
    return leader
  end)
end

local function is_idle(pid)
  local tasks = ("/proc/%d/task/"):format(pid)
  for thread in uv.fs_scandir_next, assert(uv.fs_scandir(tasks)) do
    if not (cluster.read_file(tasks .. thread .. "/stat") or ""):find "%) S " then
      return false
    end
  end
  return true
end

-- Waits until all threads of each node sleep. Unlike a request, this costs the nodes nothing.
function M.await_idle(c)
  for _, name in ipairs(c.names) do
    cluster.eventually(
      name .. " is idle",
      function() return is_idle(c.nodes[name].process.pid) end
    )
  end
end

local function counted_pids(c, name)
  local pids = { c.nodes[name].process.pid }
  if not c.options.count_workers then return pids end
  local code, children = cluster.execute("pgrep", { "-P", ("%d"):format(pids[1]) })
  assert(code == 0, name .. " has no worker")
  for pid in children:gmatch "%d+" do
    pids[#pids + 1] = tonumber(pid)
  end
  return pids
end

-- Makes each process end its profile and begin the next. Returns the profiles that ended, as one
-- text for each node.
local function end_profiles(c)
  local profiles = {}
  c.profiles = (c.profiles or 0) + 1
  for i, name in ipairs(c.names) do
    local texts = {}
    for j, pid in ipairs(counted_pids(c, name)) do
      local path = ("%s/profile.%s.%d.%d"):format(c.folder, name, pid, c.profiles)
      uv.kill(pid, "sigvtalrm")
      texts[j] = cluster.eventually(name .. " has written its profile", function()
        local text = cluster.read_file(path)
        return text:find "\ntotals: %d+\n" and text, c:log(name)
      end)
    end
    profiles[i] = table.concat(texts)
  end
  return profiles
end

-- Returns the instructions and the allocations of all nodes together while `work` runs, and then
-- those of each node: { [name] = { instructions =, allocations = } }.
function M.count(c, work)
  end_profiles(c)
  work()
  local instructions, allocations, nodes = 0, 0, {}
  for i, profile in ipairs(end_profiles(c)) do
    local node = { instructions = 0, allocations = 0 }
    for total in profile:gmatch "\ntotals: (%d+)" do
      node.instructions = node.instructions + tonumber(total)
    end
    for called, calls in profile:gmatch "\ncfn=([%w_]+)\ncalls=(%d+)" do
      if ALLOCATORS[called] then node.allocations = node.allocations + calls end
    end
    instructions, allocations = instructions + node.instructions, allocations + node.allocations
    nodes[c.names[i]] = node
  end
  return instructions, allocations, nodes
end

return M
