-- `moonclave source`: the files of a version of the app that the cluster keeps.
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local listing = require "moonclave.cli.listing"
local program = require "moonclave.program"
local versions = require "moonclave.cli.deploy.cluster.versions"

local CONTEXT = 5
local LIBRARIES = "lua_modules/"

---Lists the files in a folder. Those of the libraries are many, so at the top they get one line.
---@param files table<string, string>
---@param folder string "", or a path that ends with a slash
---@return table[] files
---@return string[] lines
local function list_files(files, folder)
  local list, lines, library_count = {}, {}, 0
  for _, path in ipairs(collections.keys(files)) do
    if path:sub(1, #folder) == folder then
      list[#list + 1] = { path = path, bytes = #files[path] }
      if folder == "" and path:sub(1, #LIBRARIES) == LIBRARIES then
        library_count = library_count + 1
      else
        lines[#lines + 1] = ("%10s  %s"):format(format.bytes(#files[path]), path)
      end
    end
  end
  if library_count > 0 then
    lines[#lines + 1] = ("%10s  %s"):format(format.plural(library_count, "file"), LIBRARIES)
  end
  return list, lines
end

---Returns the lines of a file, or those around the line `marked`.
---@param path string
---@param contents string
---@param marked? number
---@param context integer
---@return table report
---@return string[] lines
local function list_lines(path, contents, marked, context)
  if listing.is_binary(contents) then
    local text = ("%s is a binary file of %s"):format(path, format.bytes(#contents))
    return { path = path, bytes = #contents, binary = true }, { text }
  end

  local all = listing.lines(credentials.redact(contents))
  if marked and not all[marked] then
    fail("not_found", "%s has %s in this version", path, format.plural(#all, "line"))
  end

  local first = marked and math.max(marked - context, 1) or 1
  local last = marked and math.min(marked + context, #all) or #all
  local form, lines = ("%%s %%%dd  %%s"):format(#tostring(last)), {}
  for i = first, last do
    local text = marked and i ~= marked and listing.excerpt(all[i]) or all[i]
    lines[#lines + 1] = form:format(i == marked and ">" or " ", i, text)
  end
  local shown = table.move(all, first, last, 1, {})
  return { path = path, bytes = #contents, first_line = first, lines = shown }, lines
end

---@param files table<string, string>
---@param options table
---@return table report
---@return string[] lines
local function look_up(files, options)
  local asked = (options[1] or ""):gsub("^%./", "")
  local path, line = asked:match "^(.+):(%d+):?$"
  if files[asked] or not path then
    path, line = asked, nil
  end
  if files[path] then
    return list_lines(path, files[path], tonumber(line), options.context or CONTEXT)
  end

  local list, lines = list_files(files, (path:gsub("([^/])$", "%1/")))
  if not list[1] then
    local meant = program.nearest(path, collections.keys(files))
    local advice = meant and ("did you mean %s?"):format(meant)
      or ("`moonclave source%s` lists them"):format(options.previous and " --previous" or "")
    fail("not_found", "this version has no file %s: %s", path, advice)
  end
  return { files = list }, lines
end

return {
  summary = "show the source of the deployed app",
  usage = "[FILE[:LINE]] [--previous] [flags]",
  help = [[
Prints a file of the app that the cluster runs, with line numbers. With :LINE, as in an error
message, it prints only the lines around that one. Without a FILE, or with a folder, it lists the
files. Binary files are not printed, and Moonclave's secrets and tokens are hidden.

  moonclave source
  moonclave source fsm.lua:12
  moonclave source api.lua --previous

You need the role `operate`. `moonclave versions` shows who has deployed the app.
]],
  topic = "monitoring",
  unstable = true,
  connects = true,
  arguments = { "FILE[:LINE]" },
  flags = {
    {
      "context",
      ("how many lines to show before and after LINE (%d)"):format(CONTEXT),
      value = "N",
      min = 0,
      max = 1000000,
    },
    { "previous", "show the version that `moonclave rollback` would return to" },
  },
  run = function(options, cluster)
    local which = options.previous and "previous" or "running"
    local version = versions.fetch(cluster)[which]
    if not version then
      return fail(
        "not_found",
        "the cluster keeps no previous version: see `moonclave versions`"
      )
    end

    local report, lines = look_up(version.files, options)
    report.hash = version.hash
    table.insert(lines, 1, ("the %s app (%s)"):format(which, version.hash))
    return report, table.concat(lines, "\n")
  end,
}
