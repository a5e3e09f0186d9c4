-- Flags and labels as operators type them, or as a file with CRLF passes them on.
local flags = require "moonclave.cli.shell.flags"
local labels = require "moonclave.cli.shell.labels"
local moonclave = require "moonclave"
local shell = require "support.shell"
local zones = require "moonclave.node.monitor.zones"

describe("a command line", function()
  local command = {
    flags = {
      { "peers", "", value = "A,B,C" },
      { "port", "", value = "PORT", min = 1 },
      { "data", "", value = "DIR" },
      { "find", "", value = "TEXT" },
      { "force", "" },
    },
  }
  local function parse(...) return flags.parse("test", command, { ... }) end

  it(
    "may have white space around the items of a list, and a CR after a flag",
    function()
      assert.same(
        { peers = "a,b c,d,e", port = 5, data = "/nowhere ", find = "x\r", force = true },
        parse(
          "--peers",
          " a, b c ,\nd\r",
          "--peers= e",
          "--port=5\r",
          "--data",
          "/nowhere \r",
          "--find=x\r",
          "--force\r"
        )
      )
    end
  )

  it("still names an existing folder whose name ends in a CR", function()
    local folder <close> = shell.folder()
    local data = folder.path .. "/n1\r"
    shell.make_folders(data)
    assert.equal(data, parse("--data", data).data)
  end)
end)

describe("labels", function()
  it("are read without the white space around their names and texts", function()
    local clean = { rack = "row 1", zone = "a", old = moonclave.null }
    assert.same(clean, labels.read("--label", "\u{feff}rack = row 1, zone=a\r,old= "))
    assert.same(clean, labels.change { " rack=row 1", "zone= a", "old=\r" })
  end)

  it("are rejected if a slip would leave the node without its zone", function()
    for text, cause in pairs {
      ["rack=1 zone=a"] = "by commas",
      ["rack=1;zone=a"] = "by commas",
      ["Zone=a"] = "lower case",
      ['"zone=a"'] = "does not set the zone",
      [" =a"] = "NAME=TEXT",
    } do
      assert.matches(cause, select(2, pcall(labels.read, "--label", text)).message)
    end
    local _, err = pcall(labels.change, { "zone=a,rack=1" })
    assert.matches("as separate arguments", err.message)
    assert.same({ Zone = moonclave.null }, labels.change { "Zone=" })
  end)

  it("are a problem of health if they spell one zone in two ways", function()
    local function problem(zone)
      local members = { { id = "n1", zone = "eu" }, { id = "n2" }, { id = "n3", zone = zone } }
      return zones.problem { configuration = members }
    end
    assert.matches("n1 is in zone eu and n3 in zone EU", problem "EU")
    assert.matches("count as two zones", problem '"eu"')
    assert.is_nil(problem "eu")
    assert.is_nil(problem "us")
  end)
end)
