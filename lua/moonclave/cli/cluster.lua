-- Operations on a cluster, shared by the program's commands and the REPL's functions. They ask for
-- confirmation, and wait for the result. Failures are raised as errors of the client library:
-- tables with code and message.
--
-- A cluster has:
--   client            a client of the client library
--   target, address   the only node to ask, by its id or address; any node is asked if both are nil
--   deadline          when to give up, by prompt.clock(); without it, each operation may take
--                     OPERATION_S
--   yes               true to continue without asking for confirmation
--   confirm(what)     raises unless the user agrees, or `yes` is set
--   print(text)       prints a message
--   wait_text(text)   shows what the operation waits for; nil removes the text
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local errors = require "moonclave.base.errors"
local credentials = require "moonclave.client.credentials"
local fail = require "moonclave.base.errors".fail
local forecast = require "moonclave.cli.forecast"
local moonclave = require "moonclave"
local prompt = require "moonclave.base.prompt"
local voters = require "moonclave.cli.voters"

local cluster = {}
cluster.__index = cluster

-- The timeout of an operation, during which a node may have to catch up or become the leader.
local OPERATION_S = 30.0
local LEADER_S = 1.0 -- how long to wait for the leader, which may be down
local RESPONSE_S = 0.5 -- how long to wait for a first response from a node that is being added
-- The interval for polling whether a node votes, or has applied an entry.
local POLL_S = 0.1
local APPLY_S = 5.0 -- how long to wait until all nodes have applied a revocation
local MAJORITY_S = 3.0 -- how long a node may name a leader that has lost its majority
local CURRENT_S = 2.0 -- how long a node may take to catch up with the leader
-- The errors with which a node answers a query without having caught up.
local NOT_CAUGHT_UP = {
  not_leader = true,
  overloaded = true,
  shutting_down = true,
  timeout = true,
  unavailable = true,
}
-- The actions that may succeed without a majority.
local WITHOUT_MAJORITY = { choose = true, config = true, skip = true, snapshot = true }

-- The operator's own commands raise errors with this function (command/README.md).
cluster.fail = fail

local function sleep(seconds)
  local deadline, nothing = channel.clock() + seconds, channel.set()
  while channel.clock() < deadline do
    nothing:wait(deadline - channel.clock())
  end
  nothing:close()
end
cluster.sleep = sleep

-- ---- sending requests ----

function cluster:left()
  return self.deadline and math.max(self.deadline - prompt.clock(), 0.001) or OPERATION_S
end

function cluster:where(seconds)
  return { node = self.target, address = self.address, timeout = seconds }
end

-- Raises the error from a call of `method`, with an explanation if the node lacks that method.
function cluster.explain_call(err, method)
  local is_for_app = method:find "^command/" or method:find "^query/"
  if err.code == "no_such_command" and err.rejected == nil and not is_for_app then
    local why = method:find "^cluster/" and "if it runs an older release, ask another node"
    fail("no_such_command", "this node does not know `%s` (%s)", method, why or err.message)
  end
  error(errors.of(err), 0)
end

-- Returns the error `unauthorized` of a connection to `address`, with advice if the command has no
-- credentials at all.
function cluster.explain_rejection(err, address)
  if credentials.given() then return err end
  return errors.new(
    err.code,
    address
      .. " asks for the cluster's secret: add --secret-file FILE, or set MOONCLAVE_SECRET_FILE"
  )
end

-- Returns the status of the node at `address`, which need not be in a working cluster, or nil and
-- an error. Waits up to `seconds` for a connection of its own, and as long again for the response.
function cluster.probe(address, seconds)
  local client <close>, err =
    moonclave.connect { addresses = { address }, timeout = seconds, session = false }
  if not client then return nil, err end
  return client:rpc("status", nil, { address = address, timeout = seconds })
end

function cluster:rpc(method, params, seconds)
  local result, err = self.client:rpc(method, params, self:where(seconds))
  if err then self.explain_call(err, method) end
  return result
end

-- Asks the leader, because only the leader has complete information. If the leader does not
-- respond, asks any node. With `always`, the leader is asked even if the user has named another
-- node.
function cluster:ask_leader(method, always)
  if self.target and not always then return self:rpc(method) end
  for _ = 1, 2 do
    -- The second attempt may find a new leader.
    local address = self.client:members() and select(2, self.client:leader())
    local result = address
      and self.client:rpc(method, nil, { address = address, timeout = LEADER_S })
    if result then return result end
    if not address then break end
  end
  return self:rpc(method)
end

-- Returns the status of `node` once it has caught up, or nil. Any node may lag, even one that
-- believes that it leads. It may forward an ordinary query, but must answer a live one itself.
local function status_if_current(node)
  local where = node:where(CURRENT_S + LEADER_S)
  local options = { consistency = "linearizable", timeout = CURRENT_S }
  local _, err = node.client:rpc("live/$failures", { {}, options }, where) -- Every app has it.
  local status = not (err and NOT_CAUGHT_UP[err.code]) and node.client:rpc("status", nil, where)
  -- If the app does not load, or the token may not run the query, the leader's status must suffice.
  return status and (not err or status.role == "leader") and status or nil
end

-- Returns a status that includes every change which was acknowledged before this call, and a
-- cluster object for further calls to the same node. That is the node which the user has named, or
-- else the leader. If neither has caught up, returns only the status of ask_leader, by which a
-- caller must not decide anything.
function cluster:current_status()
  for attempt = 1, 3 do
    local node = self
    if not self.target and (attempt > 1 or not self.address) then
      local leader = self.client:members() and select(2, self.client:leader())
      local address = leader or self.address or self.addresses[1]
      node = setmetatable({ address = address }, { __index = self })
    end
    local status = status_if_current(node)
    if status then return status, node end
  end
  return (self:ask_leader "status")
end

-- Raises an error if the status is that of a cluster that waits for its first app.
function cluster.require_app(status)
  if not (status.app or {}).waiting then return end
  fail(
    "conflict",
    "the cluster has no app and no data. If it has lost its data, use `moonclave restore`. If the "
      .. "service is new, use `moonclave deploy --first`"
  )
end

-- Raises an error if the release of the node with this `status` is too old for this program.
function cluster.check_release(status)
  if not channel.is_too_old(status.version or "") then return end
  fail(
    "version",
    "nothing was sent: the cluster runs %s, which is too old for this program, %s: use the "
      .. "release that the nodes run, and see `moonclave help upgrades`",
    status.version,
    channel.version
  )
end

-- Raises the error of a command that cannot go on, because current_status has found no node.
function cluster.fail_unconfirmed()
  fail(
    "unavailable",
    "nothing was changed: no node can confirm that it is up to date: see `moonclave health`"
  )
end

-- Returns the ids of the voters that do not respond, if the remaining voters are not a majority.
local function missing_majority(self, report)
  local ids, addresses, silent = {}, {}, {}
  for _, server in ipairs(report.servers) do
    if server.votes and server.id ~= report.id then
      ids[#ids + 1], addresses[#ids + 1] = server.id, server.address
    end
  end
  for i, response in ipairs(self.client:ask_each(addresses, "status", LEADER_S)) do
    if not response.result then silent[#silent + 1] = ids[i] end
  end
  return #silent > 0 and 2 * #silent >= report.voters and silent
end

-- Raises an error if no leader can be elected, so that a change does not wait until its timeout. A
-- leader that remains in office has a majority, even if this program cannot reach that majority.
local function check_majority(self)
  local deadline = channel.clock() + math.min(self:left(), MAJORITY_S)
  repeat
    local report = self.client:rpc("health", nil, self:where(LEADER_S))
    if not report or report.state == "healthy" or report.state == "app_degraded" then return end
    local silent = missing_majority(self, report)
    if not silent then return end

    if report.leader == "" then
      fail(
        "unavailable",
        "there is no leader, and nothing was changed: %s of the %d voters %s not respond, and a "
          .. "change needs a majority. Start what is down. If it is lost for good, "
          .. "see `moonclave help repair recover`",
        table.concat(silent, ", "),
        report.voters,
        #silent == 1 and "does" or "do"
      )
    end
    sleep(POLL_S)
  until channel.clock() > deadline
end

function cluster:admin(action, arguments)
  if not WITHOUT_MAJORITY[action] then check_majority(self) end
  local result, err = self.client:admin(action, arguments, self:where(self:left()))
  if err then self.explain_call(err, "admin/" .. action) end
  return result
end

function cluster:members()
  local list = self:ask_leader("members", true)
  if #list > 0 then return list end
  fail(
    "unavailable",
    "%s has not joined a cluster yet: ask a member, with --addr HOST:PORT",
    self:rpc "status".id
  )
end

-- ---- operations ----

-- Sends an admin action about the members. Returns its response, and lines that say what the
-- membership policy does because of it. The other operations on members return the same.
function cluster:order(action, arguments)
  check_majority(self)
  return forecast.admin(self, action, arguments)
end

-- Asks for confirmation of the text that `describe` returns, and returns both of its results.
-- Raises `conflict` if it returns another text after the user has answered.
function cluster:confirm_unchanged(describe)
  local what, detail = describe()
  self:confirm(what)
  local now = self.yes and what or describe()
  if now ~= what then
    local text = "not done: the cluster has changed since the question. Now %s. "
      .. "Repeat the command, or add --yes to skip the question"
    fail("conflict", text, now)
  end
  return what, detail
end

-- Asks for confirmation, and returns whether to force the change. The cluster rejects a change that
-- loses the quorum unless it is forced. A user who reads that warning and agrees forces the change,
-- but `yes` does not.
local function confirm_change(self, options, describe)
  local _, loses_quorum = self:confirm_unchanged(describe)
  return options and options.force or loses_quorum and not self.yes or false
end

local function wait_for_vote(self, id)
  local deadline = channel.clock() + self:left()
  repeat
    for _, member in ipairs(self:members()) do
      if member.id == id and member.role == "voter" then return self:wait_text(nil) end
      if member.id == id and member.lag then
        local behind = math.max(member.lag, member.unapplied or 0)
        self:wait_text(("%s is a learner, %d entries behind"):format(id, behind))
      end
    end
    sleep(POLL_S)
  until channel.clock() > deadline
  self:wait_text(nil)
  fail(
    "timeout",
    "%s has not caught up in time. It will vote once it has: see `moonclave member list`",
    id
  )
end

-- Tells a user who adds a node before it runs how to start it.
local function explain_how_to_start(self, server)
  if self.client:rpc("status", nil, { address = server.address, timeout = RESPONSE_S }) then
    return
  end
  local _, address = self.client:leader()
  self:print(
    (
      "%s does not respond yet. Waiting for it; start it with\n"
      .. "  %s start --join %s --id %s \\\n    --addr %s %s --data EMPTY_DIR  # and its other flags"
    ):format(
      server.id,
      self.program_name,
      address or self.addresses[1],
      server.id,
      server.address,
      credentials.given() and "--secret-file FILE" or "--insecure"
    )
  )
end

-- Adds the node { id, address, learner, labels, force }. It begins as a learner.
function cluster:add(server)
  check_majority(self)
  explain_how_to_start(self, server)
  return self:order("add", server)
end

function cluster:promote(id, options)
  local result, lines =
    self:order("promote", { id = id, force = options and options.force or false })
  wait_for_vote(self, id)
  return result, lines
end

local function voters_min(self)
  local view = self:ask_leader("policy/view", true).view
  return view and view.settings.voters_min or 0
end

function cluster:remove(id, options)
  check_majority(self)
  local function describe() return voters.consequence("removing", id, self:members()) end
  return self:order("remove", { id = id, force = confirm_change(self, options, describe) })
end

function cluster:demote(id, options)
  check_majority(self)
  local function describe()
    return voters.consequence("demoting", id, self:members(), voters_min(self))
  end
  return self:order("demote", { id = id, force = confirm_change(self, options, describe) })
end

-- Makes exactly these nodes the voters, and the others learners.
function cluster:set_voters(ids, options)
  check_majority(self)
  local function describe()
    return voters.consequence_of_all(ids, self:members(), voters_min(self))
  end
  return self:order("set", { voters = ids, force = confirm_change(self, options, describe) })
end

-- Returns the members that have not applied the entry at `index`, or do not respond. `own` is true
-- if the entry revokes this client's token, in which case a member that rejects the client has
-- applied the entry.
local function lagging(self, members, index, own)
  local rest = {}
  local addresses = collections.pluck(members, "address")
  for i, response in ipairs(self.client:ask_each(addresses, "status", LEADER_S)) do
    local status, err = response.result, response.err
    local applied = status and status.id == members[i].id and status.applied_index >= index
    if not (applied or own and err and err.code == "unauthorized") then
      rest[#rest + 1] = members[i]
    end
  end
  return rest
end

-- Revokes the tokens with this name. Returns when every member rejects them, and raises an error if
-- a member has not confirmed the revocation.
function cluster:revoke(name)
  check_majority(self)
  local members = self:members()
  local result = self:admin("revoke", { name = name })

  local own = (credentials.token or ""):match "^mct1%.%a+%.([^.]+)" == name
  local deadline = channel.clock() + math.min(self:left(), APPLY_S)
  repeat
    members = lagging(self, members, result.index, own)
    if #members == 0 then return result end
    sleep(POLL_S)
  until channel.clock() > deadline

  fail(
    "timeout",
    "tokens of %s are revoked, but %s did not confirm it. A node accepts them until it "
      .. "has caught up: "
      .. "see `moonclave health`, and repeat this command",
    name,
    table.concat(collections.pluck(members, "id"), ", ")
  )
end

-- Waits until every member that answers has applied the entry at `index`, and has tried to load
-- api.lua. Stops waiting for a member that has applied nothing for APPLY_S, unless it is upgrading
-- the app. Returns the ids of the members that have not confirmed the entry, and the statuses of
-- the others.
function cluster:await_applied(index)
  local waited = self.client:rpc("members", nil, self:where(LEADER_S))
  if not waited then return { "the other nodes" }, {} end

  local unconfirmed, statuses, applied = {}, {}, {}
  local deadline, patience = channel.clock() + self:left(), channel.clock() + APPLY_S
  while waited[1] do
    local rest = {}
    local addresses = collections.pluck(waited, "address")
    for i, response in ipairs(self.client:ask_each(addresses, "status", LEADER_S)) do
      local member, status = waited[i], response.result
      if
        status and (status.deploying_at ~= 0 or status.applied_index ~= applied[member.id])
      then
        applied[member.id], patience = status.applied_index, channel.clock() + APPLY_S
      end

      local may_come = (status or response.err.code == "timeout")
        and channel.clock() < math.min(deadline, patience)
      local has_applied = status and status.id == member.id and status.applied_index >= index
      if has_applied and not status.workers.loading then
        statuses[#statuses + 1] = status
      elseif may_come then
        rest[#rest + 1] = member
      else
        unconfirmed[#unconfirmed + 1] = member.id
      end
    end

    waited = rest
    if waited[1] then sleep(POLL_S / 10) end
  end

  return unconfirmed, statuses
end

function cluster:transfer(id) return self:order("transfer", id and { id = id } or nil) end
function cluster:snapshot() return self:admin "snapshot" end

return cluster
