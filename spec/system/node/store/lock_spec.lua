-- A data folder belongs to one process at a time.
local shell = require "support.shell"
local store = require "native.store"

local SECOND = [[
local store = require "native.store"
print((select(2, store.open { folder = %q, id = "n1", incarnation = 1 })))]]

describe("a store on the real disk", function()
  it("cannot be opened a second time, by any process, until it is closed", function()
    local parent <close> = shell.folder()
    local folder = parent.path .. "/data"
    local options = { folder = folder, id = "n1", incarnation = 1 }
    local s = assert(store.open(options))
    local _, code, text = store.open(options)
    assert.are.equal("unavailable", code)
    assert.is_truthy(text:find(folder, 1, true) and text:find("in use", 1, true))
    local second = shell.quote(SECOND:format(folder))
    assert.are.equal("unavailable\n", shell.must("lua5.4 -e %s", second))

    s:close()
    assert(store.open(options)):close()
  end)
end)
