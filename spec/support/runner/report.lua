-- A busted output handler: prints one line for each spec file, and failures in full. Writes the
-- counts for scripts/test to the file MOONCLAVE_COUNTS: "passed failed skipped".
local uv = require "luv"

local TICKS_PER_SECOND = 100 -- Linux's USER_HZ

-- Returns the processor time, in seconds, of this process and of the descendants that have been
-- waited for, such as stopped nodes. These are the fields 14 to 17 in proc_pid_stat(5).
local function processor_seconds()
  local file <close> = assert(io.open "/proc/self/stat")
  local times = ".*%)" .. (" %S+"):rep(11) .. (" (%d+)"):rep(4)
  local user, system, children_user, children_system = file:read("a"):match(times)
  return (user + system + children_user + children_system) / TICKS_PER_SECOND
end

return function(options)
  local busted = require "busted"
  local handler = require "busted.outputHandlers.base"()
  local began_cpu_s, began_ns, file_tests, file_failures = 0, 0, 0, 0

  local function out(...)
    io.write(...)
    io.flush()
  end

  function handler.fileStart()
    began_cpu_s, began_ns, file_tests, file_failures = processor_seconds(), uv.hrtime(), 0, 0
    return nil, true
  end

  function handler.testEnd(_, _, status)
    file_tests = file_tests + 1
    if status == "failure" or status == "error" then file_failures = file_failures + 1 end
    return nil, true
  end

  function handler.fileEnd(element)
    out(
      string.format(
        "%-56s %4d tests  %3d failed  %6.1f s CPU  %6.1f s elapsed\n",
        element.name,
        file_tests,
        file_failures,
        processor_seconds() - began_cpu_s,
        (uv.hrtime() - began_ns) / 1e9
      )
    )
    return nil, true
  end

  local function describe(kind, failure)
    local message = failure.message
    if type(message) == "table" then
      message = message.message or require "pl.pretty".write(message)
    end
    out(
      "\n",
      kind,
      ": ",
      failure.name or "?",
      "\n  ",
      failure.trace and failure.trace.short_src or "?",
      ":",
      tostring(failure.trace and failure.trace.currentline or "?"),
      "\n  ",
      (tostring(message or "no message"):gsub("\n", "\n  ")),
      "\n"
    )
    if options.verbose and failure.trace and failure.trace.traceback then
      out("  ", (failure.trace.traceback:gsub("\n", "\n  ")), "\n")
    end
  end

  function handler.suiteEnd()
    for _, failure in ipairs(handler.failures) do
      describe("FAILED", failure)
    end
    for _, failure in ipairs(handler.errors) do
      describe("ERROR", failure)
    end
    for _, pending in ipairs(handler.pendings) do
      out(
        "skipped: ",
        pending.name or "?",
        type(pending.message) == "string" and ": " .. pending.message or "",
        "\n"
      )
    end
    local path = os.getenv "MOONCLAVE_COUNTS"
    if path then
      local file = assert(io.open(path, "w"))
      file:write(
        string.format(
          "%d %d %d\n",
          handler.successesCount,
          handler.failuresCount + handler.errorsCount,
          handler.pendingsCount
        )
      )
      file:close()
    end
    return nil, true
  end

  busted.subscribe({ "file", "start" }, handler.fileStart)
  busted.subscribe({ "file", "end" }, handler.fileEnd)
  busted.subscribe({ "test", "end" }, handler.testEnd, { predicate = handler.cancelOnPending })
  busted.subscribe({ "suite", "end" }, handler.suiteEnd)
  return handler
end
