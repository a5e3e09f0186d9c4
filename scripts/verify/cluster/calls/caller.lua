-- usage: caller.lua NUMBER SIZE STOP_FILE URL...
-- Sends lists of SIZE calls, or lone calls if SIZE is 1, until STOP_FILE exists. Prints the history
-- that audit.lua describes.
local moonclave = require "moonclave_client"
local uv = require "luv"

local id, size, stop_file = tonumber(arg[1]), tonumber(arg[2]), arg[3]
local client = moonclave.connect { addresses = { table.unpack(arg, 4) } }
-- This client settles half of the outcomes, as another process would.
local stranger = moonclave.connect { addresses = { table.unpack(arg, 4) } }

---@return integer
local function now() return math.floor(uv.hrtime() / 1000) end

---@param calls table[]
---@param options table
---@return table results
---@return table errors
local function send(calls, options)
  if size == 1 then
    local kind, name, args = table.unpack(calls[1])
    local result, err = client[kind](client, name, args, options)
    return { result }, { err }
  end
  local results, err = client:gather(calls, options)
  if err then return err.results, err.errors end
  return assert(results), {}
end

---@param result any
---@param err table?
---@return string outcome
---@return string detail
local function outcome_of(result, err)
  if not err then return "result", result end
  if not err.outcome_unknown then return "error", err.code end
  return err.code == "sequence_too_old" and "forgotten" or "unknown", err.key
end

while not uv.fs_stat(stop_file) do
  local calls = {}
  for i = 1, size do
    id = id + 10
    local is_query = math.random(5) == 1
    calls[i] = { is_query and "query" or "command", is_query and "read" or "add", { id = id } }
  end
  local draw, invoked = math.random(100), now()
  local timeout = draw <= 2 and math.random(100) / 1000 or draw <= 4 and 0.3 or nil
  local results, errors = send(calls, { timeout = timeout })
  local returned = now()

  for i, call in ipairs(calls) do
    local _, name, args = table.unpack(call)
    local retries, outcome, detail = 0, outcome_of(results[i], errors[i])
    while outcome == "unknown" and retries < 8 do
      local sender = math.random(2) == 1 and client or stranger
      local again, text = outcome_of(sender:command(name, args, { key = detail, timeout = 30 }))
      if again ~= "error" or text == "declined" then
        outcome, detail = again, text
      end
      retries = retries + 1
    end
    local ended = retries > 0 and now() or returned
    io.write(
      table.concat({ name, args.id, invoked, ended, retries, outcome, detail }, " "),
      "\n"
    )
  end
end
