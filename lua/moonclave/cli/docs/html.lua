-- The guide as web pages, for src/node/server/http/static.c and `make site`. All their links are
-- relative, so they work under any path. src/guide/browser.js adds the search.
local cmark = require "moonclave.cmark"
local escape = require "moonclave.base.format".html
local guide = require "moonclave.cli.docs.guide"
local markdown = require "moonclave.cli.docs.markdown"

local M = {}

local PAGE = [[
<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>$title - Moonclave</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="style.css">
<script src="browser.js" defer></script>
<a class="skip" href="#_text">Skip to the text</a>
<header><a href="./">Moonclave guide</a>
<search><input type="search" aria-label="Search the guide" placeholder="Search" autocapitalize="none"
 maxlength="200" data-ending="" hidden></search>
<a href="../ui/" id="_dashboard">This cluster</a></header>
<nav aria-label="Topics">$menu</nav>
<details><summary>Contents</summary><nav aria-label="Topics">$menu</nav></details>
<section id="_results" aria-label="Search results" hidden><p role="status"></p><ol></ol></section>
<main id="_text">
$body</main>
<footer>$footer</footer>
]]

local NOT_FOUND = [[
<h1>Page not found</h1>
<p>The guide has no page at this address. Use the search, or go to the <a href="./">contents</a>.</p>
]]

local function tag(name, inner, more)
  return "<" .. name .. (more or "") .. ">" .. inner .. "</" .. name .. ">"
end
local function anchor(inner, href, more)
  return tag("a", inner, ' href="' .. escape(href) .. '"' .. (more or ""))
end

local function each(list, make)
  local parts = {}
  for i, item in ipairs(list) do
    parts[i] = make(item, i) or ""
  end
  return table.concat(parts)
end

-- The node does not have the source tree, so a link into it only names the file.
local function link(href, inner)
  local kind, target = guide.target(href)
  if kind ~= "source" then return ('<a href="%s">%s</a>'):format(target, inner) end
  if inner:find(target, 1, true) then return inner end
  return inner .. tag("small", " (" .. target .. " in the source)")
end

-- On a phone a row becomes a list, in which each cell shows the name of its column.
local function label_cells(html)
  local names, count = {}, 0
  for name in html:gmatch "<th>(.-)</th>" do
    names[#names + 1] = name:gsub("%b<>", "")
  end
  return (
    html:gsub("<td>", function()
      count = count + 1
      return ('<td data-name="%s">'):format(names[(count - 1) % #names + 1])
    end)
  )
end

-- Returns cmark's HTML with the guide's links and anchors. Every `<` in it begins a tag.
local function render(source, blocks)
  local at = 0
  local function heading(level, inner)
    repeat
      at = at + 1
    until blocks[at].level
    local id = blocks[at].anchor
    return tag("h" .. level, anchor(inner, "#" .. id), ' id="' .. id .. '"')
  end
  local function code(text)
    local lines = ("\n" .. text):gsub("\n(%$ [^\n]*)", "\n<b>%1</b>")
    return tag("pre", tag("code", lines:sub(2)), ' tabindex="0"')
  end
  return (
    cmark
      .html(source)
      :gsub('<a href="(.-)">(.-)</a>', link)
      :gsub("<h(%d)>(.-)</h%d>", heading)
      :gsub("<pre><code.->(.-)</code></pre>", code)
      :gsub("<table>.-</table>", label_cells)
  )
end

local function menu(topics, name, blocks)
  local sections = each(
    blocks,
    function(block)
      return block.level == 2
        and tag("li", anchor(escape(markdown.plain(block)), "#" .. block.anchor))
    end
  )

  return tag(
    "ul",
    each(topics, function(topic, i)
      local is_first = topic.part ~= (topics[i - 1] or {}).part
      local entry = topic.name == name
          and anchor(escape(topic.title), name, ' aria-current="page"') .. tag("ul", sections)
        or anchor(escape(topic.title), topic.name)
      return (is_first and tag("li", tag("strong", topic.part)) or "") .. tag("li", entry)
    end)
  )
end

-- Returns 0 and the file `options.name`: a topic, "" for the first page, or "search-index.js". The
-- page for a wrong address is "404", with "../" before it for each folder that its links must
-- leave.
function M.main(options)
  local up, name = options.name:match "^([./]*)(.*)"
  if name == "search-index.js" then return 0, require "moonclave.cli.docs.search".script() end

  local source = guide.source(name)
  local blocks, is_topic = markdown.parse(source), guide.has_topic(name)
  local page = PAGE:gsub("%$(%l+)", {
    title = is_topic and escape(markdown.plain(blocks[1]))
      or name == "" and "The guide"
      or "Page not found",
    menu = menu(guide.topics(), name, blocks),
    body = name == "404" and NOT_FOUND or render(source, blocks),
    footer = "In a terminal: "
      .. tag("code", "moonclave help guide" .. (is_topic and "/" .. name or "")),
  })
  return 0,
    (page:gsub(' href="%f[^#"]([^":]*")', ' href="' .. up .. "%1"):gsub(' src="', "%0" .. up))
end

return M
