-- Makes the guide's page on the Lua API from the LuaLS annotations. The long comment at the top of
-- a file opens its chapter. Each function, value, class and alias gets an entry. The unstable
-- modules are left out.
local M = {}

local FILES = {
  "kit/meta/fsm",
  "kit/meta/app",
  "kit/meta/types",
  "modules/leases/meta",
  "kit/meta/pure",
  "modules/timezones/meta",
  "kit/meta/api",
  "kit/meta/cluster",
  "kit/meta/http",
  "kit/meta/crypto",
  "kit/meta/jwt",
  "modules/workflows/meta",
  "kit/meta/policy",
  "kit/meta/sim",
}

-- The types of sim.lua are declared beside their code: a file, and patterns for the names of its
-- entries.
local SIM = {
  { "kit/sim/app", "^moonclave%.sim%.scenario" },
  { "kit/linearizable/model", "^moonclave%.model$", "^moonclave%.model%.operation$" },
  { "kit/sim/random", "^random:" },
}

local HEAD = [[
# Lua API

This page is generated from the annotations that editors also use for completion. It lists the
functions, tables and fields that apps can use.

To look up a single entry, run `moonclave help expire` in a shell, or `help "expire"` in the REPL.
A `?` after a name or type means that the value is optional or can be nil. Any release may change a
name whose description begins with "Unstable."; all others are [stable](stability.md).]]

local function escape(text)
  return (
    text:gsub(
      "([^`]*)(`?[^`]*`?)",
      function(prose, code) return prose:gsub("[*<]", "\\%0") .. code end
    )
  )
end

-- A type ends at the first space outside brackets that does not follow a comma or colon.
local function split_type(text)
  local function hide(part) return ("x"):rep(#part) end
  local ends = (text:gsub("%b()", hide):gsub("%b{}", hide):gsub("[,:] ", hide) .. " "):find " "
  return text:sub(1, ends - 1), text:sub(ends):match "^ *(.*)"
end

local function add_tag(entry, tag, rest)
  local name, kind
  if tag == "class" then
    entry.name, entry.class = rest:match "^[^%s:]+", true
  elseif tag == "alias" then
    entry.name, entry.signature = rest:match "^(%S+) (.*)"
  elseif tag == "field" or tag == "param" then
    name, rest = rest:match "^(%S+) +(.*)"
    kind, rest = split_type(rest)
  elseif tag == "return" then
    kind, rest = split_type(rest)
    name, rest = rest:match "^(%S*) *(.*)"
  end
  if kind then
    table.insert(entry.parts, { tag = tag, name = name, type = kind, text = rest })
  end
end

-- Returns the entries of a file. An entry is { name, signature, class, text, parts }, and a part is
-- { tag, name, type, text }. A function whose name begins with an underscore is private, and has no
-- entry.
function M.entries(source)
  local entries = {}
  for lines in (source:gsub("%-%-%[%[.-%]%]", "") .. "\n"):gmatch "(.-\n)\n" do
    local entry = { text = "", parts = {} }
    for line in lines:gmatch "[^\n]+" do
      local last = entry.parts[#entry.parts]
      if line:find "^%-%-%-@" then
        add_tag(entry, line:match "@(%l+) *(.*)")
      elseif line:find "^%-%-%-" and last then
        last.text = (last.text .. " " .. line:match "^... *(.*)"):gsub("^ ", "")
      elseif line:find "^%-%-%-" then
        entry.text = entry.text .. line:sub(4) .. "\n"
      elseif line:find "^function " then
        entry.signature, entry.name = line:match "^function (([^(]+)%b())"
      else
        entry.name = entry.name or line:match "^([%w_.]+) = "
      end
    end

    local is_public = entry.name and not entry.name:find "[.:]_"
    if is_public and (entry.signature or entry.parts[1] or entry.text ~= "") then
      entries[#entries + 1] = entry
    end
  end
  return entries
end

local function link(name) return ("[`%s`](#%s)"):format(name, (name:gsub("[.:]", ""))) end

local function item(part)
  local named = part.type:match "^(moonclave%.[%w_.]+)[][?]*$"
  local code = "`" .. (part.name ~= "" and part.name .. ": " or "") .. part.type .. "`"
  if named then code = link(named):gsub("%b``", code) end
  local text = part.text ~= "" and " - " .. escape(part.text) or ""
  return (part.tag == "return" and "- returns " or "- ") .. code .. text
end

local function read(folder, name)
  local file <close> = assert(io.open(("%s/%s.lua"):format(folder, name)))
  return file:read "a"
end

local function add_declared(entries, folder, sources)
  for _, wanted in ipairs(sources) do
    for _, entry in ipairs(M.entries(read(folder, wanted[1]))) do
      for i = 2, #wanted do
        entries[#entries + 1] = entry.name:find(wanted[i]) and entry or nil
      end
    end
  end
  return entries
end

local function add_chapter(out, head, entries)
  local links = {}
  for i, entry in ipairs(entries) do
    links[i] = link(entry.name)
  end
  out[#out + 1] = head
  if #links > 5 then out[#out + 1] = "Entries: " .. table.concat(links, ", ") .. "." end
  for _, entry in ipairs(entries) do
    local items = {}
    for i, part in ipairs(entry.parts) do
      items[i] = item(part)
    end
    out[#out + 1] = "### " .. entry.name
    if entry.signature then out[#out + 1] = "    " .. entry.signature end
    if entry.text ~= "" then out[#out + 1] = escape(entry.text:sub(1, -2)) end
    if items[1] then out[#out + 1] = table.concat(items, "\n") end
  end
end

M.add_chapter = add_chapter -- scripts/docs/pages/test-kit.lua uses it too

-- Returns the text of the page. `folder` is lua/moonclave.
function M.page(folder)
  local out = { HEAD }
  for _, name in ipairs(FILES) do
    local source = read(folder, name)
    add_chapter(
      out,
      source:match "%-%-%[%[\n(.-)\n%]%]",
      add_declared(M.entries(source), folder, name == "kit/meta/sim" and SIM or {})
    )
  end
  return table.concat(out, "\n\n") .. "\n"
end

return M
