-- Compares two versions of an app: which files are new, removed or changed, and by how many lines.
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local diff = require "moonclave.cli.deploy.report.diff"
local listing = require "moonclave.cli.listing"
local sorted_keys = require "moonclave.base.printer".sorted_keys

local M = {}

local SHIPPED = "^lua_modules/share/lua/5%.4/moonclave/"

-- Moonclave's own files come and go with a `require`, so they count only if the `other` version has
-- them too. They then differ only after an upgrade of Moonclave.
local function that_count(files, other)
  local kept = {}
  for path, contents in pairs(files) do
    kept[path] = (other[path] or not path:find(SHIPPED)) and contents or nil
  end
  return kept
end

-- Returns the files with those of each rock's folder joined into one text, under the folder's path.
local function join_rocks(files)
  local joined = {}
  for _, path in ipairs(sorted_keys(files)) do
    local folder = path:match "^lua_modules/share/lua/5%.4/[^/]+/"
    joined[folder or path] = folder and (joined[folder] or "") .. path .. " " .. files[path]
      or files[path]
  end
  return joined
end

local function changed_paths(before, after)
  local paths = sorted_keys(collections.merge(collections.merge({}, before), after))
  return collections.filter(paths, function(path) return before[path] ~= after[path] end)
end

-- Returns { change, path, lines_added, lines_removed } for each file that differs. Both arguments
-- map paths to contents. A folder of a rock counts as one file.
function M.compare(before, after)
  before, after = join_rocks(that_count(before, after)), join_rocks(that_count(after, before))
  local list = {}
  for i, path in ipairs(changed_paths(before, after)) do
    local old, new = before[path], after[path]
    local added, removed = diff.count(old or "", new or "")
    list[i] = {
      change = not old and "added" or not new and "removed" or "changed",
      path = path,
      lines_added = added,
      lines_removed = removed,
    }
  end
  return list
end

-- Returns the differences as `diff -ruN` prints them, without Moonclave's secrets and tokens.
function M.unified(before, after)
  before, after = that_count(before, after), that_count(after, before)
  local texts = {}
  for i, path in ipairs(changed_paths(before, after)) do
    local old, new = before[path], after[path]
    local from, to = old and "a/" .. path or "/dev/null", new and "b/" .. path or "/dev/null"
    if listing.is_binary(old or "") or listing.is_binary(new or "") then
      texts[i] = ("Binary files %s and %s differ\n"):format(from, to)
    else
      texts[i] = ("--- %s\n+++ %s\n"):format(from, to) .. diff.unified(old or "", new or "")
    end
  end
  return credentials.redact(table.concat(texts))
end

return M
