---@meta
-- luacheck: ignore 111 112 113 131 212 241
--[[
## In policy.lua

An app's optional `policy.lua` decides which nodes may join the cluster, which of them vote, and
when a node is removed. Apps without this file use the default policy.
]]

---The [membership policy](operating.md#the-membership-policy) that `policy.lua` returns: a table of
---functions that decide which nodes belong to the cluster and which of them vote. The leader calls
---`plan` every `policy_interval_ms`, and `admit` whenever a node asks to join. A function that you
---omit is taken from the default policy. An unknown field causes the app to be rejected.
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
---The leader takes one safe step at a time towards the membership that `policy.lua` wants. Safety
---comes first, then an operator's pins and drains, and then the plan.
---@class moonclave.policy
---@field admit? fun(member: moonclave.policy.member, view: moonclave.policy.view): true?, string?
---  Decides whether a node may join. It returns true, or nil and a reason to send to the node.
---  Every node joins as a learner.
---@field plan? fun(view: moonclave.policy.view): moonclave.policy.plan Returns the membership that
---  the cluster should have.

---The membership that `policy.lua` wants. Members that it does not name are learners.
---@class moonclave.policy.plan
---@field voters string[] The ids of the members that should vote.
---@field leader? string The id of the voter that should lead. Without it, the leader stays for as
---  long as it should vote.
---@field remove? string[] The ids of the members to remove. The leader removes only a member that
---  has been silent for `policy_dead_ms` or is `wiped`, and never a drained one. A removed node can
---  rejoin only with an empty data folder.
---@field reasons? table<string, string> Why each member should have its role, by id. Operators see
---  these texts in the list of members.

---The options of the default membership policy. `require "moonclave.policy"` is a function that
---takes these options and returns a policy, so a whole `policy.lua` can be
---`return require "moonclave.policy" { voters = 3, leader_zone = "eu" }`. An unknown or invalid
---option causes the app to be rejected. `require "moonclave.policy.statefulset"` takes the same
---options, except for `fixed_role`.
---
---The default policy chooses the voters by their zones first. If the members span three zones, no
---zone should have a majority, and the cluster should survive the loss of any zone. Then it prefers
---the voters that survive the most failures, counting silent and drained voters as failed. It keeps
---the present voters unless others are better. A member without a zone counts as a zone of its own.
---If no member has a zone, a silent voter keeps its vote until another member takes it, or until
---it is dead.
---@class moonclave.policy.options
---@field voters? integer The number of voters. The other members are spares, which take over the
---  vote of a silent or drained voter. There are fewer voters if that is safer, and more only if
---  pins or `policy_voters_min` require it. By default, every stable member votes unless that makes
---  the cluster less safe.
---@field leader_zone? string The zone in which the leader should be. One of its members gets a
---  vote, and leads whenever it is stable.
---@field replicas? string A label, such as "role=replica". Members with this label never vote,
---  unless an operator pins them.
---@field tiebreakers? string A label, such as "role=tiebreaker". Members with this label are the
---  first to get a vote, but hand the leadership to another voter.
---@field replace_wiped? boolean If true, a member that is `wiped` is removed, so that it can join
---  again. By default an operator must remove it, except with the StatefulSet policy.
---@field fixed_role? function Gets a member and the view. It returns "voter" if the member should
---  vote even while it is silent, "learner" if it must not vote, or nil to let the policy choose.
---  A second result is the reason. Pins and drains take precedence.

---The information that the functions in `policy.lua` receive about one node, as observed by the
---leader.
---@class moonclave.policy.member
---@field id string The id of the node.
---@field address string The address at which other nodes reach this node, as HOST:PORT.
---@field role "voter"|"learner" Whether the node votes, or only receives a copy of the data as a
---  learner.
---@field leader boolean True if the node is the current leader.
---@field healthy boolean True if the node responds, and keeps up with the leader.
---@field fitness string "fit", or the reason why the node is
---  [not fit to lead](operating.md#which-node-leads), such as "halted". The leader does not
---  hand over to a node that is less fit than itself.
---@field stable_ms integer The number of milliseconds for which this leader has seen the node
---  continuously healthy, or 0 if it is unhealthy.
---@field silent_ms integer The number of milliseconds since the node last responded. The count
---  continues when the leader changes.
---@field lag integer The number of log entries by which the node is behind the leader.
---@field pin? "voter"|"learner" The role that an operator has pinned, if any.
---@field drained boolean True if an operator has drained the node or its zone.
---@field leaving boolean True if the node has been told to stop, and is waiting before it shuts
---  down.
---@field wiped boolean True if the node appears to have lost its data: it does not respond, and an
---  empty node is asking to join with the same id and address.
---@field rtt_ms? integer The smoothed round-trip time from the leader to the node, in milliseconds.
---  It is 0 for the leader, and nil if it is unknown.
---@field load number The share of the clients' recent requests that arrived at this node, from 0
---  to 1. It is 0 for all nodes of an idle cluster.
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
---@field stable_ms integer How long a learner must be healthy before it is promoted, and how
---  long a voter must be silent before it counts as failed (`policy_stable_ms`).
---@field dead_ms integer How long a node must be silent before it is considered dead
---  (`policy_dead_ms`).
---@field voters_min integer The minimum number of voters (`policy_voters_min`). The leader takes
---  no step that would leave fewer.

---Writes a line to the leader's log output from `policy.lua`, as `print` also does.
---@param ... any The values to write, separated by spaces.
function log(...) end
