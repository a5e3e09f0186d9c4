-- Makes the random programs that fsm.lua interprets. Most are small, because a workflow that is
-- listed for one call could hide that another was forgotten.

---@class search.node
---@field kind string a key of `kinds` in fsm.lua
---@field id? integer of a single step, which has the same work however often it is called
---@field nodes? search.node[]
---@field attempts? integer
---@field ms? integer
---@field signal? string
---@field compensations? "keep"|"drop"

---@class search.program
---@field node search.node
---@field is_ordinary boolean every call is declared, and has no limit on its attempts
---@field signals string[] the names for which the workflow may wait
---@field steps integer the number of its single steps
---@field kinds table<string, true> those of its nodes

local M = {}

local DURATIONS_MS = { 300, 5000, 60000 }
local DECLARED = { "charge", "charge", "charge", "mail", "debit", "sleep", "fail" }
local ANY = { "payout", "payout", "payout", "secured", "covered", table.unpack(DECLARED) }
local COMBINATIONS = {
  "sequence",
  "sequence",
  "try",
  "all",
  "first",
  "timeout",
  "timeout",
  "child",
  "child",
  "map",
}

---@param random moonclave.sim.random
---@param program search.program
---@param is_in_child boolean
---@return search.node
local function new_step(random, program, is_in_child)
  program.steps = program.steps + 2 -- A covered child has two.
  local node =
    { kind = random:choice(program.is_ordinary and DECLARED or ANY), id = program.steps }
  if not is_in_child and random:boolean(0.12) then
    node.kind, node.signal = random:choice { "wait", "race" }, "s" .. #program.signals + 1
    table.insert(program.signals, node.signal)
  end

  if node.signal or node.kind == "sleep" then
    node.ms = random:choice(DURATIONS_MS)
  elseif node.kind == "covered" then
    node.nodes = {
      { kind = "covered_payout", id = node.id },
      { kind = random:choice { "covered_payout", "debit", "fail" }, id = node.id + 1 },
    }
  elseif not program.is_ordinary and random:boolean(0.3) then
    node.attempts = random(2)
  end
  return node
end

---@param random moonclave.sim.random
---@param program search.program
---@param depth integer
---@param is_in_child boolean
---@return search.node
local function new_node(random, program, depth, is_in_child)
  local node
  if depth == 0 or random:boolean(0.2) then
    node = new_step(random, program, is_in_child)
  else
    local kind = random:choice(COMBINATIONS)
    node = { kind = kind, nodes = {} }
    is_in_child = is_in_child or kind == "child" or kind == "map"
    for i = 1, (kind == "child" or kind == "timeout") and 1 or random:choice { 2, 2, 3 } do
      node.nodes[i] = new_node(random, program, depth - 1, is_in_child)
    end
  end

  program.kinds[node.kind] = true
  if node.kind == "timeout" then
    node.kind, node.nodes[2] = "first", { kind = "sleep", ms = random:choice(DURATIONS_MS) }
  end
  return node
end

---@param random moonclave.sim.random
---@return search.program
function M.new(random)
  local program = { is_ordinary = random:boolean(0.3), signals = {}, steps = 0, kinds = {} }
  local kinds = program.kinds
  program.node = new_node(random, program, random(3), false)
  if random:boolean(0.12) then
    local can_keep = not (kinds.child or kinds.map or kinds.covered)
    kinds.restart, program.node =
      true, {
        kind = "restart",
        compensations = can_keep and random:choice { "keep", "drop" } or "drop",
        nodes = { program.node, new_node(random, program, 1, false) },
      }
  end
  return program
end

---Returns a node as text, such as `all(charge, sleep 300)`.
---@param node search.node
---@return string
function M.text(node)
  local words, parts = { node.kind }, {}
  for _, field in ipairs { "signal", "ms", "compensations" } do
    words[#words + 1] = node[field]
  end
  words[#words + 1] = node.attempts and "attempts=" .. node.attempts
  for i, inner in ipairs(node.nodes or {}) do
    parts[i] = M.text(inner)
  end
  return table.concat(words, " ")
    .. (parts[1] and "(" .. table.concat(parts, ", ") .. ")" or "")
end

return M
