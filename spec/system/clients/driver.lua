-- The Lua driver of the conformance suite: see README.md.
local json = require "moonclave_client.json"
local moonclave = require "moonclave_client"

local order = json.decode((...))
local name, args, options = order.name, order.args, order.options or {}
local client = moonclave.connect { addresses = order.addresses, timeout = 60 }

local function say(kind, value)
  io.stdout:write(json.encode({ kind, value }, kind) .. "\n")
  io.stdout:flush()
end

local function is_open()
  local file = io.open(order.gate)
  return file and file:close()
end

local function must(result, err) return err and error(err) or result end

local verbs = {}

function verbs.command() say("result", must(client:command(name, args, options))) end

function verbs.suspend()
  local now = os.time
  rawset(os, "time", function() return now() + (is_open() and 86400 or 0) end)
  verbs.command()
end

verbs["repeat"] = function()
  while not is_open() do
    verbs.command()
  end
end

function verbs.live()
  for result in client:live(name, args) do
    say("result", result)
  end
end

function verbs.feed()
  for row, cursor in client:feed(name, args, options) do
    say("row", { row.n, cursor, row._index or row._number or false })
  end
end

function verbs.lock()
  function options.on_lost(err) say("lost", err.code) end
  local lock = must(client:lock(name, options))
  say("token", lock.token)
  while lock:sleep(0.02) do
    if is_open() then return say("released", lock:release()) end
  end
end

function verbs.worker()
  local worker
  local function action(input, call)
    if input.stop then worker:stop() end
    say("began", call.key)
    while input.wait and not is_open() do
      if call:cancelled() then
        say("cancelled", true)
        error "cancelled"
      end
      client.host.sleep(0.02)
    end
    if input.reject then error { code = input.reject, detail = 7 } end
    if call.attempt <= (input.fail or 0) then error "broken" end
    if input.unprintable then error(setmetatable({}, { __tostring = error })) end
    if input.garbled then error "garbled\255" end
    if input.depth then return json.decode(("["):rep(input.depth) .. ("]"):rep(input.depth)) end
    input.cycle = input.cycle and input
    return input.cycle or input.size and ("x"):rep(input.size) or call.attempt
  end
  worker = client:worker({ [name] = action }, options)
  worker:run()
end

local fine, err = pcall(verbs[order.verb])
if not fine then say("error", type(err) == "table" and err or error(err, 0)) end
