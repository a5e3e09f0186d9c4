-- Runs the task of ../../support/libraries.lua, and prints its seconds.
local cjson = require "cjson"

local text = assert(io.open(arg[1])):read "a"
local task = cjson.decode(text)
package.path = ("%s/lua/?.lua;%s/lua/?/init.lua;"):format(task.tree, task.tree) .. package.path
task = require("moonclave_client.json").decode(text) -- This keeps integers.

local client =
  require("moonclave_client").connect { addresses = { "http://127.0.0.1:" .. task.port } }
local socket = assert(require("socket").connect("127.0.0.1", task.port))

---@param kind "command"|"query"
---@param name string
---@param arguments table
---@return any
local function call(kind, name, arguments)
  if task.library then return assert(client[kind](client, name, arguments)) end

  local body = cjson.encode(arguments)
  local head = "POST /v1/%s/%s HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: %d\r\n\r\n"
  assert(socket:send(head:format(kind, name, #body) .. body))
  local length
  repeat
    local line = assert(socket:receive())
    length = length or line:lower():match "^content%-length: (%d+)"
  until line == ""
  return cjson.decode((assert(socket:receive(tonumber(length)))))
end

---@return table
local function get() return call("query", "get", { key = "k" }) end

---Each returns the number of records. Without the library, a get stands for a live query.
---@type table<string, fun(): integer>
local operations = {
  put = function() return call("command", "put", task.arguments) end,
  get = function() return #get() end,
  follow = function()
    if not task.library then return #get() end
    for result in client:live("get", { key = "k" }) do -- luacheck: ignore 512
      return #result
    end
    return 0
  end,
}

---@param count integer
local function run(count)
  if task.operation == "gather" then
    local calls = {}
    for i = 1, count do
      calls[i] = { "command", "put", task.arguments }
    end
    local results = assert(client:gather(calls))
    for i = 1, count do
      assert(results[i] == #task.arguments.value)
    end
    return
  end
  for _ = 1, count do
    assert(operations[task.operation]() == #task.arguments.value)
  end
end

run(2)
local clock = task.elapsed and require("socket").gettime or os.clock
local began = clock()
run(task.count)
print(clock() - began)
