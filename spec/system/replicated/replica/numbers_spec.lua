-- Nodes on different processors compute the same numbers.
local cluster = require "support.cluster"

local APP = [[
local function price(state, command)
  local prices = {}
  for i = 1, 2000 do prices[i] = (command.x + i / 100) ^ 1.1 end
  state[#state + 1] = prices
end
return { commands = { price = price }, queries = { count = function(state) return #state end } }]]

-- glibc then chooses the pow of a processor without fused multiply-add.
local function without_fma(_, name, program, arguments)
  if name ~= "n1" then return program, arguments end
  return "env",
    { "GLIBC_TUNABLES=glibc.cpu.hwcaps=-FMA,-FMA4,-AVX2", program, table.unpack(arguments) }
end

cluster.it("nodes with and without fused multiply-add compute the same powers", function()
  cluster.in_folder(function(folder)
    cluster.write_file(folder .. "/fsm.lua", APP)
    local c <close> = cluster.started { nodes = 3, app = folder, wrap = without_fma }
    for _, x in ipairs { 0.1, 0.2, 0.3 } do
      assert.equal(
        200,
        c:http("n1", "POST", "/v1/command/price", ('{"x":%s}'):format(x)).status
      )
    end
    local hashes = {}
    for i, name in ipairs(c.names) do
      cluster.eventually(name .. " has applied all", function()
        local body = c:http(name, "GET", "/v1/query/count?consistency=stale").body
        return tonumber(body) == 3, body
      end)
      hashes[i] = assert(c:status(name):match '"state_hash":"(%x+)"')
    end
    assert.same({ hashes[1], hashes[1], hashes[1] }, hashes)
  end)
end)
