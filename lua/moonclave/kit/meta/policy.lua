---@meta
-- luacheck: ignore 111 112 113 131 212 241
--[[
## In policy.lua

An app's optional `policy.lua` decides which nodes may join the cluster, which of them vote, and
when a node is removed. Apps without this file use the default policy.
]]

---The [membership policy](operating.md#the-membership-policy) that `policy.lua` returns: a table of
---functions that decide which nodes belong to the cluster and which of them vote. The leader runs
---it every `policy_interval_ms`, and whenever a node asks to join. Functions that you omit are
---taken from the default policy, which is also available as `require "moonclave.policy"`. An
---unknown field causes the app to be rejected.
---
---The functions in `policy.lua` decide on the cluster's membership using only their `view`
---argument, a table that describes the nodes. They have no access to files, clocks, the network or
---random numbers, and they iterate over tables in key order. Reading a field that the view or a
---member does not have raises an error.
---
---If a function in `policy.lua` raises an error, returns an invalid value, or takes more than
---500,000 steps (roughly, Lua instructions) in one run, the cluster's members stay unchanged. The
---leader logs the problem, and shows it as `policy.problem` in its status.
---
---When `policy.lua` asks for a change to the cluster's members, the leader checks the change, and
---rejects it if it is unsafe. The leader makes one change at a time, and `policy.lua` sees the
---result the next time it runs.
---@class moonclave.policy
---@field admit? fun(member: moonclave.policy.member, view: moonclave.policy.view): string?, string?
---  Decides whether a node may join. It returns "learner" for a node without a vote, "voter" for a
---  node that votes once it has caught up, or nil and a reason to send to the node. If an operator
---  adds the node, the policy can accept or reject it, but does not choose its role.
---@field promote? fun(member: moonclave.policy.member, view: moonclave.policy.view): boolean?
---  Returns true if a learner should become a voter. It is called only for learners that are
---  `promotable`.
---@field demote? fun(member: moonclave.policy.member, view: moonclave.policy.view): boolean?
---  Returns true if a voter should become a learner. The node can be promoted again later.
---@field evict? fun(member: moonclave.policy.member, view: moonclave.policy.view): boolean? Returns
---  true if a node should be removed from the cluster. The node can then rejoin only with an empty
---  data folder.
---@field replace? fun(member: moonclave.policy.member, view: moonclave.policy.view): boolean?
---  Returns true if a node that has lost its data should be removed, so that it can join again. It
---  is called only for nodes that are `wiped`.
---@field prefer_leader? fun(view: moonclave.policy.view): string? Returns the id of the node that
---  should be the leader, or nil to keep the current leader.

---The information that the functions in `policy.lua` receive about one node, as observed by the
---leader.
---@class moonclave.policy.member
---@field id string The id of the node.
---@field address string The address at which other nodes reach this node, as HOST:PORT.
---@field role "voter"|"learner" Whether the node votes, or only receives a copy of the data as a
---  learner.
---@field leader boolean True if the node is the current leader.
---@field healthy boolean True if the node responds, has caught up, and is making progress.
---@field fitness string "fit", or the reason why the node is
---  [not fit to lead](operating.md#which-node-leads), such as "halted". The leader rejects a
---  `prefer_leader` that names a node less fit than itself.
---@field stable_ms integer The number of milliseconds for which this leader has seen the node
---  continuously healthy, or 0 if it is unhealthy.
---@field silent_ms integer The number of milliseconds since the node last responded to this
---  leader. If it never has, the time counts from when it joined or the leader was elected.
---@field lag integer The number of log entries by which the node is behind the leader.
---@field promotable boolean True if the node is a learner that the policy may promote. It is false
---  if an operator has chosen to keep the node as a learner. The default `promote` chooses one of
---  all promotable learners. To exclude some, set this field to false on them before you call it.
---@field leaving boolean True if the node has been told to stop, and is waiting before it shuts
---  down.
---@field wiped boolean True if the node appears to have lost its data: it does not respond, and an
---  empty node is asking to join with the same id and address.
---@field priority integer The value that was set with `moonclave member priority`. The node with
---  the highest priority should be the leader.
---@field labels table<string, string> The labels that an operator has given to the node, by name.
---@field zone? string The node's `zone` label, if it has one.

---The information that the functions in `policy.lua` receive about the whole cluster, as observed
---by the leader.
---@class moonclave.policy.view
---@field members moonclave.policy.member[] All members of the cluster, sorted by id.
---@field voters moonclave.policy.member[] The members that have a vote.
---@field learners moonclave.policy.member[] The members that do not have a vote.
---@field leader string The id of the current leader.
---@field term integer The current election term.
---@field quorum integer The number of voters that form a majority.
---@field tolerance integer The number of additional voters that can fail without losing the
---  majority. It is negative if the majority is already lost.
---@field time integer The cluster's time in milliseconds since 1970, like `ctx.time`.
---@field settings moonclave.policy.settings The settings that the default policy uses.

---The settings that control how the leader manages the cluster's members by default. Your own
---`policy.lua` can also use them.
---@class moonclave.policy.settings
---@field stable_ms integer How long a learner must be healthy before it is promoted
---  (`policy_stable_ms`).
---@field dead_ms integer How long a node must be silent before it is considered dead
---  (`policy_dead_ms`).
---@field lag_max integer How many log entries a learner may be behind and still be promoted
---  (`policy_lag_max`).
---@field voters_min integer The minimum number of voters (`policy_voters_min`). The leader rejects
---  a decision that would leave fewer.

---Writes a line to the leader's log output from `policy.lua`, as `print` also does.
---@param ... any The values to write, separated by spaces.
function log(...) end
