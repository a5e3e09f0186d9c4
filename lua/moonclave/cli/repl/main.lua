-- `moonclave repl`: connects, then runs the REPL at a terminal, or the input from the command line
-- or a pipe.
local batch = require "moonclave.cli.repl.batch"
local cluster = require "moonclave.cli.cluster"
local collections = require "moonclave.base.collections"
local flags = require "moonclave.cli.shell.flags"
local follower = require "moonclave.cli.repl.follower"
local moonclave = require "moonclave"
local sessions = require "moonclave.cli.repl.session"
local tty = require "moonclave.tty"

local M = {}

local TIMEOUT_S = 5.0
local SOCKET = "control.sock"
local ENOENT = 2

-- Returns true if `where` is meant as a path. A mere word, such as 10.0.0.1, has to exist for that.
local function is_path(where)
  if where:find "^unix:" then return true end
  if where:find "://" or where:find "^[^/]*:%d+$" then return false end
  local file <close>, _, number = io.open(where .. "/")
  return where:find "/" ~= nil or file ~= nil or number ~= ENOENT
end

-- Returns the addresses to connect to. If `where` is a path (a node's data folder, or the socket),
-- the second result is the control socket. Raises a usage error if it is neither.
local function parse_target(where)
  if not is_path(where) then
    local addresses = collections.matches(where, "[^,%s]+")
    for _, address in ipairs(addresses[1] and addresses or { where }) do
      flags.check_address(address, ", and there is no data folder of that name")
    end
    return addresses
  end

  local path = where:gsub("^unix:", "")
  if not path:find "%.sock$" then path = path:gsub("/+$", "") .. "/" .. SOCKET end
  local socket = "unix:" .. path
  return { socket }, socket
end

local function connect(where, expected)
  local addresses, socket = parse_target(where)
  local client, err = moonclave.connect {
    addresses = addresses,
    timeout = TIMEOUT_S,
    session = false,
    cluster = expected,
  }
  if not client then
    if err.code == "unauthorized" then return nil, cluster.explain_rejection(err, where) end
    if socket then
      err.message = ("%s: is the node running, and is this its data folder? (%s)"):format(
        where,
        err.message
      )
    end
    return nil, err
  end

  return {
    client = client,
    addresses = addresses,
    socket = socket,
    follower = follower.new(addresses, socket, client.cluster),
  }
end

-- Lets the terminal connect to another cluster.
local function connection_of(session, made)
  local connection = { session = session, follower = made.follower, connect = connect }
  function connection.adopt(other)
    local _ <close> = session.client
    session.client, session.addresses, session.socket =
      other.client, other.addresses, other.socket
    session.is_inside, session.target, session.every = other.socket ~= nil, nil, false
    session.app_at, session.app_known, session.saved_globals = nil, nil, nil
  end
  return connection
end

local function report(err, json)
  local printer = require "moonclave.base.printer"
  if json then
    io.stderr:write(printer.json { error = { code = err.code, message = err.message } }, "\n")
  else
    io.stderr:write("moonclave: repl: ", err.message or tostring(err), "\n")
  end
end

-- Runs the REPL, and returns the exit code. `options` may have `address`, the lists `expressions`
-- and `file`, `json` and `yes`; and in a local cluster `nodes`, for session.lua, and the folder
-- `app`.
function M.main(options)
  local interactive = not (options.expressions or options.file)
    and not options.json
    and tty.isatty(0)
    and tty.isatty(1)
  local no_colour = os.getenv "NO_COLOR"
  local colours = interactive
    and not (no_colour and no_colour ~= "")
    and os.getenv "TERM" ~= "dumb"
  if interactive then require "moonclave.cli.repl.interrupts".install() end

  local made, err = connect(
    options.address or "127.0.0.1:5001",
    not options[1] and options.expected_cluster or nil
  )
  if not made then
    report(err, options.json)
    return 1
  end
  local session = sessions.new {
    client = made.client,
    addresses = made.addresses,
    yes = options.yes,
    program = arg and arg[0],
    app = options.app,
    nodes = options.nodes,
    print = function(text) io.stdout:write(text, "\n") end,
    style = {
      format = options.json and "json" or "table",
      colours = colours,
      whole = not interactive,
      depth = math.huge, -- A long result goes to the pager.
      items = math.huge,
    },
  }
  session.socket, session.is_inside = made.socket, made.socket ~= nil
  local status
  if interactive then
    local version = moonclave._VERSION:match "%S+$"
    status = require "moonclave.cli.repl.terminal".run(
      connection_of(session, made),
      { colours = colours, version = version }
    )
  else
    status = batch.run(session, options)
  end
  io.stdout:flush()
  made.follower:close()
  pcall(session.client.close, session.client)
  return status
end

return M
