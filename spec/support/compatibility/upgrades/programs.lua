-- Builds other programs than the one under test: this tree with patches, and earlier releases.
-- Patched files are compiled without optimization, which is several times faster.
--
-- A patched build reuses every object of the build under test that the patch does not affect, so it
-- usually takes a few seconds. A release is built once, into build/commits, while other specs that
-- need it wait. That needs the history of git; without it, the spec is skipped.
local patches = require "support.compatibility.upgrades.patches"
local shell = require "support.shell"
local uv = require "luv"

local M = {}

-- SANITIZE and CC come from the environment, as they did for the build under test.
local MAKE = 'env -u LD_PRELOAD -u MAKEFLAGS make -s -j"$(nproc)" BUILD=build'
local UNOPTIMIZED = "CFLAGS= OPTIMIZE=-O0"
-- The flags of the build under test, except for the default -g, which does not change the code.
local OPTIMIZED = 'CFLAGS="${CFLAGS-}"'

-- Copies the sources, and then each object that depends on none of the files in $changed. The
-- objects are therefore newer than the sources, and make compiles only the missing ones.
local COPY = [[
set -e
tree=%s build=%s changed=%s
cp -Rp src "$tree"
for name in Makefile examples lua scripts spec; do ln -s "$PWD/$name" "$tree"; done
lists=$(find src spec/support/native -name '*.c' -o -name '*.cpp' |
  sed -E 's,^(src|spec/support)/,,; s/c(pp)?$/d/')
mkdir "$tree/build"
cd "$build"
cp -p VERSION HTTP_PARSER "$tree/build"
grep -sLF "$changed" $lists | sed 's/d$/o/' | xargs cp --parents -t "$tree/build"]]

-- Returns the texts of the files that the named patches change, by path. Raises an error if a patch
-- no longer fits the source.
local function patched_sources(names)
  local texts = {}
  for _, name in ipairs(names) do
    for _, edit in ipairs(assert(patches[name], name)) do
      local path, pattern, replacement = table.unpack(edit)
      local text, count = (texts[path] or shell.read(path)):gsub(pattern, replacement)
      local problem = "%q must match %s once, not %d times: adapt the patch %s in "
        .. "spec/support/compatibility/upgrades/patches.lua"
      assert(count == 1, problem:format(pattern, path, count, name))
      texts[path] = text
    end
  end
  return texts
end

local Tree = {}
Tree.__index = Tree

-- Builds this tree with the named patches, in a new folder. The build under test is only read.
-- `variables` are optional arguments for make. Returns a tree, whose `program` is a path. Remove it
-- with `tree:remove()` or a `<close>` variable.
function M.patched(names, variables)
  local texts, paths = patched_sources(names), {}
  for path in pairs(texts) do
    paths[#paths + 1] = path
  end
  local path = assert(uv.fs_mkdtemp(shell.build .. "/patched-XXXXXX"))
  local tree =
    { path = path, program = path .. "/build/moonclave", variables = variables or "" }
  local changed = table.concat(paths, "\n")
  shell.must(COPY, shell.quote(path), shell.quote(shell.build), shell.quote(changed))
  shell.write_files(path, texts)
  setmetatable(tree, Tree):make "build/moonclave"
  return tree
end

-- Returns the tree of an imaginary next release, which has one more level than this program.
function M.next_release(variables)
  return M.patched({ "next_level" }, "VERSION=99.0.0 " .. (variables or ""))
end

-- Builds further targets, which are separated by spaces.
function Tree:make(targets)
  local path = shell.quote(self.path)
  shell.must("%s %s -C %s %s %s", MAKE, UNOPTIMIZED, path, self.variables, targets)
end

-- Runs busted in the tree. Modules that it has not built come from the build under test. Returns
-- the exit code and the output.
function Tree:busted(arguments)
  local function modules_in(build) return ("%s/spec/?.so;%s/lua/?.so;"):format(build, build) end
  return shell.run(
    "cd %s && MOONCLAVE_BUILD=build LUA_CPATH=%s busted --lua=lua5.4 %s",
    shell.quote(self.path),
    shell.quote(modules_in "build" .. modules_in(shell.build) .. ";"),
    arguments
  )
end

function Tree:remove() shell.remove(self.path) end
Tree.__close = Tree.remove

-- Returns true if git has the commit. A shallow clone or a source archive does not.
function M.has_commit(commit) return shell.run("git cat-file -e '%s^{commit}'", commit) == 0 end

-- What is kept of a commit's build: the program, and the modules that run its state machine.
local PRODUCTS = { "moonclave", "lua/moonclave/fsmcore.so", "spec/native/machine.so" }

-- Spec files run in parallel. The second one that needs a commit waits for the first one's lock,
-- and then finds the products. The system releases the lock if its holder is killed.
local BUILD_COMMIT = [[
( set -e
  commit=%s folder=%s needed=%s products=%s
  exec 9>"$folder/lock"
  flock 9
  if [ -e "$folder/$needed" ]; then exit; fi

  tree=$(mktemp -d "$folder/XXXXXX")
  trap 'rm -rf "$tree"' EXIT
  git archive "$commit" | tar -xm -C "$tree"
  %s -C "$tree" SANITIZE= $(printf 'build/%%s ' $products)
  for product in $products; do
    mkdir -p "$(dirname "$folder/$product")"
    mv "$tree/build/$product" "$folder/$product"
  done )]]

-- Returns the folder of a commit's PRODUCTS, and builds them unless it has the one named `needed`.
local function products_of(commit, needed)
  local folder, flags = shell.build .. "/commits/" .. commit .. "-optimized", OPTIMIZED
  if uv.fs_stat(folder .. "/" .. needed) then return folder end
  if os.getenv "MOONCLAVE_COMPARES_NO_COSTS" then
    folder, flags = shell.build .. "/commits/" .. commit .. "-unoptimized", UNOPTIMIZED
    if uv.fs_stat(folder .. "/" .. needed) then return folder end
  end
  shell.must("mkdir -p %s", shell.quote(folder))

  -- The modules usually cost little beside the program, but with RELEASE each link takes a minute.
  local products = needed == "moonclave" and os.getenv "RELEASE" and { needed } or PRODUCTS
  local list, make = shell.quote(table.concat(products, " ")), MAKE .. " " .. flags
  shell.must(BUILD_COMMIT, commit, shell.quote(folder), needed, list, make)
  return folder
end

-- Returns the path of a commit's program. It is built without sanitizers, and kept for later runs.
-- It is optimized like the build under test, so that their costs can be compared, unless
-- scripts/test says that no spec of this run compares them. That halves the time of the build.
function M.of_commit(commit) return products_of(commit, "moonclave") .. "/moonclave" end

-- Returns a LUA_CPATH with which another Lua process gets the commit's `native.machine`. Modules
-- that it does not need come from the build under test.
function M.machine_of_commit(commit)
  local folder = products_of(commit, PRODUCTS[#PRODUCTS])
  return ("%s/spec/?.so;%s/lua/?.so;%s"):format(folder, folder, package.cpath)
end

return M
