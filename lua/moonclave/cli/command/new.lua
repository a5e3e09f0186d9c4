local fail = require "moonclave.cli.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local program = require "moonclave.program"

-- The templates in src/template, and their names in the app. The templates have no dot in front, so
-- that they are visible.
local FILES = {
  { "README.txt", "README.md" },
  { "fsm.lua", "fsm.lua" },
  { "api.lua", "api.lua" },
  { "sim.lua", "sim.lua" },
  { "app_spec.lua", "spec/app_spec.lua" },
  { "busted.lua", ".busted" },
  { "luacheckrc.txt", ".luacheckrc" },
  { "editorconfig.txt", ".editorconfig" },
  { "luarc.txt", ".luarc.json" },
}

-- The annotations of these modules go into .types. That folder is hidden, so it is not a part of
-- the deployed app.
local TYPES = {
  "kit.meta.fsm",
  "kit.meta.api",
  "kit.meta.cluster",
  "kit.meta.http",
  "kit.meta.crypto",
  "kit.meta.jwt",
  "kit.meta.policy",
  "kit.meta.sim",
  "sim",
  "kit.sim.app",
  "kit.sim.cluster",
  "kit.sim.random",
  "kit.linearizable.model",
}

local function make_folder(path)
  local made, why, number = program.make_folder(path)
  local exists = number == program.EEXIST
  if exists then flags.usage("%s exists already: choose another name, or remove it", path) end
  if not made then fail("io_error", "%s cannot be created: %s", path, why) end
end

local function make_file(path, text)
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

-- Returns a module without its code: the annotations, and the tables and functions that they
-- describe.
local function declarations(module, text)
  if text:find "^%-%-%-@meta" then return text end
  local parts = { ("---@meta moonclave.%s\nlocal M = {}"):format(module) }
  local notes = ""
  for line in text:gmatch "(.-)\n" do
    if line:find "^%-%-%-" then
      notes = notes .. line .. "\n"
    elseif notes ~= "" then
      local head = line:match "^function [%w_.:]+%b()"
      local code = head and head .. " end" or line:match "^local [%w_]+ = {}" or line:match "^$"
      parts[#parts + 1], notes = code and notes .. code, ""
    end
  end
  return table.concat(parts, "\n\n") .. "\n\nreturn M\n"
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

local function make_files(path, name)
  local library = require "moonclave.library"
  local words = { NAME = name, PROGRAM = ("%q"):format(program_name()):sub(2, -2) }
  make_folder(path .. "/spec")
  for _, row in ipairs(FILES) do
    make_file(
      path .. "/" .. row[2],
      (library.read("src/template/" .. row[1]):gsub("@(%u+)@", words))
    )
  end
  make_folder(path .. "/.types")
  for _, module in ipairs(TYPES) do
    local text = library.read(("moonclave/%s.lua"):format(module:gsub("%.", "/")))
    make_file(
      ("%s/.types/%s.lua"):format(path, module:gsub("^kit%.", ""):gsub("%.", "_")),
      declarations(module, text)
    )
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
letters, digits, hyphens and underscores.

  moonclave new shop
  moonclave dev shop
]],
  arguments = { "NAME" },
  needs = 1,
  run = function(options)
    local path = options[1]
    local name = path:match "[^/]*$"
    if #name > 64 or not name:find "^%a[%w_-]*$" then
      flags.usage(
        '"%s": a name is 1 to 64 letters, digits, - and _, and begins with a letter, as in shop',
        path
      )
    end
    make_folder(path)
    local done, err = pcall(make_files, path, name)
    if not done then -- an incomplete app is removed, for example after the disk was full
      require "moonclave.cli.nodes.setup".remove(path)
      error(err, 0)
    end
    local lines = { "created " .. path .. ":" }
    for i, row in ipairs(FILES) do
      lines[i + 1] = ("  %s/%s"):format(path, row[2])
    end
    lines[#lines + 1] = ("  %s/.types/"):format(path)
    lines[#lines + 1] = ("Next: %s dev %s    (its README.md explains more)"):format(
      arg[0],
      path
    )
    return nil, table.concat(lines, "\n")
  end,
}
