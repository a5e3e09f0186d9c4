---@meta
-- luacheck: ignore 111 112 113 131 212 241
--[[
## In policy.lua

An app may have a policy, which decides about members. Without one, the default policy applies.
]]

---What policy.lua returns: who may be a member, and who votes. It runs on the leader, every
---policy_interval_ms and for each server that asks to join. For functions that it does not define,
---the default policy applies, which it can also call: require "moonclave.policy". If it returns
---other fields, the app is rejected.
---
---All its information is in the view: it has no files, clock, network or random numbers, and tables
---are iterated in order. It may use 500,000 steps for a view. If it raises an error, uses more
---steps, or returns an invalid answer, nothing changes, and the log and GET /v1/status
---(policy.problem) say so. The leader checks each answer, and [rejects unsafe
---changes](operating.md#the-membership-policy). It makes one change at a time; the next view shows
---the result.
---@class moonclave.policy
---@field admit? fun(server: moonclave.policy.server, view: moonclave.policy.view):
---  "learner"|"voter"|nil, string? may this server join, and as what? Or nil and the reason, which
---  the server is told. "voter": it votes as soon as it has caught up. For a server that an
---  operator adds, only yes or no counts
---@field promote? fun(server: moonclave.policy.server, view: moonclave.policy.view): boolean?
---       should this learner vote? Called only for learners that are promotable
---@field demote? fun(server: moonclave.policy.server, view: moonclave.policy.view): boolean?
---       should this voter become a learner? It may be promoted again later
---@field evict? fun(server: moonclave.policy.server, view: moonclave.policy.view): boolean?
---       should this server, voter or learner, be removed? It can come back only with an empty data
---       folder
---@field replace? fun(server: moonclave.policy.server, view: moonclave.policy.view): boolean?
---       should this server be removed, so that it can join again? Called only for servers that are
---       `wiped`
---@field prefer_leader? fun(view: moonclave.policy.view): string? the id of the server to lead;
---  nil: no change

---A server as the leader sees it.
---@class moonclave.policy.server
---@field id string
---@field address string              host:port for other nodes
---@field role "voter"|"learner"
---@field leader boolean              true for the leader, which runs this policy
---@field healthy boolean             it answers, has caught up and makes progress
---@field stable_for number seconds it has been healthy without a break, as far as this leader
---  knows; else 0
---@field silent_for number seconds since it last answered this leader; if it never did, since it
---  joined or since the leader was elected
---@field lag integer                 how many entries it is behind
---@field promotable boolean a learner that the policy may promote; false if an operator wants it to
---  stay one
---@field leaving? boolean it was told to stop, and
---  [waits](operating.md#stop-without-a-failed-request)
---@field wiped? boolean it is silent, and a node without data asks to join with its id and address
---@field priority integer the server with the highest priority should lead
---  (`moonclave member priority`)
---@field labels table<string, string>
---@field zone? string                labels.zone

---The cluster as the leader sees it.
---@class moonclave.policy.view
---@field servers moonclave.policy.server[]   by id
---@field voters moonclave.policy.server[]    those of them that vote
---@field learners moonclave.policy.server[]
---@field server? moonclave.policy.server for admit: the server that asks to join; it is not in the
---  lists
---@field leader string                       its id
---@field term integer
---@field quorum integer                      how many voters are needed for a decision
---@field tolerance integer how many more voters may fail; below 0: there is no quorum
---@field time number                         seconds since 1970, the replicated time
---@field settings moonclave.policy.settings  for the default policy

---@class moonclave.policy.settings
---@field stable_for number    policy_stable_ms in seconds
---@field dead_after number    policy_dead_ms in seconds
---@field lag_max integer      policy_lag_max
---@field voters_min integer policy_voters_min: the host rejects to remove a vote if fewer voters
---  would be left

---Writes a line to the node's log, as in fsm.lua. `print` does the same.
---@param ... any
function log(...) end
