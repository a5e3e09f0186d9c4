-- The leader's check of a command does not unpack values of the type "any", and still rejects
-- exactly what the command itself would.
local fsm = require "native.machine"

local SOURCE = [[
return {
  commands = { run = function() return true end },
  declare = { run = { arguments = {
    body = "any",
    count = "integer?",
    map = { type = "map?", max = 2 },
    list = { type = "list?", max = 2, items = { name = "string", value = "any" } },
  } } },
}]]

describe("the check of large arguments", function()
  local large, text = {}, ("x"):rep(1000)
  for i = 1, 200 do
    large[i] = { id = i }
  end

  for _, level in ipairs { 5, 6 } do
    it("agrees with the command at level " .. level, function()
      local machine = fsm.new({}, level)
      assert.equal("ok", (machine:load(fsm.bundle { ["fsm.lua"] = SOURCE })))
      local levels, accepted = level == 5 and 24 or 128, 0
      local bodies = {}
      for i, arguments in ipairs {
        { body = large },
        { body = large, map = { a = large, b = {} }, list = { { name = "a", value = large } } },
        { body = large, count = large },
        { body = large, count = { a = large } },
        { body = large, unknown = large },
        { body = large, map = { a = large, b = large, c = large } },
        { body = large, map = { large } },
        { body = large, list = { a = large } },
        { body = large, list = { large } },
        { body = large, list = { { name = large, value = large }, { name = "b" } } },
        { map = { a = large } },
        { large },
        { body = text, map = { a = text }, list = { { name = text, value = text } } },
        { body = text, count = text },
        { body = text, list = { text } },
        { body = text, list = { { name = text .. "\xff", value = text } } },
      } do
        bodies[i] = fsm.body("run", arguments)
      end

      -- The deepest list that is allowed, one that is deeper, and a map with the key `true`.
      local template = fsm.body("run", { body = { large, "?" } })
      for _, head in ipairs { ("\x91"):rep(levels - 2), ("\x91"):rep(levels - 1), "\x81\xc3" } do
        bodies[#bodies + 1] = template:gsub("\xa1%?$", head .. "\1")
      end

      for _, body in ipairs(bodies) do
        local code, reply = machine:apply_bytes({ index = 2 }, body)
        assert.same(code ~= "ok" and reply or nil, (machine:rejects(body)))
        accepted = accepted + (code == "ok" and 1 or 0)
      end
      assert.equal(4, accepted)
    end)
  end
end)
