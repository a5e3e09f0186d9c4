-- One node compares states, and the spec writes the notes of the others
-- (src/node/host/snapshot/compare_states.c).
local base = require "native.base"
local merged = require "support.merged"
local world = require "unit.node.host.world"

local M = { WRONG = 99999 }

-- n1 leads, and `id` has just asked about entry 5. The hash after the command "x" is its index plus
-- 1.
-- Each node's notes are listed in node.notes. They are lost while node.muted is set.
function M.cluster(id, options)
  options = options or {}
  local w = world.new { nodes = options.nodes or 3, settings = options.settings }
  for i, node in ipairs(w.nodes) do
    node.options.seed = i
    node.options = merged(node.options, options[node.id])
    node.options.settings = { compare_states = node.id == id and 1 or 0 }
    node.notes = {}
    function node.on_apply() node.machine.hash_value = 0 end
  end
  local deliver = w.deliver
  function w.deliver(_, packet)
    if packet.kind == "state_note" then
      table.insert(w[packet.from].notes, merged(base.unpack(packet.note), { to = packet.to }))
      if w[packet.from].muted then return end
    end
    deliver(w, packet)
  end
  w:bootstrap():elect "n1"
  M.write(w, 3)
  return w, w[id]
end

-- Commands, and the heartbeats after which every node has applied them and asks about the last one.
function M.write(w, count, body)
  for i = 1, count do
    w.n1:submit(body or "x")
    if i % 500 == 0 or i == count then w:settle() end
  end
  for _ = 1, 2 do
    w:pass(100)
    w:advance(0)
  end
end

-- The node's notes that have this key, to one node or to any.
function M.notes(node, key, to)
  local found = {}
  for _, note in ipairs(node.notes) do
    if note[key] and note.to == (to or note.to) then found[#found + 1] = note end
  end
  return found
end

function M.last(node, key, to) return table.remove(M.notes(node, key, to)) end

-- base.unpack gives a round above math.maxinteger as the text "unsigned -1".
local function pack(note)
  return (
    base.pack(note):gsub(
      "answers.unsigned (%-%d+)",
      function(digits) return "answers\xcf" .. string.pack(">i8", tonumber(digits)) end
    )
  )
end

-- Delivers a note. Unless it belongs to a repair, it gets the key that marks a note about hashes.
function M.hear(node, from, note)
  if not (note.meta or note.min_index) then note = merged({ diverged = 0 }, note) end
  node.host:receive_state_note(
    type(from) == "table" and from or node.world[from]:identity(),
    pack(note)
  )
end

function M.say(node, from, note)
  M.hear(node, from, note)
  node.world:settle()
end

-- Answers the node's open question.
function M.answer(node, from, hash, more)
  M.say(node, from, merged({ answers = M.last(node, "round").round, answer = hash }, more))
end

-- All others answer with the same other hash.
function M.outvote(node, more)
  local note = merged({ answers = M.last(node, "round").round, answer = M.WRONG }, more)
  for _, other in ipairs(node.world.nodes) do
    M.hear(node, other.id, { round = 0 })
  end
  for _, other in ipairs(node.world.nodes) do
    M.hear(node, other.id, note)
  end
  node.world:settle()
end

function M.consistency(node) return node.host:status().consistency end

return M
