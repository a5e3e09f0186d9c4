-- The REPL's functions that change the cluster's members. init.lua describes the rows.
local drain = require "moonclave.cli.drain"
local fail = require "moonclave.base.errors".fail
local check_options = require("moonclave.base.names").check

local function check_id(name, id)
  if type(id) ~= "string" or id == "" then
    fail("usage", '%s takes a node\'s id, as in %s "n4"', name, name)
  end
  return id
end

-- Prints what the policy does because of a change, and returns the change's response.
local function explained(session, response, lines)
  for _, line in ipairs(lines) do
    session:print(line)
  end
  return response
end

local function member_change(action)
  local name = "member." .. action
  return function(session, id, options)
    check_options(name, options, {}, 0)
    return explained(session, session[action](session, check_id(name, id)))
  end
end

local function drain_target(name, target)
  if type(target) == "string" then return { id = target } end
  if type(target) ~= "table" or type(target.zone) ~= "string" or target.id then
    fail("usage", '%s takes an id, or a zone as in %s{ zone = "b" }', name, name)
  end
  return target
end

return {
  {
    "member.add",
    'member.add{ id = "n4", address = "127.0.0.1:5004" }',
    "add a node to the cluster",
    details = "Start the node with --join and an empty data folder. It joins as a learner, and "
      .. "the policy decides whether it votes, unless you give learner = true. A node "
      .. "that is started with --join also asks to be added by itself.",
    examples = { 'member.add{ id = "n4", address = "127.0.0.1:5004", learner = true }' },
    arguments_max = 1,
    run = function(session, node)
      if
        type(node) ~= "table"
        or type(node.id) ~= "string"
        or type(node.address) ~= "string"
      then
        fail(
          "usage",
          'member.add takes a table, as in member.add{ id = "n4", address = "127.0.0.1:5004" }'
        )
      end
      return explained(session, session:add(node))
    end,
  },
  {
    "member.remove",
    'member.remove "n4"',
    "remove a node, after confirmation",
    details = "The node stops when it learns that it was removed.",
    arguments_max = 2,
    run = member_change "remove",
  },
  {
    "member.promote",
    'member.promote "n4"',
    "make a node a voter, and pin that role",
    details = "The function returns when the node has caught up and is a voter.",
    arguments_max = 2,
    run = member_change "promote",
  },
  {
    "member.demote",
    'member.demote "n4"',
    "pin a node as a learner, after confirmation",
    arguments_max = 2,
    run = member_change "demote",
  },
  {
    "member.unpin",
    'member.unpin "n4"',
    "let the policy choose a node's role again",
    arguments_max = 1,
    run = function(session, id)
      return explained(session, session:order("unpin", { id = check_id("member.unpin", id) }))
    end,
  },
  {
    "member.drain",
    'member.drain "n2"',
    "prepare a node or a zone for being stopped",
    details = "The function returns when a majority would remain with all drained nodes stopped.",
    examples = { 'member.drain "n2"', 'member.drain{ zone = "b" }' },
    arguments_max = 1,
    run = function(session, target)
      local response, text = drain.run(session, drain_target("member.drain", target))
      session:print(text)
      return response
    end,
  },
  {
    "member.undrain",
    'member.undrain "n2"',
    "end the drain of a node or a zone",
    arguments_max = 1,
    run = function(session, target)
      return explained(
        session,
        session:order("undrain", drain_target("member.undrain", target))
      )
    end,
  },
  {
    "member.pause",
    "member.pause()",
    "stop the policy from changing roles and the leader",
    arguments_max = 0,
    run = function(session) return session:admin "pause" end,
  },
  {
    "member.resume",
    "member.resume()",
    "end the pause of the policy",
    arguments_max = 0,
    run = function(session) return explained(session, session:order "resume") end,
  },
  {
    "member.set_voters",
    'member.set_voters{ "n1", "n4", "n5" }',
    "replace the set of voters in one step, after confirmation",
    details = "The named nodes are pinned as voters, and the others become learners.",
    arguments_max = 2,
    run = function(session, ids, options)
      check_options("member.set_voters", options, {}, 0)
      if type(ids) ~= "table" or #ids == 0 then
        fail("usage", 'member.set_voters takes ids, as in member.set_voters{ "n1", "n4" }')
      end
      for key, id in pairs(ids) do
        if math.type(key) ~= "integer" then
          fail("usage", "member.set_voters has no option %s", key)
        end
        check_id("member.set_voters", id)
      end
      return explained(session, session:set_voters(ids))
    end,
  },
  {
    "member.transfer",
    'member.transfer "n2"',
    "transfer leadership to another node",
    details = "Without an id, the most up-to-date node becomes the leader.",
    examples = { 'member.transfer "n2"', "member.transfer()" },
    arguments_max = 1,
    run = function(session, id)
      return explained(session, session:transfer(id and check_id("member.transfer", id)))
    end,
  },
  {
    "repair.choose",
    'repair.choose "n2"',
    "choose the correct state when the nodes disagree",
    details = "This is needed only when no majority has the same state. Every node whose state "
      .. "differs replaces it with the state of the chosen node.",
    arguments_max = 1,
    run = function(session, id)
      session:confirm(
        ("the state of %s will replace every state that differs"):format(
          check_id("repair.choose", id)
        )
      )
      return session:admin("choose", { id = id })
    end,
  },
}
