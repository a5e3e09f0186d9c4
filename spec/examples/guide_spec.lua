-- The README and pages of the guide, each followed in an empty folder (support/reader.lua).
local cluster = require "support.cluster"
local reader = require "support.reader"
local uv = require "luv"

local function follows(page)
  cluster.it(page .. " print the output that it shows", function()
    cluster.in_folder(function(folder)
      assert(uv.fs_symlink(uv.cwd() .. "/examples", folder .. "/examples"))
      local someone <close> = reader.new(folder)
      local _, commands = cluster.read_file(page):gsub("```text\n.-```", ""):gsub("\n *%$ ", "")
      assert.is_true(commands > 0)
      assert.equal(commands, someone:follow(page))
    end)
  end)
end

describe("the commands of", function()
  follows "README.md"
  for _, topic in ipairs { "apps", "workflows", "operating", "backup", "security", "redis" } do
    follows(reader.path(topic))
  end
end)
