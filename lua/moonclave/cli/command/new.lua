local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local program = require "moonclave.program"

-- The templates in src/template, and their names in the app. The templates have no dot in front, so
-- that they are visible. The files with `is_code` work only together.
local FILES = {
  { "README.txt", "README.md" },
  { "fsm.lua", "fsm.lua", is_code = true },
  { "api.lua", "api.lua", is_code = true },
  { "sim.lua", "sim.lua", is_code = true },
  { "app_spec.lua", "spec/app_spec.lua", is_code = true },
  { "busted.lua", ".busted" },
  { "luacheckrc.txt", ".luacheckrc" },
  { "luacov.txt", ".luacov" },
  { "editorconfig.txt", ".editorconfig" },
  { "luarc.txt", ".luarc.json" },
}

-- Reads the parent folder, so that unreadable files and broken links count too.
local function exists(path)
  local parent, name = path:match "^(.*/)([^/]+)$"
  local names, why = program.folder(parent)
  if not names then fail("io_error", "%s cannot be read: %s", parent, why) end
  if collections.contains(names, name) then return true end
  return program.path(path) ~= nil -- The file system may ignore case.
end

-- make_folder and make_file keep what exists, and add what they create to the set `created`.
local function make_folder(created, path)
  if program.folder(path) then return end
  local made, why, number = program.make_folder(path)
  if number == program.EEXIST then
    flags.usage("%s exists already: choose another name, or remove it", path)
  end
  if not made then fail("io_error", "%s cannot be created: %s", path, why) end
  created[path] = true
end

local function make_file(created, path, text)
  if exists(path) then return end
  created[path] = true
  local file, why = io.open(path, "wb")
  local written
  if file then
    written, why = file:write(text)
  end
  if written then
    written, why = file:close()
  elseif file then
    file:close()
  end
  if not written then
    fail("io_error", "%s cannot be written: %s", path, why:match "[^:]+$":gsub("^ ", ""))
  end
end

-- Returns how the app's .busted calls this program: by its name if that is on the PATH, and
-- otherwise by its path.
local function program_name()
  for folder in (os.getenv "PATH" or ""):gmatch "[^:]+" do
    local file <close> = io.open(folder .. "/moonclave")
    if file then return "moonclave" end
  end
  return program.path()
end

local function make_files(created, path, name)
  local editor = require "moonclave.cli.types.editor"
  local library = require "moonclave.library"
  local words = { NAME = name, PROGRAM = ("%q"):format(program_name()):sub(2, -2) }

  make_folder(created, path)
  make_folder(created, path .. "/spec")
  for _, row in ipairs(FILES) do
    if row.is_code and exists(path .. "/" .. row[2]) then
      flags.usage("%s/%s exists already: choose a folder that has no app", path, row[2])
    end
  end

  for _, row in ipairs(FILES) do
    make_file(
      created,
      path .. "/" .. row[2],
      (library.read("src/template/" .. row[1]):gsub("@(%u+)@", words))
    )
  end

  make_folder(created, path .. "/.types")
  for file, text in pairs(editor.files { ["fsm.lua"] = library.read "src/template/fsm.lua" }) do
    make_file(created, path .. "/" .. file, text)
  end
end

return {
  summary = "create a new app",
  usage = "NAME",
  help = [[
Creates the folder NAME with a small, working app. It has a state machine (fsm.lua), HTTP routes
(api.lua), a workload for the simulator (sim.lua), tests, and a README.md that explains how to run
them. The files in .types let an editor with lua-language-server complete and check Moonclave's
functions. Existing files are never overwritten.

NAME may be a path. Its last part is the app's name, which starts with a letter and has up to 64
letters, digits, hyphens and underscores. It may also be an existing folder without an app, as in
`moonclave new .` after `git init` or `luarocks init`.

  moonclave new shop
  moonclave dev shop
]],
  arguments = { "NAME" },
  needs = 1,
  run = function(options)
    local path = options[1]
    local name = path:match "[^/]*$"
    if program.folder(path) then
      name = program.path(path):match "[^/]*$":gsub("[^%w_.-]+", "-"):sub(1, 64)
      path = path:gsub("(.)/+$", "%1")
    elseif #name > 64 or not name:find "^%a[%w_-]*$" then
      flags.usage(
        '"%s": a name is 1 to 64 letters, digits, - and _, and begins with a letter, as in shop',
        path
      )
    end

    local created = {}
    local done, err = pcall(make_files, created, path, name)
    if not done then -- an incomplete app is removed, for example after the disk was full
      for one in pairs(created) do
        require "moonclave.cli.nodes.setup".remove(one)
      end
      error(err, 0)
    end

    local lines = { "created " .. (created[path] and path or name) .. ":" }
    for i, row in ipairs(FILES) do
      local file = path .. "/" .. row[2]
      lines[i + 1] = "  " .. file .. (created[file] and "" or " exists already, and was kept")
    end
    lines[#lines + 1] = ("  %s/.types/"):format(path)
    lines[#lines + 1] = ("Next: %s dev %s    # its README.md explains more"):format(
      arg[0],
      path
    )
    return nil, table.concat(lines, "\n")
  end,
}
