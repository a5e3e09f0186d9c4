-- The Lua driver of the conformance suite: see README.md.
local json = require "moonclave_client.json"
local moonclave = require "moonclave_client"

local order = json.decode((...))
local name, args, options = order.name, order.args, order.options or {}

local function say(kind, value)
  io.stdout:write(json.encode({ kind, value }, kind) .. "\n")
  io.stdout:flush()
end

local await_gate

local function token(rejected)
  say("sign_in", rejected and "again" or "first")
  if rejected and order.hangs then await_gate() end
  return table.remove(order.tokens, 1) or error "no more tokens"
end

local client = moonclave.connect {
  addresses = order.addresses,
  timeout = 60,
  token = order.tokens and token,
  ca_file = order.ca_file,
}

local function is_open()
  local file = io.open(order.gate)
  return file and file:close()
end

local function must(result, err) return err and error(err) or result end

function await_gate()
  while not is_open() do
    client.host.sleep(0.02)
  end
end

local verbs = {}

function verbs.query() say("result", must(client:query(name, args, options))) end

function verbs.command() say("result", must(client:command(name, args, options))) end

function verbs.resend()
  for _ = 1, order.times do
    local result, err = client:command(name, args, options)
    options.key = err and err.key or options.key
    say("outcome", result or err.code .. (err.outcome_unknown and "?" or ""))
  end
end

local function failure(err)
  return {
    code = err.code,
    key = err.outcome_unknown and err.key,
    outcome_unknown = err.outcome_unknown,
  }
end

local function add_outcomes(outcomes, calls)
  if #calls == 1 then
    local call = calls[1]
    local result, err = client[call[1]](client, call[2], call[3], call[4] or options)
    return table.insert(outcomes, result or failure(err))
  end
  local results, err = client:gather(calls, options)
  for i = 1, #calls do
    table.insert(outcomes, results and results[i] or err.results[i] or failure(err.errors[i]))
  end
end

function verbs.series()
  for _, step in ipairs(args) do
    if step.gate then await_gate() end
    local calls, outcomes = {}, {}
    for i = 0, #step.calls * (step.times or 1) - 1 do
      calls[i + 1] = step.calls[i % #step.calls + 1]
    end
    for _ = 1, step.rounds or 1 do
      add_outcomes(outcomes, calls)
    end
    say("outcomes", outcomes)
  end
end

verbs["return"] = function()
  say("result", must(client:query(name, must(client:query(name, args)))))
end

function verbs.values()
  for _, source in ipairs(args) do
    local value = assert((rawget(_G, "loadstring") or load)("return " .. source))()
    local sent, echoed = pcall(client.query, client, "echo", { value = value })
    say("value", sent and must(client:query("describe", echoed)) or "not sent")
  end
end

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
    say("row", { row.n, cursor, row._epoch or row._index or row._number or false })
  end
end

function verbs.changes()
  for row, cursor in client:feed(name, args, options) do
    say("change", { row, cursor })
  end
end

function verbs.lock()
  function options.on_lost(err) say("lost", err.code) end
  local lock = must(client:lock(name, options))
  say("token", lock.token)
  if order.hangs then await_gate() end -- This holder relies on on_lost alone.
  while lock:sleep(0.02) do
    if is_open() and not order.closes then return say("released", lock:release()) end
  end
end

function verbs.lease()
  function options.on_lost(err) say("lost", err.code) end
  local lease, last = must(client:lease(options)), nil
  if args then
    must(lease:put(args.put, 2))
    must(lease:delete(args.delete))
  end
  say("id", lease.id)
  while lease:sleep(0.02) and (order.closes or not is_open()) do
    local state = lease:confirmed() and "confirmed" or "unconfirmed"
    if state ~= last then say(state, true) end
    last = state
  end
  if lease:held() then say("released", lease:release()) end
  must(lease:put(name, 3))
end

function verbs.leases()
  local leases, ids = {}, {}
  local function on_lost(err) say("lost", err.message) end
  for i, ttl in ipairs(args) do
    leases[i] = must(client:lease { ttl = ttl, on_lost = on_lost })
    ids[i] = leases[i].id
  end
  say("ids", ids)
  while not is_open() do
    for _, lease in ipairs(leases) do
      lease:held()
    end
    client.host.sleep(0.02)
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
        if input.quit then return input.quit == "returns" or error { code = "gave_up" } end
        error "cancelled"
      end
      client.host.sleep(0.02)
    end
    if input.reject then error { code = input.reject, detail = 7 } end
    if input.ask and call.attempt == 1 then assert(client:command("reject", input.ask)) end
    if call.attempt <= (input.fail or 0) then error "broken" end
    if input.unprintable then error(setmetatable({}, { __tostring = error })) end
    if input.garbled then error "garbled\255" end
    if input.depth then return json.decode(("["):rep(input.depth) .. ("]"):rep(input.depth)) end
    if input.echo or input.tag then return input.echo or { ["$bytes"] = input.tag } end
    input.cycle = input.cycle and input
    return input.cycle or input.size and ("x"):rep(input.size) or call.attempt
  end
  worker = client:worker({ [name] = action }, options)
  worker:run()
end

if order.closes and client.host.spawn then
  client.host.spawn(function()
    await_gate()
    client:close()
  end)
elseif order.closes then -- This stands for a signal handler.
  debug.sethook(function() return is_open() and client:close() end, "", 100)
end

local fine, err = pcall(function()
  verbs[order.verb]()
  if not order.twice then return end
  await_gate()
  verbs[order.verb]()
end)
if not fine then say("error", type(err) == "table" and err or error(err, 0)) end
