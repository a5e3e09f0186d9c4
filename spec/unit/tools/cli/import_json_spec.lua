-- The reader of plain rows in JSON (src/tools/bindings/jsonrows.c).
local channel = require "moonclave.channel"
local jsonrows = require "moonclave.jsonrows"

local SCHEMA = {
  t = {
    key = { "id" },
    indexes = channel.array {},
    columns = {
      { name = "id", type = "integer", optional = false },
      { name = "text", type = "string", optional = true },
    },
  },
}

local function read(text, piece_bytes)
  local function learn(keys)
    for i, key in ipairs(keys) do
      keys[i] = ({ id = 1, text = 2 })[key] or 0
    end
    return keys
  end
  local reader, pieces = jsonrows.new(SCHEMA, {}, learn, text:find "^%s*%["), {}
  for at = 1, #text + piece_bytes, piece_bytes do
    local rows, fault = reader:read(at <= #text and text:sub(at, at + piece_bytes - 1) or nil)
    pieces[#pieces + 1] = rows
    if fault then return fault end
  end
  return channel.unpack(table.concat(pieces))
end

describe("the reader of JSON rows", function()
  local FIRST = [[{"id":1,"text":"\\\"],{\\","other":[{"id":[]}]}]]
  local SECOND = '{"text":123456789012345678901234567890 ,"id":2}'

  it("finds the same rows wherever the pieces of the file end", function()
    local wanted = { { 1, 1, [[\"],{\]] }, { 2, 2, "123456789012345678901234567890" } }
    for _, text in ipairs { FIRST .. "\n" .. SECOND, (" [%s,\n%s] \n"):format(FIRST, SECOND) } do
      for piece_bytes = 1, #text do
        assert.same(wanted, read(text, piece_bytes))
      end
    end
  end)

  it("rejects an array that is cut short at any byte", function()
    local text = ("[%s, %s]"):format(FIRST, SECOND)
    for size = 1, #text - 1 do
      assert.is_string(read(text:sub(1, size), 7).why)
    end
  end)

  it("rejects a comma without a row, and nesting without an end", function()
    local deep = '{"other":' .. ("["):rep(100000)
    for _, text in ipairs { "[,]", '[{"id":1},]', '[{"id":1}}', deep } do
      assert.matches("^this is not JSON", read(text, 4096).why)
    end
    assert.same({}, read("[ ]", 1))
  end)
end)
