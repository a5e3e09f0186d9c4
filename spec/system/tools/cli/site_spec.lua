-- `make site`: the guide as static pages. guide_spec.lua tests the text of the same pages.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local shell = require "support.shell"

describe("make site", function()
  local build, site

  lazy_setup(function()
    build = cluster.folder()
    site = build .. "/site/"
    local make = "env -u MAKEFLAGS make -s site BUILD=%s SITE=%s -o %s/lua/moonclave/cmark.so"
    local built = shell.program:match "^(.*)/"
    shell.must(make, built, shell.quote(site), built)
  end)
  lazy_teardown(function() shell.remove(build) end)

  it(
    "writes a page for each file of the guide, and every link between them resolves",
    function()
      local files = {}
      for _, name in ipairs(shell.lines(shell.must("ls %s", shell.quote(site)))) do
        files[name] = shell.read(site .. name)
      end
      for _, path in ipairs(shell.lines(shell.must "ls src/guide/[a-z]*.md")) do
        assert(files[path:match "([^/]+)%.md$" .. ".html"], path .. " has no page")
      end

      local dead = {}
      for name, text in pairs(files) do
        for file, id in text:gsub(' src="', ' href="'):gmatch ' href="([^":#]*)#?([^":]*)"' do
          local target = files[file == "" and name or file]
          if not target or id ~= "" and not target:find(' id="' .. id .. '"', 1, true) then
            dead[#dead + 1] = ("%s links to %s#%s"):format(name, file, id)
          end
        end
      end
      assert.equal("", table.concat(dead, "\n"))
    end
  )

  local in_browser = browser.exists() and cluster.it or pending
  in_browser(
    "writes pages that a browser styles and follows without a server #extra",
    function()
      local page <close> = browser.open(build, "file://" .. site .. "index.html")
      page:sees("h1", "^The Moonclave guide")
      page:eval "document.querySelector('main ol a').click()"
      page:sees("h1", "^Install Moonclave")
      assert.equal(
        "none",
        page:eval "getComputedStyle(document.querySelector('h1 a')).textDecorationLine"
      )
    end
  )
end)
