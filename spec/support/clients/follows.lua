-- Defines a spec that follows pages in an empty folder, as reader.lua describes.
local assert = require "luassert"
local cluster = require "support.cluster"
local reader = require "support.clients.reader"
local uv = require "luv"

local function count_commands(page)
  local text = cluster.read_file(page)
  local _, commands = text:gsub("```text\n.-```", ""):gsub("\n *%$ ", "")
  for block in text:gmatch "```console(.-)```" do
    commands = commands + select(2, block:gsub(reader.PROMPT, ""))
  end
  return commands
end

-- `pages` lists topics or paths of pages, each of which continues the example of the one before.
-- Without `pages.quick`, the spec runs only with `--all`.
return function(pages)
  local title = "the commands of %s print the output that is shown%s"
  cluster.it(
    title:format(table.concat(pages, ", "), pages.quick and "" or " #extra"),
    function()
      cluster.in_folder(function(folder)
        assert(uv.fs_symlink(uv.cwd() .. "/examples", folder .. "/examples"))
        local someone <close> = reader.new(folder)
        for _, name in ipairs(pages) do
          local page = name:find "%.md$" and name or reader.path(name)
          assert.is_true(count_commands(page) > 0)
          assert.equal(count_commands(page), someone:follow(page))
        end
      end)
    end
  )
end
