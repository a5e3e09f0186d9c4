---@meta
-- luacheck: ignore 212 241
--[[
## Workflows

To use [workflows](workflows.md), add their module to the app, and define each workflow as a
function `flows.define.NAME(flow, input)`. The inputs and results of a workflow's steps are stored
as JSON, like its own input, result, error and signals. Each is limited to 256 KiB and 124 levels of
nesting (20 at compatibility level 5). The keys of a map can be text or integers, and keep their
type.

    local flows = fsm.use("flows", require "moonclave.workflows", options)
]]

---The options of the workflows module, which you pass to `fsm.use`.
---@class moonclave.workflows.options
---@field actions? table<string, moonclave.workflows.action_options> The retry options and limits of
---  each action, by the action's name.
---@field keep_ms? integer How long the id and result of a workflow are kept after it ends, in
---  milliseconds. The default is one day. A failed, cancelled or listed one also keeps its steps.
---@field remembered_max? integer The number of ended workflows of each name whose
---  [rounds](actions.md#keys-when-a-workflow-runs-again) are remembered exactly, 10,000 by default.
---@field on_end? string The name of a command to run whenever a workflow ends. It receives the
---  workflow, and runs in the same transaction. The workflow has its `steps`, so the command can
---  store a permanent record. A finished child that is compensated later ends a second time, as
---  `cancelled`. The command is `"internal"` unless it declares its access.
---@field selects? string[] The names of the SELECTs that workflows may run with `flow:select`.
---@field steps_max? integer The maximum number of steps in one workflow, 1,000 by default. A
---  workflow that exceeds it is suspended.
---@field instructions_max? integer The maximum number of Lua instructions that a workflow and its
---  commands may take each time it resumes, 8,000,000 by default. A workflow that exceeds it is
---  suspended. For each step of its history, 100 of them are reserved for a cancel. Each replay
---  decodes all recorded results, and the default is enough for about 1.5 MB of text, or 600 KB of
---  small records.
---@field deploy_check_max? integer The number of steps that a deploy replays to check running
---  workflows against the new code, 100,000 by default. Beyond that, it checks only a sample.

---The retry options and limits of an [action](actions.md), a function through which a workflow
---calls another service. If a deploy changes them, the new values also apply to calls that are
---already waiting.
---@class moonclave.workflows.action_options
---@field concurrency? integer The maximum number of calls that can run at once in each group. By
---  default, there is no limit.
---@field rate? integer The maximum number of attempts that can start in each group within `per_ms`.
---  By default, there is no limit.
---@field per_ms? integer The period to which `rate` applies, in milliseconds. The default is 1,000.
---@field attempts? integer The number of failed attempts after which the step raises `call_failed`.
---  By default, a call is retried indefinitely. An attempt that a deploy or a crash of its node
---  interrupts has not failed, except with `attempts = 1`.
---@field timeout_ms? integer The time after which an attempt is stopped and counts as failed, in
---  milliseconds. The default is 600,000. Its lease can then no longer be renewed. `http.request`
---  has a separate `timeout_ms`.
---@field lease_ms? integer The time within which an external worker must report a result or renew
---  its lease, in milliseconds. The default is 30,000. Functions in `api.actions` always have
---  leases of 10 seconds.
---@field retry_ms? integer The delay before the first retry, in milliseconds, 500 by default. The
---  delay doubles after each failure, up to one minute or 120 times this value, whichever is
---  longer.

---The options of a [queue](actions.md), which also takes the options of an action. In a queue,
---`attempts` is 3 by default, and `retry_ms` is 1,000.
---@class moonclave.queue.options: moonclave.workflows.action_options
---@field action? string The name of the function in `api.actions` that runs the jobs. A job whose
---  function succeeds counts as done, even if the queue had given up waiting for it.

---The retry options of a single call, which override the options of its action.
---@class moonclave.workflows.retry_options
---@field group? string The group that the call belongs to, such as a customer id. The action's
---  concurrency and rate limits apply to each group separately.
---@field attempts? integer The number of failed attempts after which the call raises `call_failed`.
---  Interrupted attempts do not count, so this does not limit how often the action runs.
---@field timeout_ms? integer The time after which an attempt is stopped and counts as failed, in
---  milliseconds.
---@field lease_ms? integer The time within which an external worker must report a result or renew
---  its lease, in milliseconds.
---@field retry_ms? integer The delay before the first retry, in milliseconds.

---A compensation with its own retry options, for the option `compensation` of a step. Only an
---action can have such options, and it inherits none from the step.
---@class moonclave.workflows.compensation: moonclave.workflows.retry_options
---@field name string The name of the action.

---The options of `flow:command`, which `flow:call`, `flow:child` and `flow:map` accept too.
---@class moonclave.workflows.step_options
---@field compensation? string|moonclave.workflows.compensation The command or action that [reverses
---  the step](workflows.md#errors-and-compensations) if the workflow fails or is cancelled. It
---  receives a `moonclave.workflows.compensated_step`. The name means an action only if the app has
---  no such command.

---The options of `flow:call`, which also include the retry options of a single call.
---@class moonclave.workflows.call_options: moonclave.workflows.retry_options
---@field compensation? string|moonclave.workflows.compensation|false The command or action that
---  reverses the call. It also runs if the call is [abandoned](workflows.md#abandoned-calls).
---  `false` declares that the call is [harmless](workflows.md#calls-without-a-compensation).
---@field irreversible? true In place of `compensation`, declares that a person must look at the
---  effect if the workflow fails. It is then [listed](workflows.md#calls-without-a-compensation).

---The options of `flow:child`. A `compensation` runs before those of the child's own steps.
---@class moonclave.workflows.child_options: moonclave.workflows.step_options
---@field id? string The id of the child, which by default is derived from the parent's id. Choose
---  it if clients must signal the child. If another workflow has the id, the step raises
---  `already_started`, and a parent that does not catch this is compensated and listed in
---  `moonclave failures`.

---The options of `flow:map`. A `compensation` runs once for each item that has succeeded.
---@class moonclave.workflows.map_options: moonclave.workflows.step_options
---@field concurrency? integer The number of children that can run at once, 10 by default.

---The value that a command or action receives when it runs as the `compensation` of a step.
---@class moonclave.workflows.compensated_step
---@field input any The input of the step, or one item of a `flow:map`.
---@field result any The result for that input, if there is one.
---@field key? string The idempotency key of the step, if it is a `flow:call`. It differs from the
---  compensation's own `call.key`.
---@field outcome_unknown? boolean True if the call may or may not have had its effect, because it
---  was abandoned without an answer, or was rejected after the action may have done its work.

---Information about the current attempt to run background work, such as sending an email. A
---function in `api.actions` receives it as its second argument.
---@class moonclave.workflows.call
---@field key string An idempotency key to send to other services. It is the same in every attempt:
---  32 hexadecimal digits in a workflow. In a queue it has at most 33 characters.
---@field attempt integer The number of this attempt, starting at 1. Attempts that were released or
---  lost are also counted.
---@field failures integer Unstable. The number of earlier attempts that count towards the
---  `attempts` limit.
---@field id string|integer The id of the workflow or queue job that has made the call.
---@field timeout_ms integer The time limit of this attempt, in milliseconds.

---The first argument of a workflow function. Each call of one of its methods is a step, whose
---result is recorded so that the workflow can resume later.
---@class moonclave.flow
---@field id string The id of the running workflow.
---@field version integer The value that `flows.versions.NAME` had when the workflow started, 1 by
---  default. Rolling back a deploy lowers it to the version of the running code.
local flow = {}

---Runs a command of the app exactly once, and returns its result. If the command rejects, the
---rejection is raised in the workflow.
---@param name string The name of the command.
---@param arguments? any The arguments for the command.
---@param options? moonclave.workflows.step_options The compensation of this step.
---@return any
function flow:command(name, arguments, options) end

---Runs a query of the app, and returns its result. If the query rejects, the rejection is raised in
---the workflow.
---@param name string The name of the query.
---@param arguments? any The arguments for the query.
---@return any
function flow:query(name, arguments) end

---Runs a [SELECT of the app](workflows.md#run-a-select), waits for it, and returns its rows.
---The rows are recorded, so they stay the same when the workflow resumes.
---
---The step is a call of the built-in action `select:NAME`, which needs no `api.lua`, and runs
---without a user. It has that name in the history, and in the module's option `actions`, which can
---limit its `attempts` and `timeout_ms`. A SELECT that fails or times out is retried, and a `check`
---that rejects raises its error.
---@param name string The name of the SELECT, which must be listed in the module's option `selects`.
---@param arguments? table The values of the SELECT's parameters.
---@return table[]
function flow:select(name, arguments) end

---Calls an [action](actions.md), such as a function in `api.actions` that charges a card, waits for
---it, and returns its result. Failed attempts are retried, so the action can run more than once. If
---the action rejects the call, this method raises that error. If no attempts are left, it raises
---`call_failed`.
---@param action string The name of the action.
---@param input? any The value that the action receives as its first argument.
---@param options? moonclave.workflows.call_options The compensation, group, timeout and retry
---  options for this call.
---@return any
function flow:call(action, input, options) end

---Registers a compensation that runs if the workflow fails or is cancelled after this point. To
---reverse a step of the workflow, prefer that step's option `compensation`.
---@param name string The name of the command to run. If the app has no such command, the action of
---  that name is called.
---@param input? any The value to pass to the command or action.
---@param options? moonclave.workflows.retry_options The retry options, for an action.
function flow:add_compensation(name, input, options) end

---Pauses the workflow for a period of time. The pause survives restarts and changes of leader.
---@param ms number The time to wait, in milliseconds.
function flow:sleep(ms) end

---Pauses the workflow until it receives a signal, which is a named message such as an approval.
---
---If a signal arrives after the last wait for it has timed out, its sender believes that it was in
---time. `moonclave failures` therefore lists the ended workflow with the signal's name, until you
---dismiss it. If a late signal is harmless, discard it with `flow:wait(name, 0)` as the last step.
---@param name string The name of the signal to wait for.
---@param timeout_ms? number The maximum time to wait, in milliseconds. By default, there is no
---  limit.
---@return any value The value of the signal, or true if it has none. It is false if the value is
---  null, and nil after a timeout.
function flow:wait(name, timeout_ms) end

---Runs several branches of a workflow concurrently, and waits for all of them. If a branch raises
---an error that has a `code`, the other branches are cancelled, and this method raises that error.
---@param branches (fun(): any)[] A list with one function for each branch.
---@return any[] results The results of the branches, in the same order. A nil result becomes false.
function flow:all(branches) end

---Runs several branches of a workflow concurrently, until one of them ends. If that branch has
---raised an error, this method raises it too.
---@param branches (fun(): any)[] A list with one function for each branch.
---@return integer position The position in the list of the branch that ended first.
---@return any result The value that this branch returned.
function flow:first(branches) end

---Starts another workflow as a child of this one, waits for it, and returns its result. If the
---child fails, its error is raised with the child's id in the field `child`. Cancelling the parent
---also cancels the child. If the parent fails, the child's work is undone by the compensations that
---the child has registered.
---
---Children can be nested 1,000 levels deep. A parent that is retried or restarts creates new
---children, whose actions get new idempotency keys.
---@param name string The name of the workflow to start.
---@param input? any The input for the child workflow.
---@param options? moonclave.workflows.child_options The id and the compensation of the child.
---@return any
function flow:child(name, input, options) end

---Runs a child workflow for each item of a list, and waits for all of them. If a child fails, the
---others are cancelled or compensated, and this method raises the child's error.
---@param name string The name of the workflow to start for each item.
---@param items any[] The inputs for the child workflows, at most 20,000 that total 1 MiB of JSON.
---@param options? moonclave.workflows.map_options The concurrency, and the compensation of an item.
---@return any[] results The results in the order of the items. A nil result becomes false. If
---  they total more than 1 MiB, the step raises `too_large`.
function flow:map(name, items, options) end

---Starts the workflow over with the newest version of its code, and does not return. Use it to keep
---a long-running loop below `steps_max`, the limit on a workflow's recorded steps. The recorded
---steps are discarded, but the workflow keeps its id and any unread signals.
---
---A restart makes the successful calls of its round final, so that they are never
---[listed](workflows.md#calls-without-a-compensation), unless it keeps the compensations. In a
---child, it does so only with `compensations = "drop"`.
---@param input? any The input for the restarted workflow.
---@param options? { compensations: "keep"|"drop" } Required if compensations are registered. With
---  "keep", they still run if the restarted workflow fails or is cancelled, and they count towards
---  `steps_max`. With "drop", they are discarded. The compensations of child workflows can only be
---  dropped.
function flow:restart(input, options) end

---Returns the current time in milliseconds since 1970. The value is recorded, so it is the same
---whenever the workflow's function runs again to resume after a wait.
---@return integer
function flow:now() end

---Returns a random number, like `math.random`. The value is the same whenever the workflow's
---function runs again to resume after a wait.
---@param m? integer The lowest possible result. If `n` is omitted, the result is between 1 and `m`
---  instead.
---@param n? integer The highest possible result.
---@return number
function flow:random(m, n) end
