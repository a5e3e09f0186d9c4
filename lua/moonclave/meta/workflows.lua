---@meta
-- luacheck: ignore 212 241
--[[
## Workflows

`local flows = fsm.use("flows", require "moonclave.workflows", options)` gives an app
[workflows](workflows.md). Each is a function `flows.define.NAME(flow, input)`. Values that pass
through a step are JSON of at most 256 KiB.
]]

---The options of the module.
---@class moonclave.workflows.options
---@field actions? table<string, moonclave.workflows.action_options>  by the name of the action
---@field keep_ms? integer how long an ended workflow is kept, with its result and its id; default:
---  a day
---@field ended? string a command of the app. It gets each workflow that ends, in the same
---  transaction
---@field steps_max? integer  a workflow with more steps is suspended; default 1,000
---@field instructions_max? integer a wake-up that takes more, with its commands, suspends it;
---  default 8,000,000
---@field check_max? integer a deploy replays so many steps, and then only samples; default
---  100,000

---The options of an action. A deploy changes them also for the calls that wait.
---@class moonclave.workflows.action_options
---@field concurrency? integer how many calls of one group workers may have at once; default: no
---  limit
---@field rate? integer how many attempts of one group may begin within any `per_ms`; default: no
---  limit
---@field per_ms? integer    default 1,000
---@field attempts? integer after so many failed attempts the step raises `call_failed`; default: no
---  limit
---@field timeout_ms? integer an attempt is stopped and has failed after this time; default 600,000
---@field lease_ms? integer a worker outside the cluster must answer or renew within this time;
---  default 30,000
---@field retry_ms? integer the pause after the first failure, which doubles up to a minute, or to
---  120 times this value if that is more; default 500

---The options of one call. They replace those of its action.
---@class moonclave.workflows.call_options
---@field group? string the limits of the action count for each group on its own, such as a customer
---@field attempts? integer
---@field timeout_ms? integer
---@field lease_ms? integer
---@field retry_ms? integer

---The options of a compensation. For an action, they include the options of its call.
---@class moonclave.workflows.compensation_options: moonclave.workflows.call_options
---@field compensates? string the name of the command, call or child that it reverses, if other such
---  steps stand in between

---The second argument of a function in `api.actions`.
---@class moonclave.workflows.call
---@field key string an idempotency key, which is the same in all attempts: 32 hexadecimal digits in
---  a workflow, and the job's id in a queue
---@field attempt integer     from 1. It also counts attempts that were released or lost
---@field failures integer    how many earlier attempts count towards the option `attempts`
---@field id string|integer   of the workflow, or of the job in a queue
---@field timeout_ms integer  how long this attempt may take

---What a workflow gets as its first argument. Each method is a step.
---@class moonclave.flow
---@field id string
---@field version integer  `flows.versions.NAME` when the workflow started; default 1. A
---  rollback lowers it to that of the running code
local flow = {}

---Runs a command of the app exactly once, and returns its result. Raises its rejection.
---@param name string
---@param arguments? any
---@return any
function flow:command(name, arguments) end

---Runs a query of the app, and returns its result. Raises its rejection.
---@param name string
---@param arguments? any
---@return any
function flow:query(name, arguments) end

---Has a worker run an action at least once, and returns its result. Raises its rejection, or
---`call_failed`.
---@param action string
---@param input? any
---@param options? moonclave.workflows.call_options
---@return any
function flow:call(action, input, options) end

---Registers what must be done if the workflow fails or is cancelled: the app's command of that
---name, or else an action.
---@param name string
---@param input? any
---@param options? moonclave.workflows.compensation_options
function flow:add_compensation(name, input, options) end

---Waits for so many milliseconds.
---@param ms number
function flow:sleep(ms) end

---Waits for a signal of that name. Returns its value, or true if it has none. Returns nil after
---the timeout, and for the value null.
---@param name string
---@param timeout_ms? number
---@return any
function flow:wait(name, timeout_ms) end

---Runs functions side by side, and returns the list of their results. If one raises an error with a
---code, the others are called off, and this raises that error.
---@param branches (fun(): any)[]
---@return any[]
function flow:all(branches) end

---Runs functions side by side until one ends. Returns its position and its result, or raises its
---error.
---@param branches (fun(): any)[]
---@return integer position
---@return any result
function flow:first(branches) end

---Runs the workflow `name` as a child, and returns its result. Raises its error, with the child's
---id in `child`. The child is cancelled with this workflow, and its compensations run if this
---workflow fails.
---@param name string
---@param input? any
---@param options? { id: string? }  by default, the id is derived from that of this workflow
---@return any
function flow:child(name, input, options) end

---Runs the workflow `name` as a child for each of up to 20,000 items, and returns the results in
---the order of the items, with null for nil. If a child fails, the others are cancelled, and this
---raises its error.
---@param name string
---@param items any[]
---@param options? { concurrency: integer? }  how many children may be open at once; default 10
---@return any[]
function flow:map(name, items, options) end

---Begins the workflow again under the same id, in its newest version, without its steps. Unread
---signals stay. It does not return. If compensations are registered, the option `compensations` is
---required: "keep" runs them if a later round fails or is cancelled, and "drop" makes this round
---final. Kept compensations count towards `steps_max`. Those of children can only be dropped.
---@param input? any
---@param options? { compensations: "keep"|"drop" }
function flow:restart(input, options) end

---The time at which this step was first reached, in milliseconds since 1970.
---@return integer
function flow:now() end

---Like math.random, with the same number in each replay.
---@param m? integer
---@param n? integer
---@return number
function flow:random(m, n) end
