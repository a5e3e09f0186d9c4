-- Under a stock lua5.4, each C module has its own copy of src/replicated/state. A backup's reader
-- decodes the tree in one module, and a state machine uses it in another.
local cluster = require "support.cluster"
local readers = require "moonclave.cli.backups.reader"
local shell = require "support.shell"
local trials = require "moonclave.cli.deploy.trial"

local KEYS = 50 -- enough for a hash index

describe("a backup that is read outside the program", function()
  cluster.it("gives a state machine a state in which every key is found", function()
    local c <close> = cluster.started { nodes = 1 }
    for i = 1, KEYS do
      assert.equal(200, c:http("n1", "PUT", "/kv/k" .. i, "value").status)
    end
    local path = c.folder .. "/backup"
    assert.equal(0, (cluster.moonclave("backup", path, "--addr=" .. c:address "n1")))

    local reader <close> = readers.new()
    assert(reader:feed(shell.read(path)))
    local machine = trials.restored(reader, assert(reader:finish()))
    local items = machine:get(nil, "items")
    for i = 1, KEYS do
      assert.is_not_nil((machine:get(items, "k" .. i)), i)
    end
  end)
end)
