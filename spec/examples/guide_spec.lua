-- The README and pages of the guide, each followed in an empty folder (support/reader.lua).
local cluster = require "support.cluster"
local reader = require "support.reader"
local uv = require "luv"

-- Follows one page, or several pages that continue each other's example.
local function follows(...)
  local pages = { ... }
  cluster.it(table.concat(pages, ", ") .. " print the output that it shows", function()
    cluster.in_folder(function(folder)
      assert(uv.fs_symlink(uv.cwd() .. "/examples", folder .. "/examples"))
      local someone <close> = reader.new(folder)
      for _, page in ipairs(pages) do
        local _, commands =
          cluster.read_file(page):gsub("```text\n.-```", ""):gsub("\n *%$ ", "")
        assert.is_true(commands > 0)
        assert.equal(commands, someone:follow(page))
      end
    end)
  end)
end

describe("the commands of", function()
  follows "README.md"
  for _, topic in ipairs {
    "tutorial",
    "tutorial-shop",
    "schedule-work",
    "call-services",
    "receive-webhooks",
    "sign-in",
    "api-keys",
    "public-pages",
    "rate-limit",
  } do
    follows(reader.path(topic))
  end
  follows(reader.path "actions")
  follows(reader.path "backfill")
  follows(reader.path "change-a-workflow")
  for _, topic in ipairs { "apps", "workflows", "operating", "tokens", "redis" } do
    follows(reader.path(topic))
  end
  follows(reader.path "back-up", reader.path "restore-a-backup", reader.path "backup")
end)
