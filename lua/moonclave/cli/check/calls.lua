-- Finds code that expects nil and an error from a call that raises its errors: a function of a
-- module, fsm.command and its relatives, or a function of moonclave.cluster. The arguments are
-- expressions of reader.lua. A function is recognized only in the file that has required or
-- mounted its table.
local M = {}

local OF_FSM = { command = true, query = true, check = true }
local OF_CLUSTER = { command = true, query = true, sql = true, admin = true, live = true }

local function value_of(node) return node.variable and node.variable.value or node end

local function is_require(node, name)
  if node.kind ~= "call" or node.target.name ~= "require" then return false end
  return node.arguments[1] ~= nil and node.arguments[1].value == name
end

local function is_fsm(node)
  local value = value_of(node)
  return node.name == "fsm"
    or value.kind == "call" and is_require(value.target, "moonclave.fsm")
end

local function is_module(node)
  local value = value_of(node)
  return value.kind == "call" and value.target.key == "use" and is_fsm(value.target.base)
end

-- Returns the name of the called function if the expression is a call that raises its errors.
local function raising_name(node)
  local target = node and node.kind == "call" and not node.method and value_of(node.target)
  if not (target and target.kind == "index" and target.key) then return nil end
  local base, key = target.base, target.key
  local raises = OF_FSM[key] and (is_fsm(base) or base.name == "ctx")
    or OF_CLUSTER[key] and is_require(value_of(base), "moonclave.cluster")
    or is_module(base)
  return raises and (base.name or "cluster") .. "." .. key or nil
end

---Returns the text of a finding if a call is an `assert` around a call that raises, or nil. An
---`assert` with its own message is meant to test the result.
function M.objection_to_call(node)
  if node.target.name ~= "assert" or #node.arguments ~= 1 then return nil end
  local name = raising_name(node.arguments[1])
  return name
    and ("%s raises its errors, and `assert` would fail for a result of nil or false: "):format(
        name
      )
      .. "remove `assert`"
end

---Returns the text of a finding if `count` variables take an error from these values, or nil.
function M.objection_to_results(count, values)
  local name = count > #values and raising_name(values[#values])
  return name
    and ("%s returns one value and raises its errors, so the next variable is always nil: "):format(
        name
      )
      .. "remove it, or catch rejections with `ok, result = moonclave.try(f, ...)`"
end

return M
