-- make site: writes the guide as static web pages, with the renderer that a node uses for /docs.
-- All links are relative, so the pages work from a disk and under any address.
local folder = assert(arg[1], "usage: make site")

local function read(path)
  local file <close> = assert(io.open(path))
  return file:read "a"
end

local function write(name, text)
  local file = assert(io.open(folder .. "/" .. name, "w"))
  assert(file:write(text))
  assert(file:close())
end

-- The renderer reads the guide from the program. Here it gets the same files from the source.
package.loaded["moonclave.library"] = { read = read }
local guide = require "moonclave.cli.docs.guide"
local html = require "moonclave.cli.docs.html"

-- Returns a topic's page. Unlike a node, a static site has no dashboard, and has names of files
-- in its links.
local function page(topic)
  local _, text = html.main { name = topic }
  return (
    text
      :gsub('<a href="%.%./ui/".-</a>', "")
      :gsub(' data%-ending=""', ' data-ending=".html"')
      :gsub('<a href="%./"', '<a href="index"')
      :gsub('<a href="([%l-]+)([#"])', '<a href="%1.html%2')
  )
end

write("style.css", read "src/guide/style.css")
write("browser.js", read "src/guide/browser.js")
write("search-index.js", select(2, html.main { name = "search-index.js" }))
write("index.html", page "")
write("404.html", page "404")
for _, topic in ipairs(guide.topics()) do
  write(topic.name .. ".html", page(topic.name))
end
print(("The guide's %d topics begin at %s/index.html"):format(#guide.topics(), folder))
