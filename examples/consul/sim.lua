-- For `moonclave sim examples/consul`: a lock has one holder, which is a live session, and clients
-- read the last value that was written.
local sessions, indexes = { "none" }, {}

local function session(random) return sessions[random(math.max(1, #sessions - 3), #sessions)] end
local function by_id(random) return { id = session(random) } end

-- Sessions lock the keys under locks/. The model follows those under data/.
local function transact(random)
  local op = { value = random:unique(), session = session(random) }
  if random:boolean() then
    op.key, op.verb = "data/" .. random:key(), random:choice { "set", "cas", "delete" }
  else
    op.key = "locks/" .. random:key()
    op.verb = random:choice { "lock", "lock", "lock", "unlock", "set", "delete-tree" }
  end
  op.index = indexes[op.key] or 0
  return { operations = { op } }
end

local function key_of(operation)
  local arguments = operation.arguments
  return (arguments.operations and arguments.operations[1] or arguments).key or ""
end

local function may_hold(model, value)
  return model ~= nil and (model.value == value or may_hold(model.otherwise, value))
end

-- The model of a key is its value and its index. After a lost response, only an index is known that
-- the real one is `above`. If the response to a `cas` is then lost too, the key has either its
-- value, or `otherwise` the previous one.
local function step(last, operation)
  if not key_of(operation):find "^data/" then return true, last end
  if operation.name == "entry" then
    return operation.unknown or may_hold(last, (operation.result.found[1] or {}).value), last
  end
  local op = operation.arguments.operations[1]
  if operation.error then return op.verb == "cas" and op.index ~= last.index, last end
  if op.verb == "delete" then return true, { index = 0 } end
  local may_match = op.index == last.index or last.above and op.index > last.above
  if op.verb == "cas" and not may_match then return operation.unknown == true, last end
  if operation.result then
    return true, { value = op.value, index = operation.result[1].modified }
  end
  local otherwise = op.verb == "cas" and last.above and last or nil
  return true, { value = op.value, above = last.index or last.above, otherwise = otherwise }
end

return {
  commands = {
    transact = transact,
    create_session = function(random)
      return {
        node = "sim",
        behavior = random:choice { "release", "delete" },
        ttl_ms = random(100, 1000),
        lock_delay_ms = random(0, 100),
      }
    end,
    renew_session = by_id,
    destroy_session = by_id,
  },
  queries = {
    entry = function(random) return { key = "data/" .. random:key() } end,
    tree = function() return { prefix = "locks/" } end,
    sessions = by_id,
  },
  weights = { transact = 10, entry = 4, create_session = 2 },
  settings = { clients = 4 },
  answered = function(operation)
    local result = operation.result
    if result and operation.name == "create_session" then
      sessions[#sessions + 1] = result.id
    end
    if result and operation.name == "entry" then
      indexes[key_of(operation)] = result.found[1] and result.index
    end
  end,
  model = { init = function() return { index = 0 } end, partition = key_of, step = step },
  invariants = {
    one_holder = function(state)
      for id, keys in pairs(state.locks) do
        for key in pairs(keys) do
          if (state.entries[key] or {}).session ~= id then
            return false, id .. " lost " .. key
          end
        end
      end
      return true
    end,
    live_holder = function(state)
      for key, entry in pairs(state.entries) do
        if entry.session and not state.sessions[entry.session] then
          return false, key .. " is held by a session that has ended"
        end
      end
      return true
    end,
  },
}
