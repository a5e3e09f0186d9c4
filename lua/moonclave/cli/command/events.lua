local flags = require "moonclave.cli.shell.flags"
local format = require "moonclave.base.format"
local iso8601 = require "moonclave.base.iso8601"
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"

local WAIT_S, AGAIN_S = 20, 1
-- A retry may succeed after these errors.
local RETRYABLE = { unavailable = true, timeout = true, overloaded = true }

-- Formats an event, as in "2026-11-26T05:20:11.123Z n1 leader leader=n2 role=follower term=4".
local function line(event)
  local ms = event.time_ms or 0
  local parts = {
    iso8601.format(ms),
    event.node or "-",
    event.type,
  }
  for _, name in ipairs(printer.sorted_keys(event.data or {})) do
    local value = event.data[name]
    parts[#parts + 1] = name
      .. "="
      .. (type(value) == "string" and value or printer.json(value))
  end
  -- A client's text must not begin a line, where it could pass for another event.
  return (format.printable(table.concat(parts, " ")):gsub("\n", "\\n"))
end

local function print_response(cursor, response, options)
  if cursor.boot_id and response.boot_id ~= cursor.boot_id then
    io.stderr:write(
      "moonclave: events: the node has restarted: the last events before that "
        .. "may be missing\n"
    )
  elseif (response.lost or 0) > 0 and (cursor.after or 0) > 0 then
    io.stderr:write(
      ("moonclave: events: %d are lost: the node keeps only the newest\n"):format(response.lost)
    )
  end
  cursor.boot_id, cursor.after = response.boot_id, response.next
  for _, event in ipairs(response.events) do
    io.stdout:write(options.json and printer.json(event) or line(event), "\n")
  end
  if not io.stdout:flush() then
    error({ code = "failed", message = "cannot write to stdout" }, 0)
  end
end

return {
  line = line, -- for the REPL's events()
  summary = "show what happens on a node, as it happens",
  usage = "[--addr HOST:PORT] [--type A,B,C] [--json] [--once | --new]",
  help = [[
Prints a node's recent events, of which it keeps up to 1024, and then new events until you press
Ctrl-C. If the connection is lost, the command reconnects and reports whether it missed any events.
The types of events are started, ready, stopping, role, term, leader, configuration, transfer,
snapshot_taken, snapshot_installing, snapshot_installed, peer_lost, peer_regained, slow_disk,
slow_apply, divergence, timer_failed, worker_failed, disk_full, disk_recovered, denied, audit and
exec.

  moonclave events --type leader,configuration --json
]],
  topic = "events",
  connects = true,
  flags = {
    { "type", "only events of these types", value = "A,B,C" },
    { "json", "print one JSON object per line" },
    { "once", "print the events that the node has kept, then exit" },
    { "new", "only new events", unstable = true },
  },
  check = function(options)
    if options.once and options.new then
      flags.usage "--once prints old events, --new only new ones: give one of them"
    end
    local known = " " .. table.concat(program.event_types(), " ") .. " "
    for name in (options.type or ""):gmatch "[^,]+" do
      if not known:find(" " .. name .. " ", 1, true) then
        flags.usage(
          '--type %s: there is no type "%s": `%s help events` lists them',
          options.type,
          name,
          arg[0]
        )
      end
    end
  end,
  run = function(options, cluster)
    local cursor, reached, warned =
      { types = options.type, after = not options.new and 0 or nil }, false, false

    while true do
      -- For --new, the first request does not wait: its response tells the number of the newest
      -- event.
      cursor.wait_ms = (options.once or not cursor.after) and 0 or WAIT_S * 1000
      local response, err = cluster.client:rpc("events", { cursor }, cluster:where(WAIT_S + 5))
      if response then
        print_response(cursor, response, options)
        if options.once and #response.events == 0 then return end
        reached, warned = true, false
      elseif not reached or options.once or not RETRYABLE[err.code] then
        error(err, 0)
      else
        if not warned then
          io.stderr:write("moonclave: events: ", err.message, ": retrying\n")
        end
        warned = true
        cluster.sleep(AGAIN_S)
      end
    end
  end,
}
