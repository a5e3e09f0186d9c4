-- The guide as web pages, for src/node/server/http/static.c and `make site`. All their links are
-- relative, so they work under any path. src/guide/browser.js adds the search.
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

local style = { text = escape }
function style.code(text) return tag("code", escape(text)) end
function style.strong(inner) return tag("strong", inner) end
function style.emphasis(inner) return tag("em", inner) end

-- The node does not have the source tree, so a link into it only names the file.
function style.link(inner, link)
  local kind, target = guide.target(link)
  if kind ~= "source" then return anchor(inner, target) end
  return inner
    .. (
      inner:find(target, 1, true) and ""
      or tag("small", " (" .. escape(target) .. " in the source)")
    )
end

function style.image(inner, link)
  return link:find "/" and style.link(inner, link)
    or ('<img src="%s" alt="%s" />'):format(escape(link), inner)
end

local show = {}

local function render(blocks)
  return each(blocks, function(block) return show[block.kind](block) .. "\n" end)
end

function show.paragraph(block) return tag("p", markdown.inline(block.text, style)) end
function show.quote(block) return tag("blockquote", render(block.blocks)) end

function show.heading(block)
  local inner = anchor(markdown.inline(block.text, style), "#" .. block.anchor)
  return tag("h" .. block.level, inner, ' id="' .. block.anchor .. '"')
end

function show.code(block)
  local lines = each(
    block.lines,
    function(line) return (line:find "^%$ " and tag("b", escape(line)) or escape(line)) .. "\n" end
  )
  return tag("pre", tag("code", lines), ' tabindex="0"')
end

function show.list(block)
  local items = each(block.items, function(item) return tag("li", render(item)) end)
  return block.start and tag("ol", items, ' start="' .. block.start .. '"') or tag("ul", items)
end

-- On a phone a row becomes a list, in which each cell shows the name of its column.
function show.table(block)
  return tag(
    "table",
    each(block.rows, function(row, n)
      return tag(
        "tr",
        each(block.rows[1], function(head, i)
          local label = ' data-name="' .. escape(markdown.plain(head)) .. '"'
          return tag(n == 1 and "th" or "td", markdown.inline(row[i] or "", style), label)
        end)
      )
    end)
  )
end

local function menu(topics, name, blocks)
  local sections = each(
    blocks,
    function(block)
      return block.level == 2
        and tag("li", anchor(escape(markdown.plain(block.text)), "#" .. block.anchor))
    end
  )

  return tag(
    "ul",
    each(topics, function(topic, i)
      local previous, labels = topics[i - 1] or {}, ""
      if topic.part ~= previous.part then labels = tag("li", tag("strong", topic.part)) end
      if topic.group ~= previous.group and topic.group ~= topic.part then
        labels = labels .. tag("li", tag("small", escape(topic.group)))
      end

      local entry = topic.name == name
          and anchor(escape(topic.title), name, ' aria-current="page"') .. tag("ul", sections)
        or anchor(escape(topic.title), topic.name)
      return labels .. tag("li", entry)
    end)
  )
end

-- Returns 0 and the file `options.name`: a topic, "" for the first page, or "search-index.js". The
-- page for a wrong address is "404", with "../" before it for each folder that its links must
-- leave.
function M.main(options)
  local up, name = options.name:match "^([./]*)(.*)"
  if name == "search-index.js" then return 0, require "moonclave.cli.docs.search".script() end

  local blocks = guide.blocks(name)
  local page = PAGE:gsub("%$(%l+)", {
    title = blocks and escape(markdown.plain(blocks[1].text))
      or name == "" and "The guide"
      or "Page not found",
    menu = menu(guide.topics(), name, blocks or {}),
    body = name == "404" and NOT_FOUND or render(blocks or guide.contents()),
    footer = "In a terminal: "
      .. style.code("moonclave help guide" .. (blocks and "/" .. name or "")),
  })
  return 0,
    (page:gsub(' href="%f[^#"]([^":]*")', ' href="' .. up .. "%1"):gsub(' src="', "%0" .. up))
end

return M
